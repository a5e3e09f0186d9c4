-- Which workflows are listed for a call without a compensation, and what retries and deletions then
-- do. abandoned_spec.lua has the calls that are under way when their work is given up.
local workflows = require "support.units.workflows"

local SOURCE = [[
  local OPTIONS = { attempts = 1, compensation = %s }
  local function pay(flow, input) return flow:call("pay", input, OPTIONS) end
  local function fail() error { code = "sold_out" } end
  function fsm.commands.undo() end
  function flows.define.pay(flow, input)
    if input == "fail" then flow:sleep(1000) fail() end
    pay(flow)
  end
  function flows.define.failing(flow) pay(flow) fail() end
  function flows.define.waiting(flow) pay(flow) flow:wait "never" end
  function flows.define.held(flow) flow:add_compensation "undo" pay(flow) end
  function flows.define.rounds(flow, again) if not again then pay(flow) flow:restart(true) end end
  function flows.define.parent(flow, name) flow:child(name) end
  function flows.define.main(flow, input)
    local function timed(work) flow:first { work, function() flow:sleep(5000) end } end
    local function try(method, ...) return moonclave.try(flow[method], flow, ...) end
    %s
  end]]

local PAID, LOST = { result = true }, { failure = "no response" }
local app

local function listed() return app:query("$failures", { kind = "flows" }).items end

local function dismiss() app:must("$failures.dismiss", { kind = "flows", all = true }) end

-- Runs the workflow "w" to its end, and cancels it if it still waits. Returns its calls' keys.
local function run(body, answer, compensation, input)
  app = workflows.new(SOURCE:format(compensation or "nil", body))
  app:start("w", input)
  local keys = {}
  for round = 1, 40 do
    app:pass(round % 10 == 0 and 3000 or 10)
    for _, call in ipairs(app:take "pay") do
      keys[#keys + 1] = call.key
      app:answer(call, { result = (answer or PAID).result, failure = (answer or PAID).failure })
    end
    if round == 30 then app:command("flows.cancel", { id = "w" }) end
  end
  assert.is_number(app:get "w".ended)
  assert.is_string(keys[1])
  return keys
end

local function all_errors()
  local texts = {}
  for i, item in ipairs(listed()) do
    texts[i] = item.error
  end
  return table.concat(texts, "\n")
end

local function contains(value, text)
  if type(value) ~= "table" then return tostring(value):find(text, 1, true) ~= nil end
  for field, inner in pairs(value) do
    if contains(field, text) or contains(inner, text) then return true end
  end
  return false
end

local LOSSES = {
  { "a failure", "pay(flow) fail()" },
  { "a cancel", 'pay(flow) flow:wait "never"' },
  { "a caught call_failed", "moonclave.try(pay, flow)", LOST },
  { "a timeout of its branch", 'timed(function() pay(flow) flow:wait "never" end)' },
  {
    "a caught failure of a parallel branch",
    'try("all", { function() pay(flow) end, function() flow:sleep(1000) fail() end })',
  },
  {
    "a caught failure of its branch in a race",
    "moonclave.try(timed, function() pay(flow) fail() end)",
  },
  { "a caught failure of its child", 'try("child", "failing")' },
  { "a timeout of its child", 'timed(function() flow:child "waiting" end)' },
  {
    "a timeout of its child, whose declared compensation therefore does not run",
    'timed(function() flow:child("waiting", nil, { compensation = "undo" }) end)',
  },
  { "a failure of its parent", 'flow:child "pay" fail()' },
  { "a failure of its grandparent", 'flow:child("parent", "pay") fail()' },
  { "a failure that compensates its child", 'flow:child "held" fail()' },
  { "a restart of its child, and a failure", 'flow:child "rounds" fail()' },
  { "a caught failure of another item of a map", 'try("map", "pay", { "a", "b", "fail" })' },
  {
    "a timeout of the branch in which its child has finished",
    'timed(function() flow:child "pay" flow:wait "never" end)',
  },
  {
    "a restart that keeps the compensations, and a failure",
    'if input then fail() end pay(flow) flow:restart(true, { compensations = "keep" })',
  },
  {
    "harmless calls of the same action, and a failure",
    "pay(flow) for _ = 1, 3 do flow:now() flow:sleep(0) end "
      .. 'flow:call("pay", nil, { compensation = false }) flow:sleep(0) fail()',
    only_first = true,
  },
  { "several calls, and a failure", "for _ = 1, 4 do pay(flow) end flow:sleep(0) fail()" },
}

describe("a call without a compensation", function()
  for _, row in ipairs(LOSSES) do
    it("is listed after " .. row[1], function()
      local keys = run(row[2], row[3])
      app:pass(2 * 86400000)
      for i, key in ipairs(keys) do
        local is_named = all_errors():find(("pay (key %s)"):format(key), 1, true) ~= nil
        assert.equal(i == 1 or not row.only_first, is_named)
      end
    end)

    it("is not listed if it is declared harmless, after " .. row[1], function()
      run(row[2], row[3], "false")
      assert.same({}, listed())
    end)
  end

  for what, body in pairs {
    ["succeeds"] = "pay(flow)",
    ["succeeds with its children"] = 'flow:map("pay", { 1, 2 }) flow:child("parent", "held")',
    ["wins its race"] = "timed(function() pay(flow) end)",
    ["catches a later error"] = 'pay(flow) try("child", "pay", "fail")',
    ["fails in a later round"] = "if input then fail() end pay(flow) flow:restart(true)",
    ["registers one next"] = 'pay(flow) flow:add_compensation "undo" fail()',
    ["declares one on the child"] = 'flow:child("pay", nil, { compensation = "undo" }) fail()',
  } do
    it("is not listed if its workflow " .. what, function()
      run(body)
      assert.same({}, listed())
    end)
  end

  it("is counted if a map has more such calls than the list can name", function()
    run 'local items = {} for i = 1, 130 do items[i] = i end flow:map("pay", items) fail()'
    assert.equal(1, #listed())
    assert.matches("calls: 130 of pay", all_errors())
    assert.equal(100, select(2, app.machine:logged():gsub("nothing undoes a call", "")))
  end)

  it("points to the log if the list has no space for the keys of all rounds", function()
    local body = "moonclave.try(pay, flow) if input < 20 then flow:restart(input + 1) end"
    local keys = run(body, LOST, "nil", 1)
    assert.equal(20, #keys)
    assert.not_matches(keys[20], all_errors())
    assert.matches("the log of a node has further calls", all_errors())
    assert.matches(keys[20], app.machine:logged())
  end)

  it("is listed together with the code of its workflow's error", function()
    run "pay(flow) fail()"
    assert.matches("has succeeded. Also ended with sold_out", all_errors())
  end)

  it("is listed together with the outage that has failed its workflow", function()
    run("pay(flow)", LOST)
    assert.matches("outcome is unknown. Also compensated after call_failed", all_errors())
  end)

  it("is listed if it is declared irreversible, which excludes a compensation", function()
    local key = run 'flow:call("pay", nil, { irreversible = true }) fail()'[1]
    assert.matches(key, all_errors())
    local both = 'flow:call("pay", nil, { irreversible = true, compensation = false })'
    app = workflows.new(SOURCE:format("nil", both))
    assert.matches("either compensation or irreversible", app:start "w".problem)
  end)

  it("is the only step that can be declared harmless", function()
    app =
      workflows.new(SOURCE:format("nil", 'flow:child("pay", nil, { compensation = false })'))
    assert.matches("compensation .*the name of a command or action", app:start "w".problem)
  end)
end)

describe("a deploy that declares a call harmless", function()
  local function declare(body)
    assert(app:deploy(SOURCE:format("false", body)))
    app:pass(10)
  end

  for what, row in pairs {
    ["a failure"] = { "pay(flow) fail()" },
    ["a cancel"] = { 'pay(flow) flow:wait "never"' },
    ["a lost race"] = { 'timed(function() pay(flow) flow:wait "never" end)' },
    ["a caught call_failed"] = { "moonclave.try(pay, flow)", LOST },
    ["a failed child"] = { 'try("child", "failing")' },
    ["more calls than the list can name"] = { "for _ = 1, 25 do pay(flow) end fail()" },
  } do
    it("clears the entry of " .. what .. ", which then expires", function()
      run(row[1], row[2])
      assert.equal(1, #listed())
      assert(app:deploy(SOURCE:format("nil", row[1])))
      assert.equal(1, #listed())
      declare(row[1])
      assert.same({}, listed())
      app:pass(86400000)
      assert.same({}, app:query("flows.list").workflows)
    end)
  end

  for what, body in pairs {
    ["another call"] = 'flow:call "pay" pay(flow) fail()',
    ["a call beyond the text"] = 'for _ = 1, 25 do pay(flow) end flow:call "pay" fail()',
    ["a finished child"] = 'for _ = 1, 20 do pay(flow) end flow:child "other" fail()',
  } do
    it("keeps an entry that also stands for " .. what, function()
      body = body .. ' end function flows.define.other(flow) flow:call "pay"'
      run(body)
      local before = all_errors()
      declare(body)
      assert.equal(before, all_errors())
      assert.matches("has succeeded", before)
    end)
  end

  it("keeps an entry whose text has no space for a rejected call", function()
    local body = 'for _ = 1, 20 do moonclave.try(pay, flow) end flow:call "pay"'
    app = workflows.new(SOURCE:format("nil", body))
    app:start "w"
    for _ = 1, 21 do
      app:answer(app:take "pay"[1], { error = { code = "timeout" } })
    end
    declare(body)
    assert.matches("was rejected with timeout", all_errors())
  end)

  it("keeps the entry of an outage, without the call", function()
    run("pay(flow)", LOST)
    declare "pay(flow)"
    assert.matches("^compensated after call_failed", all_errors())
  end)

  it("clears more entries than one timer takes, and frees the ids of the old ones", function()
    run "pay(flow) fail()"
    for i = 1, 250 do
      app:start("w" .. i)
      app:answer(app:take "pay"[1], { result = true })
    end
    app:pass(86400000)
    declare "pay(flow) fail()"
    app:pass(10)
    assert.same({}, listed())
    assert.equal("running", app:start "w".status)
  end)
end)

describe("a step with a compensation in a branch that is given up", function()
  local function race(work) return ('timed(function() %s flow:wait "never" end)'):format(work) end

  for what, body in pairs {
    ["a timeout"] = race "pay(flow)",
    ["a caught failure of its branch"] = "moonclave.try(timed, function() pay(flow) fail() end)",
    ["a caught failure of a parallel branch"] = 'try("all", { function() pay(flow) end, '
      .. "function() flow:sleep(1000) fail() end })",
    ["a restart that drops it"] = "if input then return end "
      .. race "pay(flow)"
      .. ' flow:restart(true, { compensations = "drop" })',
    ["a restart that keeps it"] = "if input then return end "
      .. race "pay(flow)"
      .. ' flow:restart(true, { compensations = "keep" })',
    ["the timeout of a finished child"] = race 'flow:child "pay"',
    ["the timeout of a finished grandchild"] = race 'flow:child("parent", "pay")',
    ["the timeout of a finished map"] = race 'flow:map("pay", { 1, 2 })',
    ["a timeout inside a child"] = 'if not input then return flow:child("main", true) end '
      .. race "pay(flow)",
  } do
    it("is listed with its key after " .. what, function()
      local keys = run(body, PAID, '"undo"')
      app:pass(2 * 86400000)
      for _, key in ipairs(keys) do
        local text = ("pay %%(key %s%%) has succeeded in a branch .* undo has not run"):format(
          key
        )
        assert.matches(text, all_errors())
      end
      assert.equal(#keys, #listed())
      assert.not_matches("compensation = false", all_errors())
    end)
  end

  for what, work in pairs {
    ["undo (step 2.1.1)"] = 'flow:command("undo", {}, { compensation = "undo" })',
    ["add_compensation (step 2.1.1)"] = 'flow:add_compensation "undo"',
  } do
    it(("is listed as %s, also after a delete"):format(what), function()
      run("pay(flow) " .. race(work), PAID, "false")
      app:must("flows.delete", { id = "w" })
      assert.is_true(contains(all_errors(), what))
    end)
  end

  for what, body in pairs {
    ["its branch wins"] = "timed(function() pay(flow) end)",
    ["it precedes the race"] = "pay(flow) " .. race "",
    ["the workflow then fails"] = race "pay(flow)" .. " fail()",
    ["a later round fails"] = "if input then fail() end "
      .. race "pay(flow)"
      .. ' flow:restart(true, { compensations = "keep" })',
    ["its child is cancelled"] = 'timed(function() flow:child "waiting" end)',
    ["the parent compensates its child"] = 'if not input then flow:child("main", true) fail() end '
      .. race "pay(flow)",
  } do
    it("is not listed if " .. what, function()
      run(body, PAID, '"undo"')
      assert.same({}, listed())
    end)
  end
end)

describe("a call that was waiting in a restored backup", function()
  local function restore(compensation)
    app = workflows.new(SOURCE:format(compensation, "pay(flow)"))
    local key = app:start "w" and app:get "w".waits[1].key
    app.fence_offset = 1 << 33
    return key
  end

  it("is listed if it is cancelled, because it may have been made since", function()
    local key = restore "nil"
    app:must("flows.cancel", { id = "w" })
    assert.matches(key .. "%) had begun", all_errors())
  end)

  for what, finish in pairs {
    ["cancelled"] = function() app:must("flows.cancel", { id = "w" }) end,
    ["rejected"] = function() app:answer(app:take "pay"[1], { error = { code = "no" } }) end,
  } do
    it("is compensated if it is " .. what, function()
      local key = restore '"refund"'
      finish()
      local step = app:take "refund"[1].input
      assert.same({ key, true }, { step.key, step.outcome_unknown })
    end)

    it(("is unlike a later call that is %s, which has had no effect"):format(what), function()
      app = workflows.new(SOURCE:format('"refund"', "pay(flow)"))
      app.fence_offset = 1 << 33
      app:start "w"
      finish()
      app:assert_no_calls()
    end)
  end
end)

describe("flows.rerun", function()
  for whose, body in pairs {
    ["the workflow w"] = "pay(flow) fail()",
    ["the child c"] = 'flow:child("failing", nil, { id = "c" })',
    ["the child c/1"] = 'flow:child("parent", "failing", { id = "c" })',
  } do
    it(("is rejected until the call of %s is dismissed"):format(whose), function()
      local key = run(body)[1]
      local _, err = app:command("flows.rerun", { id = "w" })
      assert.equal("conflict", err.code)
      assert.matches(("lists %s.*%s"):format(whose, key), err.message)
      app:assert_no_calls()

      dismiss()
      app:must("flows.rerun", { id = "w" })
      app:pass(10)
      app:pass(10)
      assert.not_equal(key, app:take "pay"[1].key)
    end)
  end

  it("is rejected until the note of a deleted child is dismissed", function()
    run 'flow:child("failing", nil, { id = "c" })'
    app:must("flows.delete", { id = "c" })
    assert.equal("conflict", app:rejection("flows.rerun", { id = "w" }))
    dismiss()
    assert.equal("running", app:must("flows.rerun", { id = "w" }).status)
  end)

  it("is rejected if the compensations of earlier rounds have run", function()
    run [[if input then fail() end
      flow:call("pay", nil, { compensation = "undo" })
      flow:restart(true, { compensations = "keep" })]]
    local _, err = app:command("flows.rerun", { id = "w" })
    assert.matches("flows.start with the input of the first round", err.message)
  end)
end)

describe("flows.delete", function()
  for whose, body in pairs {
    ["a listed workflow"] = "pay(flow, input) error { code = 'no', message = input }",
    ["a listed child"] = 'flow:child("failing", input, { id = input })',
    ["a parent that has reused the id of a listed child"] = [[
      try("child", "failing", input, { id = input }) try("child", "pay", "fail", { id = input })]],
  } do
    it(("erases %s, and leaves a note with the key"):format(whose), function()
      local key = run(body, PAID, "nil", "ann@example.com")[1]
      assert.is_true(app:must("flows.delete", { id = "w" }))
      app:pass(10)
      assert.is_nil(app:query("flows.get", { id = "w" }))
      assert.is_false(contains(app.machine:state(), "ann@"))

      local note = listed()[1]
      assert.matches(key, note.error)
      assert.is_false(app:must("flows.delete", { id = note.id }))
      local code = app:get(note.id).status == "done" and "ended" or "conflict"
      assert.equal(code, app:rejection("flows.rerun", { id = note.id }))
      dismiss()
      assert.same({ {}, {} }, { listed(), app:query("flows.list").workflows })
    end)
  end
end)
