-- Background work whose outcome the cluster cannot store. The runner's worker runs on virtual time,
-- and sends its commands straight to a state machine.
require "moonclave.sim" -- lets `require` find the deployed modules

local apps = require "support.units.workflows"
local json = require "moonclave.json"
local processes = require "moonclave.modules.runner.sim.process"

local SOURCE = [[
fsm.use("jobs", require "moonclave.queue", { attempts = 1 })
fsm.use("cron", require "moonclave.scheduler", { commands = { "free", "note" } })
function flows.define.main(flow, options)
  flow:call("job", nil, options)
  flow:command("note", { text = ("x"):rep(5000) })
end
function flows.define.refund(flow)
  flow:add_compensation("job", nil, { attempts = 1 })
  error { code = "sold_out" }
end
function flows.define.paid(flow)
  flow:add_compensation "job"
  flow:wait "delivered"
end
function flows.define.sleeper(flow)
  flow:sleep(1000)
  flow:command("note", { text = ("x"):rep(2000) })
end
function fsm.commands.fill(state, args, ctx)
  ctx.exceed_limit(args.percent)
  state.filling = state.filling or {}
  table.insert(state.filling, ("x"):rep(args.bytes))
end
function fsm.commands.free(state) state.filling = nil end]]

local CALLS, ONCE = 20, { attempts = 1 }

local app, process, runs, latency_ms
local rejection -- function(bytes): returns the code with which the leader rejects a command

local function command(name, arguments)
  process:sleep(latency_ms)
  local code = rejection and rejection(#json.encode(arguments))
  if code then error { code = code, message = code } end
  local result, err = app:command(name, arguments)
  if err then error(err) end
  return result
end

local function live()
  return function()
    process:sleep(500)
    return 1
  end
end

-- Starts a worker in place of the previous one. Its action calls `finish` after `ms`.
local function start_worker(module, finish, ms)
  local cluster = { command = command, live = live }
  process = processes.new(0, {}, { ["moonclave.cluster"] = cluster })
  local actions = {}
  function actions.job()
    runs = runs + 1
    process:sleep(ms or 2000)
    return finish()
  end
  process:spawn(
    module == "flows" and process:require "moonclave.runner.worker".task(module, actions)
      or process:require "moonclave.queue.api"(
        module,
        { action = "job" },
        { actions = actions }
      ).tasks.jobs
  )
end

local function run(seconds)
  for _ = 1, seconds do
    process:run(process.now_ms + 1000)
    app:pass(997, true)
  end
end

-- Fills the state until it is `percent` over its limit.
local function fill(percent)
  for shift = 16, 0, -1 do
    repeat
    until app:rejection("fill", { percent = percent, bytes = 1 << shift })
  end
end

local function lower_disk()
  app.is_disk_low = true
  function rejection(bytes) return bytes > 1024 and "disk_full" end
end

local function free()
  app.is_disk_low, rejection = nil, nil
  app:must "free"
end

local function text(bytes)
  return function() return ("r"):rep(bytes) end
end
local function fails() error(("no ink "):rep(1000)) end

describe("background work", function()
  before_each(function()
    app = apps.new(SOURCE, nil, { state_bytes_max = 500000, command_steps_max = 1000000 })
    runs, rejection, latency_ms = 0, nil, 1
  end)

  for fault, begin in pairs {
    ["the state is full"] = function() fill(0) end,
    ["the state is far over its limit"] = function() fill(50) end,
    ["the leader is low on disk space"] = lower_disk,
    ["every command is rejected"] = function()
      function rejection() return "disk_full" end
    end,
  } do
    for kind, case in pairs {
      ["a call that succeeds"] = { "flows", text(3000), name = "main", ends = "done" },
      ["a call that fails"] = { "flows", fails, name = "main", ends = "suspended" },
      ["a call that meets an outage"] = {
        "flows",
        function() error { code = "down", status = 503 } end,
        name = "main",
        ends = "failed",
      },
      ["a long call"] = { "flows", text(1), 20000, name = "main", ends = "done" },
      ["a compensation"] = { "flows", text(3000), name = "refund", ends = "failed" },
      ["a job that fails"] = { "jobs", fails, ends = "dead" },
    } do
      local tag = kind:find "^a call" and "" or " #extra"
      it(("runs %s once while %s%s"):format(kind, fault, tag), function()
        start_worker(table.unpack(case))
        for i = 1, CALLS do
          if case.name then
            app:must("flows.start", { id = "w" .. i, name = case.name, input = ONCE })
          else
            app:must "jobs.push"
          end
        end
        run(1)
        begin()
        run(15)
        free()
        run(20)
        assert.same({ CALLS, CALLS }, { runs, app:query(case[1] .. ".counts")[case.ends] })
      end)
    end
  end

  local function lose_worker_during(fault)
    start_worker("flows", text(3000))
    app:start("w", ONCE)
    run(1)
    fault()
    run(3)
    start_worker("flows", text(3000))
    free()
    run(15)
    assert.equal(1, runs)
    return app:get "w"
  end

  it("compensates cancelled workflows while the state is far over its limit", function()
    start_worker("flows", text(100))
    for i = 1, CALLS do
      app:must("flows.start", { id = "w" .. i, name = "paid" })
    end
    fill(0)
    for i = 1, CALLS do
      app:must("flows.cancel", { id = "w" .. i })
    end
    fill(30)
    run(10)
    assert.same({ CALLS, CALLS }, { runs, app:query "flows.counts".cancelled })
  end)

  it("has its outcome stored in a full state, so that its worker may end", function()
    assert.equal("done", lose_worker_during(function() fill(0) end).status)
  end)

  it(
    "has used up an attempt if its worker ends with an outcome that did not fit",
    function()
      assert.matches("its outcome was lost", lose_worker_during(lower_disk).error.message)
    end
  )

  for problem, result in pairs {
    ["has 300002 bytes"] = text(300000),
    ["is not plain data"] = function() return print end,
    ["the error has"] = function() error { code = "no", message = text(300000)() } end,
    ["cannot be stored: too_large"] = text(250000),
    ["cannot be stored: .*command_steps_max"] = function()
      return (json.decode("[" .. ("[],"):rep(60000) .. "1]"))
    end,
  } do
    it(("with unlimited attempts stops after the failure '%s'"):format(problem), function()
      function rejection(bytes) return bytes > 200000 and "too_large" end
      start_worker("flows", result)
      app:start "w"
      run(5)
      assert.matches(problem, app:get "w".problem)
      assert.equal(1, runs)
    end)
  end

  it("in a queue is done whatever its action returns", function()
    start_worker("jobs", text(300000))
    app:must "jobs.push"
    run(3)
    assert.equal(1, app:query "jobs.counts".done)
  end)

  it("empties a queue although a whole batch of leases does not fit into the state", function()
    start_worker("jobs", text(1), 1)
    for _ = 1, 100 do
      app:must "jobs.push"
    end
    fill(9)
    run(2)
    assert.same({ 100, 100 }, { runs, app:query "jobs.counts".done })
  end)

  it(
    "keeps all its leases if commands are slow, and one cannot renew them all #extra",
    function()
      app, latency_ms = apps.new(SOURCE), 2100
      start_worker("jobs", error, 1e9)
      for i = 1, 1000 do
        app:must("jobs.push", { group = tostring(i) })
      end
      run(25)
      assert.same({ 1000, 0 }, { runs, app:query "jobs.counts".ready })
    end
  )

  it("on a schedule can free a full state, and otherwise waits without piling up", function()
    start_worker("flows", error)
    local note = { text = ("x"):rep(2000) }
    app:must(
      "cron.set",
      { name = "a", cron = "* * * * * *", command = "note", arguments = note }
    )
    local due = app:must("cron.set", { name = "b", cron = "0 * * * * *", command = "free" })
    fill(0)
    run((due - app.time) // 1000 + 60)
    assert.is_nil(app.machine:state().filling)
    local schedule = app:query("cron.get", { name = "a" })
    assert.is_true(schedule.runs > 0 and schedule.runs < 65, schedule.runs)
  end)

  it("is not suspended because its wake-up has found the state full", function()
    start_worker("flows", error)
    app:must("flows.start", { id = "w", name = "sleeper" })
    app.time = app.time + 1000
    app.machine:advance(app:entry())
    fill(0)
    run(70)
    assert.equal("running", app:get "w".status)
    free()
    run(61)
    assert.equal("done", app:get "w".status)
  end)
end)
