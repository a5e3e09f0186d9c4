-- Tests the labels that a node is started with.
local base = require "native.base"
local members = require "unit.node.host.members_support"
local world = require "unit.node.host.world"

local function labels(w, id)
  for _, member in ipairs(w.n1.host:members()) do
    if member.id == id then return member.labels end
  end
end

local function restart(w, id, flags)
  w[id]:crash()
  w[id]:start { labels = base.pack(flags) }
  w:connect_all()
  w:advance(5000)
end

local function label(w, id, changes)
  local request = w.n1:admin("labels", { id = id, labels = changes })
  assert.equal("ok", (members.done(w, w.n1, request)))
end

describe("the labels that a node is started with", function()
  it("are set for every founder, the leader included", function()
    local w <close> = world.new { nodes = 3 }
    for i = 1, 3 do
      w["n" .. i].options.labels = base.pack { zone = "z" .. i }
    end
    w:bootstrap()
    w:advance(5000)
    assert.same(
      { { zone = "z1" }, { zone = "z2" }, { zone = "z3" } },
      { labels(w, "n1"), labels(w, "n2"), labels(w, "n3") }
    )
  end)

  it("change at a restart, and leave the labels that they do not name", function()
    local w <close> = world.cluster()
    label(w, "n2", { zone = "a", rack = "7", disk = "slow" })
    restart(w, "n2", { zone = "b", disk = base.null })
    assert.same({ zone = "b", rack = "7" }, labels(w, "n2"))
  end)

  it("do not undo an operator's later change until the next restart", function()
    for _, id in ipairs { "n1", "n2" } do
      local w <close> = world.new { nodes = 3 }
      w[id].options.labels = base.pack { zone = "a" }
      w:bootstrap()
      w:advance(5000)
      label(w, id, { zone = "b" })
      w:advance(5000)
      assert.same({ zone = "b" }, labels(w, id))
      restart(w, id, { zone = "a" })
      assert.same({ zone = "a" }, labels(w, id))
    end
  end)

  it("add no entry to the log if they are unchanged", function()
    local w <close> = world.cluster()
    label(w, "n2", { zone = "a" })
    local index = w.n1.host:status().configuration_index
    restart(w, "n2", { zone = "a" })
    assert.equal(index, w.n1.host:status().configuration_index)
  end)

  it("are set for a node that an operator has added", function()
    local w <close> = world.cluster()
    local node = members.newcomer(w, "n4", { labels = base.pack { zone = "a" } })
    local request = w.n1:admin("add", {
      id = "n4",
      address = "127.0.0.1:5004",
      incarnation = node.disk.incarnation,
      labels = { rack = "7" },
    })
    assert.equal("ok", (members.done(w, w.n1, request)))
    w:connect_all()
    w:advance(5000)
    assert.same({ zone = "a", rack = "7" }, labels(w, "n4"))
  end)
end)
