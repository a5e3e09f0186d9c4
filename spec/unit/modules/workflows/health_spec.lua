-- The problems that the workflows module reports to `moonclave health`.
local problems = require "support.units.problems"

local USE = 'local flows = fsm.use("flows", require "moonclave.workflows", %s); '

local function start(source, api, options)
  return problems.start(USE:format(options or "{}") .. source, api)
end

local function begin(c, name, ...)
  for _, id in ipairs { ... } do
    assert(c:command("flows.start", { id = id, name = name }))
  end
end

local function take(c, action, limit)
  local work = { actions = { action }, take = limit, lease_ms = 1000000 }
  return assert(c:command("flows.work", work)).calls
end

local CALLS = 'function flows.define.order(flow) return flow:call "charge" end'

describe("the health of workflows", function()
  it("names a workflow that keeps running after a call with an unknown outcome", function()
    local c <close> = start [[function flows.define.order(flow)
      moonclave.try(flow.call, flow, "charge")
      flow:restart()
    end]]
    begin(c, "order", "ann")
    local call = take(c, "charge", 1)[1]
    local err = { code = "denied", outcome_unknown = true }
    assert(
      c:command(
        "flows.work",
        { answers = { { key = call.key, token = call.token, error = err } } }
      )
    )
    c:run(1)
    local all, first = problems.of(c)
    assert.equal("flows.failed 1", all)
    assert.matches("a call that nothing undoes", first.text)

    assert(c:dismiss "flows")
    assert.equal("", (problems.of(c)))
  end)

  it("names suspended workflows, until a deploy corrects them", function()
    local c <close> = start 'function flows.define.order() error "no card" end'
    assert.equal("", (problems.of(c)))
    begin(c, "order", "ann", "bob", "cy", "dee")
    local all, first = problems.of(c)
    assert.equal("flows.suspended 4", all)
    assert.matches("^flows: workflows named order are suspended: .*flows.retry", first.text)
    assert.matches("^ann, bob, cy and others. ann: .*no card$", first.detail)
    problems.deploy(c, USE:format "{}" .. "function flows.define.order() end")
    c:run(1)
    assert.equal("", (problems.of(c)))
  end)

  it("does not advise a retry of a child whose bug a timeout has overtaken", function()
    local c <close> = start [[
      function flows.define.ship() error "typo" end
      function flows.define.order(flow)
        flow:first { function() flow:child "ship" end, function() flow:sleep(1000) end }
      end]]
    begin(c, "order", "ann")
    c:run(2000)
    local all, first = problems.of(c)
    assert.equal("flows.failed 1", all)
    assert.matches("dismiss each there.*is not a child", first.text)
  end)

  it("names a workflow whose compensation fails, until it is skipped", function()
    local c <close> = start [[
      function fsm.commands.refund() error "no account" end
      function flows.define.order(flow) flow:add_compensation "refund" error { code = "sold_out" } end]]
    begin(c, "order", "ann")
    assert.matches("^ann: .*refund.*no account", select(2, problems.of(c)).detail)
    assert(c:command("flows.retry", { id = "ann", skip = true }))
    assert.equal("", (problems.of(c)))
  end)

  it("names calls that have failed for 30 seconds, until they succeed", function()
    local c <close> = start(
      CALLS
        .. " function fsm.commands.mend(state) state.mended = true end"
        .. " function fsm.queries.mended(state) return state.mended or false end",
      [[local cluster = require "moonclave.cluster"
      return { actions = { charge = function()
        return cluster.query "mended" or error "ann's card is declined"
      end } }]]
    )
    begin(c, "order", "ann")
    c:run(1) -- Calls that fail at the same time are listed in the order of their keys.
    begin(c, "order", "bob")
    c:run(24)
    assert.equal("", (problems.of(c)))
    c:run(10)
    local all, first = problems.of(c)
    assert.equal("flows.failing 2", all)
    assert.matches("calls of the action charge keep failing", first.text)
    assert.not_matches("ann", first.text)
    assert.matches("^ann, bob. ann: .*card is declined", first.detail)
    c:command "mend"
    c:run(80)
    assert.equal("", (problems.of(c)))
  end)

  it("notes an attempt that hangs, and warns once it has timed out", function()
    local c <close> = start(
      CALLS,
      "return { actions = { charge = function() sleep(1e9) end } }",
      "{ actions = { charge = { timeout_ms = 60000 } } }"
    )
    begin(c, "order", "ann")
    c:run(45)
    local all, first = problems.of(c)
    assert.same({ "flows.slow? 1", "ann" }, { all, first.detail })
    c:run(50)
    all, first = problems.of(c)
    assert.matches("^flows.failing 1", all)
    assert.matches("time", first.detail)
    assert(c:command("flows.cancel", { id = "ann", force = true }))
    c:run(10)
    assert.equal("flows.failed 1", (problems.of(c))) -- The attempt may have charged.
  end)

  it("names calls that nobody takes for a minute, and only notes busy workers", function()
    local c <close> = start(CALLS)
    begin(c, "order", "ann", "bob")
    c:run(55)
    assert.equal("", (problems.of(c)))
    c:run(10)
    local all, first = problems.of(c)
    assert.same({ "flows.not_taken 2", "ann, bob" }, { all, first.detail })
    assert.matches("no worker has taken calls of the action charge for 6%d s: ", first.text)
    take(c, "charge", 1)
    assert.equal("", (problems.of(c)))
    c:run(65)
    assert.equal("flows.workers_busy? 1", (problems.of(c)))
  end)

  it("names attempts that wait for a process, or for space for their outcome", function()
    local c <close> = start(CALLS)
    begin(c, "order", "ann")
    local call = take(c, "charge", 1)[1]
    local function after(answer)
      answer.key, answer.token = call.key, call.token
      assert(c:command("flows.work", { answers = { answer } }))
      return (problems.of(c))
    end
    assert.equal("flows.not_started 1", after { renew = true, waiting_for = "process" })
    assert.equal("", after { renew = true })
    assert.equal("flows.not_stored 1", after { renew = true, waiting_for = "space" })
    assert.equal("ann", c:health()[1].detail)
    assert.equal("", after { result = 1 })
  end)

  it("does not report calls that wait because of the action's concurrency", function()
    local c <close> = start(CALLS, nil, "{ actions = { charge = { concurrency = 1 } } }")
    begin(c, "order", "ann", "bob")
    assert.equal(1, #take(c, "charge", 2))
    c:run(100)
    assert.equal("", (problems.of(c)))
  end)

  it("stays within its steps with thousands of workflows, names and actions", function()
    local c <close> = start [[
      for i = 1, 30 do flows.define["bad" .. i] = function() error(("x"):rep(5000)) end end
      function flows.define.order(flow, n) return flow:call("action" .. n % 200) end
      function fsm.commands.fill(_, from)
        for n = from, from + 249 do
          flows.start { id = ("o"):rep(200) .. n, name = "order", input = n }
          if n % 10 == 0 then flows.start { id = "b" .. n, name = "bad" .. n // 10 % 30 + 1 } end
        end
      end]]
    for from = 1, 2000, 250 do
      assert.is_nil(select(2, c:command("fill", from)))
    end
    -- Each action gets calls that fail, calls that run for long, and calls that wait.
    local actions, answers = {}, {}
    for i = 1, 200 do
      actions[i] = "action" .. i - 1
    end
    local work = { actions = actions, take = 1000, lease_ms = 1000000 }
    for i, call in ipairs(c:command("flows.work", work).calls) do
      answers[i] = { key = call.key, token = call.token }
      answers[i][i > 400 and "failure" or "renew"] = i <= 400 or ("y"):rep(500)
    end
    assert(c:command("flows.work", { answers = answers, take = 0 }))
    -- Now no call is old, so the search for such calls goes on until its limit.
    assert.not_matches("health_failed", (problems.of(c)))
    c:run(70)
    local suspended, failing = 0, 0
    for _, problem in ipairs(c:health()) do
      assert.not_equal("health_failed", problem.code, problem.detail)
      suspended = suspended + (problem.code == "flows.suspended" and problem.count or 0)
      failing = failing + (problem.code == "flows.failing" and 1 or 0)
    end
    assert.equal(200, suspended)
    assert.is_true(failing > 0)
  end)
end)
