-- Tests the minimum interval between the runs of a live query. The state machine advances the clock
-- by the cost of each query.
local base = require "native.base"
local world = require "unit.node.host.world"

-- Starts a node on which a query named "cost id" takes `cost` microseconds. Returns the world, and
-- the times at which each query has run.
local function start()
  local w, runs = world.lone { apply_slice_us = 1000 }, {}
  w.n1.on_query = function(body)
    local name = base.unpack(body)[1]
    runs[name] = runs[name] or {}
    table.insert(runs[name], w.now)
    w.now = w.now + tonumber(name:match "%d+")
  end
  return w, runs
end

local function ask(w, name, tag, wait_ms)
  return w.n1:submit(
    base.pack { name } .. base.pack(tag or "") .. base.pack(wait_ms or 600000),
    { kind = "live" }
  )
end

local function tag_of(reply)
  return reply.body:match "\xA3tag[\xA0-\xBF](.*)$" or reply.body:match "\xA3tag\xD9.(.*)$"
end

-- Follows the queries for some seconds, while commands arrive. Returns the longest time that a
-- command has waited for its answer, in microseconds.
local function follow(w, names, seconds)
  local asked, ends, longest_wait = {}, w.now + seconds * 1000000, 0
  for i, name in ipairs(names) do
    asked[i] = ask(w, name)
  end
  while w.now < ends do
    local began, command = w.now, w.n1:submit "x"
    local more
    repeat
      w.n1.host:iterate()
      w.n1:flush()
      more = w.n1.host:iterate()
    until w.n1.replies[command]
    assert.equal("ok", w.n1.replies[command].code)
    longest_wait = math.max(longest_wait, w.now - began)
    for i, name in ipairs(names) do
      local reply = w.n1.replies[asked[i]]
      if reply then
        assert.equal("ok", reply.code)
        asked[i] = ask(w, name, tag_of(reply))
      end
    end
    if not more then w:pass(5) end
  end
  return longest_wait
end

local function many(count, cost)
  local names = {}
  for i = 1, count do
    names[i] = cost .. " " .. i
  end
  return names
end

-- Returns the seconds that all runs have taken, except for the first of each query.
local function spent(runs)
  local sum = 0
  for name, times in pairs(runs) do
    sum = sum + (#times - 1) * tonumber(name:match "%d+")
  end
  return sum / 1000000
end

describe("live queries on a busy node", function()
  it("wait three times as long as they ran, if only one is slow", function()
    local w <close>, runs = start()
    follow(w, { "300000" }, 6)
    local times = runs["300000"]
    assert.is_true(#times >= 5, #times)
    for i = 2, #times do
      assert.near(1205000, times[i] - times[i - 1], 5000)
    end
  end)

  for title, names in pairs { ["forty slow"] = many(40, 6000), ["200 fast"] = many(200, 500) } do
    it("take at most a third of the node's time, if there are " .. title .. " ones", function()
      local w <close>, runs = start()
      follow(w, names, 6)
      assert.is_true(spent(runs) <= 2, spent(runs))
      assert.is_true(spent(runs) >= 1.1, spent(runs))
    end)
  end

  it("do not make a slow query wait long because many others have run once", function()
    local w <close>, runs = start()
    for _, name in ipairs(many(100, 1000)) do
      ask(w, name)
    end
    follow(w, { "100000" }, 2)
    assert.is_true(#runs["100000"] >= 4, #runs["100000"])
  end)

  it("starve neither commands nor a slow query if too many fast ones are due", function()
    local w <close>, runs = start()
    local names = many(200, 500)
    names[#names + 1] = "2000 slow"
    local longest_wait = follow(w, names, 3)
    assert.is_true(longest_wait <= 10000, longest_wait)
    for _, name in ipairs(names) do
      assert.is_true(#runs[name] >= 7, name)
    end
  end)

  it("run a new query before the fast ones that are due", function()
    local w <close>, runs = start()
    for _, name in ipairs(many(200, 500)) do
      local first = ask(w, name)
      w:settle()
      ask(w, name, tag_of(w.n1.replies[first]))
    end
    w:advance(2000)
    local before, command = spent(runs), w.n1:submit "x"
    repeat
      w.n1.host:iterate()
      w.n1:flush()
    until w.n1.replies[command]
    local request_id = ask(w, "100 new")
    repeat
      w.n1.host:iterate()
    until w.n1.replies[request_id]
    assert.is_true(spent(runs) - before < 0.01, spent(runs) - before)
    w:advance(200)
    assert.near(0.1, spent(runs) - before, 0.001, "all others were due")
  end)

  it("do not make a fast query wait for the intervals of slow ones", function()
    local w <close>, runs = start()
    local names = many(4, 100000)
    names[5] = "100 cheap"
    follow(w, names, 5)
    assert.is_true(spent(runs) <= 5 / 3, spent(runs))
    local times = runs["100 cheap"]
    for i = 2, #times do
      assert.is_true(times[i] - times[i - 1] <= 210000, times[i] - times[i - 1])
    end
    assert.is_true(#times > 120, #times)
    for i = 1, 4 do
      assert.is_true(#runs[names[i]] >= 3)
    end
  end)

  it("give a new reader its first result in time, in spite of a long interval", function()
    local w <close> = start()
    local names = many(4, 600000)
    follow(w, names, 3)
    local request_id = ask(w, names[4])
    w:advance(4000)
    assert.equal("ok", w.n1.replies[request_id].code)
  end)
end)

describe("a new live query", function()
  it("waits only in proportion to its first run, and then 20 ms after each run", function()
    local w <close>, runs = start()
    follow(w, { "100 fast", "4000 slow" }, 0.1)
    local fast, slow = runs["100 fast"], runs["4000 slow"]
    assert.is_true(fast[2] - fast[1] < 15000, fast[2] - fast[1])
    assert.is_true(fast[3] - fast[2] >= 20000, fast[3] - fast[2])
    assert.is_true(slow[2] - slow[1] >= 16000, slow[2] - slow[1])
  end)
end)

describe("a slow live query on an idle node", function()
  it("runs as soon as a command is applied", function()
    local w <close>, runs = start()
    follow(w, { "300000" }, 0.4)
    w:advance(3000)
    local count = #runs["300000"]
    ask(w, "300000")
    w.n1:submit "x"
    w:settle()
    ask(w, "300000")
    w:settle()
    assert.equal(count + 1, #runs["300000"])
  end)
end)

describe("a live query that runs for longer than its client waits", function()
  -- Returns a world in which a long query has just begun to run again, and the waiting request.
  local function rerun()
    local w = world.lone()
    local first = ask(w, "long")
    w:advance(10)
    w.n1.host:background_done()
    w:advance(100)
    local poll = ask(w, "long", tag_of(w.n1.replies[first]), 1000)
    w:advance(100)
    w.n1:submit "x"
    w:advance(100)
    assert.equal("background", w.n1.machine.runs_in)
    return w, poll
  end

  it("is not interrupted, and delivers its result", function()
    local w <close>, poll = rerun()
    w:advance(3000)
    w.n1.host:background_done()
    w:settle()
    assert.matches("changed\xC3", w.n1.replies[poll].body)
  end)

  it("fails after request_timeout_ms, instead of being reported as unchanged", function()
    local w <close>, poll = rerun()
    w:advance(5000)
    assert.matches("^unavailable", w.n1:answer(poll))
  end)
end)
