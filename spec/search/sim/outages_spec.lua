-- ctx.downtime, and the locks and sessions that an outage must not end, on virtual time.
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local ALARMS, LOCKS = "spec/search/sim/timed/alarms.lua", "examples/locks"
local TTL_MS = 3000

local function each_node(c, nodes, method, ...)
  for i = 1, nodes do
    c[method](c, "n" .. i, ...)
  end
end

local function restart_all(c, nodes, seconds)
  each_node(c, nodes, "crash")
  c:run(seconds)
  each_node(c, nodes, "restart")
end

-- Each of these makes a cluster unavailable for at least `seconds`.
local OUTAGES = {
  { "a restart of all nodes", restart_all },
  {
    "a pause of all nodes",
    function(c, nodes, seconds)
      each_node(c, nodes, "pause", seconds)
      c:run(seconds)
    end,
  },
  {
    "the loss of the majority",
    function(c, nodes, seconds)
      local leader = c:leader()
      local other = leader == "n1" and "n2" or "n1"
      c:crash(leader)
      if nodes > 1 then c:isolate(other) end
      c:run(seconds)
      c:heal()
      c:restart(leader)
    end,
  },
}

describe("ctx.downtime", function()
  for _, nodes in ipairs { 1, 3 } do
    for _, outage in ipairs(OUTAGES) do
      it(("grows by the length of %s, with %d nodes"):format(outage[1], nodes), function()
        local c <close> = sim.cluster { app = ALARMS, nodes = nodes }
        c:run(30)
        assert.equal(0, c:command "downtime")
        outage[2](c, nodes, 20)
        c:settle()
        local downtime = c:query "downtime"
        assert.is_true(downtime > 19000 and downtime < 25000, downtime)
        c:run(30)
        assert.equal(downtime, c:command "downtime")
      end)
    end
  end

  it("counts a failover, but not the idle time before or after it", function()
    local c <close> = sim.cluster { app = ALARMS }
    local follower = c:leader() == "n1" and "n2" or "n1"
    local live = c:live("downtime", nil, { node = follower })
    assert.equal(0, live())
    c:run(60)
    c:isolate(c:leader())
    c:run(60)
    local downtime = live()
    assert.is_true(downtime > 500 and downtime < 5000, downtime)
  end)

  it(
    "does not count a rolling restart of an idle cluster as more than its elections",
    function()
      local c <close> = sim.cluster { app = ALARMS }
      c:run(60)
      for i = 1, 3 do
        c:stop("n" .. i)
        c:run(5)
        c:restart("n" .. i)
        c:run(5)
      end
      assert.equal(0, c:query "downtime")
    end
  )

  it("is the same on a node that starts from a snapshot", function()
    local c <close> = sim.cluster { app = ALARMS }
    restart_all(c, 3, 5)
    c:settle()
    local downtime, follower = c:command "downtime", c:leader() == "n1" and "n2" or "n1"
    c:settle()
    assert(c:snapshot(follower))
    c:crash(follower)
    c:restart(follower)
    c:settle()
    assert.equal(downtime, c:query("downtime", nil, { node = follower, consistency = "stale" }))
  end)
end)

describe("a lock", function()
  local function acquire(c, owner, options)
    return c:command("locks.acquire", { name = "a", owner = owner, ttl_ms = TTL_MS }, options)
  end

  it("stays with a holder who renews whenever it can, through random outages", function()
    for seed = 1, depth(4, 12) do
      local nodes = seed % 4 == 0 and 1 or 3
      local c <close> = sim.cluster { app = LOCKS, nodes = nodes, seed = seed }
      local token = acquire(c, "ann").token
      for round = 1, 6 do
        -- A second outage may follow before the first one has been committed.
        for again = 0, round % 2 do
          if c:leader() then
            OUTAGES[(seed + round + again) % #OUTAGES + 1][2](c, nodes, 4 + round)
          end
          for _ = 1, 10000 do
            if c:leader() then break end
            c:run(0.001)
          end
          c:run(seed * round % 7 / 1000)
        end
        local _, err
        repeat -- The rival is always the first to find the cluster available again.
          _, err = acquire(c, "bob", { timeout = 0.3 })
          assert(err, ("seed %d, round %d: the rival has the lock"):format(seed, round))
        until err.code == "held"
        local lease
        repeat
          lease = acquire(c, "ann", { timeout = 0.3 })
        until lease
        assert.equal(token, lease.token)
        c:run(0.5)
      end
    end
  end)

  it(
    "ends although its holder is gone and the leader fails more often than its lease lasts",
    function()
      local c <close> = sim.cluster { app = LOCKS }
      acquire(c, "ann")
      for _ = 1, 4 do
        c:run(1)
        local leader = c:leader()
        c:crash(leader)
        c:settle()
        c:restart(leader)
      end
      assert.same({}, c:state(c:leader()).locks.leases)
    end
  )

  it("ends although the only node restarts more often than its lease lasts", function()
    local c <close> = sim.cluster { app = LOCKS, nodes = 1 }
    acquire(c, "ann")
    for _ = 1, 4 do
      restart_all(c, 1, 10)
      c:run(2)
    end
    assert.same({}, c:state("n1").locks.leases)
  end)
end)

describe("a full disk that stops only the SQL tables", function()
  it("counts as downtime", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql = { tables = { t = { columns = { id = "integer", text = "string" }, key = { "id" } } } }
function fsm.commands.put(_, _, ctx)
  ctx.sql.put("t", { id = ctx.index, text = ("x"):rep(200000) })
end
function fsm.commands.downtime(_, _, ctx) return ctx.downtime end
return fsm]]
    )
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    c:run(5)
    for _ = 1, 8 do -- The last rows are still unwritten when the disk becomes full.
      assert(c:command "put")
    end
    c:disk_full("n1", 20)
    c:run(10)
    assert.matches("no space for the rows", select(2, c:command "put").message)
    c:run(30)
    local downtime = c:command "downtime"
    assert.is_true(downtime > 18000 and downtime < 25000, downtime)
  end)
end)

describe("a lock whose timer is late", function()
  it("is free as soon as its lease has ended", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
local fsm = require "moonclave.fsm" { version = 1 }
local locks = fsm.use("locks", require "moonclave.locks")
function fsm.commands.nothing() end
function fsm.commands.crowd(_, _, ctx)
  local lease = locks.acquire { name = "a", owner = "ann", ttl_ms = 100 }
  for _ = 1, 20000 do ctx.at(lease.ends - 1, "nothing") end
end
return fsm]]
    )
    local c <close> = sim.cluster { app = folder.path }
    assert.equal(sim.null, c:command "crowd")
    c:run(0.12)
    assert.same({}, { c:query("locks.holder", { name = "a" }) })
    assert.equal("ann", c:state(c:leader()).locks.leases.a.owner)
    assert.equal("bob", c:command("locks.acquire", { name = "a", owner = "bob" }).owner)
  end)
end)

describe("the lease of a job", function()
  for _, outage in ipairs(OUTAGES) do
    it(("is extended by the length of %s, and then expires"):format(outage[1]), function()
      local c <close> = sim.cluster { app = "examples/queue" }
      local function take() return c:command("queue.take", { lease_ms = 10000 }) end
      c:command("queue.push", { body = "a", retry_ms = 0 })
      local job = take()
      c:run(2)
      c:command("queue.renew", { id = job.id, token = job.token })
      outage[2](c, 3, 60)
      c:settle()
      c:run(6)
      assert.equal(sim.null, take())
      c:run(5)
      assert.equal(job.id, take().id)
    end)
  end
end)

describe("a session", function()
  it("survives an outage that is longer than its timeout, and then expires as usual", function()
    local c <close> = sim.cluster { app = ALARMS, nodes = 1 }
    assert.equal(200, c:request({ method = "POST", path = "/v1/sessions" }).status)
    restart_all(c, 1, 7200)
    c:settle()
    c:command "downtime"
    local open = c:status("n1").sessions.open
    c:run(3601)
    c:command "downtime"
    assert.same({ 1, 0 }, { open, c:status("n1").sessions.open })
  end)
end)
