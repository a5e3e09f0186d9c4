-- What an operator's retries and dismissals do to workflows, and what a deploy leaves to them.
local workflows = require "support.units.workflows"

local function listed(app) return assert(app:query("$failures", { kind = "flows" })).items end

local function operate(app, action, id)
  local reply = app:must("$failures." .. action, { kind = "flows", id = id })
  app:pass()
  return reply
end

local function settle(app)
  for _ = 1, 30 do
    app:pass()
  end
end

describe("the rejected dismissal of a suspended child", function()
  local BILLS = [[
    function flows.define.invoice(flow, n)
      if n == 3 then flow:command "typo" end
      flow:add_compensation("note", { text = "refund" })
    end
    function flows.define.region(flow) return flow:map("invoice", { 1, 2, 3, 4, 5 }) end
    function flows.define.main(flow) return flow:child("region", nil, { id = "north" }) end]]

  it("names every ancestor that the failure of a child reaches, and changes nothing", function()
    local app = workflows.new(BILLS)
    app:start "w"
    settle(app)
    local id = listed(app)[1].id
    local _, err = app:command("$failures.dismiss", { kind = "flows", id = id })
    local names = 'of "north" (region) with 5 children, "w" (main) with 1 child, and of any'
    assert.matches(names, err.message, 1, true)
    settle(app)
    assert.same({ "suspended", "" }, { app:get(id).status, app:notes() })
    app:must("flows.cancel", { id = id })
    settle(app)
    assert.same(
      { "failed", "refund refund refund refund" },
      { app:get("w").status, app:notes() }
    )
  end)
end)

local function bug_answer() return { failure = "a typo", status = 500 } end

describe("an action that has no attempts left", function()
  local function assert_repeated_only_by_operator(source, retry)
    local app = workflows.new(source)
    app:start "w"
    local first = app:take("mail")[1]
    app:answer(first, bug_answer())
    for i = 1, 3 do
      assert(app:deploy(source .. " -- " .. i))
      app:pass(61000)
      assert.same(
        { {}, "suspended", 1 },
        { app:take "mail", app:get("w").status, #listed(app) }
      )
    end
    assert.matches("1 of the suspended workflows.* no attempts left", app.machine:logged())
    retry(app)
    app:pass()
    assert.equal(first.key, app:take("mail")[1].key)
  end

  local CALL = 'function flows.define.main(flow) flow:call("mail", 1, { attempts = 1 }) end'
  local COMPENSATION = [[function flows.define.main(flow)
    flow:add_compensation("mail", 1, { attempts = 1 })
    error { code = "no" }
  end]]

  for title, retry in pairs {
    ["$failures.retry"] = function(app) operate(app, "retry", "w") end,
    ["flows.retry by id"] = function(app) app:must("flows.retry", { id = "w" }) end,
    ["flows.retry by name"] = function(app) app:must("flows.retry", { name = "main" }) end,
  } do
    it("is repeated by " .. title .. ", and not by a deploy", function()
      assert_repeated_only_by_operator(CALL, retry)
      assert_repeated_only_by_operator(COMPENSATION, retry)
    end)
  end

  it("is not repeated by a deploy if it has failed while the workflow was suspended", function()
    local source = [[function flows.define.main(flow)
      flow:all {
        function() flow:call("mail", 1, { attempts = 1 }) end,
        function() flow:sleep(10) %s end,
      }
    end]]
    local app = workflows.new(source:format "typo()")
    app:start "w"
    local call = app:take("mail")[1]
    app:pass(10)
    app:answer(call, bug_answer())
    local problem = app:review "deploy".call_failed
    assert.matches("^1 call of the action mail failed while the workflow was", problem.message)
    assert.equal("w", problem.detail)
    assert(app:deploy(source:format ""))
    app:pass(61000)
    assert.same({ {}, "suspended" }, { app:take "mail", app:get("w").status })
  end)

  it("is not repeated by a cancel if it is a compensation", function()
    local app = workflows.new [[function flows.define.main(flow)
      local options = { attempts = 1, compensation = { name = "mail", attempts = 1 } }
      pcall(flow.call, flow, "book", 1, options)
      flow:wait "never"
    end]]
    app:start "w"
    app:answer(app:take("book")[1], { failure = "down", status = 503 })
    app:answer(app:take("mail")[1], bug_answer())
    app:must("flows.cancel", { id = "w" })
    assert.same({ {}, "suspended" }, { app:take "mail", app:get("w").status })
  end)
end)

describe("a lock that is gone", function()
  it(
    "suspends with the advice to catch the rejection, which lets the workflow go on",
    function()
      local source = [[fsm.use("locks", require "moonclave.locks")
      function flows.define.main(flow)
        flow:add_compensation("note", { text = "refund" })
        %s(flow.command, flow, "locks.release", { name = "a", owner = "w" })
      end]]
      local app = workflows.new(source:format "local _ = (function(f, ...) f(...) end)")
      app:start "w"
      assert.matches("moonclave.try.*locks.not_held.*compensations", listed(app)[1].error)
      assert(app:deploy(source:format "moonclave.try"))
      assert.same({ "done", "" }, { app:get("w").status, app:notes() })
    end
  )

  it("does not stop a compensation that releases it with moonclave.try", function()
    local app = workflows.new [[local locks = fsm.use("locks", require "moonclave.locks")
      function fsm.commands.unlock(_, lock) moonclave.try(locks.release, lock) end
      function flows.define.main(flow)
        flow:add_compensation("unlock", { name = "a", owner = "w" })
        error { code = "no" }
      end]]
    assert.equal("failed", app:start("w").status)
  end)
end)

describe("an accepted input", function()
  local CALL = [[function flows.define.main(flow)
    flow:call("mail", { %s = "ann" }, { attempts = 2, retry_ms = 1, compensation = "undo" })
    error { code = "no" }
  end]]

  local function accept(app, source)
    assert(app:deploy(source:format "to"))
    assert.equal("suspended", app:get("w").status)
    app:must("flows.retry", { id = "w", accept = { "mail" } })
    app:pass()
  end

  for title, failures in pairs { ["between attempts"] = 1, ["without attempts left"] = 2 } do
    it("reaches the next attempt of a call " .. title .. ", under the same key", function()
      local app, old = workflows.new(CALL:format "ot"), nil
      app:start "w"
      for _ = 1, failures do
        old = app:take("mail")[1]
        app:answer(old, bug_answer())
      end
      accept(app, CALL)
      local new = app:take("mail")[1]
      assert.same({ old.key, { to = "ann" } }, { new.key, new.input })
      app:answer(new, {})
      assert.same({ to = "ann" }, app:take("undo")[1].input.input)
    end)
  end

  it(
    "does not reach the compensation of an attempt that has succeeded with the old one",
    function()
      local app = workflows.new(CALL:format "ot")
      app:start "w"
      local running = app:take("mail")[1]
      accept(app, CALL)
      app:answer(running, {})
      assert.same({ ot = "ann" }, app:take("undo")[1].input.input)
    end
  )

  describe("of a workflow that is suspended again", function()
    local TWO = [[function flows.define.main(flow)
      flow:command("note", { text = "%s" })
      flow:call("mail", "%s")
    end]]
    local function retry(app, name)
      return app:must("flows.retry", { id = "w", accept = { name } }).status
    end
    local function suspended_twice()
      local app = workflows.new(TWO:format("old", "old"))
      app:start "w"
      assert(app:deploy(TWO:format("new", "new")))
      assert.equal("suspended", retry(app, "note"))
      return app
    end

    it("stays accepted", function()
      local app = suspended_twice()
      assert.equal("running", retry(app, "mail"))
      assert.equal("new", app:take("mail")[1].input)
    end)

    it("does not cover the input of a later deploy", function()
      local app = suspended_twice()
      assert(app:deploy(TWO:format("newer", "old")))
      assert.equal("suspended", app:get("w").status)
    end)
  end)

  it("reaches the next attempt of a compensation", function()
    local source = [[function flows.define.main(flow)
      flow:add_compensation("mail", { %s = "ann" }, { attempts = 1 })
      error { code = "no" }
    end]]
    local app = workflows.new(source:format "ot")
    app:start "w"
    local old = app:take("mail")[1]
    app:answer(old, bug_answer())
    accept(app, source)
    local new = app:take("mail")[1]
    assert.same({ old.key, { to = "ann" } }, { new.key, new.input })
  end)
end)

local function assert_kept(app, id, pattern)
  app:pass(2 * 86400000)
  assert.same({ 1, id }, { #listed(app), listed(app)[1].id })
  assert.matches(pattern, listed(app)[1].error)
  assert.equal("conflict", app:rejection("$failures.retry", { kind = "flows", id = id }))
  operate(app, "dismiss", id)
  app:pass(2 * 86400000)
  assert.same({ {} }, { listed(app), (app:query("flows.get", { id = id })) })
end

describe("cancelling a workflow whose bug directly follows a call", function()
  it("leaves it listed, and then advises a cancel with force, which compensates", function()
    local app = workflows.new [[
      function fsm.commands.refund(state) table.insert(state.notes, "refunded") end
      function flows.define.main(flow)
        return flow:call("charge", nil, { compensation = "refund" }).data.id
      end]]
    app:start "w"
    app:answer(app:take "charge"[1], { result = { id = 1 } })
    local function dismiss()
      return app:command("$failures.dismiss", { kind = "flows", id = "w" })
    end
    app:must("flows.cancel", { id = "w" })
    app:pass(1)
    assert.matches("flows.cancel with force", select(2, dismiss()).message)
    app:must("flows.cancel", { id = "w", force = true })
    assert.same({ "cancelled", "refunded" }, { app:get "w".status, app:notes() })
  end)
end)

describe("a schedule whose runs replace each other", function()
  -- Returns the errors of the listed runs after some minutes. Every `nth` run finishes.
  local function failed_runs(minutes, nth, expected)
    local app = workflows.new(([[fsm.expected_errors = { %q }
      fsm.use("cron", require "moonclave.scheduler", { commands = { "flows.start" } })
      function flows.define.main(flow, input)
        if input.due // 60000 %% %d > 0 then flow:wait "never" end
      end]]):format(expected or "other", nth))
    app:must("cron.set", {
      name = "s",
      cron = "* * * * *",
      command = "flows.start",
      arguments = { name = "main" },
      overlap = "replace",
    })
    for _ = 1, minutes * 6 do
      app:pass(10000)
    end
    local item = app:query("$failures", { kind = "cron" }).items[1]
    return item and item.error
  end

  it("fails when three in a row have not finished", function()
    assert.is_nil(failed_runs(3, 1000))
    assert.matches("^3 runs in a row were cancelled", failed_runs(4, 1000))
  end)

  it("does not fail if every third run finishes, or the app expects the cancels", function()
    assert.is_nil(failed_runs(10, 3))
    assert.is_nil(failed_runs(10, 1000, "cancelled"))
  end)
end)

describe("a workflow that has returned, but cannot compensate an abandoned call,", function()
  local ID, app = "s-2023-11-14T22:14:00Z", nil

  before_each(function()
    app = workflows.new [[
      fsm.use("cron", require "moonclave.scheduler", { commands = { "flows.start" } })
      function fsm.commands.refund(state) table.insert(state.notes, "refunded") end
      function flows.define.main(flow)
        moonclave.try(flow.call, flow, "charge", nil, { attempts = 1, compensation = "void" })
        flow:command("note", { text = "paid" }, { compensation = "refund" })
      end]]
    app:must("cron.set", {
      name = "s",
      cron = "* * * * *",
      command = "flows.start",
      arguments = { name = "main" },
      overlap = "replace",
    })
    app:pass(41000)
    app:answer(app:take "charge"[1], { failure = "timeout" })
    app:answer(app:take "void"[1], { error = { code = "denied" } })
    assert.same({ "suspended", "paid" }, { app:get(ID).status, app:notes() })
  end)

  it("keeps its work after a cancel, a dismissal and the next run of its schedule", function()
    assert.equal("ended", select(2, app:command("flows.cancel", { id = ID })).code)
    assert.equal(
      "conflict",
      select(2, app:command("$failures.dismiss", { kind = "flows", id = ID })).code
    )
    app:pass(61000)
    assert.equal("running", app:get "s-2023-11-14T22:15:00Z".status)
    app:must("flows.retry", { id = ID })
    app:answer(app:take "void"[1], {})
    assert.same({ "done", "paid" }, { app:get(ID).status, app:notes() })
  end)

  it("compensates all steps after a cancel with force", function()
    app:must("flows.cancel", { id = ID, force = true })
    assert.equal("paid refunded", app:notes())
  end)
end)

describe("a workflow that background work cancels", function()
  local APP = [[
    fsm.use("cron", require "moonclave.scheduler", { commands = { "flows.start" } })
    function flows.define.main(flow, input)
      if input.due > 1700000040000 then return end
      flow:add_compensation("note", { text = "refund" })
      %s
    end
    function flows.define.stop(flow, id) flow:command("flows.cancel", { id = id }) end
    function fsm.commands.stop_later(_, args, ctx) ctx.after(0, "flows.cancel", args) end]]
  local ID = "report-2023-11-14T22:14:00Z"

  -- Returns an app in which the first run of a schedule has taken this step a second ago.
  local function scheduled(step)
    local app = workflows.new(APP:format(step))
    app:must("cron.set", {
      name = "report",
      cron = "* * * * *",
      command = "flows.start",
      arguments = { name = "main" },
      overlap = "replace",
    })
    app:pass(40000)
    app:pass(1000)
    return app
  end

  local function assert_refunded_and_kept(app, pattern)
    settle(app)
    assert.equal("refund", app:notes())
    assert_kept(app, ID, pattern)
  end

  for canceller, cancel in pairs {
    ['overlap = "replace"'] = function(app) app:pass(60000) end,
    ["a timer"] = function(app)
      app:must("stop_later", { id = ID })
      app:pass()
    end,
    ["another workflow"] = function(app)
      app:must("flows.start", { id = "other", name = "stop", input = ID })
      app:pass()
    end,
  } do
    it("stays listed if it was suspended: " .. canceller, function()
      local app = scheduled 'flow:command "typo"'
      assert.equal("suspended", app:get(ID).status)
      cancel(app)
      assert_refunded_and_kept(app, "typo")
    end)

    it("stays listed if its running action then reports a bug: " .. canceller, function()
      local app = scheduled 'flow:call("act", 1, { attempts = 1 })'
      local call = app:must("flows.work", { actions = { "act" }, lease_ms = 120000 }).calls[1]
      cancel(app)
      app:answer(call, bug_answer())
      assert_refunded_and_kept(app, "typo")
    end)

    it("is listed if no worker has ever served its action: " .. canceller, function()
      local app = scheduled 'flow:call "shipp"'
      cancel(app)
      assert_refunded_and_kept(app, "no worker has ever taken the action shipp")
    end)

    it("is not listed if it has met no bug: " .. canceller, function()
      local app = scheduled 'flow:wait "approved"'
      cancel(app)
      settle(app)
      assert.same({ "cancelled", {} }, { app:get(ID).status, listed(app) })
    end)
  end

  it("stays listed if a timer forces a cancel that a bug has stopped", function()
    local app = scheduled 'flow:call "act" typo()'
    local call = app:take("act")[1]
    app:must("flows.cancel", { id = ID })
    app:answer(call, {})
    assert.equal("suspended", app:get(ID).status)
    app:must("stop_later", { id = ID, force = true })
    assert_refunded_and_kept(app, "typo")
  end)

  it("is not listed if a client has cancelled it instead", function()
    local app = scheduled 'flow:command "typo"'
    app:must("flows.cancel", { id = ID })
    settle(app)
    assert.same({ "cancelled", {} }, { app:get(ID).status, listed(app) })
  end)
end)

describe("a bug that a timeout or a parent's cancel has overtaken", function()
  local ORDER = [[
    function flows.define.ship(flow) flow:sleep(1) %s flow:command("note", { text = "ship" }) end
    function flows.define.main(flow)
      flow:add_compensation("note", { text = "refund" })
      local first = flow:first {
        function() flow:child("ship", nil, { id = "child" }) end,
        function() flow:sleep(1000) end,
      }
      if first == 2 then error { code = "late" } end
    end]]

  it("passes to the parent if that reuses the id of the child", function()
    local app = workflows.new [[
      function flows.define.ship(flow, try) if try == 1 then typo() end end
      function flows.define.main(flow)
        for try = 1, 2 do
          flow:first {
            function() flow:child("ship", try, { id = "child" }) end,
            function() flow:sleep(1000) end,
          }
        end
      end]]
    app:start "w"
    settle(app)
    app:pass(1000)
    settle(app)
    assert.equal("done", app:get("w").status)
    assert_kept(app, "w", "child child: .*typo")
  end)

  for cause, overtake in pairs {
    timeout = function(app) app:pass(1000) end,
    cancel = function(app) app:must("flows.cancel", { id = "w" }) end,
  } do
    for place, bug in pairs {
      code = "typo()",
      command = 'flow:command "typo"',
      action = 'flow:call("act", 1, { attempts = 1 })',
    } do
      it(("stays listed, and is not resumed: %s, %s"):format(cause, place), function()
        local app = workflows.new(ORDER:format(bug))
        app:start "w"
        settle(app)
        for _, call in ipairs(app:take "act") do
          app:answer(call, bug_answer())
        end
        overtake(app)
        settle(app)
        assert.equal(1, #listed(app))
        assert(app:deploy(ORDER:format((bug:gsub("typo%(%)", "")))))
        settle(app)
        assert.same({ "refund", {} }, { app:notes(), app:take "act" })
        assert_kept(app, "child", "typo")
      end)
    end
  end

  it(
    "takes no step after the timeout if late timers wake it together with its parent",
    function()
      local app = workflows.new(ORDER:format "flow:sleep(1500)")
      app:start "w"
      settle(app)
      app:pass(2000)
      settle(app)
      assert.equal("refund", app:notes())
    end
  )

  it("stays listed if it is the name of a child's action, which no worker serves", function()
    local app = workflows.new(ORDER:format 'flow:call "shipp"')
    app:start "w"
    settle(app)
    app:pass(1000)
    settle(app)
    assert.equal("refund", app:notes())
    assert_kept(app, "child", "no worker has ever taken the action shipp")
  end)

  it(
    "is not assumed for a call that was given up at once, or whose action is served",
    function()
      local app = workflows.new [[function flows.define.main(flow, ms)
      flow:first { function() flow:call("act", nil, { compensation = false }) end,
        function() flow:sleep(ms) end }
    end]]
      app:start("at once", 0)
      app:pass()
      app:start("taken", 1000)
      app:take "act"
      app:start("queued", 1000)
      app:pass(1000)
      assert.same({ "done", {} }, { app:get("queued").status, listed(app) })
    end
  )

  for cause, step in pairs { ["a lost race"] = "first", ["a failed sibling"] = "all" } do
    it("stays listed if the last attempt reports it after " .. cause, function()
      local app = workflows.new(([[function flows.define.main(flow)
        flow:%s {
          function() flow:call("act", 1, { attempts = 1, compensation = "note" }) end,
          function() flow:sleep(1000) error { code = "late" } end,
        }
      end]]):format(step))
      app:start "w"
      local call = app:take("act")[1]
      app:pass(1000)
      app:answer(call, bug_answer())
      assert_kept(app, "w", "typo")
    end)
  end

  for status, rest in pairs { done = "", running = 'flow:wait "end"' } do
    it(("is listed if a dropped call reports it to a %s workflow"):format(status), function()
      local app = workflows.new(([[function flows.define.main(flow)
        flow:first { function() flow:call("act", nil, { compensation = false }) end,
          function() flow:sleep(1000) end }
        %s
      end]]):format(rest))
      app:start "w"
      local call = app:take("act")[1]
      app:pass(1000)
      assert.same({ status, {} }, { app:get("w").status, listed(app) })
      app:answer(call, bug_answer())
      app:command("flows.signal", { id = "w", name = "end" })
      assert_kept(app, "w", "typo")
    end)
  end

  it("stays listed if the race is lost before the workflow sees the last attempt", function()
    local app = workflows.new [[
      function flows.define.main(flow)
        flow:first {
          function() flow:call("act", 1, { attempts = 1 }) end,
          function() flow:wait "stop" end,
        }
      end
      function flows.define.both(flow, answer)
        flow:command("flows.signal", { id = "w", name = "stop" })
        flow:command("flows.work", { answers = { answer } })
      end]]
    app:start "w"
    local call, answer = app:take("act")[1], bug_answer()
    answer.key, answer.token = call.key, call.token
    app:must("flows.start", { id = "both", name = "both", input = answer })
    settle(app)
    assert.equal("done", app:get("w").status)
    assert_kept(app, "w", "typo")
  end)

  it("stays listed if the child's action reports it after the timeout", function()
    local app = workflows.new(ORDER:format 'flow:call("act", 1, { attempts = 1 })')
    app:start "w"
    settle(app)
    local call = app:take("act")[1]
    app:pass(1000)
    settle(app)
    app:answer(call, bug_answer())
    assert_kept(app, "child", "typo")
  end)

  it("stays listed if the workflow has abandoned the action that it was retrying", function()
    local app = workflows.new [[function flows.define.main(flow)
      flow:first { function() flow:call "act" end, function() flow:sleep(1000) end }
    end]]
    app:start "w"
    app:answer(app:take("act")[1], bug_answer())
    app:pass(1000)
    assert.equal("done", app:get("w").status)
    assert_kept(app, "w", "typo")
  end)

  it("stays listed if the timeout has passed before a deploy resumes the action", function()
    local SOURCE = [[function flows.define.main(flow)
      flow:first { function() flow:call "act" end, function() flow:sleep(1000) end }
    end]]
    local app = workflows.new(SOURCE)
    app:start "w"
    local err = { code = "none", message = "typo", from_module = "flows" }
    app:answer(app:take("act")[1], { error = err })
    app:pass(1000)
    assert(app:deploy(SOURCE .. " -- a comment"))
    settle(app)
    assert.equal("done", app:get("w").status)
    assert_kept(app, "w", "typo")
  end)
end)
