-- Tests an operator's lasting orders: pins, drains and the pause.
local base = require "native.base"
local formats = require "native.formats"
local members = require "unit.node.host.members_support"
local world = require "unit.node.host.world"

local function leader(w)
  for _, id in ipairs { "n1", "n2", "n3", "n4", "n5" } do
    if w[id] and w[id].host and w[id].host:is_leader() then return w[id] end
  end
end

local function admin(w, action, arguments)
  local node = leader(w)
  return members.done(w, node, node:admin(action, arguments))
end

local function must(w, action, arguments)
  local code, answer = admin(w, action, arguments)
  assert.equal("ok", code, answer.message)
  return answer
end

local function rejected(w, expected, text, action, arguments)
  local index = leader(w).host:status().configuration_index
  local code, answer = admin(w, action, arguments)
  assert.equal(expected, code)
  assert.matches(text, answer.message, 1, true)
  assert.equal(index, leader(w).host:status().configuration_index)
end

-- Returns the members that have this field, with its values, as in { n2 = "voter" }.
local function marks(w, field)
  local found = {}
  for _, member in ipairs(leader(w).host:members()) do
    found[member.id] = member[field] or nil
  end
  return found
end

local function label(w, zones)
  for i, zone in ipairs(zones) do
    must(w, "labels", { id = "n" .. i, labels = { zone = zone } })
  end
end

local function crash(w, id)
  w[id]:crash()
  w:lose(leader(w).id, id)
end

describe("a pin", function()
  it("is set by promote and demote, and released by unpin", function()
    local w <close> = world.cluster { nodes = 5 }
    must(w, "promote", { id = "n2" })
    must(w, "demote", { id = "n3" })
    w:advance(2000)
    assert.same({ n2 = "voter", n3 = "learner" }, marks(w, "pin"))
    assert.equal("learner", marks(w, "role").n3)
    must(w, "unpin", { id = "n2" })
    must(w, "unpin", { id = "n3" })
    w:advance(2000)
    assert.same({ {}, "voter" }, { marks(w, "pin"), marks(w, "role").n3 })
    rejected(w, "not_found", "n9", "unpin", { id = "n9" })
  end)

  it("is given to exactly the voters of `set`, which removes nobody", function()
    local w <close> = world.cluster { nodes = 5 }
    must(w, "pause")
    must(w, "promote", { id = "n4" })
    must(w, "demote", { id = "n5" })
    rejected(w, "bad_request", "names n1 twice", "set", { voters = { "n1", "n1", "n2" } })
    must(w, "set", { voters = { "n1", "n2" } })
    assert.equal("n1 voter, n2 voter, n3 learner, n4 learner, n5 learner", members.roles(w.n1))
    assert.same({ n1 = "voter", n2 = "voter", n5 = "learner" }, marks(w, "pin"))
    w:advance(3000)
    assert.same({ 0, 0, 0 }, { w.n3.stopped, w.n4.stopped, w.n5.stopped })
  end)

  it("and a drain outlast a restart with labels", function()
    local w <close> = world.cluster()
    must(w, "promote", { id = "n2" })
    must(w, "drain", { id = "n2" })
    w.n2:crash()
    w.n2:start { labels = base.pack { zone = "b" } }
    w:connect_all()
    w:advance(3000)
    assert.same(
      { { n2 = "b" }, { n2 = "voter" }, { n2 = true } },
      { marks(w, "zone"), marks(w, "pin"), marks(w, "drained") }
    )
  end)
end)

describe("white space around labels", function()
  it("is removed from a request, and from the zone of a drain", function()
    local w <close> = world.cluster()
    must(w, "labels", { id = "n2", labels = { [" zone"] = "b \r" } })
    must(w, "drain", { zone = " b\r" })
    assert.same({ { n2 = "b" }, { n2 = true } }, { marks(w, "zone"), marks(w, "drained") })
  end)

  it("is removed from those that an earlier release has stored", function()
    local w <close> = world.lone()
    w.n1:crash()
    local stored = formats.configuration_decode(w.n1.disk.configuration)
    stored.servers[1].labels = {
      { " rack", "outdated" },
      { " zone", "a\r" },
      { "blank", "\r" },
      { "moonclave.drained_zone.a\r", "true" },
      { "rack", "7" },
    }
    w.n1:plant { type = 1, payload = formats.configuration_encode(stored) }
    w.n1:start()
    w:advance(3000)
    assert.same({ n1 = { rack = "7", zone = "a" } }, marks(w, "labels"))
    assert.same({ n1 = true }, marks(w, "drained"))
    must(w, "undrain", { zone = "a" })
    assert.same({}, marks(w, "drained"))
  end)
end)

describe("a drain", function()
  it("of one of three voters moves the leadership, and a second one is rejected", function()
    local w <close> = world.cluster()
    w.n1:admin("drain", { id = "n1" })
    w:advance(1000)
    assert.are_not.equal("n1", leader(w).id)
    assert.is_true(must(w, "drained").safe)
    rejected(w, "membership_denied", "only 1 of 3 voters", "drain", { id = "n2" })
    assert.same({ n1 = true }, marks(w, "drained"))
    must(w, "undrain", { id = "n1" })
    must(w, "drain", { id = "n2" })
  end)

  it("is not reported as safe until it is committed, and another member leads", function()
    local w <close> = world.cluster()
    w.n2.held, w.n3.held = true, true
    w.n1:admin("drain", { id = "n1" })
    w.n1:iterate()
    local answer = must(w, "drained")
    assert.same(
      { false, "a change of membership is not committed yet" },
      { answer.safe, answer.reason }
    )
    w.n2.held, w.n3.held = false, false
    w:deliver_all()
    w.n2:persist()
    w:deliver_all(function(packet) return packet.to == "n1" end)
    local request = w.n1:admin "drained"
    w.n1:iterate()
    answer = select(2, w.n1:reply_to(request))
    assert.same({ false, "n1 is drained, and still leads" }, { answer.safe, answer.reason })
  end)

  it("is no longer reported as safe when another voter fails", function()
    local w <close> = world.cluster()
    must(w, "drain", { id = "n2" })
    crash(w, "n3")
    w:advance(1500)
    local answer = must(w, "drained")
    assert.is_false(answer.safe)
    assert.matches("only 1 of 3 voters would remain", answer.reason)
  end)

  it("is rejected if another voter is down or leaving", function()
    for _, lose in ipairs { crash, function(w, id) w[id].host:leave() end } do
      local w <close> = world.cluster { settings = { stop_delay_ms = 60000 } }
      lose(w, "n3")
      w:advance(1500)
      rejected(w, "membership_denied", "only 1 of 3 voters", "drain", { id = "n2" })
    end
  end)

  it("keeps another voter from stopping, although the drained node still runs", function()
    local w <close> = world.cluster { settings = { stop_delay_ms = 500 } }
    must(w, "drain", { id = "n2" })
    w.n3.host:leave()
    w:advance(3000)
    assert.is_false(w.n3.host:may_stop())
    must(w, "undrain", { id = "n2" })
    w:advance(1000)
    assert.is_true(w.n3.host:may_stop())
  end)

  it("lets the drained node stop before a leaving voter with a higher id", function()
    local w <close> = world.cluster { settings = { stop_delay_ms = 500 } }
    must(w, "drain", { id = "n2" })
    w.n2.host:leave()
    w.n3.host:leave()
    w:advance(3000)
    assert.same({ true, false }, { w.n2.host:may_stop(), w.n3.host:may_stop() })
  end)

  it("keeps other voters from being removed or demoted without force", function()
    for action, arguments in pairs {
      remove = { id = "n2" },
      demote = { id = "n2" },
      set = { voters = { "n1", "n3" } },
    } do
      local w <close> = world.cluster()
      must(w, "drain", { id = "n3" })
      rejected(w, "membership_denied", "n3 is drained and may be stopped", action, arguments)
      arguments.force = true
      must(w, action, arguments)
    end
  end)

  it("does not prevent the removal of a voter that is down", function()
    local w <close> = world.cluster()
    must(w, "drain", { id = "n3" })
    crash(w, "n2")
    w:advance(1500)
    must(w, "remove", { id = "n2" })
  end)

  it("succeeds for only one of two voters that are asked for at once", function()
    local w <close> = world.cluster()
    local first, second = w.n2:admin("drain", { id = "n2" }), w.n3:admin("drain", { id = "n3" })
    w:advance(3000)
    assert.same(
      { "ok", "membership_denied" },
      { (w.n2:reply_to(first)), (w.n3:reply_to(second)) }
    )
    assert.same({ n2 = true }, marks(w, "drained"))
  end)

  it("keeps a member from gaining a vote or the leadership by an order", function()
    local w <close> = world.cluster { nodes = 5 }
    must(w, "demote", { id = "n5" })
    must(w, "drain", { id = "n5" })
    must(w, "drain", { id = "n2" })
    rejected(w, "conflict", "n5 is drained", "promote", { id = "n5" })
    rejected(w, "conflict", "n5 is drained", "set", { voters = { "n1", "n3", "n5" } })
    rejected(w, "conflict", "n2 is drained", "transfer", { id = "n2" })
    assert.equal("n3", must(w, "transfer").leader)
  end)

  it("of a zone covers nodes that join later, even after its members have gone", function()
    local w <close> = world.cluster()
    label(w, { "a", "b", "c" })
    must(w, "drain", { zone = "c" })
    assert.same({ n3 = true }, marks(w, "drained"))
    rejected(w, "conflict", "the whole zone c is drained", "undrain", { id = "n3" })
    must(w, "remove", { id = "n3" })
    members.join(w, "n4", { labels = base.pack { zone = "c" } })
    members.join(w, "n5", { labels = base.pack { zone = "b" } })
    assert.same({ { n4 = true }, "learner" }, { marks(w, "drained"), marks(w, "role").n4 })
    must(w, "undrain", { zone = "c" })
    assert.same({}, marks(w, "drained"))
  end)

  it("of a zone keeps members from being labelled into or out of it", function()
    local w <close> = world.cluster()
    label(w, { "a", "b", "c" })
    must(w, "drain", { zone = "c" })
    for id, zone in pairs { n2 = "c", n3 = "d" } do
      local arguments = { id = id, labels = { zone = zone } }
      rejected(w, "conflict", "zone c is drained: undrain it first", "labels", arguments)
    end
    must(w, "labels", { id = "n3", labels = { zone = "c", rack = "7" } })
    must(w, "labels", { id = "n2", labels = { zone = "d" } })
  end)

  it("of a zone delays the new zone of a restarted member until it ends", function()
    local w <close> = world.cluster()
    label(w, { "a", "b", "c" })
    must(w, "drain", { zone = "c" })
    w.n3:crash()
    w.n3:start { labels = base.pack { zone = "d" } }
    w:connect_all()
    w:advance(3000)
    assert.same({ "c", { n3 = true } }, { marks(w, "zone").n3, marks(w, "drained") })
    assert.equal(1, w.n1:logged "n3 cannot change its zone")
    must(w, "undrain", { zone = "c" })
    w:advance(1000)
    assert.equal("d", marks(w, "zone").n3)
  end)

  it("of a member outlasts the drain of its zone", function()
    local w <close> = world.cluster { nodes = 5 }
    label(w, { "a", "b", "b" })
    must(w, "drain", { id = "n2" })
    must(w, "drain", { zone = "b" })
    must(w, "undrain", { zone = "b" })
    assert.same({ n2 = true }, marks(w, "drained"))
  end)

  it("needs either a member or a zone that exists", function()
    local w <close> = world.cluster()
    for _, action in ipairs { "drain", "undrain" } do
      rejected(w, "not_found", "there is no node n9", action, { id = "n9" })
      rejected(w, "not_found", "no member is in zone x", action, { zone = "x" })
      for _, bad in ipairs { {}, { id = "n2", zone = "a" }, { zone = 5 }, { zone = "" } } do
        rejected(w, "bad_request", "either the `id` of a member or a `zone`", action, bad)
      end
    end
  end)
end)

describe("the actions pause and resume", function()
  it("change the setting policy_paused on every node", function()
    local w <close> = world.cluster()
    for _, action in ipairs { "pause", "resume" } do
      rejected(w, "bad_request", "takes no `id`", action, { id = "n1" })
      must(w, action)
      w:advance(300)
      assert.equal(action == "pause", w.n3.host:status().policy.paused)
    end
  end)
end)

describe("a transfer to a named node", function()
  it("fails if another node becomes the leader", function()
    local w <close> = world.cluster()
    -- n2 is never told to campaign, and n3 gets the delayed message of an earlier transfer instead.
    local deliver, delayed = w.deliver, nil
    function w.deliver(_, packet)
      if packet.name ~= "timeout_now" then return deliver(w, packet) end
      if packet.to == "n2" then return deliver(w, delayed) end
      delayed = packet
    end
    assert.equal("unavailable", (admin(w, "transfer", { id = "n3" })))
    local code, answer = admin(w, "transfer", { id = "n2" })
    assert.same(
      { "conflict", "n3 has become the leader instead of n2" },
      { code, answer.message }
    )
  end)
end)
