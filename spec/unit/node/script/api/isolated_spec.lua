-- How attempts get their processes (lua/moonclave/worker/isolated.lua), on virtual time.
-- The node is a model in which an attempt's argument says what it does: "waits" until the spec ends
-- it, or "blocks" its process until then. spec/system/node/apps/attempts_spec.lua has real
-- processes.
local SEND, PROBE, KILL, DISMISS = 0, 1, 2, 3
local STEP_MS = 10

local function new_world()
  local world = { now_ms = 0, processes = {}, ends = {}, places = {} }
  local native, sleepers, receive = {}, {}, nil
  function native.now_ms() return world.now_ms end
  function native.sleep(ms) coroutine.yield(world.now_ms + ms) end
  function native.spawn(body) table.insert(sleepers, { coroutine.create(body), 0 }) end
  function native.library(path) return assert(loadfile("lua/" .. path)) end
  function native.log(_, text) world.problem = text end
  local function tell(number, message)
    native.spawn(function() receive(number, message) end)
  end

  local function work(process)
    while process.inbox[1] and not process.running and not world.hangs_loading do
      local message = table.remove(process.inbox, 1)
      if message.stop then
        tell(process.number, { id = message.stop })
      elseif message.id > process.begun then
        process.begun = message.id
        world.places[message.argument.key] = { process = process, id = message.id }
        if message.argument.kind == "blocks" then process.running = message.id end
      end
    end
  end

  function native.post(message, kind, number, id)
    if world.cannot_start then return tell(number, nil) end
    local process = world.processes[number] or { number = number, inbox = {}, begun = 0 }
    world.processes[number] = kind ~= KILL and kind ~= DISMISS and process or nil
    if kind == SEND then
      table.insert(process.inbox, message)
      work(process)
    elseif kind == PROBE or kind == KILL then
      tell(number, {
        begun = process.begun,
        blocked = process.running ~= nil,
        running = process.running or 0,
        ended = kind == KILL and "was killed" or nil,
      })
      if process.running then process.begun = id end
    end
  end

  local attempts
  attempts, receive = native.library "moonclave/worker/attempts.lua"(native)
  attempts.define("action", error)

  function world.start(key, kind, timeout_ms)
    return attempts.start {
      name = "action",
      argument = { key = key, kind = kind },
      key = key,
      is_urgent = key == "urgent",
      timeout_ms = timeout_ms,
      on_end = function(outcome, value, is_disturbed)
        assert(not world.ends[key], "an attempt has ended twice")
        world.ends[key] = { outcome, value, is_disturbed or nil }
      end,
    }
  end

  function world.finish(key)
    local process, id = world.places[key].process, world.places[key].id
    if process.running == id then process.running = nil end
    tell(process.number, { id = id, outcome = "returned" })
    work(process)
  end

  function world.run(ms)
    for _ = 1, ms // STEP_MS do
      local due = sleepers
      world.now_ms, sleepers = world.now_ms + STEP_MS, {}
      for _, sleeper in ipairs(due) do
        if sleeper[2] <= world.now_ms then
          sleeper[2] = select(2, assert(coroutine.resume(sleeper[1])))
        end
        if sleeper[2] then table.insert(sleepers, sleeper) end
      end
    end
    assert.is_nil(world.problem)
  end

  function world.count()
    local count = 0
    for _ in pairs(world.processes) do
      count = count + 1
    end
    return count
  end

  return world
end

describe("the attempts of an action", function()
  local w
  before_each(function() w = new_world() end)

  it("share one process, which ends after an idle minute", function()
    for key = 1, 100 do
      w.start(key, "waits")
    end
    w.run(100000)
    assert.equal(1, w.count())
    for key = 1, 100 do
      w.finish(key)
    end
    w.run(59000)
    assert.equal(1, w.count())
    w.run(2000)
    assert.equal(0, w.count())
  end)

  it("do not fail because another attempt has blocked their process", function()
    w.start("times out", "waits", 2000)
    w.start("returns", "waits")
    w.start("blocker", "blocks", 90000)
    w.run(60000)
    assert.same({}, w.ends)
    w.finish "blocker"
    w.finish "returns"
    w.run(500)
    assert.same({
      blocker = { "returned" },
      returns = { "returned", nil, true },
      ["times out"] = { "released", nil, true },
    }, w.ends)
  end)

  it("get their own processes for a minute after a long block", function()
    local function share(a, b)
      w.start(a, "waits")
      w.start(b, "waits")
      w.run(100)
      return w.places[a].process == w.places[b].process
    end
    w.start("blocker", "blocks")
    w.run(2000)
    w.finish "blocker"
    assert.is_false(share(1, 2))
    w.run(61000)
    assert.is_true(share(3, 4))
  end)

  it("wait for one of 32 processes, without timing out or being unstoppable", function()
    for key = 1, 32 do
      w.start(key, "blocks")
    end
    w.run(5000)
    w.start("late", "waits", 1000)
    w.start("stopped", "waits"):stop()
    w.run(5000)
    assert.same({ 32, { stopped = { "stopped" } } }, { w.count(), w.ends })
    w.finish(1)
    w.run(900)
    assert.is_nil(w.ends.late)
    w.run(500)
    assert.same({ "failed", "timed out after 1000 ms" }, w.ends.late)
    assert.is_nil(w.places.stopped)
  end)

  it("still begin after a block when all processes have attempts that hang", function()
    w.start("blocker", "blocks")
    w.run(2000)
    for key = 1, 200 do
      w.start(key, "waits")
    end
    w.run(10000)
    assert.is_not_nil(w.places[200])
  end)

  it("that are urgent do not follow blocking attempts from process to process", function()
    for key = 1, 50 do
      w.start(key, "blocks")
    end
    w.start("urgent", "waits")
    w.run(300)
    assert.is_not_nil(w.places.urgent)
  end)

  it("that are urgent get a spare process while all others are blocked", function()
    for key = 1, 50 do
      w.start(key, "blocks")
    end
    w.run(10000)
    w.start("urgent", "waits")
    w.run(200)
    w.finish "urgent"
    w.run(1000)
    assert.same({ 33, { "returned" } }, { w.count(), w.ends.urgent })
    assert.is_nil(w.places[33])
  end)

  it("wait while their process cannot be started, or never finishes loading", function()
    w.cannot_start = true
    local attempt = w.start(1, "waits", 1000)
    w.run(5000)
    assert.is_true(attempt:cannot_start())
    w.cannot_start, w.hangs_loading = false, true
    w.run(5000)
    w.hangs_loading = false
    repeat
      w.run(100)
      assert.same({}, w.ends)
    until w.places[1] or w.now_ms > 70000
    w.run(200)
    assert.is_false(attempt:cannot_start())
    assert.is_true(w.places[1].process.number <= 7) -- One process per second was tried.
  end)
end)
