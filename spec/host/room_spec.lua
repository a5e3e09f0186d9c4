-- state_bytes_max: where a new cluster has it from, and what older programs see of it.
local formats = require "native.formats"
local world = require "host.world"

local MIB, GIB = 1 << 20, 1 << 30

-- Three nodes with so much memory each; false: an older program, which does not say.
local function cluster(memory, settings)
  local w = world.new { nodes = 3, settings = settings }
  for i, node in ipairs(w.nodes) do node.options.memory_bytes, node.options.older = memory[i] or nil, not memory[i] end
  w:bootstrap()
  w:elect "n1"
  w:advance(150)
  return w
end

local function setting(node) return node.host:config().settings.state_bytes_max end

local function set(w, value)
  local ticket = w.n1:admin("config", { state_bytes_max = value })
  w:settle()
  w:advance(150)
  return w.n1:told(ticket)
end

describe("state_bytes_max of a new cluster", function()
  it("is two fifths of what the smallest node has beside kept replies", function()
    local w <close> = cluster { 8 * GIB, 2 * GIB, 4 * GIB }
    for _, node in ipairs(w.nodes) do
      assert.same({ (2 * GIB - 320 * MIB) // 5 * 2 // MIB * MIB, "cluster" },
        { setting(node).value, setting(node).source })
      assert.equal(setting(node).value, node.machine.settings.state_bytes_max)
      assert.equal(setting(node).value, node.host:status().state_bytes_max)
    end
  end)

  it("is of half the memory where replies could take more than that", function()
    local w <close> = cluster { 512 * MIB, 512 * MIB, 8 * GIB }
    assert.equal(102 * MIB, setting(w.n3).value)
  end)

  it("goes by the nodes that know their memory, even if one has said hello only while it was blank", function()
    local w <close> = world.new { nodes = 4 }
    w.n3.options.memory_bytes = 512 * MIB
    for _, node in ipairs(w.nodes) do node:start() end
    w:connect_all()
    w.n3:crash()
    w:settle()
    assert.equal(102 * MIB, setting(w:elect "n1").value)
  end)

  it("is what was asked for, where something was", function()
    local w <close> = cluster({ GIB, GIB, GIB }, { state_bytes_max = 5 * MIB })
    assert.equal(5 * MIB, setting(w.n2).value)
  end)

  it("is none where a member's program does not know it, which then reads INIT as it always did", function()
    local w <close> = cluster { 8 * GIB, false, 8 * GIB }
    assert.equal(0, setting(w.n3).value)
    for _, bytes in ipairs(w.n3.disk.entries) do
      local payload = formats.entry_decode(bytes).payload
      assert.is_nil(payload:find("state_bytes_max", 1, true) or payload:find("script_level", 1, true))
    end
  end)
end)

-- Else nodes of both programs would come to different states over the same commands.
describe("script_level of a new cluster", function()
  local function value(node) return node.host:config().settings.script_level.value end

  it("is 5", function()
    local w <close> = cluster { GIB, GIB, GIB }
    assert.same({ 5, 5 }, { value(w.n2), w.n2.machine.settings.script_level })
  end)

  it("is 0 where a member's program does not know it", function()
    local w <close> = cluster { GIB, false, GIB }
    assert.equal(0, value(w.n3))
  end)

  it("is 1 where a member's program knows no more, and can be raised once that member is upgraded", function()
    local w <close> = world.new { nodes = 3 }
    w.n3.options.script_level = 0
    for _, node in ipairs(w.nodes) do node:start() end
    w:connect_all()
    w:elect "n1"
    w:advance(150)
    assert.equal(1, value(w.n3))
    assert.equal("ok", (w.n1:order("config", { script_level = 1, state_bytes_max = MIB })))
    local _, body = w.n1:order("config", { script_level = 2 })
    assert.matches("^n3 runs an older program, which does not know this script_level", body.message)
    assert(w:hello("n3", "n1", { script_level = 2 }))
    assert.equal("ok", (w.n1:order("config", { script_level = 2 })))
  end)
end)

describe("state_bytes_max", function()
  it("changes while all is running, and goes away again without a trace for older programs", function()
    local w <close> = cluster { GIB, GIB, GIB }
    for value, times in pairs { [7 * MIB] = 2, [0] = 1 } do -- what it was changed by is named, and read by name only
      assert.equal("ok", (set(w, value)))
      for _, node in ipairs(w.nodes) do assert.equal(value, setting(node).value) end
      assert.equal("ok", (w.n1:order "snapshot"))
      local whole = w.n1.disk.snapshots[w.n1.disk.snapshot.index]
      assert.equal(times, select(2, whole.bytes:gsub("state_bytes_max", "")))
    end
  end)

  it("is not set while a member runs a program that would stop at it", function()
    local w <close> = cluster { GIB, GIB, false }
    local last = w.n1.host:status().last_index
    local code, body = set(w, MIB)
    assert.equal("version", code)
    assert.equal("n3 runs an older program, which does not know state_bytes_max and would stop: upgrade it first",
      body.message)
    assert.equal(last, w.n1.host:status().last_index)
    w.n3:crash()
    w.n3.options.memory_bytes, w.n3.options.older = GIB, false
    w.n3:start()
    w:connect_all()
    assert.equal("ok", (set(w, MIB)))
  end)

  it("is set despite a stranger's older program, but not once that has joined; other settings are", function()
    local w <close> = cluster { GIB, GIB, GIB }
    assert(w:hello("n2", "n1", { life = 0 })) -- it tells its memory, so it knows the setting
    assert(w:hello("n3", "n1", { life = 0, memory_bytes = 0, incarnation = 7, member_until = 99 }))
    assert.equal("ok", (set(w, MIB)))
    w:add("n4", { address = "127.0.0.1:5004", join = { w.peers[1] }, older = true }):start().held = true
    w:connect("n4", "n1")
    w.hello = function() end -- its first hello must do
    w:advance(200)
    assert.equal("version", (set(w, 2 * MIB)))
    assert.equal("ok", (w.n1:order("config", { session_window = 7 })))
  end)

  it("is set once another server has replaced the older one under its id", function()
    local w <close> = cluster { GIB, GIB, false }
    w.n1:admin("remove", { id = "n3", force = true })
    w:settle()
    w.n1:admin("add", { id = "n3", address = w.peers[3], incarnation = 7, learner = true })
    w:settle()
    assert.same({ 3, "ok" }, { #w.n1.host:members(), (set(w, MIB)) })
  end)

  it("refuses, and keeps no refusal: the same key is done once there is room", function()
    local w <close> = cluster({ GIB, GIB, GIB }, { state_bytes_max = MIB })
    local function keyed() return w.n1:submit("grow", { kind = "keyed", session = 5, sequence = 6 }) end
    local refused = keyed()
    w:settle()
    assert.equal("state_full", w.n1:answer(refused))
    assert.equal(0, w.n1.host:status().sessions.keys)
    assert.equal("ok", (set(w, 0)))
    local done = keyed()
    w:settle()
    assert.matches("^ok done", w.n1:answer(done))
    local again = keyed()
    w:settle()
    assert.equal(w.n1:answer(done), w.n1:answer(again))
    assert.equal(1, w.n1.host:status().sessions.keys)
  end)
end)
