-- How a deploy treats the workflows that are still open.
local apps = require "support.units.workflows"

local function main(body) return "function flows.define.main(flow, input) " .. body .. " end" end

local OLD = main(
  'flow:add_compensation("other") flow:all { function() flow:now() end } '
    .. 'flow:wait "go" return "old"'
) .. " function fsm.commands.other() end"

describe("a deploy with open workflows", function()
  local function changed(from, to) return (OLD:gsub(from:gsub("%p", "%%%0"), to)) end

  for _, row in ipairs {
    {
      "a new step",
      "flow:wait",
      "flow:sleep(1) flow:wait",
      'fsm.lua:1: step 3 was wait "go", and is now sleep',
    },
    { "a renamed signal", '"go"', '"stop"', 'step 3 was wait "go", and is now wait "stop"' },
    {
      "a missing step",
      'flow:wait "go"',
      "",
      'step 3 was wait "go", and is no longer reached',
    },
    {
      "a new step in a finished branch",
      "flow:now()",
      "flow:now() flow:now()",
      "step 2.1.2, now, is new in a branch that had ended",
    },
    {
      "a bug before the wait",
      "flow:wait",
      "input.x() flow:wait",
      "fsm.lua:1: attempt to index",
    },
    { "an endless loop", "flow:wait", "while flow do end flow:wait", "more than" },
    { "a missing workflow", "define.main", "define.second", "the app no longer defines main" },
    {
      "new arguments of a compensation's command",
      "function fsm.commands.other",
      "fsm.declare.other = { arguments = { n = 'integer' } } %0",
      'step 1, compensation "other", would fail: ',
    },
    {
      "a missing compensation command",
      "commands.other",
      "commands.second",
      'step 1, compensation "other", would fail: the app has no command',
    },
  } do
    it(
      "suspends a workflow for " .. row[1] .. ", until a version that fits is deployed",
      function()
        local app = apps.new(OLD)
        app:start "w"
        assert(app:deploy(changed(row[2], row[3]), "{ instructions_max = 100000 }"))
        assert.matches(row[4], app:get "w".problem, 1, true)
        assert.equal("suspended", app:must("flows.retry", { id = "w" }).status)
        assert.equal("suspended", app:signal("w", "go").status)
        assert(app:deploy(OLD))
        assert.equal("old", app:get "w".result)
      end
    )
  end

  it(
    "may change steps that a workflow has not reached, and updates the line where it waits",
    function()
      local app = apps.new(OLD)
      app:start "w"
      assert(app:deploy("\n\n" .. changed('return "old"', 'return flow:now() and "new"')))
      assert.equal(3, app:get "w".waits[1].line)
      assert.equal("new", app:signal("w", "go").result)
    end
  )

  for step, problem in pairs {
    ['flow:command("note", { text = who })'] = 'command "note", had the input {"text":"ann"}, and '
      .. 'now has {"text":"abe"}',
    ['flow:query("notes", who)'] = 'query "notes", had the input "ann", and now has "abe"',
    ['flow:call("pay", who:rep(20))'] = 'call "pay", has another input now',
    ['flow:add_compensation("refund", who)'] = 'compensation "refund", had the input "ann", and now has "abe"',
    ["flow:random(who:byte(2))"] = "random, had the input [110], and now has [98]",
  } do
    it("notices that the input of " .. step .. " has changed", function()
      local source =
        main('for _, who in ipairs { "ann", "bob" } do ' .. step .. ' flow:wait "go" end')
      local app = apps.new(source)
      app:start "w"
      assert(app:deploy((source:gsub('"ann"', '"abe", %0'))))
      assert.equal("fsm.lua:1: step 1, " .. problem, app:get "w".problem)
      assert.equal("suspended", app:must("flows.retry", { id = "w" }).status)
    end)
  end

  it(
    "lets the operator accept changed inputs once, for one workflow or for all of a name",
    function()
      local source = main [[
      flow:command("note", { text = "paid" })
      flow:add_compensation("note", { text = "refunded" })
      flow:wait "go"]]
      local app = apps.new(source)
      for i = 1, 150 do
        app:start("w" .. i)
      end
      local notes = app:notes()
      assert.equal("conflict", app:rejection("flows.retry", { id = "w1", accept = { "note" } }))
      assert(app:deploy((source:gsub('ed"', 'ed!"'):gsub("paid", "PAID"))))
      assert.equal(
        "suspended",
        app:must("flows.retry", { id = "w1", accept = { "other" } }).status
      )
      assert.equal(
        "running",
        app:must("flows.retry", { id = "w1", accept = { "note" } }).status
      )
      app:must("flows.retry", { name = "main", accept = { "note" } })
      app:pass()
      assert.equal(150, app:query "flows.counts".running)
      app:must("flows.cancel", { id = "w1" })
      assert.equal(notes .. " refunded!", app:notes())
      assert(app:deploy(source))
      assert.equal(149, app:query "flows.counts".suspended)
    end
  )

  it("can be rolled back and forward again after workflows have taken new steps", function()
    local old = main 'flow:wait "a" flow:wait "b" flow:wait "c"'
    local new = old:gsub('flow:wait "b"', 'if flow.version >= 2 then flow:wait "new" end %0')
      .. " flows.versions.main = 2"
    local app = apps.new(new)
    local function waits(id)
      return app:get(id).problem and "suspended" or app:get(id).waits[1].name
    end
    app:start "ahead"
    app:start "behind"
    app:signal("ahead", "a")
    assert(app:deploy(old))
    app:signal("behind", "a")
    assert.same({ "suspended", "b" }, { waits "ahead", waits "behind" })
    assert(app:deploy(new))
    assert.same({ "new", "b" }, { waits "ahead", waits "behind" })
  end)

  it("may change the steps under a new workflow version", function()
    local app = apps.new(OLD)
    app:start "old"
    assert(
      app:deploy(
        changed("flow:wait", 'if flow.version >= 2 then flow:wait "first" end flow:wait')
          .. " flows.versions.main = 2"
      )
    )
    app:start "new"
    assert.same(
      { "done", "running" },
      { app:signal("old", "go").status, app:signal("new", "go").status }
    )
  end)

  it("resumes suspended workflows, which see their events in order of arrival", function()
    local source = main [[
      flow:wait "go"
      BUG
      return flow:first { function() flow:sleep(10) end, function() flow:wait "a" end, function() flow:wait "b" end }]]
    local app = apps.new((source:gsub("BUG", "error 'bug'")))
    for i = 1, 150 do
      app:start("w" .. i)
      for _, name in ipairs { "go", "b", "a" } do
        app:signal("w" .. i, name)
      end
    end
    assert.equal(150, app:query "flows.counts".suspended)
    assert(app:deploy((source:gsub("BUG", ""))))
    assert.same({ 150, 3 }, { app:query "flows.counts".done, app:get "w99".result })
  end)

  it(
    "stays within migrate_steps_max if that is 2,000 times deploy_check_max, as by default",
    function()
      local source, options = main "flow:sleep(1000)", "{ deploy_check_max = 500 }"
      local app = apps.new(source, options, { migrate_steps_max = 2000 * 500 })
      for i = 1, 500 do
        app:start("w" .. i, { ("a"):rep(30):byte(1, -1) })
      end
      assert(app:deploy(source, options))
    end
  )

  it(
    "checks only a sample beyond deploy_check_max, and later suspends a workflow that differs",
    function()
      local source = main 'if input == "odd" then flow:wait "a" else flow:wait "b" end'
      local app = apps.new(source)
      for i = 1, 9 do
        app:start("w" .. i, i == 9 and "odd")
      end
      assert(app:deploy(source:gsub('"b"', '"c"'), "{ deploy_check_max = 2 }"))
      assert.equal(2, app:query "flows.counts".suspended)
      assert(app:deploy(source))
      app.machine:logged()
      assert(app:deploy(source:gsub('"a"', '"c"'), "{ deploy_check_max = 2 }"))
      assert.matches("7 open workflows were not replayed", app.machine:logged())
      assert.equal("suspended", app:signal("w9", "a").status)
      assert(app:deploy(source))
      assert.equal("done", app:get "w9".status)
    end
  )

  it(
    "leaves unchecked workflows that loop forever visible, so they can be cancelled",
    function()
      local source = main 'if input == "odd" then --[[loop]] end flow:wait "a"'
      local app = apps.new(source)
      for i = 1, 9 do
        app:start("w" .. i, i > 5 and "odd")
      end
      local looping = source:gsub("%-%-%[%[loop%]%]", "while true do end")
      assert(app:deploy(looping, "{ deploy_check_max = 2 }"))
      local page, err = app:query "flows.list"
      local list = assert(page, err and err.message).workflows
      assert.equal(9, #list)
      assert.is_number(list[1].waits[1].line)
      for _, one in ipairs { list[9], app:get "w9" } do
        assert.same({ "running", "a" }, { one.status, one.waits[1].name })
        assert.is_nil(one.waits[1].line)
      end
      app:must("flows.cancel", { id = "w9", force = true })
      app:pass()
      assert.equal("cancelled", app:get "w9".status)
    end
  )
end)

describe("a rollback to the last app that has replayed a workflow without a bug", function()
  it("compares the inputs of the steps that faulty versions have added since", function()
    local function version(first, rest)
      local source = [[function flows.define.main(flow)
        flow:wait "go"
        flow:command("note", { text = %q })
        flow:command("note", { text = "second" })
        %s
      end]]
      return source:format(first, rest)
    end
    local third = 'flow:command("note", { text = "third" })'
    local app = apps.new(version("old", third))
    app:start "w"

    -- The second faulty version replays the steps of the first, which folds them into a span.
    assert(app:deploy(version("new", 'error "a bug"')))
    app:signal("w", "go")
    assert(app:deploy(version("new", third .. ' error "a bug"')))
    assert(app:deploy(version("old", third)))
    assert.matches('had the input {"text":"new"}', app:get "w".problem, 1, true)
  end)
end)
