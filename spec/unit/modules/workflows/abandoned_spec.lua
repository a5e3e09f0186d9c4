-- A call without a compensation, such as a payout, whose work is abandoned after it has begun.
local workflows = require "support.units.workflows"

local SOURCE = [[
  fsm.expected_errors = { "declined" }
  function fsm.commands.debit(state) table.insert(state.notes, "debit") end
  function fsm.commands.credit(state) table.insert(state.notes, "credit") end
  function fsm.commands.record() end
  local function debit(flow) flow:command("debit", nil, { compensation = "credit" }) end
  function flows.define.debit(flow) debit(flow) end
  function flows.define.pay(flow) flow:call "pay" end
  function flows.define.payout(flow, options)
    debit(flow)
    flow:call("pay", nil, options)
  end
  function flows.define.registering(flow)
    debit(flow)
    flow:call "pay"
    flow:add_compensation "record"
  end
  function flows.define.nested(flow)
    debit(flow)
    flow:child "pay"
  end
  function flows.define.forwarding(flow) flow:child "pay" end
  function flows.define.racing(flow)
    flow:first { function() debit(flow) flow:call "pay" end, function() flow:sleep(5000) end }
  end
  function flows.define.main(flow, input)
    local function timed(work) flow:first { work, function() flow:sleep(5000) end } end
    local function timed_child(...)
      local name, input, options = ...
      timed(function() flow:child(name, input, options) end)
    end
    local function payout() debit(flow) flow:call "pay" end
    local function payout_in(name) return function() debit(flow) flow:child(name) end end
    local function beside_failure(work)
      moonclave.try(flow.all, flow, { work, function() flow:sleep(5000) error { code = "no" } end })
    end
    local function fail() error { code = "declined" } end
    %s
  end]]

local PAID = { result = true }
local app

-- Starts the workflow "w" with this body.
local function start(body)
  app = workflows.new(SOURCE:format(body))
  app:start "w"
  app:pass(10)
  app:pass(10)
end

local function time_out()
  app:pass(5000)
  app:pass(10)
end

local function cancel(force)
  app:must("flows.cancel", { id = "w", force = force })
  app:pass(10)
end

-- Lets the call begin, abandons its work, and then answers it. Returns the call.
local function interrupt(body, abandon, answer)
  start(body)
  local call = assert(app:take "pay"[1])
  abandon()
  app:answer(call, answer or PAID)
  app:pass(10)
  app:pass(10)
  return call
end

local function listed() return app:query("$failures", { kind = "flows" }).items end

local function assert_is_listed(call)
  local items = listed()
  assert.same({ "debit credit", 1 }, { app:notes(), #items })
  assert.matches(("pay (key %s)"):format(call.key), items[1].error, 1, true)
  assert.not_matches("expected_errors", items[1].error)
  assert.matches("a call has no compensation: check its effect", items[1].error)
  return items[1]
end

describe("a call without a compensation, whose earlier steps are compensated,", function()
  for _, row in ipairs {
    { "a timeout around its child", 'timed_child "payout"', time_out },
    { "a timeout around the parent of its child", 'timed_child "nested"', time_out },
    {
      "a race that its child loses",
      'flow:first { function() flow:child "payout" end, function() flow:wait "stop" end }',
      function() app:signal("w", "stop") end,
    },
    { "a cancel", "payout()", cancel },
    { "a cancel with force", "payout()", function() cancel(true) end },
    { "a cancel of its parent", 'flow:child "payout"', cancel },
    {
      "a cancel that compensates an earlier child",
      'flow:child "debit" flow:call "pay"',
      cancel,
    },
    { "a timeout around its branch, and a failure", "timed(payout) fail()", time_out },
    {
      "a timeout around its branch, and the parent's failure",
      'flow:child "racing" fail()',
      time_out,
    },
    {
      "a timeout around its branch, a restart, and a failure",
      'if input then fail() end timed(payout) flow:restart(true, { compensations = "keep" })',
      time_out,
    },
    {
      "a cancel of a parallel debit",
      'flow:all { function() flow:call "pay" end, function() debit(flow) end }',
      cancel,
    },
    {
      "a timeout around a race, and a failure",
      [[local function pay() flow:call "pay" end
      timed(function() debit(flow) flow:first { pay, function() flow:wait "stop" end } end)
      fail()]],
      time_out,
    },
    {
      "a timeout around a debit and its child, and a failure",
      'timed(payout_in "pay") fail()',
      time_out,
    },
  } do
    it("is listed after " .. row[1], function() assert_is_listed(interrupt(row[2], row[3])) end)
  end

  for _, child in ipairs { "pay", "forwarding" } do
    it(
      ("is listed before the lost branch that has started %q is compensated"):format(child),
      function()
        local body = ('timed(payout_in %q) flow:wait "go" fail()'):format(child)
        local call = interrupt(body, time_out)
        assert.same({ "debit", 1 }, { app:notes(), #listed() })

        app:pass(2 * 86400000)
        app:signal("w", "go")
        assert.matches("has succeeded", assert_is_listed(call).error)
      end
    )
  end

  it("is listed for each child of a map that was paying", function()
    start 'timed(function() flow:map("payout", { {}, {}, {} }, { concurrency = 2 }) end)'
    local calls = app:take "pay"
    time_out()
    for _, call in ipairs(calls) do
      app:answer(call, PAID)
    end
    assert.same({ "debit debit credit credit", 2 }, { app:notes(), #listed() })
  end)

  it("keeps its outcome across a restart", function()
    local body = [[if input then fail() end
      beside_failure(payout)
      flow:restart(true, { compensations = "keep" })]]
    assert.matches("has succeeded", assert_is_listed(interrupt(body, time_out)).error)

    interrupt(body, time_out, { error = { code = "no_such_account" } })
    assert.same({ "debit credit", {} }, { app:notes(), listed() })
  end)

  -- The attempt may have paid before it met the bug, and only the cancel runs the credit.
  it("is listed once more if it has suspended a workflow that is then cancelled", function()
    local call = interrupt("payout()", function() end, { failure = "a bug", final = true })
    assert.equal("suspended", app:get "w".status)
    app:must("flows.cancel", { id = "w" })
    app:pass(10)
    assert.matches("outcome is unknown", assert_is_listed(call).error)

    app:must("$failures.dismiss", { kind = "flows", all = true })
    assert.same({}, listed())
  end)

  it("stays listed after flows.rerun and flows.delete", function()
    local call = interrupt("payout()", cancel)
    assert.equal("conflict", app:rejection("flows.rerun", { id = "w" }))
    assert.is_true(app:must("flows.delete", { id = "w" }))
    assert.matches(call.key, listed()[1].error)

    app:must("$failures.dismiss", { kind = "flows", all = true })
    assert.same({}, app:query("flows.list").workflows)
  end)

  it("is listed as successful if it has succeeded during the cancel", function()
    local call = interrupt('timed_child "payout"', time_out)
    assert.matches("has succeeded", assert_is_listed(call).error)
  end)

  it("is listed if its last attempt ends without an answer", function()
    local body = 'timed_child("payout", { attempts = 1 })'
    local call = interrupt(body, time_out, { failure = "no response" })
    assert.matches("outcome is unknown", assert_is_listed(call).error)
  end)

  it("is not repeated by a retry of all failures, and stays until it is dismissed", function()
    local call = interrupt('timed_child "payout"', time_out)
    assert.equal(0, app:must("$failures.retry", { kind = "flows", all = true }).count)
    app:pass(2 * 86400000)
    app:assert_no_calls()
    assert_is_listed(call)

    app:must("$failures.dismiss", { kind = "flows", all = true })
    assert.same({}, listed())
  end)

  it("is not listed if it had not begun", function()
    -- An action that no worker has ever taken would be listed as a misspelling.
    start 'flow:call "pay" timed_child "payout"'
    app:answer(app:take "pay"[1], PAID)
    app:pass(10)
    time_out()
    assert.same({ "debit credit", {} }, { app:notes(), listed() })
  end)

  it("is not listed if the action rejects its first attempt", function()
    interrupt('timed_child "payout"', time_out, { error = { code = "no_such_account" } })
    assert.same({ "debit credit", {} }, { app:notes(), listed() })
  end)
end)

describe("an abandoned call is not listed", function()
  for _, row in ipairs {
    { "if it declares a compensation", 'timed_child("payout", { compensation = "record" })' },
    { "if flow:add_compensation follows it", 'timed_child "registering"' },
    {
      "if its parent compensates it",
      'timed_child("payout", nil, { compensation = "record" })',
    },
    { "if it is declared harmless", 'timed_child("payout", { compensation = false })' },
  } do
    it(row[1], function()
      interrupt(row[2], time_out)
      assert.is_number(app:get "w".ended)
      assert.same({}, listed())
    end)
  end

  it("if its first attempt was rejected before the workflow has seen that", function()
    start [[local function fault() flow:wait "bug" error "a bug" end
      flow:first { function() flow:call "pay" end, fault }]]
    local call = app:take "pay"[1]
    app:signal("w", "bug")
    app:answer(call, { error = { code = "declined" } })
    cancel(true)
    assert.same({ "cancelled", {} }, { app:get "w".status, listed() })
  end)
end)

describe("an abandoned call is also listed", function()
  for _, row in ipairs {
    { "if its child has no other steps", 'timed_child "pay"' },
    {
      "if the timeout is around it alone",
      'debit(flow) timed(function() flow:call "pay" end) fail()',
    },
    { "if the earlier steps of its branch stay in effect", "timed(payout)" },
    { "if the earlier steps before its child stay in effect", 'timed(payout_in "pay")' },
    {
      "if a restart has made the earlier steps final",
      'if input then fail() end timed(payout) flow:restart(true, { compensations = "drop" })',
    },
  } do
    it(row[1], function()
      interrupt(row[2], time_out)
      assert.is_number(app:get "w".ended)
      local texts = {}
      for i, item in ipairs(listed()) do
        texts[i] = item.error
      end
      assert.matches("a call has no compensation", table.concat(texts))
    end)
  end
end)
