-- Tests how a new cluster chooses its limits on memory, and how state_bytes_max can be changed.
local world = require "unit.node.host.world"

local MIB, GIB = 1 << 20, 1 << 30

-- Returns a cluster of three nodes, in which node i has memory[i] bytes of memory.
local function cluster(memory, settings)
  local w = world.new { nodes = 3, settings = settings }
  for i, node in ipairs(w.nodes) do
    node.options.memory_bytes = memory[i]
  end
  w:bootstrap()
  w:elect "n1"
  w:advance(150)
  return w
end

local function setting(node) return node.host:config().settings.state_bytes_max end

local function set(w, value)
  local request_id = w.n1:admin("config", { state_bytes_max = value })
  w:settle()
  w:advance(150)
  return w.n1:reply_to(request_id)
end

describe("state_bytes_max of a new cluster", function()
  it(
    "is two fifths of the smallest node's memory, less the space for stored replies",
    function()
      local w <close> = cluster { 8 * GIB, 2 * GIB, 4 * GIB }
      for _, node in ipairs(w.nodes) do
        assert.same(
          { (2 * GIB - 384 * MIB) // 5 * 2 // MIB * MIB, "cluster" },
          { setting(node).value, setting(node).source }
        )
        assert.equal(setting(node).value, node.machine.settings.state_bytes_max)
        assert.equal(setting(node).value, node.host:status().state_bytes_max)
      end
    end
  )

  it("is based on half of the memory if stored replies could take more than that", function()
    local w <close> = cluster { 512 * MIB, 512 * MIB, 8 * GIB }
    assert.equal(102 * MIB, setting(w.n3).value)
  end)

  it(
    "considers every node that reported its memory, even while it was uninitialized",
    function()
      local w <close> = world.new { nodes = 4 }
      w.n3.options.memory_bytes = 512 * MIB
      for _, node in ipairs(w.nodes) do
        node:start()
      end
      w:connect_all()
      w.n3:crash()
      w:settle()
      assert.equal(102 * MIB, setting(w:elect "n1").value)
    end
  )

  it("is the requested value if one was given", function()
    local w <close> = cluster({ GIB, GIB, GIB }, { state_bytes_max = 5 * MIB })
    assert.equal(5 * MIB, setting(w.n2).value)
  end)
end)

describe("idempotency_bytes_max of a new cluster", function()
  it("is 1/16 of the smallest node's memory up to 160 MiB, or the requested value", function()
    for _, case in ipairs {
      { GIB, 64 * MIB },
      { 24 * GIB, 160 * MIB },
      { GIB, 300 * MIB, 300 * MIB },
    } do
      local w <close> = cluster(
        { 64 * GIB, case[1], 64 * GIB },
        { idempotency_bytes_max = case[3] }
      )
      assert.equal(case[2], w.n3.host:config().settings.idempotency_bytes_max.value)
    end
  end)
end)

describe("the other limits on the memory of a new cluster", function()
  local function limits(memory, given)
    local w <close> = cluster({ 64 * GIB, memory, 64 * GIB }, given)
    local settings = w.n3.host:config().settings
    return {
      settings.query_memory_max.value // MIB,
      settings.session_bytes_max.value // MIB,
      settings.value_bytes_max.value // MIB,
    }
  end

  it("follow the smallest node", function()
    assert.same({ 32, 16, 4 }, limits(256 * MIB))
    assert.same({ 128, 64, 16 }, limits(GIB))
    assert.same({ 256, 256, 16 }, limits(4 * GIB))
  end)

  it(
    "are not lowered if they were given, or would conflict with a given one",
    function() assert.same({ 256, 16, 64 }, limits(256 * MIB, { value_bytes_max = 64 * MIB })) end
  )
end)

describe("state_bytes_max", function()
  it("cannot be set to 'default'", function()
    local w <close> = cluster { GIB, GIB, GIB }
    local before = setting(w.n1).value
    local code, err = set(w, "default")
    assert.same({ "bad_request", before }, { code, setting(w.n1).value })
    assert.matches("has no fixed default", err.message)
  end)

  it("can be changed, or set to no limit, while the cluster runs", function()
    local w <close> = cluster { GIB, GIB, GIB }
    for _, value in ipairs { 7 * MIB, 0 } do
      assert.equal("ok", (set(w, value)))
      for _, node in ipairs(w.nodes) do
        assert.equal(value, setting(node).value)
      end
    end
  end)

  it(
    "rejects a command without storing its key, so a retry runs once there is space",
    function()
      local w <close> = cluster({ GIB, GIB, GIB }, { state_bytes_max = MIB })
      local function keyed()
        return w.n1:submit("grow", { kind = "keyed", session = 5, sequence = 6 })
      end
      local rejected = keyed()
      w:settle()
      assert.equal("state_full", w.n1:answer(rejected))
      assert.equal(0, w.n1.host:status().sessions.keys)
      assert.equal("ok", (set(w, 0)))
      local done = keyed()
      w:settle()
      assert.matches("^ok done", w.n1:answer(done))
      local again = keyed()
      w:settle()
      assert.equal(w.n1:answer(done), w.n1:answer(again))
      assert.equal(1, w.n1.host:status().sessions.keys)
    end
  )
end)
