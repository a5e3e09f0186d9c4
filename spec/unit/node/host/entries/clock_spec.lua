-- Tests the replicated time while wall clocks are wrong. It advances at the speed of real time, the
-- clocks of a majority correct it, and the leader reports clocks that are off.
local base = require "native.base"
local formats = require "native.formats"
local policy = require "unit.node.host.policy_support"
local sessions = require "native.sessions"
local wire = require "native.wire"
local world = require "unit.node.host.world"

local DAY_MS, YEAR_MS = 86400000, 31557600000
local PATIENCE_MS = 60 * 1000 -- 60 election timeouts
local HOUR_MS = 3600000

local function stamped(node) -- Submits a command, and returns its timestamp.
  node:submit "x"
  node.world:settle()
  local commands = node.machine.commands
  return commands[#commands].entry.time_ms
end

local function near(expected_ms, time_ms, max_ms)
  assert(
    math.abs(time_ms - expected_ms) <= (max_ms or 300),
    ("%.3f s off"):format((time_ms - expected_ms) / 1000)
  )
end

local function confirm(node) -- Ends a hold, and returns how far the time has moved.
  local code, body = node:run_admin("rewind", { forward = true })
  assert.equal("ok", code)
  return body.forward_ms
end

local function kill(w, id)
  w[id]:crash()
  for _, other in ipairs(w.nodes) do
    if
      other.id ~= id
      and w.links[id < other.id and id .. "-" .. other.id or other.id .. "-" .. id]
    then
      w:lose(id, other.id)
    end
  end
end

-- Ends all processes, and starts them again `away_ms` later.
local function restart(w, away_ms)
  for _, node in ipairs(w.nodes) do
    node:crash()
  end
  w.wire = {}
  w:pass(away_ms)
  for _, node in ipairs(w.nodes) do
    node:start()
  end
  w:connect_all()
end

local function pass(w, ms)
  w:pass(ms)
  w:settle()
end

local function campaign(w, id)
  w:pass(3000)
  w[id].host:timer()
  w:settle()
  assert(w[id].host:is_leader())
end

-- Returns a cluster of three voters and the learner n4. n2 has just become the leader, its clock is
-- `off_ms` ahead, and append results are not delivered.
local function new_leader(off_ms)
  local w = world.new { nodes = 4 }:bootstrap()
  campaign(w, "n1")
  w.n1:admin("demote", { id = "n4", force = true })
  w:settle()
  local deliver = w.deliver
  function w:deliver(p)
    if p.name == "append_result" then
      self[p.from].result = p.frame
    else
      deliver(self, p)
    end
  end
  w.n2.clock_ms = off_ms
  campaign(w, "n2")
  return w
end

-- Gives n2 an append result from `id`, whose clock is `off_ms` ahead.
local function hear(w, id, off_ms, changes)
  local frame, from = wire.decode(w[id].result), w[id]:identity()
  frame.clock_ms = w:time() + off_ms
  for k, v in pairs(changes or {}) do
    frame[k] = v
  end
  from.id = frame.from
  assert(w.n2.host:receive(from, wire.encode(frame)))
end

-- Returns how far the timestamp of a new command is ahead of the true time, in milliseconds.
local function ahead_ms(node)
  node:submit "x"
  node.world:settle()
  return formats.entry_decode(node.disk.entries[#node.disk.entries]).time_ms - node.world:time()
end

describe("the replicated time", function()
  it("is unaffected by jumps of the leader's wall clock, and sessions still expire", function()
    local w <close> = world.cluster {
      settings = {
        session_timeout_ms = 5000,
        idempotency_min_ms = 20000,
        idempotency_max_ms = 20000,
      },
    }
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
      assert.same(
        { 1, 1 },
        { w.n1.host:status().sessions.open, w.n1.host:status().sessions.keys }
      )
      for _ = 1, 24 do
        w:advance(1000)
        stamped(w.n1)
      end
      near(before + w:time() - then_ms, stamped(w.n1))
      assert.same(
        { 0, 0 },
        { w.n1.host:status().sessions.open, w.n1.host:status().sessions.keys }
      )
    end
  end)

  it("ignores a new leader's clock if the clocks of a majority contradict it", function()
    local w <close> = world.cluster()
    w.n2.clock_ms = 20 * DAY_MS -- A longer jump would be held in any case.
    w:elect "n2"
    near(w:time(), stamped(w.n2))
    w:advance(2 * PATIENCE_MS)
    near(w:time(), stamped(w.n2))
    w.n2.clock_ms = 0
    w:advance(2000)
    near(w:time(), stamped(w.n2))
  end)

  it("does not follow a follower's wrong clock while the third server is down", function()
    local w <close> = world.cluster()
    kill(w, "n3")
    w.n2.clock_ms = DAY_MS
    w:advance(2 * PATIENCE_MS)
    near(w:time(), stamped(w.n1)) -- n1 and n2 disagree, so no clock has a majority.
  end)

  it("is correct at the first command after the cluster was stopped for a week", function()
    local w <close> = world.cluster()
    stamped(w.n1)
    restart(w, 7 * DAY_MS)
    local early = w.n1:submit("early", { timeout_ms = 60000 })
    w.n1.clock_ms = 20 * DAY_MS
    w:elect "n1"
    w:advance(10)
    assert.equal("ok done 2 early", w.n1:answer(early))
    near(w:time(), w.n1.machine.commands[2].entry.time_ms)
  end)

  it("is correct after a week's stop, even if the leader's clock stood still", function()
    local w <close> = world.cluster()
    stamped(w.n1)
    restart(w, 7 * DAY_MS)
    w.n1.clock_ms = -7 * DAY_MS
    w:elect "n1"
    near(w:time(), stamped(w.n1))
  end)

  it("follows a jump of the clocks only after it has lasted for a while", function()
    local w <close> = world.lone()
    w:elect "n1"
    for _ = 1, 3 do
      w.n1.clock_ms = DAY_MS
      for _ = 1, 5 do
        local command = w.n1:submit "x"
        w:advance(PATIENCE_MS / 6)
        local code, body = w.n1:reply_to(command)
        assert.equal("unavailable", code)
        assert.matches("not sure of the time", body.message)
      end
      w.n1.clock_ms = 0
      w:advance(1000)
      near(w:time(), stamped(w.n1), 1000)
    end
    w.n1.clock_ms = DAY_MS
    w:advance(PATIENCE_MS + 1000)
    near(w:time() + DAY_MS, stamped(w.n1), 1000)
    assert.equal(
      1,
      w.n1:logged "the replicated time jumps forward by 86%d+.%d s, to the clocks of a majority"
    )
  end)

  it("advances at full speed when it is years ahead, across restarts and elections", function()
    local w <close> = world.cluster()
    for _, node in ipairs(w.nodes) do
      node.clock_ms = 20 * YEAR_MS
    end
    restart(w, 1000)
    w:elect "n1"
    confirm(w.n1)
    near(w:time() + 20 * YEAR_MS, stamped(w.n1))
    for _, node in ipairs(w.nodes) do
      node.clock_ms = 0
    end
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

  it("keeps advancing while the leader has not yet applied its whole log", function()
    local w <close> = world.lone()
    w.n1.clock_ms = 20 * YEAR_MS
    w:elect "n1"
    confirm(w.n1)
    w.n1:run_admin "snapshot"
    local last_ms = stamped(w.n1)
    w.n1:crash()
    w.n1.clock_ms = 0
    w.n1:start()
    while #w.n1.jobs > 0 or not w.n1.host:is_leader() do -- No entry is read from the disk.
      w.n1:work()
      w.n1:fire_timer()
      w.n1:iterate()
      w.n1:flush()
    end
    for i = 1, 3 do
      w:pass(4000) -- During a shorter wait for its log, the leader would hold commands back.
      w.n1:submit("late", { timeout_ms = 60000 })
      w.n1:iterate()
      w.n1:flush()
      local entries = w.n1.disk.entries
      local time_ms = formats.entry_decode(entries[#entries]).time_ms
      assert(time_ms >= last_ms + 4000, i)
      last_ms = time_ms
    end
  end)

  it("corrects a small offset at 1% of the elapsed time, in both directions #extra", function()
    local w <close> = world.cluster()
    for _, off_ms in ipairs { 1000, -1000 } do
      for _, node in ipairs(w.nodes) do
        node.clock_ms = off_ms
      end
      w:advance(10000) -- Wait until the older readings have expired.
      local before, then_ms = stamped(w.n1), w:time()
      w:advance(20000)
      near(before + (w:time() - then_ms) * (off_ms > 0 and 1.01 or 0.99), stamped(w.n1), 5)
      w:advance(300000)
      near(w:time() + off_ms, stamped(w.n1), 200)
    end
  end)

  it("starts in 1970 on machines without a set clock, and follows once they are set", function()
    local w <close> = world.new { nodes = 3 }
    for _, node in ipairs(w.nodes) do
      node.clock_ms = -w.wall + 1
    end -- 1970
    w:bootstrap()
    w:elect "n1"
    assert(stamped(w.n1) < DAY_MS)
    for _, node in ipairs(w.nodes) do
      node.clock_ms = 0
    end
    w:advance(PATIENCE_MS + 10000)
    near(w:time(), stamped(w.n1))
  end)

  it("does not include the machine's uptime", function()
    local w <close> = world.new()
    w.wall = 5
    campaign(w:bootstrap(), "n1")
    assert.equal(0, ahead_ms(w.n1))
  end)

  -- the jump of the wall clock, the elapsed time, and the expected correction
  for _, case in ipairs {
    { 5, 1000, 5 },
    { 2000, 1000, 10 },
    { 2001, 59999, 0 },
    { 2001, 60000, 2001 },
    { -5, 1000, -5 },
    { -DAY_MS, 1000, -10 },
    { -DAY_MS - 1, 1000, 0 },
  } do
    it(("follows a jump of %d ms, %d ms later, by %d ms"):format(table.unpack(case)), function()
      local w <close> = world.lone()
      campaign(w, "n1")
      for _, off_ms in ipairs { DAY_MS, 0, case[1] } do
        -- An earlier jump that was reverted has no effect.
        w.n1.clock_ms = off_ms
        pass(w, 60000)
      end
      assert.equal(0, ahead_ms(w.n1)) -- A command does not end the correction.
      pass(w, case[2])
      assert.same({ case[3], case[3] - case[1] }, { ahead_ms(w.n1), (w.n1.host:clock_off()) })
    end)
  end
end)

describe("a machine that wakes", function()
  local NIGHT_MS = 8 * HOUR_MS

  -- Advances the time, while these nodes' machines sleep and nothing else happens.
  local function sleep(w, ms, ...)
    w:pass(ms)
    for _, id in ipairs { ... } do
      w[id].slept_ms = (w[id].slept_ms or 0) + ms
    end
  end

  -- Returns a single node with an expiry that is due in an hour.
  local function with_expiry()
    local w = world.new { nodes = 1 }
    w.n1.options.expiries = true
    w.n1:start()
    w:settle()
    w.n1.machine.expiry_ms = w:time() + HOUR_MS
    stamped(w.n1)
    return w
  end

  it("stamps its first command with the new time", function()
    local w <close> = world.lone()
    stamped(w.n1)
    sleep(w, NIGHT_MS, "n1")
    near(w:time(), stamped(w.n1))
  end)

  it("expires keys before it answers its first query", function()
    local w <close> = with_expiry()
    sleep(w, NIGHT_MS, "n1")
    assert.equal("ok answer 1 q", w.n1:request("q", { kind = "query" }))
    assert.is_nil(w.n1.machine.expiry_ms)
  end)

  it("holds the time after a sleep of more than 30 days", function()
    local w <close> = world.lone()
    stamped(w.n1)
    sleep(w, 40 * DAY_MS, "n1")
    assert.matches("^unavailable", w.n1:request "x")
    near(40 * DAY_MS, confirm(w.n1))
  end)

  for how, jump in pairs {
    ["have slept"] = function(w) sleep(w, NIGHT_MS, "n1", "n2", "n3") end,
    ["were paused"] = function(w) w.wall = w.wall + NIGHT_MS end,
  } do
    it("ignores the clocks in earlier messages, if all three nodes " .. how, function()
      local w <close> = world.cluster()
      w.n1:submit "before"
      w.n1:iterate()
      w.n1:flush()
      w:deliver_all()
      for _, node in ipairs { w.n2, w.n3 } do
        node:iterate()
        node:flush()
        node:iterate()
      end
      assert.is_true(#w.wire > 0)
      jump(w)
      local woken_ms = w:time()
      local command = w.n1:submit("after", { timeout_ms = 3000 })
      w:advance(3000)
      if how == "were paused" then
        assert.same({ "unavailable", 1 }, { (w.n1:reply_to(command)), #w.n1.machine.commands })
      else
        assert.is_true(w.n1.machine.commands[2].entry.time_ms >= woken_ms)
      end
    end)
  end

  it("does not move the time if only its own clock says that it has slept", function()
    for _, id in ipairs { "n1", "n2" } do
      local w <close> = world.cluster()
      sleep(w, NIGHT_MS, "n1", "n2", "n3")
      w.wall, w[id].clock_ms = w.wall - NIGHT_MS, NIGHT_MS
      w:advance(3000)
      w:elect(id)
      w:advance(1000)
      near(w:time(), stamped(w[id]))
    end
  end)

  it("shows no old time after a pause, in which only its wall clock has advanced", function()
    local w <close> = with_expiry()
    w.wall = w.wall + NIGHT_MS
    local command, query = w.n1:submit "x", w.n1:query "q"
    w:advance(PATIENCE_MS - 1000)
    assert.same(
      { "unavailable", "unavailable" },
      { w.n1:reply_to(command), (w.n1:reply_to(query)) }
    )
    w:advance(2000)
    assert.is_nil(w.n1.machine.expiry_ms)
    near(w:time(), stamped(w.n1))
  end)

  it("keeps stamping commands while its wall clock is less than a minute ahead", function()
    local w <close> = world.lone()
    stamped(w.n1)
    w.n1.clock_ms = 59000
    w:advance(1000)
    assert.equal("ok done 2 x", w.n1:request "x")
  end)
end)

describe("a jump of more than 30 days", function()
  local function held_ms(node) return node.host:status().time_held_ms end

  -- Checks that commands are rejected, and returns the timestamp of an admin's entry.
  local function held_at(node)
    local request_id = node:submit "x"
    node.world:settle()
    local code, body = node:reply_to(request_id)
    assert.equal("unavailable", code)
    assert.matches("repair time --forward", body.message, 1, true)
    assert.equal("ok", (node:run_admin "purge"))
    return node.host:status().time_ms
  end

  local function set_clocks(w, off_ms)
    for _, node in ipairs(w.nodes) do
      node.clock_ms = off_ms
    end
  end

  it("is held across failovers, snapshots and restarts, until it is confirmed", function()
    local w <close> = world.cluster()
    local before = stamped(w.n1)
    restart(w, YEAR_MS)
    for _, id in ipairs { "n1", "n2" } do
      campaign(w, id)
      near(before, held_at(w[id]), 20000)
      near(YEAR_MS, held_ms(w[id]), 20000)
      assert.equal(1, w[id]:logged "time is held 365 days behind the clocks")
    end
    assert.equal("ok", (w.n3:run_admin "snapshot"))
    restart(w, 1000)
    campaign(w, "n3")
    local resumed, then_ms = held_at(w.n3), w:time()
    near(before, resumed, 20000)
    w:advance(5000)
    near(resumed + w:time() - then_ms, held_at(w.n3), 1)
    near(YEAR_MS, confirm(w.n1), 20000)
    assert.same({ 0, 0 }, { held_ms(w.n3), confirm(w.n3) })
    restart(w, 1000)
    campaign(w, "n1")
    near(w:time(), stamped(w.n1))
  end)

  it("is held in a running cluster, and has no effect once the clocks are corrected", function()
    local w <close> = world.lone()
    campaign(w, "n1")
    for _, off_ms in ipairs { YEAR_MS, 0 } do
      set_clocks(w, off_ms)
      pass(w, PATIENCE_MS)
      pass(w, PATIENCE_MS)
      near(w:time(), off_ms > 0 and held_at(w.n1) or stamped(w.n1))
      near(off_ms, held_ms(w.n1))
    end
  end)

  it("does not include the time for which the cluster was idle", function()
    local w <close> = world.lone()
    campaign(w, "n1")
    for _ = 1, 40 do
      pass(w, DAY_MS)
    end
    restart(w, 29 * DAY_MS)
    campaign(w, "n1")
    near(w:time(), stamped(w.n1))
  end)
end)

describe("a new leader", function()
  it("proposes no command until it has learned the time, if its own clock disagrees", function()
    local w <close> = world.cluster()
    stamped(w.n1)
    -- Without this snapshot, commands would wait anyway, for the app and the first commit.
    w.n1:admin "snapshot"
    w:settle()
    local last = w.n1.host:status().last_index
    restart(w, DAY_MS)
    w.n1:submit("x", { timeout_ms = 60000 })
    local deliver = w.deliver
    function w:deliver(packet)
      if packet.name ~= "append_result" then return deliver(self, packet) end
    end
    w:elect "n1"
    local status = w.n1.host:status()
    assert.same({ "leader", 1 }, { status.role, status.waiting })
    -- The leader has appended its first entry, but not the command.
    assert.equal(last + 1, status.last_index)
  end)

  it(
    "forgets the time of a new cluster's first leader, if all its entries were lost",
    function()
      local w <close> = world.new({ nodes = 3 }):bootstrap()
      local deliver = w.deliver
      function w:deliver(packet)
        if packet.from ~= "n1" or not w.n1.host:is_leader() or #w.n2.disk.entries == 0 then
          return deliver(self, packet)
        end
      end
      w:elect "n1"
      w:advance(100)
      w:isolate "n1"
      w.deliver = nil
      w.wall = w.wall - 20 * YEAR_MS
      w:advance(5000)
      w:heal "n1"
      w:advance(1000)
      near(w:time(), stamped(w[w.n1.leader]))

      assert.equal("ok", (w.n1:run_admin("transfer", { id = "n1" })))
      w:advance(200)
      near(w:time(), stamped(w.n1))
    end
  )

  it("proposes commands at once if its own clock agrees with the replicated time", function()
    local w <close> = world.cluster()
    stamped(w.n1)
    local last = w.n1.host:status().last_index
    kill(w, "n1")
    local deliver = w.deliver
    function w:deliver(packet)
      if packet.name ~= "append_result" then return deliver(self, packet) end
    end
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
    for _, peer in ipairs(status.peers) do
      list[peer.id] = peer.clock_off_ms
    end
    return list
  end

  it("is reported with its offset in the leader's status and log", function()
    local w <close> = world.cluster()
    assert.equal(base.null, w.n2.host:status().clock_off_ms) -- Only the leader knows the offsets.
    for _, id in ipairs { "n1", "n2" } do
      w[id].clock_ms = 3 * DAY_MS
      w:advance(10000)
      for name, off_ms in pairs(offs(w)) do
        near(name == id and 3 * DAY_MS or 0, off_ms)
      end
      assert.equal(
        1,
        w.n1:logged(id .. " has a clock that is 3.0 days ahead: check its time synchronisation")
      )
      w[id].clock_ms = 0
      w:advance(10000)
      assert.equal(1, w.n1:logged(id .. " has the right time again"))
    end
  end)

  it("is identified by the replicated time if no majority agrees", function()
    local w <close> = world.cluster { nodes = 2 }
    w:advance(10000)
    w.n1.clock_ms = -3600000
    w:advance(10000)
    near(-3600000, offs(w).n1)
    near(0, offs(w).n2)
  end)
end)

describe("the replicated time", function()
  it("is the same on every node, because it comes from the entries", function()
    local w <close> = world.cluster()
    w.n1.clock_ms, w.n2.clock_ms = YEAR_MS, -YEAR_MS
    w:advance(500) -- The leader first compares its clock with the others.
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

describe("a new leader's time", function()
  for title, case in pairs {
    ["moves to the median of three ascending clocks"] = {
      20,
      n1 = 10,
      n2 = 20,
      n3 = 30,
      off = 0,
    },
    ["moves to the median of three descending clocks"] = {
      20,
      n1 = 30,
      n2 = 20,
      n3 = 10,
      off = 0,
    },
    ["moves to the earlier of two voters' clocks"] = { 10, n1 = 10, n2 = 20, n4 = 30, off = 0 },
    ["stays between two clocks"] = { 0, n1 = -10, n2 = 20, off = 0 },
    ["does not go back"] = { 0, n1 = -30, n2 = -20, n3 = -10, off = 20 },
    ["is not corrected by a minority and a learner"] = { 0, n2 = 20, n4 = 20 },
  } do
    it(title, function()
      local w <close> = new_leader(case.n2)
      for _, id in ipairs { "n1", "n3", "n4" } do
        if case[id] then hear(w, id, case[id]) end
      end
      w:settle()
      assert.same({ case[1], case.off }, { ahead_ms(w.n2), (w.n2.host:clock_off()) })
    end)
  end

  it("is used for commands once the leader's own clock has been within 2 seconds", function()
    local w <close> = new_leader(2001)
    local last = w.n2.host:status().last_index
    for _, step in ipairs { { 2001, 0 }, { 2000, 2 }, { 2001, 3 } } do
      w.n2.clock_ms = step[1]
      w.n2:submit "x"
      w.n2:iterate()
      assert.equal(last + step[2], w.n2.host:status().last_index)
    end
  end)
end)

describe("a member's clock", function()
  it("is known only to the leader, from replies in its term", function()
    local w <close> = new_leader()
    hear(w, "n1", 0)
    hear(w, "n3", 0, { term = 1 })
    hear(w, "n3", 0, { from = "n9" })
    w:settle()
    assert.same(
      {},
      { w.n2.host:clock_off "n3", w.n2.host:clock_off "n9", w.n1.host:clock_off "n1" }
    )
    campaign(w, "n1")
    assert.is_nil((w.n1.host:clock_off "n3"))
  end)

  it("is the best recent reading, and counts as off from over 2 s until within 1 s", function()
    local w <close> = new_leader()
    hear(w, "n1", 0)
    -- elapsed ms, the reading, the expected offset, and the number of log lines
    for _, step in ipairs {
      { 0, 2000, 2000, 0 },
      { 100, 2001, 2001, 1 },
      { 900, 1001, 2001, 1 },
      { 999, 0, 2001, 1 },
      { 1, 1000, 1001, 1 },
      { 500, 0, 1001, 1 },
      { 500, 0, 1000, 2 },
    } do
      w:pass(step[1])
      hear(w, "n3", step[2])
      w:settle()
      assert.same(
        { step[3], step[4] },
        { w.n2.host:clock_off "n3", w.n2:logged "n3 has .* time" }
      )
    end
  end)

  it(
    "is forgotten with the leadership, and is not logged as right until it is heard",
    function()
      local w <close> = new_leader()
      hear(w, "n3", DAY_MS)
      w:settle()
      campaign(w, "n1")
      w.n2.clock_ms = DAY_MS
      for _ = 1, 2 do
        pass(w, 60000)
      end
      w.n2.clock_ms = 0
      campaign(w, "n2")
      hear(w, "n1", 0)
      w:settle()
      assert.same(
        { 1, 0, 0 },
        { w.n2:logged "n3 has a clock", w.n2:logged "jumps", w.n2:logged "right time" }
      )
    end
  )

  it("is described in the largest unit that gives a value of at least two", function()
    local w <close> = new_leader()
    hear(w, "n1", 0)
    for off_ms, text in pairs {
      [0] = "0.0 s ahead",
      [-HOUR_MS] = "3600.0 s behind",
      [2 * HOUR_MS] = "2.0 hours ahead",
      [-2 * DAY_MS] = "2.0 days behind",
      [2 * YEAR_MS] = "2.0 years ahead",
    } do
      w.n2.clock_ms = off_ms
      pass(w, 100)
      w.n2.clock_ms = off_ms + 7 -- The leader takes its own clock only once per heartbeat.
      w:settle()
      assert.same({ off_ms, text }, { w.n2.host:clock_off "n2" })
    end
  end)
end)

describe("a replicated time that is ahead", function()
  -- Returns a cluster whose clocks were all a day ahead, and are now correct again.
  local function ahead(options)
    local w = world.cluster(options)
    for _, off_ms in ipairs { DAY_MS, 0 } do
      for _, node in ipairs(w.nodes) do
        node.clock_ms = off_ms
      end
      w:advance(off_ms > 0 and PATIENCE_MS + 3000 or 3000)
    end
    near(w:time() + DAY_MS, stamped(w.n1))
    return w
  end

  local function rewind(node)
    local code, body = node:run_admin("rewind", {})
    assert.equal("ok", code)
    return body.back_ms
  end

  it(
    "is rewound once by an operator, and stays correct after elections and restarts",
    function()
      local w <close> = ahead()
      local first, second = w.n1:admin("rewind", {}), w.n1:admin("rewind", {})
      w:settle()
      near(DAY_MS, select(2, w.n1:reply_to(first)).back_ms)
      assert.equal(0, select(2, w.n1:reply_to(second)).back_ms)
      near(w:time(), stamped(w.n1))
      assert.equal(0, rewind(w.n2))
      kill(w, "n1")
      campaign(w, "n2")
      near(w:time(), stamped(w.n2))
      assert.equal("ok", (w.n3:run_admin("snapshot", {})))
      restart(w, HOUR_MS)
      campaign(w, "n3")
      near(w:time(), stamped(w.n3))
      w:advance(1000)
      for _, node in ipairs(w.nodes) do
        local status = node.host:status()
        assert.same(
          { w.n3.host:status().chain, w.n3.host:status().time_ms },
          { status.chain, status.time_ms }
        )
      end
    end
  )

  it("does not shift the next timer in the status after it was rewound", function()
    local w <close> = ahead()
    near(DAY_MS, rewind(w.n1))
    w.n1.options.expiries = true
    restart(w, 0)
    campaign(w, "n1")
    w.n1.machine.expiry_ms = w:time() + HOUR_MS
    stamped(w.n1)
    assert.equal(w.n1.machine.expiry_ms, w.n1.host:status().timers.next_ms)
  end)

  it("includes the downtime after a restart that replays the rewind", function()
    for _, away_ms in ipairs { HOUR_MS, 2 * DAY_MS } do
      local w <close> = ahead()
      near(DAY_MS, rewind(w.n1))
      restart(w, away_ms)
      campaign(w, "n3")
      near(w:time(), stamped(w.n3))
    end
  end)

  it(
    "is correct for a command that arrives before a new leader replays the rewind #extra",
    function()
      for _, away_ms in ipairs { HOUR_MS, DAY_MS - 3000, 2 * DAY_MS } do
        for _, snapshots in ipairs { false, true } do
          local w <close> = ahead()
          near(DAY_MS, rewind(w.n1))
          if snapshots then assert.equal("ok", (w.n3:run_admin("snapshot", {}))) end
          restart(w, away_ms)
          w:pass(3000)
          w.n3:submit "early"
          w.n3.host:timer()
          w:settle()
          local commands = w.n3.machine.commands
          assert.equal("early", commands[#commands].body)
          near(w:time(), commands[#commands].entry.time_ms)
        end
      end
    end
  )

  it("leaves sessions their remaining time when it is rewound", function()
    local w <close> = ahead { settings = { session_timeout_ms = 10000 } }
    local opened = w.n1:submit(sessions.body "open", { kind = "session" })
    w:advance(5000)
    assert.equal("ok", w.n1.replies[opened].code)
    rewind(w.n1)
    for _, row in ipairs { { 4000, 1 }, { 2000, 0 } } do
      w:advance(row[1])
      stamped(w.n1)
      assert.equal(row[2], w.n1.host:status().sessions.open)
    end
    opened = w.n1:submit(sessions.body "open", { kind = "session" })
    w:settle()
    near(w:time() + 10000, select(2, w.n1:reply_to(opened)).expires_ms)
  end)
end)

describe("a new leader that does not know the time yet", function()
  it("starts queries at once, and proposes entries once a majority has answered", function()
    local w <close> = world.cluster()
    w.n2.clock_ms = 3600000
    policy.elect_at_once(w, "n2")
    w.n2:query "q"
    local command, request_id = w.n2:submit "x", w.n2:admin("deploy", { bundle = "version 2" })
    w.n2:iterate()
    assert.same({ 1, 0 }, { w.n2:counters().read_rounds, w.n2:counters().proposals })
    w:settle()
    assert.same({ "ok done 1 x", "ok" }, { w.n2:answer(command), (w.n2:reply_to(request_id)) })
    assert.near(3600000, w.n2.host:status().clock_off_ms, 1000)
    assert.same({ 1, 0 }, { w.n2:logged "leads in term", w.n3:logged "leads in term" })
  end)
end)

describe("the proposal latency", function()
  it("is measured for commands that succeed, with or without a key", function()
    local w <close> = world.lone()
    for _, row in ipairs {
      { "command", "x", 1 },
      { "keyed", ("k"):rep(80), 2 },
      { "command", "reject", 2 },
      { "query", "q", 2 },
    } do
      w.n1:submit(row[2], { kind = row[1] })
      w:settle()
      assert.equal(row[3], w.n1.host:timings().proposal.count, row[2])
    end
  end)
end)
