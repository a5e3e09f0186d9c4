-- The replicated time while wall clocks are wrong: it runs at the speed of real time, the clocks of
-- a majority correct it, and the leader reports clocks that are off.
local base = require "native.base"
local formats = require "native.formats"
local policy = require "host.policy_support"
local sessions = require "native.sessions"
local wire = require "native.wire"
local world = require "host.world"

local DAY_MS, YEAR_MS = 86400000, 31557600000
local PATIENCE_MS = 60 * 1000 -- 60 election timeouts
local HOUR_MS = 3600000

local function stamped(node) -- the time that a command gets now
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

-- All processes end; `away_ms` later they start again.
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

-- Three voters and the learner n4. n2 has just taken over, with a clock that is `off_ms` ahead, and
-- hears no answers.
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

-- n2 gets an answer from `id`, whose clock is `off_ms` ahead.
local function hear(w, id, off_ms, changes)
  local frame, from = wire.decode(w[id].result), w[id]:identity()
  frame.clock_ms = w:time() + off_ms
  for k, v in pairs(changes or {}) do
    frame[k] = v
  end
  from.id = frame.from
  assert(w.n2.host:receive(from, wire.encode(frame)))
end

-- How far the stamp of a new command is ahead of the right time.
local function ahead_ms(node)
  node:submit "x"
  node.world:settle()
  return formats.entry_decode(node.disk.entries[#node.disk.entries]).time_ms - node.world:time()
end

describe("the replicated time", function()
  it(
    "goes on while the leader's wall clock is ahead and after it is right again, "
      .. "and sessions expire",
    function()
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
    end
  )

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

  it(
    "is not that of two clocks where only the third server's is right, and it is away",
    function()
      local w <close> = world.cluster()
      kill(w, "n3")
      w.n2.clock_ms = DAY_MS
      w:advance(2 * PATIENCE_MS)
      near(w:time(), stamped(w.n1)) -- n1 and n2 differ: neither is a majority
    end
  )

  it(
    "is real time at the first command after a week in which the whole cluster was stopped",
    function()
      local w <close> = world.cluster()
      stamped(w.n1)
      restart(w, 7 * DAY_MS)
      local early = w.n1:submit("early", { timeout_ms = 60000 })
      w.n1.clock_ms = YEAR_MS
      w:elect "n1"
      w:advance(10)
      assert.equal("ok done 2 early", w.n1:answer(early))
      near(w:time(), w.n1.machine.commands[2].entry.time_ms)
    end
  )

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
    assert.equal(
      1,
      w.n1:logged "the replicated time jumps forward by 86%d+.%d s, to the clocks of a majority"
    )
  end)

  it(
    "moves on at full speed from a time that is years ahead, through restarts and new leaders",
    function()
      local w <close> = world.cluster()
      for _, node in ipairs(w.nodes) do
        node.clock_ms = 20 * YEAR_MS
      end
      restart(w, 1000)
      w:elect "n1"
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
    end
  )

  it("does so while the leader has not applied all of its log yet", function()
    local w <close> = world.lone()
    w.n1.clock_ms = 20 * YEAR_MS
    w:elect "n1"
    w.n1:run_admin "snapshot"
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

  it(
    "makes up a small difference by a hundredth of the time that passes, in both directions",
    function()
      local w <close> = world.cluster()
      for _, off_ms in ipairs { 1000, -1000 } do
        for _, node in ipairs(w.nodes) do
          node.clock_ms = off_ms
        end
        w:advance(10000) -- until no older reading counts
        local before, then_ms = stamped(w.n1), w:time()
        w:advance(20000)
        near(before + (w:time() - then_ms) * (off_ms > 0 and 1.01 or 0.99), stamped(w.n1), 5)
        w:advance(300000)
        near(w:time() + off_ms, stamped(w.n1), 200)
      end
    end
  )

  it(
    "begins at what machines without a clock of their own show, and is right once they are",
    function()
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
    end
  )

  it("does not include the machine's uptime", function()
    local w <close> = world.new()
    w.wall = 5
    campaign(w:bootstrap(), "n1")
    assert.equal(0, ahead_ms(w.n1))
  end)

  for _, case in ipairs { -- the jump of the wall clock, ms that pass, the correction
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
        -- an earlier jump that was set right does not count
        w.n1.clock_ms = off_ms
        pass(w, 60000)
      end
      assert.equal(0, ahead_ms(w.n1)) -- and a command does not end the correction
      pass(w, case[2])
      assert.same({ case[3], case[3] - case[1] }, { ahead_ms(w.n1), (w.n1.host:clock_off()) })
    end)
  end
end)

describe("a new leader", function()
  it(
    "stamps nothing before it has heard how late it is, where its own clock does not show that",
    function()
      local w <close> = world.cluster()
      stamped(w.n1)
      -- or the app, and commands with it, would wait for the first commit anyhow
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
      assert.equal(last + 1, status.last_index) -- its own first entry, and not the command
    end
  )

  it("goes on at once where its own clock agrees", function()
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

  it("is named, with how far, by the leader's status and log", function()
    local w <close> = world.cluster()
    assert.equal(base.null, w.n2.host:status().clock_off_ms) -- only a leader knows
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

describe("a new leader's time", function()
  for title, case in pairs {
    ["moves to the middle one of rising clocks"] = { 20, n1 = 10, n2 = 20, n3 = 30, off = 0 },
    ["moves to the middle one of falling clocks"] = { 20, n1 = 30, n2 = 20, n3 = 10, off = 0 },
    ["moves to the earlier of two voters' clocks"] = { 10, n1 = 10, n2 = 20, n4 = 30, off = 0 },
    ["stays between two clocks"] = { 0, n1 = -10, n2 = 20, off = 0 },
    ["does not go back"] = { 0, n1 = -30, n2 = -20, n3 = -10, off = 20 },
    ["is not judged by a minority and a learner"] = { 0, n2 = 20, n4 = 20 },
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

  it("is good for commands once its own clock has been within 2 s", function()
    local w <close> = new_leader(2001)
    local last = w.n2.host:status().last_index
    for _, step in ipairs { { 2001, 0 }, { 2000, 2 }, { 2001, 3 } } do
      w.n2.clock_ms = step[1]
      w.n2:submit "x"
      w.n2:turn()
      assert.equal(last + step[2], w.n2.host:status().last_index)
    end
  end)
end)

describe("a member's clock", function()
  it("is known only to the leader, from answers in its term", function()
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

  it(
    "is the best reading of an election timeout, and is logged from over 2 s off until 1 s off",
    function()
      local w <close> = new_leader()
      hear(w, "n1", 0)
      for _, step in ipairs { -- ms that pass, the reading; what counts, lines in the log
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
    end
  )

  it(
    "does not correct an earlier leader, and is not called right before it is heard again",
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

  it("is described in the largest unit of which there are two", function()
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
      w.n2.clock_ms = 7 -- the leader reads its own clock once a heartbeat
      w:settle()
      assert.same({ off_ms, text }, { w.n2.host:clock_off "n2" })
    end
  end)
end)

describe("a replicated time that is ahead", function()
  -- All clocks were a day ahead, and are right again.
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
    "is set back once by an operator, and stays right with another leader and after a restart",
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

  it("includes the downtime after a restart that replays the entry that set it back", function()
    for _, away_ms in ipairs { HOUR_MS, 2 * DAY_MS } do
      local w <close> = ahead()
      near(DAY_MS, rewind(w.n1))
      restart(w, away_ms)
      campaign(w, "n3")
      near(w:time(), stamped(w.n3))
    end
  end)

  it(
    "is right for a command that arrives before the new leader has applied that entry, "
      .. "or a snapshot of it",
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

  it("leaves sessions the time that they have left when it is set back", function()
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
  it("starts on queries at once, and on entries when a majority has answered", function()
    local w <close> = world.cluster()
    w.n2.clock_ms = 3600000
    policy.elect_at_once(w, "n2")
    w.n2:query "q"
    local command, request_id = w.n2:submit "x", w.n2:admin("deploy", { bundle = "version 2" })
    w.n2:turn()
    assert.same({ 1, 0 }, { w.n2:counters().read_rounds, w.n2:counters().proposals })
    w:settle()
    assert.same({ "ok done 1 x", "ok" }, { w.n2:answer(command), (w.n2:reply_to(request_id)) })
    assert.near(3600000, w.n2.host:status().clock_off_ms, 1000)
    assert.same({ 1, 0 }, { w.n2:logged "leads in term", w.n3:logged "leads in term" })
  end)
end)

describe("the time of proposals", function()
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
