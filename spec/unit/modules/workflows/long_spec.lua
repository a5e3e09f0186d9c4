-- Workflows with long histories, whose finished steps are replayed without comparing their inputs.
local apps = require "support.units.workflows"

local function main(body) return "function flows.define.main(flow, input) " .. body .. " end" end

-- Answers `count` calls of the action `act`, one at a time, and returns them.
local function answer_calls(app, count, result)
  local calls = {}
  for i = 1, count do
    calls[i] = assert(app:take "act"[1], app:get "w".problem)
    app:answer(calls[i], { result = result or i })
  end
  return calls
end

describe("a long workflow", function()
  local AGENT = main [[
    local messages = {}
    for turn = 1, 80 do
      messages[turn] = { role = "assistant", text = flow:call("act", { "hello", messages }) }
    end
    return #messages]]
  local REPLY = ("x"):rep(2500)

  it(
    "sends its whole conversation 80 times with the default limits, across a deploy",
    function()
      local app = apps.new(AGENT)
      app:start "w"
      answer_calls(app, 78, REPLY)
      assert(app:deploy("-- another version\n" .. AGENT))
      answer_calls(app, 2, REPLY)
      assert.equal(80, app:get "w".result)
    end
  )

  it("is suspended by a deploy that changes a large input of an early step", function()
    local app = apps.new(AGENT)
    app:start "w"
    answer_calls(app, 6, REPLY)
    assert(app:deploy((AGENT:gsub('"hello"', 'turn == 3 and "bye" or %0'))))
    assert.matches('step 3, call "act", has another input now', app:get "w".problem)
    assert(app:deploy(AGENT))
    assert.equal("running", app:get "w".status)
  end)

  it("gets the same results and shows the same steps in every replay", function()
    local app = apps.new(main [[
      local seen = {}
      for i = 1, 4 do
        seen[#seen + 1] = flow:call("act", i)[7]
        seen[#seen + 1] = flow:command("note", { text = "n" })
        seen[#seen + 1] = tostring(flow:sleep(0))
        local _, err = pcall(flow.command, flow, "note", { text = "", reject = "no" })
        seen[#seen + 1] = err.code
        seen[#seen + 1] = flow:all({ function() return flow:query "notes" [1] end })[1]
      end
      flow:wait "go"
      return table.concat(seen, " ")]])
    app:start "w"
    answer_calls(app, 4, { [7] = "seven" })
    local steps = app:get "w".steps
    assert.equal(25, #steps)
    assert.same(
      { place = "7", kind = "command", name = "note", done = true, result = 2 },
      steps[8]
    )
    local expected = ("seven %d nil no n"):rep(4, " "):format(1, 2, 3, 4)
    assert.equal(expected, app:signal("w", "go").result)
  end)

  it("returns and shows large, small, false and missing results unchanged", function()
    local app = apps.new(main [[
      local seen = {}
      for i = 1, 12 do seen[i] = tostring(flow:call "act"):sub(1, 5) end
      flow:wait "go"
      return table.concat(seen, " ")]])
    app:start "w"
    local results = { ("a"):rep(20000), false, nil, "null", ("b"):rep(40000), 1.0 }
    for i = 0, 11 do
      app:answer(app:take "act"[1], { result = results[i % 6 + 1] })
    end
    for i = 0, 11 do
      assert.equal(results[i % 6 + 1], app:get "w".steps[i + 1].result)
    end
    local expected = ("aaaaa false nil null bbbbb 1.0"):rep(2, " ")
    assert.equal(expected, app:signal("w", "go").result)
  end)

  it("gives a new key to the call of an action that it last called long ago", function()
    local app = apps.new(main [[
      for _ = 1, 3 do
        flow:call "act" flow:call "act"
        for _ = 1, 3 do flow:now() flow:sleep(0) end
      end]])
    app:start "w"
    local keys = {}
    for _ = 1, 6 do
      app:pass()
      app:pass()
      local key = answer_calls(app, 1)[1].key
      assert.is_nil(keys[key])
      keys[key] = true
    end
  end)

  it(
    "gets the same tostring of a table in each replay, whatever else the command runs",
    function()
      local app = apps.new(main [[
      flow:command "shows_table"
      local text = tostring {}
      flow:call("act", text)
      return text]] .. " function fsm.commands.shows_table() tostring {} end")
      app:start "w"
      local call = answer_calls(app, 1)[1]
      assert.equal(call.input, app:get "w".result)
    end
  )

  it("counts all of its steps towards steps_max", function()
    local app = apps.new(main 'while true do flow:call "act" end', "{ steps_max = 10 }")
    app:start "w"
    answer_calls(app, 10)
    assert.matches("more than 10 steps", app:get "w".problem)
  end)

  it("passes all of its steps to on_end", function()
    local app = apps.new(
      main 'for _ = 1, 6 do flow:call "act" end'
        .. " function fsm.commands.ended(s, run) s.notes = { #run.steps, run.steps[2].result } end",
      '{ on_end = "ended" }'
    )
    app:start "w"
    answer_calls(app, 6)
    assert.equal("6 2", app:notes())
  end)

  describe("whose inputs are too large to compare", function()
    local OPTIONS = "{ instructions_max = 100000 }"
    local SOURCE = main [[
      local list = {}
      for i = 1, 300 do list[i] = i end
      while true do
        local value = flow:wait "go"
        flow:query("notes", { list })
        if value == "bug" then flow:now() flow:command "maybe" end
      end]] .. [[
      function fsm.commands.maybe(state) assert(state.notes[1]) end]]

    local function after_turns(count)
      local app = apps.new(SOURCE, OPTIONS)
      app:start "w"
      for _ = 1, count do
        app:signal("w", "go")
      end
      return app
    end

    it("goes on after a bug, if the app is still the same", function()
      local app = after_turns(30)
      assert.equal("suspended", app:signal("w", "go", "bug").status)
      app:must("note", { text = "repaired" })
      assert.equal("running", app:must("flows.retry", { id = "w" }).status)
    end)

    it(
      "is reported by a deploy if it could not wake, and goes on after the rollback",
      function()
        local reported = 0
        for count = 10, 24 do
          local app = after_turns(count)
          assert(app:deploy("-- another version\n" .. SOURCE, OPTIONS))
          if app:get "w".status == "suspended" then
            reported = reported + 1
            assert(app:deploy(SOURCE, OPTIONS))
          end
          assert.equal("running", app:signal("w", "go").status, count)
        end
        assert.is_true(reported > 0 and reported < 15, reported)
      end
    )
  end)

  it("is suspended if its branches share a counter, also after many finished steps", function()
    local app = apps.new(main [[
      for _ = 1, 5 do flow:call "act" end
      local n = 0
      local function pay() for _ = 1, 2 do n = n + 1 flow:call("pay", n) end end
      flow:all { pay, pay }]])
    app:start "w"
    answer_calls(app, 5)
    app:answer(app:take "pay"[1], { result = true })
    assert.matches("must not share a variable", app:get "w".problem)
  end)

  it("keeps the commands before a bug, and goes on after the correction", function()
    local source = main [[
      for _ = 1, 6 do flow:call "act" end
      flow:command("note", { text = "once" }) flow:query "notes"
      return input.missing]]
    local app = apps.new(source)
    app:start "w"
    answer_calls(app, 6)
    assert.equal(7, #app:get "w".steps)
    assert(app:deploy((source:gsub("input.missing", "1"))))
    assert.same({ "done", "once" }, { app:get "w".status, app:notes() })
  end)
end)
