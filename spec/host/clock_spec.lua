-- The replicated time while wall clocks are wrong: it goes on as real time does, a majority's clocks correct it, and
-- the leader says whose is off.
local base = require "native.base"
local formats = require "native.formats"
local sessions = require "native.sessions"
local world = require "host.world"

local DAY_MS, YEAR_MS = 86400000, 31557600000
local PATIENCE_MS = 60 * 1000 -- 60 election timeouts

local function stamped(node) -- the time that a command gets now
  node:submit "x"
  node.world:settle()
  local commands = node.machine.commands
  return commands[#commands].entry.time_ms
end

local function near(expected_ms, time_ms, most_ms)
  assert(math.abs(time_ms - expected_ms) <= (most_ms or 300), ("%.3f s off"):format((time_ms - expected_ms) / 1000))
end

local function kill(w, id)
  w[id]:crash()
  for _, other in ipairs(w.nodes) do
    if other.id ~= id and w.links[id < other.id and id .. "-" .. other.id or other.id .. "-" .. id] then
      w:lose(id, other.id)
    end
  end
end

-- All processes end; `away_ms` later they start again.
local function restart(w, away_ms)
  for _, node in ipairs(w.nodes) do node:crash() end
  w.wire = {}
  w:pass(away_ms)
  for _, node in ipairs(w.nodes) do node:start() end
  w:connect_all()
end

describe("the replicated time", function()
  it("goes on while the leader's wall clock is ahead and after it is right again, and sessions expire", function()
    local w <close> = world.cluster { settings = { session_timeout_ms = 5000, idempotency_timeout_ms = 20000 } }
    for _, jump_ms in ipairs { DAY_MS, 20 * YEAR_MS, -DAY_MS } do
      w.n1.clock_ms = jump_ms
      w:advance(1000)
      near(w:time(), stamped(w.n1))
      w.n1.clock_ms = 0
      w:advance(1000)
      local before, then_ms = stamped(w.n1), w:time()
      local opened = w.n1:submit(sessions.body "open", { kind = "session" })
      local session, sequence = sessions.key("key" .. jump_ms)
      w.n1:submit("k", { kind = "keyed", session = session, sequence = sequence })
      w:settle()
      assert.equal("ok", w.n1.replies[opened].code)
      assert.same({ 1, 1 }, { w.n1.host:status().sessions.open, w.n1.host:status().sessions.keys })
      for _ = 1, 24 do
        w:advance(1000)
        stamped(w.n1)
      end
      near(before + w:time() - then_ms, stamped(w.n1))
      assert.same({ 0, 0 }, { w.n1.host:status().sessions.open, w.n1.host:status().sessions.keys })
    end
  end)

  it("is not what the clock of a new leader shows where a majority's contradict it", function()
    local w <close> = world.cluster()
    w.n2.clock_ms = 20 * YEAR_MS
    w:elect "n2"
    near(w:time(), stamped(w.n2))
    w:advance(2 * PATIENCE_MS)
    near(w:time(), stamped(w.n2))
    w.n2.clock_ms = 0
    w:advance(2000)
    near(w:time(), stamped(w.n2))
  end)

  it("is not that of two clocks where only the third server's is right, and it is away", function()
    local w <close> = world.cluster()
    kill(w, "n3")
    w.n2.clock_ms = DAY_MS
    w:advance(2 * PATIENCE_MS)
    near(w:time(), stamped(w.n1)) -- n1 and n2 differ: neither is a majority
  end)

  it("is real time at the first command after a week in which the whole cluster was stopped", function()
    local w <close> = world.cluster()
    stamped(w.n1)
    restart(w, 7 * DAY_MS)
    local early = w.n1:submit("early", { timeout_ms = 60000 })
    w.n1.clock_ms = YEAR_MS
    w:elect "n1"
    w:advance(10)
    assert.equal("ok done 2 early", w.n1:answer(early))
    near(w:time(), w.n1.machine.commands[2].entry.time_ms)
  end)

  it("is so though the leader's own clock has stood still meanwhile", function()
    local w <close> = world.cluster()
    stamped(w.n1)
    restart(w, 7 * DAY_MS)
    w.n1.clock_ms = -7 * DAY_MS
    w:elect "n1"
    near(w:time(), stamped(w.n1))
  end)

  it("follows clocks that jump only once they have stayed there for a while", function()
    local w <close> = world.lone()
    w:elect "n1"
    for _ = 1, 3 do
      w.n1.clock_ms = DAY_MS
      for _ = 1, 5 do
        w:advance(PATIENCE_MS / 6)
        near(w:time(), stamped(w.n1), 1000)
      end
      w.n1.clock_ms = 0
      w:advance(1000)
      near(w:time(), stamped(w.n1), 1000)
    end
    w.n1.clock_ms = DAY_MS
    for _ = 1, 7 do
      w:advance(PATIENCE_MS / 6)
      stamped(w.n1)
    end
    near(w:time() + DAY_MS, stamped(w.n1), 1000)
    assert.equal(1, w.n1:logged "the replicated time jumps forward by 86%d+.%d s, to the clocks of a majority")
  end)

  it("moves on at full speed from a time that is years ahead, through restarts and new leaders", function()
    local w <close> = world.cluster()
    for _, node in ipairs(w.nodes) do node.clock_ms = 20 * YEAR_MS end
    restart(w, 1000)
    w:elect "n1"
    near(w:time() + 20 * YEAR_MS, stamped(w.n1))
    for _, node in ipairs(w.nodes) do node.clock_ms = 0 end
    for _, leader in ipairs { "n1", "n2", "n3" } do
      w:elect(leader)
      local before, then_ms = stamped(w[leader]), w:time()
      w:advance(10000)
      near(before + w:time() - then_ms, stamped(w[leader]), 1)
    end
    restart(w, 1000)
    w:elect "n2"
    local before, then_ms = stamped(w.n2), w:time()
    near(w:time() + 20 * YEAR_MS, before, 5000)
    w:advance(10000)
    near(before + w:time() - then_ms, stamped(w.n2), 1)
  end)

  it("does so while the leader has not applied all of its log yet", function()
    local w <close> = world.lone()
    w.n1.clock_ms = 20 * YEAR_MS
    w:elect "n1"
    w.n1:order "snapshot"
    local last_ms = stamped(w.n1)
    w.n1:crash()
    w.n1.clock_ms = 0
    w.n1:start()
    while #w.n1.jobs > 0 or not w.n1.host:is_leader() do -- and no entry is read from the disk
      w.n1:work()
      w.n1:fire_timer()
      w.n1:turn()
      w.n1:flush()
    end
    for i = 1, 3 do
      w:pass(1000)
      w.n1:submit("late", { timeout_ms = 60000 })
      w.n1:turn()
      w.n1:flush()
      local entries = w.n1.disk.entries
      local time_ms = formats.entry_decode(entries[#entries]).time_ms
      assert(time_ms >= last_ms + 1000, i)
      last_ms = time_ms
    end
  end)

  it("makes up a small difference by a hundredth of the time that passes, in both directions", function()
    local w <close> = world.cluster()
    for _, off_ms in ipairs { 1000, -1000 } do
      for _, node in ipairs(w.nodes) do node.clock_ms = off_ms end
      w:advance(10000) -- until no older reading counts
      local before, then_ms = stamped(w.n1), w:time()
      w:advance(20000)
      near(before + (w:time() - then_ms) * (off_ms > 0 and 1.01 or 0.99), stamped(w.n1), 5)
      w:advance(300000)
      near(w:time() + off_ms, stamped(w.n1), 200)
    end
  end)

  it("begins at what machines without a clock of their own show, and is right once they are", function()
    local w <close> = world.new { nodes = 3 }
    for _, node in ipairs(w.nodes) do node.clock_ms = -w.wall + 1 end -- 1970
    w:bootstrap()
    w:elect "n1"
    assert(stamped(w.n1) < DAY_MS)
    for _, node in ipairs(w.nodes) do node.clock_ms = 0 end
    w:advance(PATIENCE_MS + 10000)
    near(w:time(), stamped(w.n1))
  end)
end)

describe("a new leader", function()
  it("stamps nothing before it has heard how late it is, where its own clock does not show that", function()
    local w <close> = world.cluster()
    stamped(w.n1)
    w.n1:admin "snapshot" -- or the app, and commands with it, would wait for the first commit anyhow
    w:settle()
    local last = w.n1.host:status().last_index
    restart(w, DAY_MS)
    w.n1:submit("x", { timeout_ms = 60000 })
    local deliver = w.deliver
    function w:deliver(packet) if packet.name ~= "append_result" then return deliver(self, packet) end end
    w:elect "n1"
    local status = w.n1.host:status()
    assert.same({ "leader", 1 }, { status.role, status.waiting })
    assert.equal(last + 1, status.last_index) -- its own first entry, and not the command
  end)

  it("goes on at once where its own clock agrees", function()
    local w <close> = world.cluster()
    stamped(w.n1)
    local last = w.n1.host:status().last_index
    kill(w, "n1")
    local deliver = w.deliver
    function w:deliver(packet) if packet.name ~= "append_result" then return deliver(self, packet) end end
    w:elect "n2"
    w.n2:submit "x"
    w:settle()
    assert.equal(last + 2, w.n2.host:status().last_index)
  end)
end)

describe("a clock that is off", function()
  local function offs(w)
    local status, list = w.n1.host:status(), {}
    list.n1 = status.clock_off_ms
    for _, peer in ipairs(status.peers) do list[peer.id] = peer.clock_off_ms end
    return list
  end

  it("is named, with how far, by the leader's status and log", function()
    local w <close> = world.cluster()
    assert.equal(base.null, w.n2.host:status().clock_off_ms) -- only a leader knows
    for _, id in ipairs { "n1", "n2" } do
      w[id].clock_ms = 3 * DAY_MS
      w:advance(10000)
      for name, off_ms in pairs(offs(w)) do near(name == id and 3 * DAY_MS or 0, off_ms) end
      assert.equal(1, w.n1:logged(id .. " has a clock that is 3.0 days ahead: check its time synchronisation"))
      w[id].clock_ms = 0
      w:advance(10000)
      assert.equal(1, w.n1:logged(id .. " has the right time again"))
    end
  end)

  it("is the one that left the replicated time where no majority can tell", function()
    local w <close> = world.cluster { nodes = 2 }
    w:advance(10000)
    w.n1.clock_ms = -3600000
    w:advance(10000)
    near(-3600000, offs(w).n1)
    near(0, offs(w).n2)
  end)
end)

describe("time", function()
  it("is the entries' own: every node has the same", function()
    local w <close> = world.cluster()
    w.n1.clock_ms, w.n2.clock_ms = YEAR_MS, -YEAR_MS
    for _ = 1, 3 do
      stamped(w.n1)
      w:advance(1000)
    end
    local chain = select(2, w.n1.host:applied())
    for _, node in ipairs(w.nodes) do
      assert.equal(chain, (select(2, node.host:applied())))
      assert.equal(w.n1.host:status().time_ms, node.host:status().time_ms)
    end
  end)
end)
