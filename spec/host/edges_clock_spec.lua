-- Edges of the replicated time and of the members' wall clocks, to the millisecond. No timer fires by itself here.
local formats = require "native.formats"
local wire = require "native.wire"
local world = require "host.world"

local HOUR_MS, DAY_MS, YEAR_MS = 3600000, 86400000, 31557600000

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

-- Three voters and the learner n4. n2 has just taken over, with a clock that is `off_ms` ahead, and hears no answers.
local function new_leader(off_ms)
  local w = world.new { nodes = 4 }:bootstrap()
  campaign(w, "n1")
  w.n1:admin("demote", { id = "n4", force = true })
  w:settle()
  local deliver = w.deliver
  function w:deliver(p)
    if p.name == "append_result" then self[p.from].result = p.frame else deliver(self, p) end
  end
  w.n2.clock_ms = off_ms
  campaign(w, "n2")
  return w
end

-- n2 gets an answer from `id`, whose clock is `off_ms` ahead.
local function hear(w, id, off_ms, changes)
  local frame, from = wire.decode(w[id].result), w[id]:identity()
  frame.clock_ms = w:time() + off_ms
  for k, v in pairs(changes or {}) do frame[k] = v end
  from.id = frame.from
  assert(w.n2.host:receive(from, wire.encode(frame)))
end

-- How far the stamp of a new command is ahead of the right time.
local function ahead_ms(node)
  node:submit "x"
  node.world:settle()
  return formats.entry_decode(node.disk.entries[#node.disk.entries]).time_ms - node.world:time()
end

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
      for _, id in ipairs { "n1", "n3", "n4" } do if case[id] then hear(w, id, case[id]) end end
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
    assert.same({}, { w.n2.host:clock_off "n3", w.n2.host:clock_off "n9", w.n1.host:clock_off "n1" })
    campaign(w, "n1")
    assert.is_nil((w.n1.host:clock_off "n3"))
  end)

  it("is the best reading of an election timeout, and is logged from over 2 s off until 1 s off", function()
    local w <close> = new_leader()
    hear(w, "n1", 0)
    for _, step in ipairs { -- ms that pass, the reading; what counts, lines in the log
      { 0, 2000, 2000, 0 }, { 100, 2001, 2001, 1 }, { 900, 1001, 2001, 1 }, { 999, 0, 2001, 1 }, { 1, 1000, 1001, 1 },
      { 500, 0, 1001, 1 }, { 500, 0, 1000, 2 },
    } do
      w:pass(step[1])
      hear(w, "n3", step[2])
      w:settle()
      assert.same({ step[3], step[4] }, { w.n2.host:clock_off "n3", w.n2:logged "n3 has .* time" })
    end
  end)

  it("does not correct a former leader, and is not called right before it is heard again", function()
    local w <close> = new_leader()
    hear(w, "n3", DAY_MS)
    w:settle()
    campaign(w, "n1")
    w.n2.clock_ms = DAY_MS
    for _ = 1, 2 do pass(w, 60000) end
    w.n2.clock_ms = 0
    campaign(w, "n2")
    hear(w, "n1", 0)
    w:settle()
    assert.same({ 1, 0, 0 }, { w.n2:logged "n3 has a clock", w.n2:logged "jumps", w.n2:logged "right time" })
  end)

  it("is described in the largest unit of which there are two", function()
    local w <close> = new_leader()
    hear(w, "n1", 0)
    for off_ms, text in pairs {
      [0] = "0.0 s ahead", [-HOUR_MS] = "3600.0 s behind", [2 * HOUR_MS] = "2.0 hours ahead",
      [-2 * DAY_MS] = "2.0 days behind", [2 * YEAR_MS] = "2.0 years ahead",
    } do
      w.n2.clock_ms = off_ms
      pass(w, 100)
      w.n2.clock_ms = 7 -- the leader reads its own clock once a heartbeat
      w:settle()
      assert.same({ off_ms, text }, { w.n2.host:clock_off "n2" })
    end
  end)
end)

describe("the replicated time", function()
  it("does not include the machine's uptime", function()
    local w <close> = world.new()
    w.wall = 5
    campaign(w:bootstrap(), "n1")
    assert.equal(0, ahead_ms(w.n1))
  end)

  for _, case in ipairs { -- the jump of the wall clock, ms that pass, the correction
    { 5, 1000, 5 }, { 2000, 1000, 10 }, { 2001, 59999, 0 }, { 2001, 60000, 2001 }, { -5, 1000, -5 },
    { -DAY_MS, 1000, -10 }, { -DAY_MS - 1, 1000, 0 },
  } do
    it(("follows a jump of %d ms, %d ms later, by %d ms"):format(table.unpack(case)), function()
      local w <close> = world.lone()
      campaign(w, "n1")
      for _, off_ms in ipairs { DAY_MS, 0, case[1] } do -- an earlier jump that was set right does not count
        w.n1.clock_ms = off_ms
        pass(w, 60000)
      end
      assert.equal(0, ahead_ms(w.n1)) -- and a command does not end the correction
      pass(w, case[2])
      assert.same({ case[3], case[3] - case[1] }, { ahead_ms(w.n1), (w.n1.host:clock_off()) })
    end)
  end
end)
