-- Compensations: which ones run, when they run, and what they receive.
local apps = require "support.units.workflows"

-- The command `undo` notes the input and the result of its step, as in "tea=p1".
local function source(body)
  return 'local UNDO, REFUND = { compensation = "undo" }, { compensation = "refund" } '
    .. ("function flows.define.main(flow, order) %s end "):format(body)
    .. [[
    function flows.define.item(flow, input) return flow:call("work", input) end
    function fsm.commands.echo(_, value)
      return assert(value ~= "bad" and value, { code = "no" })
    end
    function fsm.commands.undo(state, step)
      local result = step.outcome_unknown and "?" or step.result
      table.insert(state.notes, ("%s=%s"):format(step.input, result))
    end]]
end

local CHARGE = 'local payment = flow:call("charge", order, UNDO) '
local REJECTION = { error = { code = "no" } }

-- Lets the timers of children run. Returns the status of the workflow "w", and the notes.
local function settle(app)
  for _ = 1, 4 do
    app:pass(1)
  end
  return { app:get "w".status, app:notes() }
end

local function started(body)
  local app = apps.new(source(body))
  app:start("w", "tea")
  settle(app)
  return app
end

local function answer(app, call, outcome)
  assert.is_nil(app:answer(call, outcome))
  return settle(app)
end

-- Starts a workflow, and completes its first call, "charge".
local function charged(body)
  local app = started(CHARGE .. body)
  answer(app, app:take "charge"[1], { result = "p1" })
  return app
end

local function cancel(app, force)
  app:must("flows.cancel", { id = "w", force = force })
  return settle(app)
end

-- Returns the source of a flow:first in which `body` has one second.
local function timed(body)
  return ("flow:first { function() %s end, function() flow:sleep(1000) end } "):format(body)
end

describe("cancelling a saga of five steps refunds exactly those that were done:", function()
  local function cancel_during(outcome)
    return function(app, call)
      assert.equal("running", cancel(app)[1])
      assert.same({}, app:take "refund")
      answer(app, call, outcome)
    end
  end

  -- Each row has a moment, whether the step ends up done, and a function that gets its call.
  local MOMENTS = {
    { "is queued", false },
    { "is running, and succeeds", true, cancel_during { result = "ok" } },
    { "is running, and is rejected", false, cancel_during(REJECTION), status = "failed" },
    {
      "waits for a retry, which succeeds",
      true,
      function(app, call)
        answer(app, call, { failure = "down" })
        cancel(app)
        app:pass(1000)
        answer(app, app:take "work"[1], { result = "ok" })
      end,
    },
    {
      "has an answer that the workflow has not seen",
      true,
      function(app, call)
        local answers = { { key = call.key, token = call.token, result = "ok" } }
        app:must("flows.work", { answers = answers, careful = true })
        cancel(app)
      end,
    },
  }

  for point = 1, 5 do
    for _, row in ipairs(MOMENTS) do
      local moment, is_done, interrupt = table.unpack(row)
      it(("step %d %s"):format(point, moment), function()
        local app = started 'for i = 1, 5 do flow:call("work", i, REFUND) end'
        local keys = {}
        local function take()
          local call = app:take "work"[1]
          keys[call.input] = call.key
          return call
        end
        for _ = 1, point - 1 do
          answer(app, take(), { result = "ok" })
        end
        if interrupt then
          interrupt(app, take())
        else
          cancel(app)
        end
        for i = is_done and point or point - 1, 1, -1 do
          cancel(app) -- A further cancel must not interrupt or repeat a compensation.
          local calls = app:take("work", "refund")
          assert.same(
            { 1, { input = i, result = "ok", key = keys[i] } },
            { #calls, calls[1].input }
          )
          answer(app, calls[1], {})
        end
        assert.equal(row.status or "cancelled", app:get "w".status)
        app:assert_no_calls()
      end)
    end
  end

  it("the steps are commands, a call, a child and a map, with waits between them", function()
    local NOTES = { "5=5", "4=ok", "3=ok", "2=ok", "1=1" }
    for done = 0, 5 do
      local app = started [[
        flow:wait "go" flow:command("echo", 1, UNDO)
        flow:wait "go" flow:call("work", 2, UNDO)
        flow:wait "go" flow:child("item", 3, UNDO)
        flow:wait "go" flow:map("item", { 4 }, UNDO)
        flow:wait "go" flow:command("echo", 5, UNDO)
        flow:wait "go"]]
      for _ = 1, done do
        app:signal("w", "go")
        settle(app)
        local call = app:take "work"[1]
        if call then answer(app, call, { result = "ok" }) end
      end
      assert.same({ "cancelled", table.concat(NOTES, " ", 6 - done) }, cancel(app))
    end
  end)
end)

describe("a cancel compensates a charge, and nothing else, if it is followed by", function()
  for what, body in pairs {
    ["a wait"] = 'if not flow:wait("ok", 1000) then error { code = "late" } end',
    ["a race of waits"] = timed 'flow:wait "a"',
    ["a call that takes its result"] = 'flow:call("receipt", payment, UNDO)',
    ["calls in branches"] = 'flow:all { function() flow:call("a", 1, UNDO) end, '
      .. 'function() flow:call "b" end }',
    ["code that computes with a later result"] = 'for _ = 1, flow:call "ship".count do end',
    ["an endless loop of charges"] = "while true do " .. CHARGE .. "end",
    ["hundreds of steps"] = "for _ = 1, 500 do flow:sleep(1000) end",
    ["a bug"] = "return payment.x.y",
    ["a flow:add_compensation that it has not reached"] = 'flow:wait "ok" '
      .. 'flow:add_compensation("note", { text = payment })',
  } do
    it(what, function()
      local app = charged(body)
      assert.same({ "cancelled", "tea=p1" }, cancel(app, what == "a bug"))
      app:assert_no_calls()
    end)
  end

  it("a command, which does not run if the cancel came during the charge", function()
    local app = started(CHARGE .. 'flow:command("note", { text = "sold" })')
    local call = app:take "charge"[1]
    cancel(app)
    assert.same({ "cancelled", "tea=p1" }, answer(app, call, { result = "p1" }))
  end)

  it("a last step that cancels the workflow itself", function()
    local app = charged 'flow:command("flows.cancel", { id = flow.id })'
    assert.same({ "cancelled", "tea=p1" }, settle(app))
  end)

  it("a deploy that removes the workflow", function()
    local app = charged 'flow:wait "go"'
    assert(app:deploy((source "":gsub("main", "other"))))
    assert.same({ "cancelled", "tea=p1" }, cancel(app))
  end)
end)

describe("a failure compensates a charge, but not", function()
  for what, body in pairs {
    ["the rejected call"] = 'flow:call("work", payment, UNDO)',
    ["the rejected command"] = 'pcall(flow.call, flow, "work") flow:command("echo", "bad", UNDO)',
    ["the failed child"] = 'flow:child("item", 1, UNDO)',
    ["the items of a map that have not begun"] = 'flow:map("item", { 1, 2, 3 }, '
      .. '{ compensation = "undo", concurrency = 1 })',
    ["the branches that have not begun"] = 'flow:all { function() flow:call("work", 1, UNDO) end, '
      .. 'function() flow:call("other", 2, UNDO) end }',
  } do
    it(what, function()
      local app = charged(body)
      assert.same({ "failed", "tea=p1" }, answer(app, app:take "work"[1], REJECTION))
    end)
  end
end)

describe("a rejected call that may have had its effect", function()
  local CATCH = 'local _, err = moonclave.try(flow.call, flow, "charge", order, UNDO) '
  local OF_COMMAND = { error = { code = "already_paid", status = 409, from_cluster = true } }

  -- Ends the first attempt with `first`, and rejects the second.
  local function rejected_after(app, first)
    answer(app, app:take "charge"[1], first)
    app:pass(1000)
    return answer(app, app:take "charge"[1], REJECTION)
  end

  for what, first in pairs {
    ["has timed out"] = { failure = "timeout" },
    ["has met a bug"] = { failure = "typo", status = 500 },
    ["was released"] = { release = true },
  } do
    it(("is compensated if its first attempt %s"):format(what), function()
      local app = started(CHARGE)
      assert.same({ "failed", "tea=?" }, rejected_after(app, first))
      assert.same({ code = "no", outcome_unknown = true }, app:get "w".error)
    end)
  end

  it("is not compensated if the workflow catches the rejection and succeeds", function()
    local app = started(CATCH .. "return err")
    assert.same({ "done", "" }, rejected_after(app, { failure = "timeout" }))
    assert.is_true(app:get "w".result.outcome_unknown)
  end)

  it("is compensated if the workflow catches the rejection, and is cancelled later", function()
    local app = started(CATCH .. 'flow:wait "go"')
    assert.same({ "running", "" }, rejected_after(app, { failure = "timeout" }))
    assert.same({ "cancelled", "tea=?" }, cancel(app))
  end)

  it("is compensated by a child before its parent tries another way", function()
    local app =
      apps.new(source 'moonclave.try(flow.child, flow, "pay", order) flow:call "other"' .. [[

      function flows.define.pay(flow, order) flow:call("charge", order, UNDO) end]])
    app:start("w", "tea")
    settle(app)
    assert.same({ "running", "tea=?" }, rejected_after(app, { failure = "timeout" }))
    assert.equal(1, #app:take "other")
  end)

  it("is compensated at once if the workflow has abandoned it", function()
    local app = started(timed(CHARGE) .. 'flow:wait "go"')
    answer(app, app:take "charge"[1], { release = true })
    local call = app:take "charge"[1]
    app:pass(1000)
    assert.same({ "running", "tea=?" }, answer(app, call, REJECTION))
  end)

  it("suspends its workflow if the action has not caught a command's rejection", function()
    local app = started(CHARGE)
    assert.same({ "suspended", "" }, answer(app, app:take "charge"[1], OF_COMMAND))
    assert.matches("rejected with already_paid.* around flow:call", app:get "w".problem)
    app:pass(3600000)
    assert.same({}, app:take "charge")
    assert.same({ "cancelled", "tea=?" }, cancel(app))
  end)

  it("is compensated after a command's rejection that the app expects", function()
    local app = apps.new(source(CHARGE) .. ' fsm.expected_errors = { "already_paid" }')
    app:start("w", "tea")
    assert.same({ "failed", "tea=?" }, answer(app, app:take "charge"[1], OF_COMMAND))
  end)

  it("is compensated if a command's rejection arrives during a cancel", function()
    local app = started(CHARGE)
    local call = app:take "charge"[1]
    cancel(app)
    assert.same({ "failed", "tea=?" }, answer(app, call, OF_COMMAND))
  end)

  it("is compensated if the action rejects it when an operator retries", function()
    local app = started(CHARGE)
    answer(app, app:take "charge"[1], OF_COMMAND)
    app:must("flows.retry", { id = "w" })
    assert.same({ "failed", "tea=?" }, answer(app, app:take "charge"[1], REJECTION))
  end)

  it("is compensated if the action's first rejection has outcome_unknown", function()
    local app = started(CHARGE)
    local rejection = { error = { code = "no", outcome_unknown = true } }
    assert.same({ "failed", "tea=?" }, answer(app, app:take "charge"[1], rejection))
  end)

  it("differs from a first rejection by the action, which has no outcome_unknown", function()
    local app = started(CATCH .. "return err")
    answer(app, app:take "charge"[1], REJECTION)
    assert.same({ code = "no" }, app:get "w".result)
  end)
end)

describe("a declared compensation", function()
  it(
    "does not run if the workflow succeeds",
    function() assert.same({ "done", "" }, settle(charged "")) end
  )

  it("runs in the reverse order of completion, also for branches that are awaited", function()
    local app = started [[
      local function branch(i) return function() flow:call("work", i, UNDO) end end
      flow:all { branch(1), branch(2), branch(3) }]]
    local calls = app:take "work"
    answer(app, calls[3], { result = false })
    assert.same({ "running", "" }, answer(app, calls[2], REJECTION))
    assert.same({ "failed", "1=nil 3=false" }, answer(app, calls[1], {}))
  end)

  it("receives the largest and deepest values, as they were at the step", function()
    local app = started [[
      local input = flow:wait "input"
      local result = flow:call("charge", input, REFUND)
      input[1], result[1] = 1, 2
      error { code = "no" }]]
    local value = ("x"):rep(262000)
    for _ = 1, 20 do
      value = { value }
    end
    app:signal("w", "input", value)
    answer(app, app:take "charge"[1], { result = value })
    local step = app:take "refund"[1].input
    assert.same({ value, value }, { step.input, step.result })
  end)

  it("has its own options, and suspends the workflow when its attempts are used up", function()
    local app = started [[
      flow:command("echo", 1, { compensation = { name = "refund", attempts = 1, timeout_ms = 77 } })
      error { code = "no" }]]
    local call = app:take "refund"[1]
    assert.same(
      { 77, "suspended" },
      { call.timeout_ms, answer(app, call, { failure = "down" })[1] }
    )
  end)

  it("has its own key, which stays the same if restored code has other steps", function()
    local function keys_of(before)
      local app, keys =
        started(before .. [[
        flow:call("a", 1, REFUND) flow:call("b", 1, REFUND) flow:child("item", 1, REFUND)
        flow:command("echo", 1, REFUND) flow:command("echo", 1, REFUND)
        error { code = "no" }]]), {}
      for i = 1, 8 do
        local call = app:take("a", "b", "work", "refund")[1]
        assert.is_nil(keys[call.key])
        keys[call.key] = i
        answer(app, call, {})
      end
      return keys
    end
    assert.same(keys_of "", keys_of "flow:now() ")
  end)

  it("of a child gets its first input, and runs before the child's own", function()
    local app = started [[
      if order == 1 then flow:restart(2) end
      if order == 2 then return flow:command("echo", "own", UNDO) end
      flow:child("main", 1, UNDO)
      flow:wait "go"]]
    assert.same({ "cancelled", "1=own own=own" }, cancel(app))
  end)

  it("explains its arguments if its command fails on them or does not accept them", function()
    local function problem(step)
      local app = apps.new(source(step .. ' flow:wait "go"') .. [[
        function flows.define.quick() end
        function fsm.commands.shout(_, order) return order.name:upper() end
        function fsm.commands.deny() error { code = "no", message = "too late" } end]])
      app:start("w", { name = "tea" })
      settle(app)
      if app:get "w".status == "running" then cancel(app) end
      return app:get(app:query("flows.list", { status = "suspended" }).workflows[1].id).problem
    end
    for step, is_explained in pairs {
      ['flow:command("echo", order, { compensation = "shout" })'] = true,
      ['flow:command("echo", order, { compensation = "flows.cancel" })'] = true,
      ['flow:child("quick", order, { compensation = "flows.cancel" })'] = true,
      ['flow:command("echo", order, { compensation = "deny" })'] = false,
      ['flow:add_compensation("shout", {})'] = false,
    } do
      assert.equal(is_explained, problem(step):find "receives { input = " ~= nil, step)
    end
  end)

  for step, problem in pairs {
    ['flow:command("note", {}, { compensaton = "undo" })'] = "there is no option compensaton",
    ['flow:call("x", 1, { compensation = print })'] = "must be the name of a command or action",
    ['flow:call("x", 1, { compensation = { "refund" } })'] = "must be the name",
    ['flow:call("x", 1, { compensation = { name = "y", tries = 1 } })'] = "no option tries",
    ['flow:call("x", 1, { compensation = { name = "undo", attempts = 1 } })'] = "is a command",
    ['flow:child("item", 1, { compensation = "notes" })'] = '"notes" is a query',
    ['flow:command("note", { text = 1 }, { compensation = "flows.cancel" })'] = "would fail",
    ['flow:query("notes", {}, UNDO)'] = "has no options",
    ["flow:all({}, UNDO)"] = "has no options",
  } do
    it("is rejected before the step has an effect in " .. step, function()
      local app = started(step)
      assert.same({ "suspended", "" }, settle(app))
      assert.matches(problem, app:get "w".problem, 1, true)
      app:assert_no_calls()
    end)
  end
end)

describe("an abandoned call", function()
  local ABANDON = {
    done = function(app) app:pass(1000) end,
    cancelled = function(app) cancel(app, true) end,
  }
  for status, abandon in pairs(ABANDON) do
    for _, row in ipairs {
      { "succeeds", { result = "p1" }, "tea=p1" },
      { "is rejected", { error = { code = "declined" } }, "" },
      { "passes on call_failed", { error = { code = "call_failed" } }, "tea=?" },
      { "fails", { failure = "down" }, "tea=?" },
      { "is released", { release = true }, "tea=?" },
      { "loses its lease", nil, "tea=?" },
    } do
      it(
        ("is settled when its attempt %s, before the workflow is %s"):format(row[1], status),
        function()
          local app = started(timed(CHARGE))
          local call = app:take "charge"[1]
          abandon(app)
          assert.equal("call_ended", app:answer(call, { renew = true }))
          assert.same({ "" }, { app:notes(), app:get "w".ended })
          if row[2] then
            answer(app, call, row[2])
          else
            app:pass(30000)
          end
          assert.same({ status, row[3] }, settle(app))
          app:assert_no_calls()
        end
      )
    end

    it(
      "that is not running is compensated only if it has begun, in a workflow that is "
        .. status,
      function()
        for _, has_begun in ipairs { false, true } do
          local app = started(timed(CHARGE))
          if has_begun then answer(app, app:take "charge"[1], { failure = "down" }) end
          abandon(app)
          assert.same({ status, has_begun and "tea=?" or "" }, settle(app))
          app:assert_no_calls()
        end
      end
    )
  end

  it("is compensated if its answer arrives together with that of the winner", function()
    local app = started [[
      local function branch(i) return function() flow:call("work", i, UNDO) end end
      flow:first { branch(1), branch(2) }]]
    local answers = {}
    for i, call in ipairs(app:take "work") do
      answers[i] = { key = call.key, token = call.token, result = "ok" }
    end
    app:must("flows.work", { answers = answers })
    assert.same({ "done", "2=ok" }, settle(app))
  end)

  local function exhausted(rest)
    local app = started([[
      if not order then return end
      pcall(flow.call, flow, "charge", order, { attempts = 1, compensation = "refund" })
      flow:command("note", { text = "next" }) ]] .. rest)
    local call = app:take "charge"[1]
    assert.same({ "running", "next" }, answer(app, call, { failure = "down" }))
    local refund = app:take "refund"[1]
    assert.same({ input = "tea", key = call.key, outcome_unknown = true }, refund.input)
    return app, refund
  end

  it("is compensated while the workflow continues, and before it ends or restarts", function()
    for _, rest in ipairs { "", "flow:restart()" } do
      local app, refund = exhausted(rest)
      assert.equal("done", answer(app, refund, {})[1])
    end
  end)

  it("is compensated once if the workflow is cancelled in the meantime", function()
    local app, refund = exhausted 'flow:wait "go"'
    assert.equal("compensating", cancel(app, true)[1])
    assert.equal("cancelled", answer(app, refund, {})[1])
    app:assert_no_calls()
  end)

  it(
    "suspends the workflow if its compensation fails, until that is retried or skipped",
    function()
      local app, refund = exhausted 'flow:command("echo", 1, UNDO)'
      assert.equal("suspended", answer(app, refund, REJECTION)[1])
      app:must("flows.retry", { id = "w" })
      local again = app:take "refund"[1]
      assert.same({ refund.key, 2 }, { again.key, again.attempt })
      answer(app, again, REJECTION)
      app:must("flows.retry", { id = "w", skip = true })
      assert.same({ "done", "next" }, settle(app))
    end
  )
end)

describe("the finished children of a flow:map are compensated", function()
  it("if the map loses a race, even after the parent is done and deleted", function()
    local app =
      started(timed 'flow:map("item", { 1, 2, 3 }, { compensation = "undo", concurrency = 1 })')
    answer(app, app:take "work"[1], { result = "ok" })
    local running = app:take "work"[1]
    app:pass(1000)
    assert.equal("done", settle(app)[1])
    app:must("flows.delete", { id = "w" })
    app:answer(running, { result = "late" })
    app:pass(1)
    app:pass(1)
    assert.same({ "2=late 1=ok", {} }, { app:notes(), app:query "flows.list".workflows })
  end)

  it("by their own steps' compensations, if the map loses a race", function()
    local app = apps.new(
      source(timed 'flow:map("book", { 1, 2, 5000 })')
        .. [[
      function flows.define.book(flow, ms) flow:command("echo", ms, UNDO) flow:sleep(ms) end]]
    )
    app:start "w"
    assert.same({ "running", "" }, settle(app))
    app:pass(1000)
    assert.same({ "done", "5000=5000 2=2 1=1" }, settle(app))
  end)

  it("newest first, before the parent catches the error of another child", function()
    local app = started [[
      pcall(flow.map, flow, "item", { 1, 2, 3 }, UNDO)
      flow:command("note", { text = "caught" })]]
    local calls = app:take "work"
    answer(app, calls[3], { result = "ok" })
    answer(app, calls[1], { result = "ok" })
    assert.same({ "done", "1=ok 3=ok caught" }, answer(app, calls[2], REJECTION))
  end)
end)

describe("a deploy suspends a workflow until it is reverted, if it", function()
  local OLD = source(CHARGE .. 'flow:call("ship", 1, nil)')
  for what, row in pairs {
    ["removes a compensation"] = {
      "order, UNDO",
      "order",
      "had the compensation undo, and now has none",
    },
    ["replaces a compensation"] = { "order, UNDO", "order, REFUND", "and now has refund" },
    ["adds a compensation"] = { "1, nil", "1, UNDO", "had no compensation, and now has undo" },
    ["removes its command"] = { "commands.undo", "commands.other", "needs the command undo" },
  } do
    it(what, function()
      local app = charged 'flow:call("ship", 1, nil)'
      assert(app:deploy((OLD:gsub(row[1], row[2]))))
      assert.matches(row[3], app:get "w".problem)
      assert(app:deploy(OLD))
      assert.same({ "cancelled", "tea=p1" }, cancel(app))
    end)
  end
end)

describe("flow:restart with compensations", function()
  local function rounds(options)
    return source(([[
      if order == 3 then flow:wait "go" end
      flow:add_compensation("refund", order)
      flow:restart(order + 1, %s)]]):format(options))
  end

  it("suspends the workflow until the code says whether to keep them", function()
    for choice, expected in pairs { keep = { 2, 1 }, drop = {} } do
      local app, refunds, keys = apps.new(rounds "nil"), {}, {}
      assert.matches('would forget compensation "refund"', app:start("w", 1).problem)
      assert(app:deploy(rounds(("{ compensations = %q }"):format(choice))))
      app:pass()
      cancel(app)
      for call in function() return app:take "refund"[1] end do
        assert.is_nil(keys[call.key])
        refunds[#refunds + 1], keys[call.key] = call.input, true
        app:answer(call, {})
      end
      assert.same({ "cancelled", expected }, { app:get "w".status, refunds })
    end
  end)

  it("keeps those of a branch that has lost a race, with a key for each round", function()
    local app = started(
      timed 'flow:command("echo", order, REFUND) flow:wait "never"'
        .. 'flow:restart(order .. "+", { compensations = "keep" })'
    )
    for _ = 1, 2 do
      app:pass(1000)
      settle(app)
    end
    cancel(app)
    local keys = {}
    for _, input in ipairs { "tea++", "tea+", "tea" } do
      local call = app:take "refund"[1]
      assert.same({ input }, { call.input.input, keys[call.key] })
      keys[call.key] = true
      answer(app, call, {})
    end
    assert.equal("cancelled", app:get "w".status)
  end)

  it("keeps one that a losing branch has registered with flow:add_compensation", function()
    local app = started(
      timed 'flow:add_compensation("note", { text = order }) flow:wait "never"'
        .. 'flow:restart("cake", { compensations = "keep" })'
    )
    app:pass(1000)
    settle(app)
    assert.same({ "cancelled", "cake tea" }, cancel(app))
  end)

  it("of children suspends the workflow unless they are dropped", function()
    local function parent(options)
      return source(
        'if order then return end flow:child "item" flow:restart(1, ' .. options .. ")"
      ) .. ' function flows.define.item(flow) flow:add_compensation("note", { text = "x" }) end'
    end
    local app = apps.new(parent '{ compensations = "keep" }')
    app:start "w"
    app:pass()
    app:pass()
    assert.matches("cannot keep the compensations of children", app:get "w".problem)
    assert(app:deploy(parent '{ compensations = "drop" }'))
    app:pass()
    assert.same({ "done", "" }, { app:get "w".status, app:notes() })
  end)
end)

describe("a mistyped name", function()
  local function saga(name)
    return source(('flow:add_compensation(%q, { text = "x" }) flow:wait "go"'):format(name))
  end

  local function stuck()
    local app = apps.new(saga "ntoe")
    app:start "w"
    assert.same({ "compensating", "" }, cancel(app))
    app:pass(60000)
    assert.matches(
      'compensation "ntoe" is not a command of the app, and no worker',
      app:get "w".problem or "none"
    )
    return app
  end

  it("of a compensation suspends its workflow, until a deploy corrects the name", function()
    local app = stuck()
    app:must("flows.retry", { id = "w" })
    app:pass(60000)
    assert.equal("suspended", app:get "w".status)
    app:start "running"
    app:start "compensating"
    app:must("flows.cancel", { id = "compensating" })
    assert(app:deploy(saga "note"))
    app:must("flows.cancel", { id = "running" })
    assert.same({ 3, "x x x" }, { app:query "flows.counts".cancelled, app:notes() })
    app:assert_no_calls()
  end)

  for _, step in ipairs { 'flow:call("work"', 'flow:child("item"' } do
    it(
      ("in the options of %s) can be corrected before and after it is due"):format(step),
      function()
        local body = step .. ', 1, { compensation = "%s" }) flow:wait "go"'
        for _, is_due in ipairs { false, true } do
          local app = started(body:format "udno")
          answer(app, app:take "work"[1], { result = "ok" })
          if is_due then
            cancel(app)
            app:pass(60000)
            assert.equal(1, app:query "flows.counts".suspended)
          end
          assert(app:deploy(source(body:format "undo")))
          assert.same({ "cancelled", "1=ok" }, is_due and settle(app) or cancel(app))
          app:assert_no_calls()
        end
      end
    )
  end

  it("of a compensation becomes a command if a deploy defines that command", function()
    local app = stuck()
    assert(app:deploy(saga "ntoe" .. " function fsm.commands.ntoe(s) s.notes[1] = 'y' end"))
    assert.same({ "cancelled", "y" }, { app:get "w".status, app:notes() })
    app:assert_no_calls()
  end)

  it("is no longer suspected once a worker has served the action", function()
    local app = stuck()
    app:answer(app:take "ntoe"[1], {})
    assert.equal("cancelled", app:get "w".status)
    app:start "later"
    app:must("flows.cancel", { id = "later" })
    app:pass(60000)
    assert.equal("compensating", app:get "later".status)
  end)

  it("of a call can be corrected by a deploy, but only until a worker has served it", function()
    local app = apps.new(source 'return flow:call("chrage", 5)')
    app:start "w"
    assert(app:deploy(source 'return flow:call("charge", 5)'))
    local calls = app:take("chrage", "charge")
    assert.same({ 1, "charge", 5 }, { #calls, calls[1].action, calls[1].input })
    assert(app:deploy(source 'return flow:call("other", 5)'))
    assert.matches('was call "charge", and is now call "other"', app:get "w".problem)
  end)
end)

describe("the stored arguments of a compensation", function()
  it("can be replaced after a deploy, while the workflow runs its compensations", function()
    local body = 'flow:add_compensation("note", { text = "old" }) '
      .. 'flow:add_compensation("refund") flow:wait "go"'
    local app = apps.new(source(body))
    app:start "w"
    cancel(app)
    local refund = app:take "refund"[1]
    assert(
      app:deploy(
        source((body:gsub('"old"', '"new", n = 1')))
          .. ' fsm.declare.note = { arguments = { text = "string?", n = "integer" } }'
      )
    )
    assert.matches('compensation "note", would fail', app:get "w".problem)
    app:answer(refund, {})
    app:must("flows.retry", { id = "w", accept = { "note" } })
    assert.same({ "cancelled", "new" }, { app:get "w".status, app:notes() })
  end)
end)
