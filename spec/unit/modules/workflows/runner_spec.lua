-- The runner's worker in simulated clusters, with slow, hanging and failing functions. Workflows
-- and the queue share it.
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows", {
  actions = { single = { concurrency = 1 } },
})
fsm.use("jobs", require "moonclave.queue", { action = "job", attempts = 2 })
function fsm.commands.hang(_, groups)
  for i = 1, 600 do
    fsm.command("jobs.push", { body = 1e9, group = "hangs" .. i % groups })
  end
end
function flows.define.main(flow, plan)
  local function call()
    local options = { attempts = plan.attempts or 1, timeout_ms = plan.timeout_ms }
    return flow:call(plan.action or "nap", plan.ms, options)
  end
  if not plan.patience_ms then return call() end
  return (flow:first { call, function() flow:sleep(plan.patience_ms) end })
end
return fsm]]

-- Each attempt logs when it begins, and when it ends or is stopped.
local API = [[
local function nap(ms, call)
  print(("<%s %d"):format(call.id, call.attempt))
  local _ <close> = setmetatable({}, {
    __close = function() print((">%s %d"):format(call.id, call.attempt)) end,
  })
  sleep(ms)
  return call.attempt
end
local function job(body, call)
  if body == "fails_again" and call.attempt == 1 then return nap(5000, call) end
  if body == "fails" or body == "fails_again" then error("no ink", 0) end
  if body == "rejects" then return nil, { code = "no_address" } end
  return nap(body, call)
end
return { actions = { nap = nap, single = nap, other = nap, job = job } }]]

local FOREVER_MS = 1e9

local folder, cluster

local function start(id, plan)
  assert(cluster:command("flows.start", { id = id, name = "main", input = plan }))
end

local function get(id) return assert(cluster:query("flows.get", { id = id })) end

-- Returns the beginnings and the ends of the attempts on all nodes, in the order of their times.
local function attempts()
  local log, found = cluster:log(), {}
  for mark in (type(log) == "table" and table.concat(log, "\n") or log):gmatch "[<>]%w+ %d+" do
    found[#found + 1] = mark
  end
  return table.concat(found, " ")
end

local function with_app()
  before_each(function()
    folder = shell.folder()
    shell.write(folder.path .. "/fsm.lua", FSM)
    shell.write(folder.path .. "/api.lua", API)
    cluster = sim.cluster { app = folder.path }
  end)

  after_each(function()
    local _ <close>, closing = folder, cluster
    closing:close()
  end)
end

describe("a function of api.actions", function()
  with_app()

  it("may run for longer than a lease, and keeps its place under `concurrency`", function()
    start("a", { action = "single", ms = 45000 })
    start("b", { action = "single", ms = 1 })
    cluster:run(47)
    assert.same({ 1, 1 }, { get "a".result, get "b".result })
    assert.equal("<a 1 >a 1 <b 1 >b 1", attempts())
  end)

  it("begins without waiting for the minimum interval of a live query", function()
    local seed = 0
    repeat -- Find a seed with a fast disk.
      cluster:close()
      seed = seed + 1
      cluster = sim.cluster { app = folder.path, nodes = 1, seed = seed }
      local began = cluster:now()
      start("first", { ms = 0 })
    until cluster:now() - began < 0.001
    cluster:run(1)
    for i = 1, 5 do
      start("w" .. i, { ms = 0 })
      cluster:run(0.008)
      assert.equal("done", get("w" .. i).status)
    end
  end)

  it("is stopped at its timeout, which counts as a failure", function()
    start("a", { ms = FOREVER_MS, timeout_ms = 3000 })
    cluster:run(4)
    assert.matches("timed out after 3000 ms", get "a".error.message)
    assert.equal("<a 1 >a 1", attempts())
  end)

  it("is stopped by a forced cancel, and when its branch loses in flow:first", function()
    start("a", { action = "single", ms = FOREVER_MS })
    start("b", { action = "single", ms = FOREVER_MS, patience_ms = 8000 })
    cluster:run(1)
    assert(cluster:command("flows.cancel", { id = "a", force = true }))
    cluster:run(11)
    assert.same({ "cancelled", 2 }, { get "a".status, get "b".result })
    assert.equal("<a 1 >a 1 <b 1 >b 1", attempts())
    assert.equal(0, cluster:query("flows.counts", {}).calls)
  end)

  it("runs although more attempts of another action hang than a worker may hold", function()
    for i = 1, 300 do
      cluster:start_command(
        "flows.start",
        { id = "h" .. i, name = "main", input = { ms = 1e9 } }
      )
      if i % 20 == 0 then cluster:run(0.1) end
    end
    cluster:run(2)
    assert.equal(300 - 256, cluster:query("flows.counts", {}).queued)
    start("a", { action = "other", ms = 1 })
    cluster:run(1)
    assert.equal(1, get "a".result)
  end)

  it("is repeated when its node crashes, unless it has only one attempt", function()
    start("a", { ms = 2000, attempts = 2 })
    start("b", { ms = 2000 })
    cluster:run(1)
    cluster:crash(cluster:leader())
    cluster:run(20)
    assert.same({ 2, true }, { get "a".result, get "b".error.outcome_unknown })
    assert.no_matches("<b 2", attempts())
  end)

  it("stops on a leader that is cut off, before the next leader repeats it", function()
    start("a", { action = "single", ms = 30000, attempts = 2 })
    cluster:run(3)
    cluster:isolate(cluster:leader())
    cluster:run(50)
    assert.equal("<a 1 >a 1 <a 2 >a 2", attempts())
    assert.equal(2, get "a".result)
  end)

  it(
    "stops 8 seconds into an unrenewed lease, which leaves time to kill its process",
    function()
      start("a", { ms = FOREVER_MS })
      cluster:run(0.2)
      start("b", { action = "single", ms = FOREVER_MS })
      while not attempts():find "<b" do
        cluster:run(0.01)
      end
      cluster:isolate(cluster:leader())
      cluster:run(8.05)
      assert.equal("<a 1 <b 1 >b 1", attempts())
    end
  )

  it("goes on through an outage if no limit forbids that, and its result counts", function()
    start("a", { ms = 12000 })
    cluster:run(1)
    cluster:partition({ "n1" }, { "n2" }, { "n3" })
    cluster:run(20)
    cluster:heal()
    cluster:run(10)
    assert.equal(1, get "a".result)
  end)

  it("finishes after a deploy, or is repeated unless it has only one attempt", function()
    start("a", { ms = 2000 })
    start("b", { ms = 40000, attempts = 2 })
    start("c", { ms = 40000 })
    cluster:run(1)
    shell.write(folder.path .. "/api.lua", API .. "\n-- another version")
    assert(cluster:deploy(folder.path))
    cluster:run(80)
    assert.same({ 1, "done" }, { get "a".result, get "b".status })
    assert.is_true(get "c".error.outcome_unknown)
    assert.no_matches("<c 2", attempts())
  end)
end)

describe("a queue with the option `action`", function()
  with_app()

  it("runs its jobs, and keeps those that fail or are rejected as dead letters", function()
    local ids = {}
    for i, body in ipairs { 40000, "fails", "rejects" } do
      ids[i] = assert(cluster:command("jobs.push", { body = body }))
    end
    cluster:run(42)
    assert.same({ pushed = 3, ready = 0, dead = 2, done = 1 }, cluster:query("jobs.counts", {}))
    assert.same({
      { id = ids[2], body = "fails", failure = "no ink" },
      { id = ids[3], body = "rejects", failure = "no_address" },
    }, cluster:query("jobs.dead", {}).jobs)
    assert.equal(("<%d 1 >%d 1"):format(ids[1], ids[1]), attempts())
  end)

  it("counts a dead letter as done if an earlier attempt then succeeds", function()
    local id = cluster:command("jobs.push", { body = "fails_again" })
    cluster:run(1)
    local old = cluster:leader()
    cluster:isolate(old)
    cluster:run(25)
    local other = old == "n1" and "n2" or "n1"
    assert.is_table(cluster:state(other).jobs.dead[id])
    cluster:heal()
    cluster:run(20)
    assert.same({ pushed = 1, ready = 0, dead = 0, done = 1 }, cluster:query("jobs.counts", {}))
  end)

  for _, groups in ipairs { 1, 300 } do
    it(("runs a group's jobs while 600 jobs hang in %d other groups"):format(groups), function()
      cluster:close()
      cluster = sim.cluster { app = folder.path, nodes = 1 }
      assert.is_nil(select(2, cluster:command("hang", groups)))
      cluster:run(0.5)
      for _ = 1, 3 do
        assert(cluster:command("jobs.push", { body = 1, group = "works" }))
      end
      cluster:run(1)
      assert.equal(3, cluster:query("jobs.counts", {}).done)
    end)
  end

  it("stops a job that is discarded", function()
    local id = cluster:command("jobs.push", { body = FOREVER_MS })
    cluster:run(1)
    assert(cluster:command("jobs.delete", { id = id }))
    cluster:run(3)
    assert.equal(("<%d 1 >%d 1"):format(id, id), attempts())
    assert.same({}, cluster:state(cluster:leader()).jobs.calls)
  end)

  it("rejects a body that a worker could not receive", function()
    local _, err = cluster:command("jobs.push", { body = ("x"):rep(300000) })
    assert.equal("too_large", err.code)
  end)
end)

describe("a webhook of examples/scheduler", function()
  local function scheduler(names, cron, http)
    local c = sim.cluster { app = "examples/scheduler", http = http }
    for _, name in ipairs(names) do
      assert(c:command("schedule", { name = name, cron = cron, url = "http://a/" .. name }))
    end
    return c
  end

  it("is called on time while three others never answer", function()
    local calls = 0
    local c <close> = scheduler({ "a", "b", "c", "healthy" }, "* * * * * *", function(call)
      if call:json().name ~= "healthy" then return { seconds = 3600 } end
      calls = calls + 1
      return { status = 204 }
    end)
    c:run(15.5)
    assert.is_true(calls >= 15, calls)
  end)

  it("that is being repeated goes on if its schedule gets another cron line", function()
    local times = {}
    local c <close> = scheduler({ "a" }, "0 * * * * *", function(call)
      table.insert(times, call:json().time)
      return { status = times[2] and 204 or 503, headers = { ["retry-after"] = "10" } }
    end)
    repeat
      c:run(1)
    until times[1]
    local changed = { name = "a", cron = "30 * * * * *", url = "http://a/a" }
    assert.equal(times[1] + 30000, c:command("schedule", changed))
    c:run(40)
    assert.same({ times[1], times[1], times[1] + 30000 }, times)
  end)

  it("is repeated under one key after Retry-After, and its schedule outlives it", function()
    local runs, c = {}, nil
    local _ <close> = setmetatable({}, { __close = function() c:close() end })
    c = scheduler({ "a" }, "0 */2 * * * *", function(call)
      local key = call.headers["idempotency-key"]
      if not runs[key] then
        runs[key] = {}
        runs[#runs + 1] = runs[key]
      end
      table.insert(runs[key], c:now())
      return { status = 429, headers = { ["retry-after"] = "10" } }
    end)
    c:run(245)
    assert.equal(5, #runs[1])
    assert.is_true(runs[1][2] - runs[1][1] >= 10)
    assert.is_table(runs[2])
    assert.equal("not_delivered: status 429", c:query("deliveries.dead", {}).jobs[1].failure)
  end)

  it("that always fails leaves a limited number of dead letters #extra", function()
    local c <close> = scheduler(
      { "a", "b", "c" },
      "* * * * * *",
      function() return { status = 404 } end
    )
    c:run(70)
    local counts = c:query("deliveries.counts", {})
    assert.is_true(counts.done > 20 and counts.dead < 115, counts.dead)
  end)
end)
