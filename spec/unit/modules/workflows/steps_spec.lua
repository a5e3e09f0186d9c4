-- The steps of a workflow, and its life cycle from start to end.
local apps = require "support.units.workflows"

local function main(body, ...)
  return apps.new("function flows.define.main(flow, input) " .. body .. " end", ...)
end

local function has(text, part) assert.matches(part, text, 1, true) end

describe("a workflow", function()
  it("executes each step once, and sees the same values in each replay", function()
    local app = main [[
      local seen = { flow:command("note", { text = input }), flow:now(), flow:random(1 << 40), flow:query "notes" }
      table.insert(seen[4], "changed")
      flow:call("echo", seen)
      flow:command("note", { text = "b" })
      flow:sleep(1000)
      return seen]]
    local began = app.time
    app:start("w", "a")
    local call = app:take "echo"[1]
    assert.same({ 1, began, call.input[3], { "a", "changed" } }, call.input)
    app:answer(call, {})
    app:pass(990)
    assert.equal("running", app:get "w".status)
    app:pass(10)
    assert.same(
      { "done", call.input, "a b" },
      { app:get "w".status, app:get "w".result, app:notes() }
    )
  end)

  it(
    "is suspended if arguments do not fit their declaration, even if it catches errors",
    function()
      for _, catch in ipairs { "moonclave.try", "pcall" } do
        local app = main(([[%s(flow.command, flow, "count", { n = "many" }) end
        fsm.declare.count = { arguments = { n = "integer" } }
        function fsm.commands.count()]]):format(catch))
        app:start "w"
        assert.equal("suspended", app:get "w".status)
      end
    end
  )

  it("starts only once for an id, until its result has expired", function()
    local app = main(
      [[flow:command("note", { text = input }) return flow:wait "go"]],
      "{ keep_ms = 1000 }"
    )
    local again = { id = "w", name = "main", input = "b" }
    app:start("w", "a")
    assert.equal("already_started", app:rejection("flows.start", again))
    app:signal("w", "go", 7)
    assert.equal(7, select(2, app:command("flows.start", again)).workflow.result)
    app:pass(1000)
    app:must("flows.start", again)
    assert.equal("a b", app:notes())
    assert.equal("bad_request", app:rejection("flows.start", { id = "x", name = "other" }))
    assert.equal(
      "too_large",
      app:rejection("flows.start", { id = "x", name = "main", input = ("x"):rep(300000) })
    )
  end)

  it("is not left behind by the guide's command that erases a person", function()
    local guide <close> = assert(io.open "src/guide/data.md")
    local app = apps.new([[
      function flows.define.main(flow) flow:call "x" end
      local orders = { columns = { person = "string", number = "integer" }, key = { "person", "number" } }
      fsm.sql = { tables = { orders = orders } }
      function fsm.commands.join(state) state.people = { ann = { signup = "w" } } end
    ]] .. guide:read "a":match "```lua fragment\n(.-)```")
    app:must("join", {})
    app:start "w"
    local call = app:take "x"[1]
    local function rejection()
      return (select(2, app:command("forget", { id = "ann" })) or {}).message
    end
    assert.matches("cancel it first", rejection() or "none")
    app:must("flows.cancel", { id = "w" })
    assert.matches("is being cancelled: try again when it has ended", rejection())
    app:answer(call, { result = 1 })
    assert.is_true(app:must("forget", { id = "ann" }))
    assert.equal("not_found", app:rejection("flows.delete", { id = "w" }))
  end)

  it("can be deleted once it has ended, which frees its id", function()
    local app = apps.new(
      [[function flows.define.main(flow, input) flow:call("x", input) end]],
      "{ keep_ms = 1000 }"
    )
    app:start("w", "a")
    local call = app:take "x"[1]
    assert.equal("conflict", app:rejection("flows.delete", { id = "w" }))
    assert.equal("cancelled", app:must("flows.cancel", { id = "w", force = true }).status)
    assert.is_true(app:must("flows.delete", { id = "w" }))
    assert.equal("not_found", app:rejection("flows.delete", { id = "w" }))
    app:start("w", "b")
    app:answer(call, { result = 1 })
    app:pass(2000)
    assert.same({ "running", "b" }, { app:get "w".status, app:get "w".input })
  end)

  it("can be deleted by the command that is told of its end", function()
    local app = apps.new(
      [[
      function flows.define.main() return 7 end
      function fsm.commands.forget(_, run) assert(flows.delete { id = run.id }) end]],
      '{ on_end = "forget" }'
    )
    assert.equal(7, app:start("w").result)
    assert.equal(0, app:query "flows.counts".done)
  end)

  it("that a command starts exists only if the command commits", function()
    local app = apps.new [[
      function flows.define.main(flow) flow:command("note", { text = flow.id }) flow:call "x" end
      function fsm.commands.begin(_, given)
        flows.start { id = given.id, name = "main" }
        if given.reject then error { code = "no" } end
      end]]
    assert.equal("no", app:rejection("begin", { id = "a", reject = true }))
    app:must("begin", { id = "b" })
    assert.same({ "b", 1, 1 }, { app:notes(), app:query "flows.counts".running, #app:take "x" })
  end)

  it("can start, signal and cancel workflows in its steps, including itself", function()
    local app = apps.new(
      [[
      function flows.define.main(flow)
        flow:command("flows.start", { id = "child", name = "child" })
        flow:command("flows.signal", { id = flow.id, name = "own", value = "me" })
        flow:command("note", { text = flow:wait "own" .. flow:wait "child" })
        flow:command("flows.cancel", { id = flow.id })
        flow:wait "never"
      end
      function flows.define.child(flow) return flow:now() and "it" end
      function fsm.commands.report(_, ended)
        if ended.id == "child" then
          flows.signal { id = "w", name = "child", value = ended.result .. ended.steps[1].kind }
        end
      end]],
      '{ on_end = "report" }'
    )
    app:start "w"
    app:pass()
    assert.same({ "meitnow", "cancelled" }, { app:notes(), app:get "w".status })
  end)

  it(
    "lets its commands, and the command that woke it, use math.random and fsm.command",
    function()
      local app = apps.new [[
      function fsm.commands.roll() return fsm.command("note", { text = math.random(1, 1) }) end
      function flows.define.main(flow) flow:command "roll" flow:wait "go" end
      function fsm.commands.begin() return flows.start { id = "w", name = "main" } and fsm.command "roll" end]]
      assert.same({ 2, "running" }, { app:must "begin", app:get "w".status })
    end
  )

  it("accepts only inputs that survive JSON and fit into the replies to workers", function()
    local app, deep = main 'return flow:call("x", input)', {}
    for _ = 2, 124 do
      deep = { a = deep }
    end
    for _, input in ipairs {
      { { deep } },
      { ["a\0"] = 1 },
      { ["$bytes"] = "x" },
      { ["$float"] = "x" },
      { ["\xff"] = 1 },
      { [" "] = 1, ["$bytes:/w=="] = 1 },
      { ["$bytes"] = "YQ==" },
      { ["$float"] = "inf" },
    } do
      assert.equal(
        "bad_request",
        app:rejection("flows.start", { id = "w", name = "main", input = input })
      )
    end
    app:start("w", deep)
    app:answer(app:take "x"[1], { result = { "\0\xff" } })
    assert.same({ deep, { "\0\xff" } }, { app:get "w".input, app:get "w".result })
  end)

  it("that raises the error of a cancelled workflow counts as failed", function()
    local app = main 'if input then error(input) end flow:wait "go"'
    app:start "child"
    assert.equal(
      "failed",
      app:start("parent", app:must("flows.cancel", { id = "child" }).error).status
    )
  end)

  it(
    "that fails by a rejected command names that command in its error",
    function()
      assert.same(
        { code = "taken", message = "the command `note` has rejected with `taken`" },
        main 'flow:command("note", { reject = "taken" })':start "w".error
      )
    end
  )

  it("does not run its steps as the user who woke it", function()
    local app = apps.new [[
      function fsm.commands.who(_, _, ctx) return ctx.user and ctx.user.id or "nobody" end
      function flows.define.main(flow) return flow:command "who" end]]
    assert(app:command("flows.start", { id = "w", name = "main" }, { id = "ann" }))
    app:pass()
    assert.equal("nobody", app:get "w".result)
  end)

  it("can catch a rejection with pcall, which does not intercept a wait", function()
    local app = main [[
      local fine, err = pcall(flow.command, flow, "note", { text = "rejected", reject = "no" })
      local _ <close> = setmetatable({}, { __close = function() flow:command("note", { text = "closed" }) end })
      local waited, value = pcall(function() return select(2, xpcall(flow.wait, print, flow, "go")) end)
      return { fine, err.code, waited, value }]]
    assert.same({ "running", "" }, { app:start "w".status, app:notes() })
    assert.same({ false, "no", true, 5 }, app:signal("w", "go", 5).result)
    assert.equal("closed", app:notes())
  end)

  it("restarts with an empty history and new call keys, and keeps its signals", function()
    local app = main(
      [[
      if input == 3 then return flow:wait "early" end
      flow:call "tick"
      flow:restart(input + 1)]],
      "{ steps_max = 2 }"
    )
    app:start("w", 0)
    app:signal("w", "early", "kept")
    local keys = {}
    for _ = 1, 3 do
      local call = app:take "tick"[1]
      assert.is_nil(keys[call.key])
      keys[call.key] = true
      app:answer(call, {})
    end
    assert.equal("kept", app:get "w".result)
  end)

  it("replays 1,000 steps with 1 MB of results within the default limits", function()
    local app = main [[
      for _ = 1, 499 do flow:now() flow:query "notes" end
      flow:wait "go"
      return flow:wait "end"]]
    app:must("note", { text = ("x"):rep(2000) })
    app:start "w"
    app:signal("w", "go")
    assert.equal(7, app:signal("w", "end", 7).result)
  end)

  it(
    "is suspended with the advice to restart when its history takes too long to replay",
    function()
      local app = main [[while true do flow:wait "go" end]]
      app:start "w"
      for _ = 1, 20 do
        app:signal("w", "go", ("x"):rep(200000))
      end
      has(app:get "w".problem, "call flow:restart")
    end
  )

  it("takes less than 1 kB while it sleeps", function()
    local app = main [[flow:command("flows.work") flow:sleep(86400000)]]
    local before = app.machine:bytes()
    for i = 1, 100 do
      app:start("order-" .. 1000000 + i, { customer = "ann", cents = 450 })
    end
    assert.is_true((app.machine:bytes() - before) / 100 < 1000)
  end)
end)

describe("a workflow's signals", function()
  it(
    "are queued in order until a wait, and rejected before the start and after the end",
    function()
      local app = main(
        [[flow:sleep(10) return { flow:wait "a", flow:wait "a", flow:wait("b", ]]
          .. [[50) or "none" }]]
      )
      local signal = { id = "w", name = "a" }
      assert.equal("not_found", app:rejection("flows.signal", signal))
      assert.equal("not_found", select(2, app:query("flows.get", { id = "w" })).code)
      has(
        select(2, app:command("flows.cancel", { id = "w" })).message,
        "it has not started, or has ended"
      )
      app:start "w"
      for _, value in ipairs { false, "second", "third" } do
        app:signal("w", "a", value)
      end
      assert.same({ name = "a", value = false }, app:get "w".signals[1])
      app:pass(10)
      app:pass(50)
      assert.same(
        { { false, "second", "none" }, 1 },
        { app:get "w".result, app:get "w".unread }
      )
      assert.equal("ended", app:rejection("flows.signal", signal))
    end
  )

  it("arrive as false if their value is null, and as true if they have none", function()
    local app = main 'return tostring(flow:wait "a") .. " " .. tostring(flow:wait "a")'
    app:start "w"
    app:signal("w", "a", require "moonclave.json".decode "null")
    assert.equal("false true", app:signal("w", "a").result)
  end)

  it("that have piled up do not share the budget of one wake-up", function()
    local app = main(
      'flow:wait "go" for i = 1, 40 do assert(flow:wait "n" == i) end',
      "{ instructions_max = 100000 }"
    )
    app:start "w"
    for i = 1, 40 do
      app:signal("w", "n", i)
    end
    app:signal("w", "go")
    for _ = 1, 10 do
      app:pass(1)
    end
    assert.equal("done", app:get "w".status)
  end)

  it(
    "from other workflows are kept beyond the limit, because those cannot wait and retry",
    function()
      local app = apps.new(
        [[
      function flows.define.main(flow)
        for i = 1, 150 do flow:command("flows.start", { id = "c" .. i, name = "child" }) end
        for _ = 1, 150 do flow:wait "ended" end
      end
      function flows.define.child() end
      function fsm.commands.report(_, run)
        if run.id ~= "w" then flows.signal { id = "w", name = "ended" } end
      end]],
        '{ on_end = "report" }'
      )
      app:start "w"
      for _ = 1, 50 do
        app:pass(1)
      end
      assert.equal("done", app:get "w".status)
    end
  )

  it("suspend a workflow that sends more than 10,000 unread ones", function()
    local app = apps.new [[
      function flows.define.main(flow, count) if count then flow:command("send", count) end flow:wait "go" end
      function fsm.commands.send(_, count)
        for _ = 1, count do flows.signal { id = "w", name = "other" } end
      end]]
    app:start "w"
    for i = 1, 4 do
      assert.equal("running", app:start("sender" .. i, 2500).status)
    end
    has(app:start("last", 1).problem, "the workflow w has 10000 unread signals")
  end)

  it("are accepted while more than 100 outcomes of steps are queued", function()
    local app = main [[
      local branches = {}
      for i = 1, 200 do branches[i] = function() flow:sleep(10) return input.x end end
      flow:all(branches)]]
    app:start "w"
    app:pass(10)
    assert.equal("suspended", app:signal("w", "early").status)
  end)

  it("are limited in number, except for the one that is awaited", function()
    local app = main [[return flow:wait "go"]]
    app:start "w"
    for _ = 1, 100 do
      app:signal("w", "other")
    end
    assert.equal("overloaded", app:rejection("flows.signal", { id = "w", name = "other" }))
    assert.is_true(app:signal("w", "go").result)
  end)
end)

describe("branches", function()
  local ALL = [[
    local branches = {}
    for i = 1, 3 do
      branches[i] = function()
        local result = flow:call("step" .. i)
        flow:add_compensation("note", { text = "compensation" .. i })
        return result + flow:call("more")
      end
    end
    return flow:all(branches)]]

  it("of flow:all run concurrently, in any order", function()
    local app = main(ALL)
    app:start "w"
    for _, i in ipairs { 3, 1, 2 } do
      app:answer(app:take("step" .. i)[1], { result = i })
    end
    for i, call in ipairs(app:take "more") do
      app:answer(call, { result = 10 * i })
    end
    assert.same({ 21, 32, 13 }, app:get "w".result)
  end)

  it("of flow:all whose wait has timed out have no result that counts as true", function()
    local app = main [[
      local function approval(name) return function() return flow:wait(name, 1000) end end
      local approved = flow:all { approval "ann", approval "bob" }
      return { approved[1] or "late", approved[2] or "late" }]]
    app:start "w"
    app:signal("w", "bob")
    app:pass(1000)
    assert.same({ "late", true }, app:get "w".result)
  end)

  it("of flow:all accept hundreds of results in one command", function()
    for _, careful in ipairs { false, true } do
      local app, answers =
        main [[
        local branches = {}
        for i = 1, 600 do branches[i] = function() return flow:call("x", i) end end
        return flow:all(branches)[600].n]], {}
      app:start "w"
      for i, call in ipairs(app:must("flows.work", { actions = { "x" }, take = 600 }).calls) do
        answers[i] = { key = call.key, token = call.token, result = { n = call.input } }
      end
      app:must("flows.work", { answers = answers, careful = careful })
      app:pass()
      assert.equal(600, app:get "w".result)
    end
  end)

  it("of flow:all are replayed a few times for 500 sleeps, and not once for each", function()
    local app = main [[
      local branches = {}
      for i = 1, 500 do branches[i] = function() flow:sleep(input and i or 500) return i end end
      return flow:all(branches)[500] ]]
    app:start("together", false)
    app:start("staggered", true)
    app:pass(500) -- each millisecond has at most one wake-up of a workflow
    app:pass(1)
    assert.same({ 500, 500 }, { app:get "together".result, app:get "staggered".result })
  end)

  it(
    "of flow:all continue in the order of their times, also if all sleeps are overdue",
    function()
      local app = main [[
      local branches = {}
      for i, ms in ipairs(input) do
        branches[i] = function() flow:sleep(ms) flow:command("note", { text = ms }) end
      end
      flow:all(branches)]]
      app:start("w", { 11, 12, 13, 14, 15, 16, 17, 18, 30, 20, 10 })
      app:pass(1000)
      assert.equal("10 11 12 13 14 15 16 17 18 20 30", app:notes())
    end
  )

  -- Starts a workflow with so many branches, whose body can use `i`.
  local function wide(count, body, ending)
    local app = main(([[
      local branches = {}
      for i = 1, %d do branches[i] = function() %s end end
      %s]]):format(count, body, ending or "return flow:all(branches)"))
    app:start "w"
    return app
  end

  for what, case in pairs {
    signals = { 'return flow:wait("s" .. i)' },
    ["signals within a timeout"] = {
      'return flow:wait("s" .. i)',
      [[return select(2, flow:first {
        function() return flow:all(branches) end, function() flow:sleep(60000) end })]],
    },
    ["answers of calls"] = { 'return flow:call("x", i)' },
  } do
    it("are replayed a few times for 500 " .. what .. " in any order", function()
      local app = wide(500, table.unpack(case))
      local replay_steps, steps, expected = app.machine:steps(), 0, {}
      local calls = app:must("flows.work", { actions = { "x" }, take = 500 }).calls
      for n = 1, 500 do
        local i = n * 137 % 500 + 1
        if calls[i] then
          app:must(
            "flows.work",
            { answers = { { key = calls[i].key, token = calls[i].token, result = n } } }
          )
        else
          app:signal("w", "s" .. i, n)
        end
        local taken = app.machine:steps()
        expected[i], steps = n, steps + taken
        if taken > replay_steps / 2 then app.time = app.time + 500 end -- a replay on a busy node
      end
      app:pass(100)
      assert.same(expected, app:get "w".result)
      assert.is_true(steps < 50 * replay_steps, steps // replay_steps)
    end)
  end

  it("act in the order of their signals, also if those were collected in a batch", function()
    local app = wide(100, 'if flow:wait("s" .. i) then flow:command("note", { text = i }) end')
    for _, i in ipairs { 1, 9, 2, 7, 8, 3 } do
      app:signal("w", "s" .. i, i > 3)
    end
    assert.equal("", app:notes())
    app:pass(100)
    app:pass(1)
    assert.equal("9 7 8", app:notes())
  end)

  it("do not take the signals of a batch that follow a failure", function()
    local app = wide(
      100,
      'if not flow:wait("s" .. i) then error { code = "vetoed" } end',
      'pcall(flow.all, flow, branches) return flow:wait "s2"'
    )
    for _, i in ipairs { 1, 9, 2, 3 } do
      app:signal("w", "s" .. i, i ~= 9)
    end
    app:pass(100)
    assert.is_true(app:get "w".result)
  end)

  it("of flow:first see the results of one command in their order", function()
    local app = main [[
      local function call() return flow:call "x" end
      return flow:all { function() return flow:first { call, call } end }]]
    app:start "w"
    local calls = app:take "x"
    app:must("flows.work", {
      answers = {
        { key = calls[2].key, token = calls[2].token },
        { key = calls[1].key, token = calls[1].token },
      },
    })
    assert.same({ 2 }, app:get "w".result)
  end)

  it(
    "of flow:all are cancelled if one fails, after the calls in progress have finished",
    function()
      local app = main(ALL)
      app:start "w"
      local begun = app:take "step1"[1]
      app:answer(app:take "step2"[1], { error = { code = "no" } })
      assert.same({ "running", {} }, { app:get "w".status, app:take "step3" })
      app:answer(begun, { result = 1 })
      assert.same(
        { "failed", "no", "compensation1" },
        { app:get "w".status, app:get "w".error.code, app:notes() }
      )
      app:assert_no_calls()
    end
  )

  it("that lose before their first step do not suspend a workflow in later replays", function()
    local app = main [[
      local function race() return flow:first { function() end, function() flow:call "x" end } end
      flow:all { race }
      flow:wait "go"]]
    app:start "w"
    assert.equal("done", app:signal("w", "go").status)
  end)

  it("of flow:first end when one finishes, and the same one wins in each replay", function()
    local app = main [[
      local which, value = flow:first {
        function() return flow:call "slow" end,
        function() return flow:all { function() flow:sleep(100) return "late" end }[1] end,
        function() return flow:wait "stop" end,
      }
      return { which, value, flow:wait "stop" }]]
    app:start "w"
    local slow = app:take "slow"[1]
    app:pass(100)
    app:answer(slow, { result = "slow" })
    assert.same({ 2, "late", "mine" }, app:signal("w", "stop", "mine").result)
    app:assert_no_calls()
  end)
end)

describe("compensations", function()
  local SAGA = [[
    flow:add_compensation("note", { text = "first" })
    local payment = flow:call "charge"
    flow:add_compensation("refund", payment)
    flow:add_compensation("note", { text = "last" })
    if not flow:wait "approved" then error { code = "declined", message = "declined" } end
    flow:command("note", { text = "sold" })]]

  local function charged()
    local app = main(SAGA)
    app:start "w"
    app:answer(app:take "charge"[1], { result = "p1" })
    return app
  end

  it("run newest first when the workflow fails, and flows.rerun restarts it", function()
    local app = charged()
    assert.same(
      { "compensating", "last" },
      { app:signal("w", "approved", false).status, app:notes() }
    )
    assert.equal("ended", app:rejection("flows.signal", { id = "w", name = "approved" }))
    local refund = app:take "refund"[1]
    app:answer(refund, {})
    assert.same(
      { "p1", "last first", "declined" },
      { refund.input, app:notes(), app:get "w".error.code }
    )
    assert.equal("running", app:must("flows.rerun", { id = "w" }).status)
    assert.equal(1, #app:take "charge")
  end)

  it("run after a cancel, which drops a call that has not begun", function()
    local app = main(SAGA)
    app:start "w"
    assert.same(
      { "cancelled", "first" },
      { app:must("flows.cancel", { id = "w" }).status, app:notes() }
    )
    assert.equal("ended", app:rejection("flows.cancel", { id = "w" }))
    app:assert_no_calls()
  end)

  it("include that of a call in progress at the cancel, unless the cancel is forced", function()
    local app = main(SAGA)
    app:start "w"
    app:start "forced"
    local calls = app:take "charge"
    assert.is_true(app:must("flows.cancel", { id = "w" }).cancelling)
    assert.equal("cancelled", app:must("flows.cancel", { id = "forced", force = true }).status)
    for _, call in ipairs(calls) do
      app:answer(call, { result = call.id })
    end
    local refunds = app:take "refund"
    assert.same({ 1, "w" }, { #refunds, refunds[1].input })
    app:answer(refunds[1], {})
    assert.equal("cancelled", app:get "w".status)
    app:assert_no_calls()
  end)

  it("suspend the workflow if one fails, until it is retried or skipped", function()
    local app = charged()
    app:must("flows.cancel", { id = "w" })
    for _, skip in ipairs { false, true } do
      app:answer(
        app:take "refund"[1],
        { error = { code = "closed", message = "the account is closed" } }
      )
      assert.same(
        { 'compensation "refund" failed: the account is closed', "last" },
        { app:get "w".problem, app:notes() }
      )
      app:must("flows.retry", { id = "w", skip = skip })
    end
    assert.same({ "cancelled", "last first" }, { app:get "w".status, app:notes() })
  end)
end)

describe("a workflow is suspended, and keeps its earlier command,", function()
  for _, row in ipairs {
    { "by a bug", "\nreturn input.x.y", "fsm.lua:2: attempt to index", "fsm.lua:2" },
    {
      "by a bug in a branch, in spite of pcall",
      "pcall(flow.all, flow, { function() error 'oh' end })",
      "oh",
    },
    {
      "by a bug in a command",
      'pcall(flow.command, flow, "note", 5)',
      'command "note" failed: fsm.lua',
      "fsm.lua:4",
    },
    {
      "by arguments that are not data, in spite of pcall",
      'pcall(flow.command, flow, "note", { text = print })',
      'command "note" failed: .text: a function is not plain data',
    },
    {
      "by math.random",
      "return math.random(6)",
      "fsm.lua:1: math.random would differ in each replay: use flow:r",
    },
    {
      "by math.random in a branch",
      "flow:all { function() flow:random() math.random() end }",
      "use flow:random",
    },
    {
      "by fsm.command",
      'fsm.command("note", {})',
      "the command `note` would run again in each replay",
      "fsm.lua:1",
    },
    { "by a query of a module", "flows.counts()", "the query `flows.counts` would run again" },
    { "by os.time", "return os.time()", "os.time() is not available" },
    {
      "by branches with names",
      "flow:all { a = function() end }",
      "flow:all takes one list of functions",
    },
    {
      "by a command that does not exist",
      'flow:command "nope"',
      "the app has no command nope",
    },
    {
      "by a loop of 100,000 steps",
      "for _ = 1, 100000 do flow:now() end",
      "more than 1000 steps: call flow:restart",
    },
    {
      "by a history that is too large",
      "for _ = 1, 30 do flow:add_compensation('x', ('x'):rep(200000)) end flow:wait 'x'",
      "the history has more than",
      after_cancel = "compensating",
      options = "{ instructions_max = 50000000 }",
      settings = { command_steps_max = 100000000 },
    },
    {
      "by an endless loop",
      "while true do end",
      "instructions_max",
      options = "{ instructions_max = 100000 }",
    },
    {
      "by a result that is too large",
      "return ('x'):rep(300000)",
      "the workflow's result has 300002 bytes",
    },
    {
      "by an input that is not data",
      'flow:call("x", print)',
      'the input of call "x" is not plain data',
    },
    {
      "by a result with a function",
      "return { f = print }",
      "result is not plain data: .f: a function",
    },
    {
      "by a wrong option",
      'flow:call("x", 1, { timeout = 5 })',
      "there is no option timeout, only attempts, compensation, group, irreversible, lease_ms",
    },
    {
      "by a compensation whose arguments its command would reject",
      'flow:add_compensation("flows.cancel", {})',
      'step 3, compensation "flows.cancel", would fail: ',
    },
    {
      "by a string that it returns as an error",
      'return nil, "no"',
      "to reject, write error {",
    },
    {
      "by returning false and an error",
      'return false, { code = "no" }',
      "to reject, write error {",
    },
    { "by a wrong time", 'flow:sleep "1s"', "flow:sleep takes a number of milliseconds" },
    { "by a time in place of a duration", "flow:sleep(1800000000000)", "subtract flow:now" },
    {
      "by a time as a timeout",
      'flow:call("a", 1, { timeout_ms = 1800000000000 })',
      "at most 40 years",
    },
    { "by a missing colon", 'flow.call "x"', "write flow:call(...), with a colon" },
    {
      "by a missing colon before add_compensation",
      'flow.add_compensation "x"',
      "write flow:add_compensation(...), with a colon",
    },
  } do
    it(row[1], function()
      local app = main(
        'flow:wait "go" flow:command("note", { text = "a" }) ' .. row[2],
        row.options,
        row.settings
      )
      app:start("w", {})
      app:signal("w", "go")
      app:pass()
      assert.same({ "suspended", "a" }, { app:get "w".status, app:notes() })
      has(app:get "w".problem, row[3])
      if row[4] then assert.equal(row[4], app:get "w".traceback:match "^%S+") end
      assert.equal(
        row.after_cancel or "cancelled",
        app:must("flows.cancel", { id = "w" }).status
      )
    end)
  end

  it("by a query that is a SELECT, and says how to run one", function()
    local app = main 'flow:wait "go"'
    assert(app:deploy [[
      fsm.sql = {
        tables = { sales = { columns = { id = "integer" }, key = { "id" } } },
        queries = { total = "SELECT count(*) AS n FROM sales" },
      }
      function flows.define.main(flow) flow:query "total" end]])
    app:start "w"
    has(app:get "w".problem, "the query `total` is a SELECT")
  end)

  it("and shows the signal that woke it, and the step that failed", function()
    local app = main 'flow:wait "go" flow:command("note", 5)'
    app:start "w"
    app:signal("w", "go", 7)
    app:signal("w", "go", 8)
    local run = app:get "w"
    assert.same({
      { place = "1", kind = "wait", name = "go", done = true, result = 7 },
      { place = "2", kind = "command", name = "note", failed = true },
    }, run.steps)
    assert.same({ {}, { { name = "go", value = 8 } } }, { run.waits, run.signals })
    assert.equal("fsm.lua:4\nfsm.lua:1", run.traceback)
    assert(app:deploy 'function flows.define.main(flow) flow:wait "go" flow:wait "other" end')
    assert.same(
      { "running", "other" },
      { app:get "w".status, app:get "w".steps[#app:get "w".steps].name }
    )
  end)

  it("and stores no error text that differs between releases of Lua", function()
    local app = main(
      [[if input == 1 then for _ in 5 do end end
      if input == 2 then return setmetatable({}, { __add = 5 }) + 1 end
      while true do end]],
      "{ instructions_max = 100000 }"
    )
    for i = 1, 2 do
      assert.equal(
        ("fsm.lua:%d: attempt to call a number value"):format(i),
        app:start("w" .. i, i).problem
      )
    end
    assert.does_not.match("fsm.lua", app:start("w3", 3).problem)
  end)

  it("by a limit that cannot be caught", function()
    local app = main "flow:sleep(5) return ('x'):rep(9 << 20) .. ('y'):rep(9 << 20)"
    app:start "w"
    app:pass(5, true)
    has(app:get "w".problem, "exceeded a limit of commands")
  end)
end)

describe("flows.result", function()
  it("is nil until the workflow has ended", function()
    local app = main 'flow:add_compensation("refund") return flow:call "charge"'
    for id, answer in pairs { done = { result = 7 }, failed = { error = { code = "no" } } } do
      app:start(id)
      assert.same({}, { app:query("flows.result", { id = id }) })
      app:answer(app:take "charge"[1], answer)
    end
    assert.same({}, { app:query("flows.result", { id = "failed" }) }) -- it is still compensating
    app:answer(app:take "refund"[1], {})
    local done, failed =
      app:query("flows.result", { id = "done" }), app:query("flows.result", { id = "failed" })
    assert.same(
      { "done", 7, "failed", "no" },
      { done.status, done.result, failed.status, failed.error.code }
    )
    assert.equal("not_found", select(2, app:query("flows.result", { id = "other" })).code)
  end)
end)

describe("flows.list", function()
  it("ends a page before large inputs exhaust the budget of the query", function()
    local app = main 'flow:wait "go"'
    for i = 11, 20 do
      app:start("w" .. i, ("x"):rep(250000))
    end
    assert.equal("w19", app:query "flows.list".after)
  end)

  it("returns pages, with the lines at which workflows wait", function()
    local app = main [[if input then return end
      return flow:all {
        function() return flow:call "a" end,
        function() return flow:wait("b", 100) end,
      }]]
    for i = 1, 5 do
      app:start("w" .. i, i % 2 == 0)
    end
    local ids, page = {}, {}
    repeat
      page = app:query("flows.list", { limit = 2, after = page.after })
      for _, one in ipairs(page.workflows) do
        ids[#ids + 1] = one.id
      end
    until not page.after
    assert.equal("w1 w2 w3 w4 w5", table.concat(ids, " "))
    assert.equal(2, #app:query("flows.list", { status = "done" }).workflows)
    local call, wait =
      table.unpack(app:query("flows.list", { prefix = "w3" }).workflows[1].waits)
    assert.same(
      { "fsm.lua", 3, 0, 4, app.time + 100 },
      { call.file, call.line, call.attempt, wait.line, wait.due }
    )
  end)
end)
