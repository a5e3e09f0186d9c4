-- Timers, expiry and the time in queries, on virtual time.
local core = require "moonclave.simcore"
local depth = require "support.depth"
local merged = require "support.merged"
local search = require "search.sim.search"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local APP, NODES = "spec/search/sim/timed/alarms.lua", { "n1", "n2", "n3" }

describe("failed timers", function()
  local SOURCE = [[return {
    init = function(_, ctx)
      for n = 1, 120 do ctx.after(1, "work", { n = n }) end
      return { runs = {} }
    end,
    commands = {
      correct = function(state) state.is_corrected = true end,
      work = function(state, args)
        assert(state.is_corrected)
        state.runs[args.n] = (state.runs[args.n] or 0) + 1
      end,
    },
  }]]

  it("are counted without those whose error the app expects", function()
    local folder <close> = shell.folder()
    local source = [[return {
      expected_errors = { "paid" },
      init = function(_, ctx)
        for _, code in ipairs { "paid", "lost", "paid" } do ctx.after(1, "raise", code) end
        return {}
      end,
      commands = { raise = function(_, code) error { code = code } end },
    }]]
    shell.write(folder.path .. "/fsm.lua", source)
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    c:run(2)
    local timers = c:status("n1").timers
    assert.same({ 3, 1 }, { timers.run, timers.failed })
  end)

  it("each run once although two operators retry them while nodes crash", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", SOURCE)
    for seed = 1, depth(3, 40) do
      local c <close> = sim.cluster { app = folder.path, seed = seed }
      math.randomseed(seed)
      for round = 1, 12 do
        local node = NODES[math.random(3)]
        if round == 6 then
          repeat
          until c:command "correct"
        end
        if math.random(3) == 1 then c:snapshot(node) end
        for client = 1, 2 do
          local asked = { kind = "timer:work", all = true, limit = math.random(20) }
          c:start_command("$failures.retry", asked, { client = client })
        end
        c:run(math.random() * 0.02)
        c:crash(node)
        c:restart(node)
        c:settle()
      end
      assert(c:retry "timer:work")
      c:run(2)
      assert.same({}, c:failures())
      for _, node in ipairs(NODES) do
        assert.equal(("1"):rep(120), table.concat(c:state(node).runs), "seed " .. seed)
      end
    end
  end)
end)

describe("a cluster with timers", function()
  local c
  before_each(function() c = sim.cluster { app = APP } end)
  after_each(function() c:close() end)

  local function status() return c:status(c:leader()) end
  local function everywhere(expected, name)
    for _, node in ipairs(NODES) do
      assert.same({ expected }, { c:query(name, {}, { node = node }) })
    end
  end
  local function next_version(change)
    local file <close> = assert(io.open(APP))
    return { ["fsm.lua"] = file:read "a":gsub("return fsm", change .. " return fsm") }
  end

  for _, query in ipairs { "held", "held_by_time" } do
    it(
      "ends a lease of 2 s on every node, and it never returns, as seen by the query " .. query,
      function()
        c:command("lease", { ms = 2000, expires = query == "held" })
        local began, leader = c:now(), c:leader()
        c:run(1.5)
        everywhere(true, query)
        c:run(began + 2.1 - c:now())
        everywhere(false, query)
        for _, node in ipairs(NODES) do
          c:clock_jump(node, -3600)
        end
        c:crash(leader)
        c:settle()
        c:restart(leader)
        everywhere(false, query)
      end
    )
  end

  it(
    "appends no entry while nothing is due, and one for all queries that read the time",
    function()
      c:command("set", { ms = 100000 })
      local last, asked = status().last_index, {}
      c:run(70)
      everywhere(false, "held")
      assert(c:query("time", {}, { consistency = "stale" }))
      assert.equal(last, status().last_index)
      for i = 1, 30 do
        asked[i] = c:start_query "time"
      end
      for _, op in ipairs(asked) do
        assert(c:wait(op))
      end
      assert.equal(last + 1, status().last_index)
      c:run(40)
      assert.same({ last + 2, 1 }, { status().last_index, c:state("n1").rung })
      assert.is_true(c:state("n1").late < 10)
    end
  )

  it(
    "runs the timers of 10 s without a leader before the first query, and says how late they are",
    function()
      c:command("set", { ms = 2000, count = 3 })
      c:command("lease", { ms = 2000, expires = true })
      for _, node in ipairs(NODES) do
        c:crash(node)
      end
      c:run(10)
      for _, node in ipairs(NODES) do
        c:restart(node)
      end
      local state = assert(c:query "state")
      assert.same({ 3, {} }, { state.rung, state.leases })
      assert.is_true(state.late > 7000 and state.late < 13000, state.late)
    end
  )

  it(
    "runs timers that are due during a deploy in the new version, which must have their commands",
    function()
      c:command("set", { how = "every", ms = 1 })
      local _, err = c:deploy(next_version "fsm.commands.ring = nil")
      assert.matches("1 of the pending timers cannot run", err.message)
      local deployed = assert(c:deploy(next_version [[
      fsm.version = 2
      function fsm.migrate(state, _, ctx)
        for _ = 1, 1000000 do end
        return { before = state.rung, began = ctx.time }
      end
      function fsm.commands.ring(state, _, ctx)
        state.due, state.index = ctx.due, ctx.index
        ctx.cancel(ctx.timer)
      end]]))
      c:run(1)
      local state = c:query "state"
      assert.same({ state.began + 1, true }, { state.due, state.index > deployed.index })
      local timers = status().timers
      assert.same({ 0, state.before + 1 }, { timers.pending, timers.run - timers.failed })
    end
  )

  it(
    "runs a timer that sets itself for now at most once a millisecond, "
      .. "and serves clients meanwhile",
    function()
      local began = c:query "time"
      c:command "again"
      c:run(1)
      c:settle()
      local rung = assert(c:query "state").rung
      assert.is_true(rung > 20 and rung <= c:query "time" - began + 2, rung)
    end
  )

  -- Sets timers that are all due 10 ms before a lease ends, and waits until the first has run.
  local function begin_burst(count)
    local before = c:state(c:leader()).rung
    c:command("lease", { ms = 1000, expires = true })
    c:command("set", { how = "at", ms = c:query("state").ends - 10, count = count })
    repeat
      c:run(0.001)
    until c:state(c:leader()).rung > before
  end
  local function await_timers()
    for _ = 1, 600 do
      if status().timers.pending == 0 then return c:settle() end
      c:run(0.1)
    end
    error "the timers do not end"
  end

  it(
    "runs the timers that are due before a command, while they are within their budget",
    function()
      c:command("set", { ms = 0, count = 400 })
      local first, second =
        c:start_command("set", { ms = 0, count = 50 }), c:start_command "look"
      assert.same({ sim.null, 450 }, { c:wait(first), c:wait(second).rung })
    end
  )

  it(
    "serves commands and queries during a burst of timers, and lets keys expire on time #extra",
    function()
      begin_burst(20000)
      c:run(0.02)
      local seen, read = c:command "look", c:query "state"
      assert.same({ false, {} }, { seen.held, read.leases })
      assert.is_true(seen.rung > 0 and read.rung < 20000, read.rung)
      assert.is_true(status().timers.late_ms >= 20)
      await_timers()
      assert.same({ 20000, 0 }, { c:query("state").rung, status().timers.late_ms })
    end
  )

  it("does not run a slow periodic timer before each command", function()
    c:command("set", { how = "every", ms = 1, name = "work" })
    repeat -- The leader knows the cost after the first run.
      c:run(0.001)
    until c:state(c:leader()).rung > 0
    local leader, asked = c:leader(), {}
    for _, node in ipairs(NODES) do
      if node ~= leader then c:pause(node, 0.3) end
    end
    for i = 1, 50 do -- Each of these entries has its own time, and they are committed together.
      asked[i] = c:start_command("look", nil, { node = leader, client = i })
      c:run(0.002)
    end
    assert.is_true(c:wait(asked[50]).rung - c:wait(asked[1]).rung <= 1)
  end)

  it("runs the same timers in each entry on nodes that count steps differently", function()
    c:close()
    local new = core.new
    core.new = function(options) -- The test kit does not accept this option.
      core.new = new
      return new(merged(options, { uneven_steps = true }))
    end
    c = sim.cluster { app = APP }
    begin_burst(2000)
    assert(c:snapshot "n2")
    c:crash "n2"
    c:restart "n2"
    c:settle()
    await_timers()
    local state = assert(c:query "state")
    assert.equal(2000, state.rung)
    for _, node in ipairs(NODES) do
      assert.same(state, c:state(node))
    end
  end)

  it("ends a first batch of slow timers at the step limit, and then runs small ones", function()
    c:command("set", { ms = 10, count = 262, name = "batched" })
    await_timers()
    assert.same({ 250, 3, 3, 3, 3 }, c:query("state").batches)
  end)

  it("has the full budget for short timers again some time after slow ones", function()
    c:command("set", { ms = 10, name = "work" })
    c:command("set", { ms = 500, name = "work" })
    c:run(5)
    local first, second =
      c:start_command("set", { ms = 0, count = 400 }), c:start_command "look"
    assert.same({ sim.null, 402 }, { c:wait(first), c:wait(second).rung })
  end)

  it("charges the same on every node for a timer that runs out of steps in a walk", function()
    local due = c:query "time" + 1000
    c:command("set", { how = "at", ms = due, name = "exhaust" })
    c:command("set", { how = "at", ms = due + 5000 })
    c:run(2)
    assert.equal(1, status().timers.failed)
    for _, node in ipairs(NODES) do
      -- All 10,000,000 steps are charged. They cost 10,001 ms, of which the budget holds 500.
      assert.equal(9501, c:status(node).timers.next_ms - due)
    end
  end)

  it("keeps the budget of timers in a snapshot that is taken during a burst", function()
    -- A refill as the next entry would hide a forgotten budget, so there are several snapshots.
    for round = 1, 4 do
      begin_burst(20000)
      local follower = c:leader() == "n1" and "n2" or "n1"
      for i = 1, 100 do
        c:start_command("look", nil, { client = i })
        c:run(0.0005)
        if i == 10 * round + 20 then assert(c:snapshot(follower)) end
      end
      assert.is_true(c:state(follower).rung < 20000 * round)
      c:crash(follower)
      c:restart(follower)
      await_timers()
      local state = c:state(follower)
      assert.same({ 20000 * round, c:query "state" }, { state.rung, state })
    end
  end)

  it(
    "runs 100,000 timers of one millisecond identically on all nodes, "
      .. "even if a node crashes #extra",
    function()
      local due, term = c:query "time" + 1000, status().term
      local victim = c:leader() == "n1" and "n2" or "n1"
      for _ = 1, 10 do
        c:command("set", { how = "at", ms = due, count = 10000 })
      end
      assert.equal(100000, status().timers.pending)
      repeat
        c:run(0.0001)
      until c:state(victim).rung > 0
      assert.is_true(c:state(victim).rung < 100000)
      c:crash(victim)
      c:restart(victim)
      await_timers()
      local state = assert(c:query "state")
      assert.same({ 100000, term, state }, { state.rung, status().term, c:state(victim) })
    end
  )
end)

describe("timers under all faults", function()
  it("do not run twice or early, are not lost, and no query goes back in time", function()
    local seeds = depth(2, 25)
    local found =
      search.seeds { first = 1, last = seeds, app = "spec/search/sim/timed", divergence = true }
    assert.same({ {}, seeds }, { found.violations, found.sums.seeds })
  end)
end)
