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

  it("is the only step that can be declared harmless", function()
    app =
      workflows.new(SOURCE:format("nil", 'flow:child("pay", nil, { compensation = false })'))
    assert.matches("compensation .*the name of a command or action", app:start "w".problem)
  end)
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
