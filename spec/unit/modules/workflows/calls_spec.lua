-- The calls that workflows make to external actions, as the action workers see them.
local apps = require "support.units.workflows"

local function caller(action_options)
  return apps.new(
    'function flows.define.main(flow, options) return flow:call("x", flow.id, options) end',
    ("{ actions = { x = %s } }"):format(action_options or "{}")
  )
end

local function ids(calls)
  local list = {}
  for i, call in ipairs(calls) do
    list[i] = call.id
  end
  return table.concat(list, " ")
end

local CALLING = 'function flows.define.main(flow) flow:call "x" end'

describe("a workflow's call", function()
  it(
    "is retried with the same key after its worker dies, and only one answer counts",
    function()
      local app = caller "{ lease_ms = 1000, retry_ms = 1 }"
      app:start "w"
      local first = app:take "x"[1]
      app:pass(900)
      assert.is_nil(app:answer(first, { renew = true }))
      app:pass(900)
      assert.same({}, app:take "x")
      app:pass(100)
      assert.equal("lease_ended", app:answer(first, { renew = true }))
      local second = app:take "x"[1]
      assert.same({ first.key, 2 }, { second.key, second.attempt })
      assert.equal("lease_ended", app:answer(first, { failure = "late" }))
      assert.is_nil(app:answer(second, { result = "right" }))
      assert.equal("call_ended", app:answer(second, { result = "twice" }))
      assert.equal("right", app:get "w".result)
    end
  )

  it(
    "has the same key if history repeats after a restore, unless its action differs",
    function()
      local function key_of(action)
        local app =
          apps.new 'function flows.define.main(flow) flow:call(flow:wait "action") end'
        app:start "w"
        app:signal("w", "action", action)
        return app:take(action)[1].key
      end
      assert.equal(key_of "ship", key_of "ship")
      assert.not_equal(key_of "ship", key_of "refund")
    end
  )

  it("is repeated without a failure if a restore comes before its outcome", function()
    for _, outcome in ipairs { { result = "undone" }, { error = { code = "undone" } } } do
      local app = caller "{ lease_ms = 1000, attempts = 2 }"
      app:start "w"
      local first = app:take "x"[1]
      app.fence_offset = 1 << 32
      assert.equal("lease_ended", app:answer(first, outcome))
      app:pass(1000)
      local second = app:take "x"[1]
      assert.same({ first.key, 0 }, { second.key, second.failures })
      assert.equal("lease_ended", app:answer(first, outcome))
      assert.is_nil(app:answer(second, { result = "right" }))
      assert.equal("right", app:get "w".result)
    end
  end)

  it("has the same key if its workflow is started again later, after a restore", function()
    local function key_after(ms)
      local app = apps.new [[function flows.define.main(flow, invoice)
        flow:call("x", { invoice = invoice, time = flow:now() })
      end]]
      app:pass(ms)
      app:start("other " .. ms)
      app:take "x"
      app:start("invoice 7", { cents = 500, customer = "ann" })
      return app:take "x"[1].key
    end
    assert.equal(key_after(0), key_after(3600000))
  end)

  it("has the same key if a restore brings back code with fewer steps before it", function()
    local function keys_after(other_steps)
      local app = apps.new(([[
        function flows.define.part(flow) flow:call "x" end
        function flows.define.main(flow, is_second_round)
          local function pay() %s; flow:call "x"; flow:add_compensation "x"; flow:call "x" end
          pay()
          if is_second_round then error { code = "declined" } end
          flow:all { pay, pay }
          flow:all { function() flow:first { pay } end }
          pay()
          flow:child "part"
          flow:map("part", { 1, 2 }, { concurrency = 1 })
          flow:restart(true, { compensations = "keep" })
        end]]):format(other_steps))
      app:start "w"
      local keys, seen = {}, {}
      for _ = 1, 30 do
        for _, call in ipairs(app:take "x") do
          assert.is_nil(seen[call.key])
          keys[#keys + 1], seen[call.key] = call.key, true
          app:answer(call, { result = true })
        end
        app:pass()
      end
      assert.same({ "failed", 21 }, { app:get "w".status, #keys })
      return keys
    end
    assert.same(keys_after "", keys_after 'flow:now(); flow:command("note", { text = "new" })')
  end)

  it("has a new key if its workflow's id is used again with another input", function()
    local app =
      apps.new('function flows.define.main(flow) flow:call "x" end', "{ keep_ms = 100 }")
    local function key_of(input)
      app:start("report", input)
      local call = app:take "x"[1]
      app:answer(call, {})
      app:pass(100)
      return call.key
    end
    assert.not_equal(key_of "monday", key_of "tuesday")
  end)

  it(
    "has a new key if its workflow is deleted, and started again with the same input",
    function()
      local app =
        apps.new('function flows.define.main(flow) flow:call "x" end', "{ keep_ms = 100 }")
      local keys = {}
      for _ = 1, 3 do
        app:start("invoice 7", 500)
        local call = app:take "x"[1]
        assert.is_nil(keys[call.key])
        keys[call.key] = true
        app:answer(call, {})
        app:must("flows.delete", { id = "invoice 7" })
      end
    end
  )

  it("has a new key even if more than remembered_max workflows have ended since", function()
    local app = apps.new(CALLING, "{ remembered_max = 2 }")
    local keys = {}
    for i, id in ipairs { "a", "b", "a", "c", "b" } do
      app:start(id)
      local call = app:take "x"[1]
      app:answer(call, {})
      app:must("flows.delete", { id = id })
      keys[i] = call.key
    end
    assert.not_equal(keys[1], keys[3])
    assert.not_equal(keys[2], keys[5])
    assert.matches("one in a million", app:review "restore".keys.message)
  end)

  it("has a new key for each of many customers who are billed in turn", function()
    local app, keys = apps.new(CALLING, "{ remembered_max = 5 }"), {}
    for _ = 1, 3 do
      for customer = 1, 300 do
        app:start("c" .. customer)
        local call = app:take "x"[1]
        assert.is_nil(keys[call.key])
        keys[call.key] = true
        app:answer(call, {})
        app:must("flows.delete", { id = "c" .. customer })
      end
    end
  end)

  it("has a new key each week if its workflow always has the same id and input", function()
    local app, keys = apps.new 'function flows.define.main(flow) flow:call "x" end', {}
    for _ = 1, 3 do
      app:start "report"
      local call = app:take "x"[1]
      assert.is_nil(keys[call.key])
      keys[call.key] = true
      app:answer(call, {})
      app:pass(7 * 86400000)
    end
  end)

  it("has another key than an abandoned call, 10,000 ended workflows later #extra", function()
    local app = apps.new(
      [[
      function flows.define.main(flow, is_brief)
        return is_brief or flow:call("x", nil, { compensation = false })
      end
      function fsm.commands.many(_, name, ctx)
        for _ = 1, 100 do flows.start { id = "w" .. ctx.new_id(), name = name, input = 1 } end
      end]],
      "{ keep_ms = 100, actions = { x = { concurrency = 1 } } }"
    )
    app:start "w"
    local abandoned = app:take "x"[1]
    app:must("flows.cancel", { id = "w", force = true })
    for _ = 1, 100 do
      app:must("many", "main")
    end
    app:pass(100)
    app:start "w"
    app:answer(abandoned, { result = "too late" })
    local call = app:take "x"[1]
    assert.not_equal(abandoned.key, call.key)
    assert.is_nil(app:answer(call, { result = "paid" }))
    assert.equal("paid", app:get "w".result)
    app:pass(30000)
    assert.same({}, app.machine:state().flows.lanes)
  end)

  it("doubles its pause after each failure, and fails after its max attempts", function()
    local app = caller()
    app:start("w", { attempts = 4, retry_ms = 1000 })
    for _, pause_ms in ipairs { 1000, 2000 } do
      app:answer(app:take "x"[1], { failure = "busy" })
      app:pass(pause_ms - 10)
      assert.same({ {}, "busy" }, { app:take "x", app:get "w".waits[1].failure })
      app:pass(pause_ms // 4 + 10)
    end
    app:answer(app:take "x"[1], { failure = "busy" })
    app:must("flows.retry", { id = "w" })
    app:answer(app:take "x"[1], { failure = "down" })
    assert.same({
      code = "call_failed",
      outcome_unknown = true,
      message = "the last of 4 attempts of x failed: down",
    }, app:get "w".error)
  end)

  it("keeps its only attempt if its worker answers with `refused`", function()
    local app = caller "{ attempts = 1 }"
    app:start "w"
    app:answer(app:take "x"[1], { failure = "busy", waits = true })
    app:pass(2000)
    assert.equal(2, app:take "x"[1].attempt)
  end)

  it("can be answered again after a malformed answer, but not after one too large", function()
    local app = caller "{ retry_ms = 1 }"
    app:start "w"
    local call = app:take "x"[1]
    assert.equal("bad_request", app:answer(call, { error = { message = "no code" } }))
    assert.equal("bad_request", app:answer(call, { result = 1, failure = "both" }))
    assert.equal("too_large", app:answer(call, { result = ("x"):rep(300000) }))
    assert.matches("the result has 300002 bytes", app:get "w".problem)
    app:start "next"
    app:answer(app:take "x"[1], { result = false })
    assert.is_false(app:get "next".result)
  end)

  it("is taken by the same command that answers the previous call", function()
    local app = apps.new 'function flows.define.main(flow) flow:call "x" flow:call "y" end'
    for i = 1, 3 do
      app:start("w" .. i)
    end
    local answers = {}
    for i, call in ipairs(app:take "x") do
      answers[i] = { key = call.key, token = call.token }
    end
    local reply = app:must(
      "flows.work",
      { answers = answers, actions = { "x", "y" }, take = 2, lease_ms = 50 }
    )
    assert.same(
      { "w1 w2", 50, true },
      { ids(reply.calls), reply.calls[1].lease_ms, reply.more }
    )
  end)

  it(
    "shares a batch equally with other actions, and with other groups of its action",
    function()
      local app = apps.new [[function flows.define.main(flow)
      flow:call(flow.id:sub(1, 1), nil, { group = flow.id:sub(2, 2) })
    end]]
      for id in ("xa1 xa2 xa3 xa4 xb1 xb2 ya1 ya2 ya3 ya4 ya5 za1"):gmatch "%w+" do
        app:start(id)
      end
      local calls = app:must("flows.work", { actions = { "x", "y", "z" }, take = 9 }).calls
      table.sort(calls, function(a, b) return a.id < b.id end)
      assert.equal("xa1 xa2 xb1 xb2 ya1 ya2 ya3 ya4 za1", ids(calls))
    end
  )

  it("is not held back by a busy action that precedes its own among idle actions", function()
    local app = apps.new "function flows.define.main(flow) flow:call(flow.id:sub(1, 1)) end"
    local actions, taken = { "x", "y" }, { x = 0, y = 0 }
    for i = 1, 18 do
      table.insert(actions, "idle" .. i)
    end
    for i = 1, 100 do
      app:start("x" .. i)
      app:start("y" .. i)
      local action = app:must("flows.work", { actions = actions }).calls[1].action
      taken[action] = taken[action] + 1
    end
    assert.near(50, taken.y, 20)
  end)

  it("changes the result of flows.ready, even if a worker never saw the queue empty", function()
    local app, query = caller(), { actions = { "y", "x" } }
    assert.is_false(app:query("flows.ready", query))
    app:start "a"
    local seen = assert(app:query("flows.ready", query))
    app:take "x"
    app:start "b"
    assert.not_equal(seen, assert(app:query("flows.ready", query)))
  end)

  it("whose workflow fails the whole command suspends only that workflow", function()
    local app = apps.new [[
      function flows.define.main(flow, size) return flow:call "x" or ("x"):rep(size) .. ("y"):rep(size) end]]
    app:start("bad", 9 << 20)
    app:start("good", 1)
    local answers = {}
    for i, call in ipairs(app:take "x") do
      answers[i] = { key = call.key, token = call.token }
    end
    assert.equal("command_failed", app:rejection("flows.work", { answers = answers }))
    app:must("flows.work", { answers = answers, careful = true })
    app:pass(0, true)
    assert.same({ "suspended", "done" }, { app:get "bad".status, app:get "good".status })
  end)
end)

describe("an attempt", function()
  local ONCE = "{ attempts = 1, concurrency = 1, lease_ms = 1000, timeout_ms = 5000 }"
  local TWICE = ONCE:gsub("attempts = 1", "attempts = 2")

  it("that succeeds after its lease has ended completes the call", function()
    local app = caller "{ lease_ms = 1000 }"
    app:start "w"
    local call = app:take "x"[1]
    app:pass(1000)
    assert.is_nil(app:answer(call, { result = "late" }))
    assert.equal("late", app:get "w".result)
    app:assert_no_calls()
    assert.same({}, app.machine:state().flows.retrying)
  end)

  it("that succeeds late stops the next attempt, which keeps its place until then", function()
    local app = caller "{ concurrency = 1, lease_ms = 1000, retry_ms = 1 }"
    app:start "w"
    local first = app:take "x"[1]
    app:pass(1000)
    local second = app:take "x"[1]
    app:start "other"
    assert.equal("lease_ended", app:answer(first, { error = { code = "no" } }))
    assert.is_nil(app:answer(first, { result = "late" }))
    assert.same({ "late", {} }, { app:get "w".result, app:take "x" })
    assert.equal("call_ended", app:answer(second, { renew = true }))
    assert.is_nil(app:answer(second, { release = true }))
    assert.equal("other", ids(app:take "x"))
  end)

  it(
    "stays limited by the timeout of its flow:first while its workflow is cancelled",
    function()
      local app = apps.new [[
      function flows.define.main(flow)
        flow:add_compensation("note", { text = "reversed" })
        flow:first { function() flow:call "x" end, function() flow:sleep(5000) end }
        flow:command("note", { text = "continued" })
      end]]
      app:start "w"
      app:answer(app:take "x"[1], { failure = "down" })
      app:must("flows.cancel", { id = "w" })
      app:pass(4000)
      assert.equal("running", app:get "w".status)
      app:pass(1000)
      assert.same({ "cancelled", "reversed" }, { app:get "w".status, app:notes() })
      app:assert_no_calls()
    end
  )

  it(
    "stays limited by the timeout of its flow:first after another branch has failed",
    function()
      local app = apps.new [[
      function flows.define.main(flow)
        local function call() flow:call "x" end
        flow:all {
          function() flow:first { call, function() flow:wait("stop", 5000) end } end,
          function() flow:sleep(1000) error { code = "no" } end,
        }
      end]]
      app:start "w"
      app:answer(app:take "x"[1], { failure = "down" })
      app:pass(4000)
      assert.equal("running", app:get "w".status)
      app:pass(1000)
      assert.same({ code = "no" }, app:get "w".error)
      app:assert_no_calls()
    end
  )

  it("that is released is repeated at once, and is not a failure", function()
    local app = caller(ONCE)
    app:start "w"
    for attempt = 1, 3 do
      local call = app:take "x"[1]
      assert.same({ attempt, 0 }, { call.attempt, call.failures })
      assert.is_nil(app:answer(call, { release = true }))
    end
  end)

  it("that is released again and again makes its workflow show as failing", function()
    local app = caller(ONCE)
    app:start "w"
    for _ = 1, 5 do
      assert.equal(0, app:query("flows.counts").failing)
      app:answer(app:take "x"[1], { release = true })
    end
    assert.equal(1, app:query("flows.counts").failing)
    assert.matches("5 attempts were lost or handed back", app:get "w".waits[1].failure)
    app:answer(app:take "x"[1], {})
    assert.same({ "done", 0 }, { app:get "w".status, app:query("flows.counts").failing })
  end)

  it("is a failure if its worker dies, but not if the leader or its node was lost", function()
    local app = caller(TWICE)
    app:start "w"
    app:must("flows.work", { actions = { "x" }, supervised = true })
    app:pass(1000)
    assert.equal(2, app:take "x"[1].attempt)
    app.term = 2
    app:pass(1000)
    local third = app:take "x"[1]
    assert.same({ 3, 0 }, { third.attempt, third.failures })
    app:pass(1000)
    assert.matches("no worker answered within the lease", app:get "w".waits[1].failure)
  end)

  it("that is the only one has an unknown outcome if the leader or its node is lost", function()
    for _, is_supervised in ipairs { false, true } do
      local app = caller(ONCE)
      app:start "w"
      app:must("flows.work", { actions = { "x" }, supervised = is_supervised })
      app.term = 2
      app:pass(1000)
      local err = app:get "w".error
      assert.same({ "call_failed", true }, { err.code, err.outcome_unknown })
      app:assert_no_calls()
    end
  end)

  it("that is the only one stops the release of a hold while it waits", function()
    for options, count in pairs { [ONCE] = 1, [TWICE] = false } do
      local app = caller(options)
      app:start "w"
      app.fence_offset = 1 << 32
      assert.equal(count or nil, (app:review "release".only_attempts or {}).count)
    end
  end)

  it("that is the only one waits a minute for a silent worker on the leader", function()
    local app = caller(ONCE)
    for _, id in ipairs { "late", "lost" } do
      app:start(id)
      local call = app:must("flows.work", { actions = { "x" }, supervised = true }).calls[1]
      app:pass(1000)
      app:pass(id == "late" and 59000 or 60000)
      assert.equal(id == "lost" and "call_ended" or nil, app:answer(call, { result = 1 }))
    end
    assert.same({ "done", "failed" }, { app:get "late".status, app:get "lost".status })
  end)

  it("gets an expired lease back, unless another attempt has taken its place", function()
    local app, work = caller(TWICE), { actions = { "x" }, supervised = true }
    app:start "w"
    app:start "other"
    local call = app:must("flows.work", work).calls[1]
    app:pass(1000)
    assert.is_nil(app:answer(call, { renew = true }))
    assert.same({}, app:take "x")
    app:pass(1000)
    local other = app:take "x"[1]
    assert.equal("lease_ended", app:answer(call, { renew = true }))
    app:answer(other, {})
    assert.equal(2, app:take "x"[1].attempt)
    assert.equal("lease_ended", app:answer(call, { failure = "late" }))
  end)

  it("is not a failure if it is lost in a failover, even after its timeout_ms", function()
    local app = caller "{ attempts = 2, timeout_ms = 5000 }"
    app:start "w"
    app:take "x"
    app.term = 2
    app:pass(30000)
    assert.equal("running", app:get "w".status)
    assert.equal(0, app:take "x"[1].failures)
  end)

  it("of a compensation is not taken for a new attempt after flows.retry", function()
    local app = apps.new [[
      function flows.define.main(flow)
        flow:add_compensation("x", 1, { attempts = 1, lease_ms = 1000 })
        error { code = "no" }
      end]]
    app:start "w"
    local stale = app:take "x"[1]
    app:pass(1000)
    assert.equal("suspended", app:get "w".status)
    app:must("flows.retry", { id = "w" })
    local current = app:take "x"[1]
    assert.equal("lease_ended", app:answer(stale, { failure = "timeout" }))
    assert.is_nil(app:answer(current, {}))
    assert.equal("failed", app:get "w".status)
  end)

  it("cannot be renewed after its timeout, and then is a failure", function()
    local app = caller(ONCE)
    app:start "w"
    local call = app:take "x"[1]
    for _ = 1, 5 do
      app:pass(900)
      assert.is_nil(app:answer(call, { renew = true }))
    end
    app:pass(900)
    assert.equal("timed_out", app:answer(call, { renew = true }))
    app:answer(call, { release = true })
    assert.matches("longer than its timeout_ms of 5000", app:get "w".error.message)
  end)

  it("that fails can ask for a longer pause", function()
    local app = caller()
    app:start "w"
    app:answer(app:take "x"[1], { failure = "busy", retry_after_ms = 8000 })
    app:pass(7900)
    assert.same({}, app:take "x")
    app:pass(2200)
    assert.equal(1, app:take "x"[1].failures)
  end)
end)

describe("a worker that has no capacity for one action", function()
  it("still learns of the calls of another action, and takes only those", function()
    local app = apps.new "function flows.define.main(flow, action) flow:call(action) end"
    local actions = { "full", "free" }
    app:start("a", "full")
    local seen = app:query("flows.ready", { actions = actions })
    app:start("b", "free")
    assert.not_equal(seen, app:query("flows.ready", { actions = actions }))
    local work = { actions = actions, take = 9, capacity = { full = 0 } }
    assert.equal("b", ids(app:must("flows.work", work).calls))
  end)
end)

describe("the groups of an action", function()
  local function start(app, group, calls)
    for i = 1, calls do
      app:start(group .. i, { group = group })
    end
  end

  it("get a free slot in the order of how few calls they have running", function()
    local app, work = caller(), { actions = { "x" } }
    start(app, "slow", 3)
    start(app, "fast", 3)
    assert.equal("slow1", ids(app:must("flows.work", work).calls))
    for i = 1, 3 do
      local call = app:must("flows.work", work).calls[1]
      assert.equal("fast" .. i, call.id)
      app:answer(call, {})
    end
  end)

  it("leave half of the free slots, and get one each from the worker's reserve", function()
    local app, free, taken = caller(), 19, {}
    for group in ("abcdefghi"):gmatch "." do
      start(app, group, 10)
      local work = { actions = { "x" }, take = 99, capacity = { x = free }, reserve = 3 }
      local reply = app:must("flows.work", work)
      assert.is_false(reply.more)
      for i, call in ipairs(reply.calls) do
        assert.same({ group .. i, i == 1 or nil }, { call.id, call.first })
      end
      taken[#taken + 1], free = #reply.calls, free - #reply.calls
    end
    assert.same({ 8, 4, 2, 1, 1, 1, 1, 1, 0 }, taken)
  end)
end)

describe("the summary of a module's calls", function()
  it("has the failing, slow and waiting calls of each action", function()
    local app = apps.new [[
      function flows.define.main(flow, action) flow:call(action, 1, { retry_ms = 9000 }) end
      function fsm.queries.summary(state, before_ms)
        return require "moonclave.runner.calls".summary(state.flows, before_ms)
      end]]
    local began = app.time
    for _, action in ipairs { "fails", "slow", "waits" } do
      app:start(action, action)
    end
    app:answer(app:take "fails"[1], { failure = "down" })
    app:answer(app:take "slow"[1], { renew = true })
    local fails, waits, slow = table.unpack(app:query("summary", app.time))
    assert.same({ 1, { "fails" }, "down" }, { fails.failing, fails.ids, fails.failure })
    assert.same({ 0, 1, { "slow" } }, { slow.failing, slow.running, slow.running_ids })
    assert.same({ 0, began }, { waits.running, waits.ready_since })
    assert.same({}, app:query("summary", began - 1))
  end)
end)

describe("an action's limits", function()
  it("on concurrency apply to each group, and the groups are served in rotation", function()
    local app = caller "{ concurrency = 2 }"
    for _, id in ipairs { "a1", "a2", "a3", "a4", "b1" } do
      app:start(id, { group = id:sub(1, 1) })
    end
    local calls = app:take "x"
    assert.equal("a1 b1 a2", ids(calls))
    app:must("flows.cancel", { id = "a1", force = true })
    assert.is_false(app:query("flows.ready", { actions = { "x" } }))
    app:answer(calls[1], {})
    assert.equal("a3", ids(app:take "x"))
  end)

  it("on rate count the attempts in any period, and an idle period allows no burst", function()
    local app = caller "{ rate = 2, per_ms = 1000 }"
    for i = 1, 5 do
      app:start("w" .. i)
    end
    app:pass(5000)
    assert.equal(1, #app:must("flows.work", { actions = { "x" } }).calls)
    app:pass(500)
    assert.equal("w2", ids(app:take "x"))
    app:pass(500)
    assert.equal("w3", ids(app:take "x"))
  end)

  it("can be changed by a deploy for calls that are already waiting", function()
    local app = caller "{ concurrency = 1 }"
    for i = 1, 3 do
      app:start("w" .. i)
    end
    assert.equal("w1", ids(app:take "x"))
    assert(app:deploy 'function flows.define.main(flow) flow:call("x", flow.id) end')
    assert.equal("w2 w3", ids(app:take "x"))
  end)

  it("are rejected if they are invalid", function()
    assert.error_matches(
      function() caller "{ concurrency = 0 }" end,
      "actions.x: the option concurrency must be an"
    )
  end)
end)
