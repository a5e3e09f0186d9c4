-- Child workflows: flow:child and flow:map.
local apps = require "support.units.workflows"

-- The child `item` has the action `work` process its input, and registers a compensation.
local ITEM = [[
  function flows.define.item(flow, input)
    local result = flow:call("work", input)
    flow:add_compensation("note", { text = "compensation-" .. input })
    return result
  end]]

local function main(body, ...)
  return apps.new(ITEM .. " function flows.define.main(flow, input) " .. body .. " end", ...)
end

local function has(text, part) assert.matches(part, text, 1, true) end

-- Lets the timers of several generations of workflows run.
local function settle(app)
  for _ = 1, 5 do
    app:pass(1)
  end
  return app
end

local function started(app, input)
  app:start("w", input)
  return settle(app)
end

local function answer(app, call, outcome)
  app:answer(call, outcome)
  settle(app)
end

local function cancel(app, id, force)
  app:must("flows.cancel", { id = id, force = force })
  settle(app)
end

local function run_until_ended(app, passes_max, each)
  for _ = 1, passes_max do
    if app:query("flows.result", { id = "w" }) then return app:get "w" end
    app:pass(1)
    if each then each() end
  end
  error("the workflow is still " .. app:get "w".status .. ": " .. (app:get "w".problem or ""))
end

local function inputs_of(calls)
  local inputs = {}
  for i, call in ipairs(calls) do
    inputs[i] = call.input
  end
  return table.concat(inputs, " ")
end

local function total(app)
  local counts = app:query "flows.counts"
  return counts.running
    + counts.compensating
    + counts.suspended
    + counts.done
    + counts.failed
    + counts.cancelled
end

describe("flow:child", function()
  it("returns the child's result, and shows the parent and the child to each other", function()
    local app =
      started(main 'return { flow:child("item", "a"), flow:child("item", "b") == nil }')
    local call, wait = app:take "work"[1], app:get "w".waits[1]
    assert.same(
      { "child", { call.id }, { total = 1, done = 0, open = 1 }, "w" },
      { wait.kind, wait.children, wait.progress, app:get(call.id).parent }
    )
    answer(app, call, { result = false })
    answer(app, app:take "work"[1], {})
    assert.same({ { false, true }, 2 }, { app:get "w".result, app:get "w".child_count })
    local page = app:query("flows.list", { parent = "w", limit = 1 })
    assert.equal(call.id, page.workflows[1].id)
    assert.equal(1, #app:query("flows.list", { parent = "w", after = page.after }).workflows)
    assert.equal(0, #app:query("flows.list", { parent = "w", status = "running" }).workflows)
  end)

  it("raises the error of a child that has failed or was cancelled, with its id", function()
    local app = started(main [[
      local _, first = pcall(flow.child, flow, "item", "a")
      flow:command("note", { text = first.code })
      flow:child("item", "b")]])
    answer(app, app:take "work"[1], { error = { code = "no" } })
    local id = app:get "w".waits[1].children[1]
    cancel(app, id)
    local run = app:get "w"
    assert.same(
      { "no", "failed", "cancelled", id },
      { app:notes(), run.status, run.error.code, run.error.child }
    )
    assert.equal("ended", app:rejection("flows.rerun", { id = id }))
  end)

  it("waits for a child that is suspended, and for one that restarts", function()
    local SOURCE = [[
      function flows.define.main(flow) return flow:child("count", 1) end
      function flows.define.count(flow, n) if n < 3 then flow:restart(n + 1) end return %s end]]
    local app = started(apps.new(SOURCE:format "n.x"))
    local child = app:get(app:get "w".waits[1].children[1])
    assert.same({ "running", "suspended" }, { app:get "w".status, child.status })
    assert.equal("conflict", app:rejection("flows.delete", { id = child.id }))
    assert(app:deploy(SOURCE:format "n"))
    assert.equal(3, settle(app):get "w".result)
  end)

  it(
    "takes an id, which a retry may use again, and raises if another workflow has it",
    function()
      local app = started(main 'if input then return end flow:child("item", "a", { id = "c" })')
      local first = app:take "work"[1]
      answer(app, first, { error = { code = "no" } })
      app:must("flows.rerun", { id = "w" })
      local second = settle(app):take "work"[1]
      assert.same({ "c", "c", false }, { first.id, second.id, first.key == second.key })
      app:start "other"
      assert.equal("already_started", settle(app):get "other".error.code)
      local listed = app:query("$failures", { kind = "flows" }).items
      assert.same({ 1, "other" }, { #listed, listed[1] and listed[1].id })
    end
  )

  it("has the same ids and call keys when a restore makes the cluster repeat it", function()
    local function calls_of(delay_ms, input)
      local app = main 'flow:map("item", { flow:now(), flow:now() })'
      app:pass(delay_ms)
      app:start("noise" .. delay_ms)
      cancel(app, "noise" .. delay_ms)
      local calls = started(app, input):take "work"
      return { calls[1].id, calls[1].key, calls[2].id, calls[2].key }
    end
    local before, other = calls_of(0, "x"), calls_of(0, "y")
    assert.same(before, calls_of(5000, "x"))
    assert.is_true(before[2] ~= before[4] and before[2] ~= other[2] and before[1] ~= other[1])
  end)

  it("gets new ids and call keys after the parent's flow:restart", function()
    local app =
      started(main 'flow:child("item", "a") flow:restart(nil, { compensations = "drop" })')
    local first = app:take "work"[1]
    answer(app, first, {})
    local second = app:take "work"[1]
    assert.is_true(first.id ~= second.id and first.key ~= second.key)
    assert.is_true(app:must("flows.delete", { id = first.id }))
  end)

  it("is cancelled with its parent, and runs its compensations first", function()
    local app = started(apps.new(ITEM .. [[
      function flows.define.main(flow) flow:add_compensation("note", { text = "parent" }) flow:child("mid") end
      function flows.define.mid(flow)
        flow:add_compensation("note", { text = "mid" })
        flow:child("item", "a")
        flow:wait "never"
      end]]))
    local call = settle(app):take "work"[1]
    cancel(app, "w")
    assert.same({ true, "" }, { app:get(call.id).cancelling, app:notes() })
    answer(app, call, {})
    assert.equal("cancelled", run_until_ended(app, 10).status)
    assert.same(
      { "compensation-a mid parent", 3 },
      { app:notes(), app:query "flows.counts".cancelled }
    )
  end)

  it("does not wait for its calls if the parent's cancel is forced", function()
    local app = started(main 'flow:child("item", "a")')
    local call = app:take "work"[1]
    cancel(app, "w")
    cancel(app, "w", true)
    assert.same({ "cancelled", "cancelled" }, { app:get "w".status, app:get(call.id).status })
  end)

  it("that loses a flow:first is cancelled, and may end after its parent", function()
    local app = started(main [[return (flow:first {
      function() flow:child("item", "a") end, function() flow:sleep(100) end })]])
    local call = app:take "work"[1]
    app:pass(100)
    assert.same({ 2, true }, { settle(app):get "w".result, app:get(call.id).cancelling })
    app:must("flows.delete", { id = "w" })
    answer(settle(app), call, {})
    assert.equal(0, total(app))
  end)

  it("is reached by a forced cancel while its ancestors are compensating", function()
    local app = started(main [[
        flow:add_compensation("note", { text = input and "compensation-middle" or "compensation-top" })
        if not input then return flow:child("main", true) end
        flow:first { function() flow:child("item", "a") end, function() flow:sleep(100) end }
        error { code = "too_slow" }]])
    local call = settle(app):take "work"[1]
    answer(app, call, { failure = "down" })
    app:pass(100)
    local middle = settle(app):get(call.id).parent
    assert.equal("compensating", app:get(middle).status)
    cancel(app, "w", true)
    assert.equal("cancelled", run_until_ended(app, 20).status)
    assert.same(
      { "failed", "compensation-middle compensation-top" },
      { app:get(middle).status, app:notes() }
    )
    app:assert_no_calls()
  end)

  it("that has timed out is stopped by a forced cancel of its failed parent", function()
    local app = started(main [[
      flow:first { function() flow:child("item", "a") end, function() flow:sleep(100) end }
      error { code = "too_slow" }]])
    answer(app, app:take "work"[1], { failure = "down" })
    app:pass(100)
    assert.equal("compensating", settle(app):get "w".status)
    cancel(app, "w", true)
    assert.equal("failed", run_until_ended(app, 20).status)
    app:assert_no_calls()
  end)

  it("keeps its compensations beyond keep_ms, until its parent has ended", function()
    for _, is_approved in ipairs { false, true } do
      local app = started(
        main(
          'flow:child("item", "a") assert(flow:wait "approved", { code = "no" })',
          "{ keep_ms = 1000 }"
        )
      )
      local call = app:take "work"[1]
      answer(app, call, {})
      app:pass(5000)
      assert.equal("conflict", app:rejection("flows.delete", { id = call.id }))
      app:signal("w", "approved", is_approved)
      assert.same(
        is_approved and { "done", "" } or { "cancelled", "compensation-a" },
        { settle(app):get(call.id).status, app:notes() }
      )
      app:pass(1000)
      assert.equal(0, total(app))
    end
  end)

  it("suspends its open ancestor while the deployed app lacks its compensation", function()
    local SOURCE = [[
      function flows.define.main(flow) flow:child "mid" flow:wait "go" end
      function flows.define.mid(flow) flow:child "leaf" end
      function flows.define.leaf(flow) flow:add_compensation "tidy" end]]
    local TIDY = " function fsm.commands.tidy() end"
    local app = started(apps.new(SOURCE .. TIDY))
    assert(app:deploy(SOURCE))
    assert.matches(
      '^its child w/.*/.*: step 1, compensation "tidy", would fail',
      app:get "w".problem or ""
    )
    assert(app:deploy(SOURCE .. TIDY))
    assert.equal("done", app:signal("w", "go").status)
  end)

  it(
    "whose compensation fails is suspended, and its parent shows that it waits for it",
    function()
      local app = started(
        apps.new [[
      function flows.define.main(flow)
        flow:add_compensation("note", { text = "parent" })
        flow:child "bad"
        error { code = "no" }
      end
      function flows.define.bad(flow) flow:add_compensation("note", { text = "", reject = "stuck" }) end]]
      )
      local id = app:get "w".waits[1].children[1]
      assert.same({ "compensating", "suspended" }, { app:get "w".status, app:get(id).status })
      assert.equal("conflict", app:rejection("flows.retry", { id = "w", skip = true }))
      app:must("flows.retry", { id = id, skip = true })
      assert.same({ "failed", "parent" }, { settle(app):get "w".status, app:notes() })
    end
  )

  it(
    "can be nested 1,000 deep, and a deeper recursion is suspended and can be cancelled",
    function()
      local app = apps.new 'function flows.define.main(flow) flow:child "main" end'
      app:start "w"
      for _ = 1, 510 do
        app:pass(1)
      end
      local suspended = app:query("flows.list", { status = "suspended" }).workflows[1]
      has(suspended.problem, "nested more than 1000 deep")
      assert.same({ 1001, true }, { total(app), #suspended.id <= 255 })
      app:must("flows.cancel", { id = "w" })
      assert.equal("cancelled", run_until_ended(app, 2000).status)
    end
  )

  it("can be joined with flow:all, for 500 children that end together", function()
    local app = apps.new [[
      function flows.define.twice(_, n) return 2 * n end
      function flows.define.main(flow)
        local branches = {}
        for i = 1, 500 do branches[i] = function() return flow:child("twice", i) end end
        return flow:all(branches)[500]
      end]]
    assert.equal(1000, started(app):get "w".result)
  end)
end)

describe("flow:map", function()
  it("keeps to its concurrency, and returns the results in the order of the items", function()
    local app = started(main 'return flow:map("item", input, { concurrency = 3 })', {
      "a",
      "b",
      "c",
      "d",
      "e",
    })
    local first = app:take "work"
    assert.equal("a b c", inputs_of(first))
    answer(app, first[3], { result = "C" })
    assert.same({ total = 5, done = 1, open = 3 }, app:get "w".waits[1].progress)
    local fourth = app:take "work"
    assert.equal("d", inputs_of(fourth))
    answer(app, fourth[1], { result = "D" })
    for _, call in ipairs { app:take "work"[1], first[2], first[1] } do
      answer(app, call, { result = call.input:upper() })
    end
    assert.same({ "A", "B", "C", "D", "E" }, app:get "w".result)
  end)

  it("returns an empty list for no items, and false for a child without a result", function()
    local app = started(apps.new [[
      function flows.define.same(_, input) return input end
      function flows.define.main(flow)
        local results = flow:map("same", { null, false, 3 })
        return { #flow:map("same", {}), #results, results[1] == false, results[2] }
      end]])
    assert.same({ 0, 3, true, false }, app:get "w".result)
  end)

  it("stops at the first failure, and compensates the items that are done at once", function()
    local app = started(main 'flow:map("item", input, { concurrency = 3 })', {
      "a",
      "b",
      "c",
      "d",
      "e",
      "f",
    })
    local calls = app:take "work"
    answer(app, calls[2], {})
    answer(app, calls[3], { error = { code = "no" } })
    assert.same(
      { "running", {}, "compensation-b" },
      { app:get "w".status, app:take "work", app:notes() }
    )
    answer(app, calls[1], {})
    local run = app:get "w"
    assert.same(
      { "failed", "no", calls[3].id, 4, "compensation-b compensation-a" },
      { run.status, run.error.code, run.error.child, run.child_count, app:notes() }
    )
    app:assert_no_calls()
  end)

  it("processes 10,000 items within the default limits #deep", function()
    local app = apps.new [[
      function flows.define.item(flow, user)
        return { user = user.id, sent = flow:call("work", user.n) }
      end
      function flows.define.main(flow)
        local users = {}
        for i = 1, 10000 do users[i] = { id = ("%036d"):format(i), n = i } end
        for i, result in ipairs(flow:map("item", users, { concurrency = 500 })) do
          assert(result.sent == i)
        end
        return "all"
      end]]
    app:start "w"
    local run = run_until_ended(app, 1000, function()
      local answers = {}
      for i, call in ipairs(app:must("flows.work", { actions = { "work" }, take = 1000 }).calls) do
        answers[i] = { key = call.key, token = call.token, result = call.input }
      end
      app:must("flows.work", { answers = answers })
    end)
    assert.equal("all", run.result)
  end)

  it(
    "starts, cancels, compensates and deletes more children than fit into one command",
    function()
      local app = apps.new(
        [[
      function flows.define.item(flow, n)
        flow:add_compensation("note", { text = "" })
        if n % 2 == 0 then flow:wait "never" end
      end
      function flows.define.main(flow)
        local items = {}
        for i = 1, 1000 do items[i] = i end
        flow:map("item", items, { concurrency = 1000 })
      end]],
        "{ instructions_max = 400000 }",
        { command_steps_max = 420000 }
      )
      assert.same(
        { total = 1000, done = 500, open = 500 },
        started(app):get "w".waits[1].progress
      )
      app:must("flows.cancel", { id = "w" })
      assert.equal("cancelled", run_until_ended(app, 20).status)
      assert.equal(1000, #app:query "notes")
      app:must("flows.delete", { id = "w" })
      assert.equal(0, total(settle(app)))
    end
  )

  it("compensates children with large compensations within the budget of a command", function()
    local app = apps.new(
      [[
      function flows.define.item(flow) flow:add_compensation("note", { text = "", pad = ("x"):rep(100000) }) end
      function flows.define.main(flow, input)
        flow:map("item", input, { concurrency = 100 })
        error { code = "no" }
      end]],
      "{ instructions_max = 1000000 }",
      { command_steps_max = 1100000 }
    )
    app:start("w", { ("."):rep(100):byte(1, -1) })
    assert.same({ "failed", 100 }, { run_until_ended(app, 50).status, #app:query "notes" })
  end)

  for ending, code in pairs {
    failed = 'map() error { code = "no" }',
    done = "flow:first { map, function() flow:sleep(1e7) end }",
  } do
    it("of 10,000 items lets a child end as " .. ending .. " #extra", function()
      local app = apps.new([[
        function flows.define.item(_, user) return { user = user.id, sent = user.n } end
        function flows.define.main(flow) flow:child "batch" end
        function flows.define.batch(flow)
          local users = {}
          for i = 1, 10000 do users[i] = { id = ("%036d"):format(i), n = i } end
          local function map() flow:map("item", users, { concurrency = 1000 }) end
        ]] .. code .. " end")
      app:start "w"
      assert.equal(ending, run_until_ended(app, 200).status)
    end)
  end

  it("raises too_large as soon as its results exceed their limit", function()
    local app = started(apps.new [[
      function flows.define.large() return ("x"):rep(250000) end
      function flows.define.main(flow)
        flow:map("large", { 1, 2, 3, 4, 5, 6, 7 }, { concurrency = 1 })
      end]])
    assert.same({ "too_large", 5 }, { app:get "w".error.code, app:get "w".child_count })
    assert.equal(1, #app:query("$failures", { kind = "flows" }).items)
  end)

  it(
    "is advised when a pool of branches shares a counter, before any item is repeated",
    function()
      local app = main [[
      local taken = 0
      local function worker()
        while taken < #input do
          taken = taken + 1
          flow:call("work", input[taken])
        end
      end
      flow:all { worker, worker }]]
      app:start("w", { "a", "b", "c", "d", "e", "f", "g", "h" })
      local calls = app:take "work"
      answer(app, calls[1], {})
      assert.same({ "a b", {} }, { inputs_of(calls), app:take "work" })
      has(app:get "w".problem, 'had the input "b", and now has "c". Branches must not share')
      has(app:get "w".problem, "use flow:map")
    end
  )
end)

describe("a workflow is suspended by", function()
  for _, row in ipairs {
    { "a child that is not defined", 'flow:child "nope"', "the app defines no workflow nope" },
    { "a map over a function", 'flow:map("item", print)', "and then a list" },
    { "a map over a table with names", 'flow:map("item", { a = 1 })', "without names or gaps" },
    {
      "an item that is not data",
      'flow:map("item", { 1, print })',
      'item 2 of map "item" is not',
    },
    {
      "a wrong option of a map",
      'flow:map("item", {}, { limit = 1 })',
      "only compensation, concurrency",
    },
    { "a concurrency of 0", 'flow:map("item", {}, { concurrency = 0 })', "an integer from 1" },
    {
      "a map of too many items",
      'local items = {} for i = 1, 20001 do items[i] = i end flow:map("item", items)',
      "at most 20000 items",
    },
  } do
    it(row[1], function() has(main(row[2]):start "w".problem, row[3]) end)
  end
end)

describe("a child with an id, which times out in a loop,", function()
  local ROUND = [[
    local winner, result = flow:first {
      function() return flow:child("item", round, { id = "c" }) end,
      function() flow:sleep(1000) end,
    }
    if winner == 1 then return result end ]]

  for loop, body in pairs {
    ["a for loop"] = "for round = 1, 9 do " .. ROUND .. "end",
    ["flow:restart"] = "local round = input " .. ROUND .. "flow:restart(round + 1)",
  } do
    it("starts again when the cancelled child has ended, with " .. loop, function()
      local app = started(main(body), 1)
      local slow = app:take "work"[1]
      for _ = 1, 2 do
        app:pass(1000)
        assert.equal("running", settle(app):get "w".status)
        assert.same({ "c" }, app:get "w".waits[1].children)
        assert.same({}, app:take "work")
      end
      assert.equal("ended", app:rejection("flows.signal", { id = "c", name = "go" }))
      answer(app, slow, { result = "late" })
      local calls = app:take "work"
      assert.same({ "3", "compensation-1" }, { inputs_of(calls), app:notes() })
      assert.not_equal(slow.key, calls[1].key)
      answer(app, calls[1], { result = "ok" })
      assert.same({ "ok", {} }, { app:get "w".result, app.machine:state().flows.groups })
    end)
  end
end)
