-- An operator's decision that arrives twice, or after somebody else's, must not move money.
local workflows = require "support.units.workflows"

local ORDER = [[
  function flows.define.main(flow)
    flow:call("reserve", nil, { compensation = "release" })
    flow:call("charge", nil, { compensation = "refund" })
    flow:wait "shipped"
  end]]

local app

local function succeed(action) app:answer(app:take(action)[1], {}) end
local function decline(action)
  app:answer(app:take(action)[1], { error = { code = "declined" } })
end
local function seen(arguments)
  arguments.id, arguments.if_revision = "w", assert(app:get "w".revision)
  return arguments
end

local function decline_refund()
  succeed "charge"
  app:must("flows.cancel", { id = "w" })
  decline "refund"
  assert.equal("suspended", app:get "w".status)
end

before_each(function()
  app = workflows.new(ORDER)
  app:start "w"
  succeed "reserve"
end)

describe("a retry that is sent twice", function()
  it("does not start the workflow again that the first one has ended", function()
    decline_refund()
    app:must("flows.retry", { id = "w" })
    succeed "refund"
    succeed "release"
    assert.equal("ended", app:rejection("flows.retry", { id = "w" }))
    assert.equal("cancelled", app:get "w".status)
    app:assert_no_calls()
  end)
end)

describe("a dismissal", function()
  before_each(function()
    app = workflows.new [[
      function flows.define.main(flow, order)
        flow:call("charge", nil, { compensation = "refund" })
        flow:wait("shipped", 1000)
        if order.has_bug then flow:command "typo" end
        error { code = "not_shipped" }
      end]]
    for _, id in ipairs { "ended", "suspended" } do
      app:start(id, { has_bug = id == "suspended" })
      succeed "charge"
    end
    app:pass(1000)
    decline "refund"
    app:must("flows.retry", { id = "ended", skip = true })
  end)

  it("of all entries clears those that have ended, and names the others", function()
    local reply = app:must("$failures.dismiss", { kind = "flows", all = true })
    assert.same({ 1, 1 }, { reply.count, #reply.rejected })
    assert.equal("suspended", reply.rejected[1].id)
    app:pass()
    assert.equal("suspended", app:get "suspended".status)
    app:assert_no_calls()
  end)

  it("of one entry does not cancel a workflow that has been suspended since", function()
    local asked = { kind = "flows", id = "suspended" }
    assert.equal("conflict", app:rejection("$failures.dismiss", asked))
    app:pass()
    app:assert_no_calls()
  end)

  it("is advised for a skipped refund, and compensation = false is not", function()
    local text = app:query("$failures", { kind = "flows" }).items[1].error
    assert.matches("^a compensation was skipped.*compensation refund was skipped", text)
    assert.not_matches("compensation = false", text)
  end)
end)

describe("the advice for a branch that has lost", function()
  it("fits a call and a command, whose compensations have not run", function()
    for _, step in ipairs { 'call("charge", {}', 'command("note", { text = "paid" }' } do
      app = workflows.new(([[
        function fsm.commands.refund() end
        function flows.define.main(flow)
          local function pay() flow:%s, { compensation = "refund" }) flow:wait "never" end
          flow:first { pay, function() flow:sleep(1000) end }
        end]]):format(step))
      app:start "w"
      if step:find "^call" then succeed "charge" end
      app:pass(1000)
      local text = app:query("$failures", { kind = "flows" }).items[1].error
      assert.matches("^a branch was given up[^:]*:[^:]*into a child: ", text)
    end
  end)
end)

describe("a skip that is sent twice", function()
  before_each(decline_refund)

  it("does not drop the next compensation", function()
    app:must("flows.retry", { id = "w", skip = true })
    assert.equal("conflict", app:rejection("flows.retry", { id = "w", skip = true }))
    assert.equal(1, #app:take "release")
  end)

  it("does not drop a next compensation that has failed too, if it has a revision", function()
    local skip = seen { skip = true }
    app:must("flows.retry", skip)
    decline "release"
    assert.equal("conflict", app:rejection("flows.retry", skip))
    assert.equal("cancelled", app:must("flows.retry", seen { skip = true }).status)
  end)
end)

describe("a skip", function()
  it(
    "does not drop the compensation that somebody else has retried, unless it was seen",
    function()
      decline_refund()
      app:must("flows.retry", { id = "w" })
      assert.equal("conflict", app:rejection("flows.retry", { id = "w", skip = true }))
      app:must("flows.retry", seen { skip = true })
      assert.equal(1, #app:take "release")
    end
  )
end)

describe("a revision", function()
  it("lets a cancel pass the ordinary progress of a workflow", function()
    local cancel = seen {}
    assert.equal(cancel.if_revision, app:query("flows.list").workflows[1].revision)
    succeed "charge"
    assert.equal("compensating", app:must("flows.cancel", cancel).status)
  end)

  it("stops the cancel of a workflow that has recovered", function()
    app:answer(app:take "charge"[1], { failure = "timeout" })
    local cancel = seen {}
    app:must("flows.retry", seen {})
    succeed "charge"
    assert.equal("conflict", app:rejection("flows.cancel", cancel))
    assert.equal("running", app:get "w".status)
  end)

  it("stops a second rerun, also after the workflow has ended in the same way", function()
    decline "charge"
    succeed "release"
    local rerun = seen {}
    assert.equal("running", app:must("flows.rerun", rerun).status)
    assert.equal("conflict", app:rejection("flows.rerun", { id = "w" }))
    decline "reserve"
    assert.equal("failed", app:get "w".status)
    assert.equal("conflict", app:rejection("flows.rerun", rerun))
  end)
end)
