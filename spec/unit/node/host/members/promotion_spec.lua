-- Tests how servers are added as learners and become voters.
local base = require "native.base"
local formats = require "native.formats"
local members = require "unit.node.host.members_support"
local merged = require "support.merged"
local world = require "unit.node.host.world"

local newcomer, done = members.newcomer, members.done
local cluster = world.cluster
local CONFIGURATION = 1 -- an entry type
local PIN = "moonclave.pin"

local function admin(w, action, arguments) return done(w, w.n1, w.n1:admin(action, arguments)) end

-- Returns the latest configuration on the node's disk, and its index.
local function configuration(node)
  for i = #node.disk.entries, 1, -1 do
    local entry = formats.entry_decode(node.disk.entries[i])
    if entry.type == CONFIGURATION then
      return formats.configuration_decode(entry.payload), i
    end
  end
  return formats.configuration_decode(node.disk.configuration), 0
end

local function server(node, id)
  for _, found in ipairs(configuration(node).servers) do
    if found.id == id then return found end
  end
end

local function labels(node, id)
  local found = {}
  for _, label in ipairs(server(node, id).labels) do
    found[label[1]] = label[2]
  end
  return found
end

local function role(node, id)
  for _, member in ipairs(node.host:members()) do
    if member.id == id then return member.role end
  end
end

local function address(id) return "127.0.0.1:" .. 5000 + tonumber(id:match "%d+") end

-- Adds a server as a learner. `arguments` are further fields of the admin request.
local function learner(w, id, arguments)
  local asked = merged({ id = id, address = address(id), learner = true }, arguments)
  local t = w.n1:admin("add", asked)
  w:settle()
  newcomer(w, id)
  w:connect("n1", id)
  assert.equal("ok", (done(w, w.n1, t)))
  w:connect_all()
  w:advance(1000)
  w:connect_all()
end

describe("a server that is added", function()
  it("has the operator's incarnation, even if another node asks to join with its id", function()
    local w <close> = cluster()
    local guest = w.n2.host:hello()
    guest.id, guest.incarnation, guest.address = "n9", 99, address "n9"
    guest.cluster, guest.member_until, guest.term, guest.joining = 0, 0, 0, true
    assert(w.n1.host:receive_hello(guest))
    assert.equal(
      "ok",
      (admin(w, "add", { id = "n9", address = address "n9", incarnation = 77, learner = true }))
    )
    assert.equal(77, server(w.n1, "n9").incarnation)
  end)

  it("after its removal must say hello again, so its old incarnation is not reused", function()
    local w <close> = cluster()
    assert.equal("ok", (admin(w, "remove", { id = "n3" })))
    local t = w.n1:admin("add", { id = "n3", address = address "n3" })
    w:advance(300)
    assert.is_nil(w.n1:reply_to(t))
    assert.is_nil(role(w.n1, "n3"))
    w.n3:crash()
    w.n3:wipe()
    w.n3:start { join = { w.peers[1] } }
    w:connect("n1", "n3")
    assert.equal("ok", (done(w, w.n1, t)))
    assert.equal(w.n3.disk.incarnation, server(w.n1, "n3").incarnation)
  end)

  it("stays a learner if it was added as one, whatever its labels say", function()
    local w <close> = cluster()
    learner(w, "n5", { labels = { zone = "voter", ["a.name"] = "x" } })
    w:advance(5000)
    assert.equal("learner", role(w.n1, "n5"))
    assert.same({ zone = "voter", ["a.name"] = "x", [PIN] = "learner" }, labels(w.n1, "n5"))
    local code, answer = admin(w, "add", {
      id = "n6",
      address = address "n6",
      incarnation = 6,
      learner = true,
      labels = { [PIN] = "voter" },
    })
    assert.equal("bad_request", code)
    assert.matches("moonclave%.", answer.message)
  end)

  it("becomes a voter unless it was added as a learner, and keeps its labels", function()
    local w <close> = cluster()
    learner(w, "n5", { learner = false, labels = { a = "1", zone = "x" } })
    w:advance(2000)
    assert.equal("voter", role(w.n1, "n5"))
    assert.same({ a = "1", zone = "x" }, labels(w.n1, "n5"))
    assert.equal(1, w.n1:logged "makes n5 a voter")
  end)

  it("is rejected unless its label names and values are strings under 128 bytes", function()
    local w <close> = cluster()
    local function add(wanted)
      return admin(
        w,
        "add",
        { id = "n5", address = address "n5", incarnation = 5, labels = wanted }
      )
    end
    local long, longest, far = ("l"):rep(127), ("l"):rep(128), ("l"):rep(9000)
    for _, bad in ipairs {
      5,
      "zone",
      { "x" },
      { a = 5, b = "x" },
      { a = base.object {} },
      { ["a\0b"] = "x" },
      { a = "x\0" },
      base.object { [1] = "x" },
      { [longest] = "x" },
      { a = longest },
      { [far] = "x" },
      { a = far },
    } do
      local code, answer = add(bad)
      assert.equal("bad_request", code)
      assert.matches("`labels` is a map", answer.message)
    end
    local code, answer = add { [""] = "x" }
    assert.equal("bad_request", code)
    assert.matches("a label has a name", answer.message)
    assert.is_nil(role(w.n1, "n5"))
    assert.equal("ok", (add { [long] = long, empty = "" }))
    assert.same({ [long] = long, empty = "" }, labels(w.n1, "n5"))
  end)

  it("is rejected with a conflict if it is already a member", function()
    local w <close> = cluster()
    local code, answer = admin(w, "add", { id = "n3", address = address "n3", incarnation = 5 })
    assert.equal("conflict", code)
    assert.matches("n3 is a member already", answer.message)
  end)
end)

describe("a node that asks to join", function()
  it("must give its incarnation", function()
    local w <close> = cluster()
    for _, wrong in ipairs { 0, base.null } do
      local code, answer =
        admin(w, "join", { id = "n5", address = address "n5", incarnation = wrong })
      assert.equal("bad_request", code)
      assert.matches("it has no incarnation", answer.message)
    end
  end)

  it(
    "with a member's id updates that member's address, unless its incarnation differs",
    function()
      local w <close> = cluster()
      local code, answer =
        admin(w, "join", { id = "n3", address = address "n3", incarnation = 5 })
      assert.equal("wiped", code)
      assert.matches("another n3: remove it first", answer.message)
      code = admin(
        w,
        "join",
        { id = "n3", address = "127.0.0.1:5333", incarnation = w.n3.disk.incarnation }
      )
      assert.equal("ok", code)
      assert.equal(5333, server(w.n1, "n3").addresses[1].port)
      assert.equal("voter", role(w.n1, "n3"))
    end
  )
end)

describe("a learner", function()
  it("that has caught up is promoted at once, by one change", function()
    local w <close> = cluster()
    learner(w, "n5")
    local before = w.n1.host:status().configuration_index
    local code, answer = admin(w, "promote", { id = "n5" })
    assert.equal("ok", code)
    assert.equal("voter", role(w.n1, "n5"))
    assert.equal(answer.index, w.n1.host:status().configuration_index)
    assert.equal(before, configuration(w.n1).previous)
    assert.equal(0, w.n1:logged "makes n5 a voter")
  end)

  it("that is unreachable is promoted once it is back and has caught up", function()
    local w <close> = cluster()
    learner(w, "n5")
    w:isolate "n5"
    for i = 1, 5 do
      w.n1:submit("x" .. i)
    end
    w:advance(2000)
    assert.equal("ok", (admin(w, "promote", { id = "n5" })))
    w:advance(3000)
    assert.equal("learner", role(w.n1, "n5"))
    w:heal "n5"
    w:advance(3000)
    assert.equal("voter", role(w.n1, "n5"))
    assert.same({ [PIN] = "voter" }, labels(w.n1, "n5"))
    assert.equal(1, w.n1:logged "makes n5 a voter")
  end)

  it("that is unreachable is promoted at once by `force`", function()
    local w <close> = cluster()
    learner(w, "n5")
    w:isolate "n5"
    w:advance(2000)
    assert.equal("ok", (admin(w, "promote", { id = "n5", force = false })))
    assert.equal("learner", role(w.n1, "n5"))
    assert.equal("ok", (admin(w, "promote", { id = "n5", force = true })))
    assert.equal("voter", role(w.n1, "n5"))
    assert.same({ [PIN] = "voter" }, labels(w.n1, "n5"))
  end)

  it("with a pending promotion stays a learner if it is demoted", function()
    local w <close> = cluster()
    learner(w, "n5")
    w:isolate "n5"
    w:advance(2000)
    assert.equal("ok", (admin(w, "promote", { id = "n5" })))
    assert.same({ [PIN] = "voter" }, labels(w.n1, "n5"))
    assert.equal("ok", (admin(w, "demote", { id = "n5" })))
    w:heal "n5"
    w:advance(3000)
    assert.equal("learner", role(w.n1, "n5"))
    assert.same({ [PIN] = "learner" }, labels(w.n1, "n5"))
  end)

  it("must exist to be promoted or demoted", function()
    local w <close> = cluster()
    for _, action in ipairs { "promote", "demote" } do
      local code, answer = admin(w, action, { id = "n9" })
      assert.equal("not_found", code)
      assert.matches("n9", answer.message)
    end
  end)

  it(
    "that has already become a voter is only pinned by a promotion, even if unreachable",
    function()
      local w <close> = cluster()
      w:isolate "n3"
      w:advance(2000)
      assert.equal("ok", (admin(w, "promote", { id = "n3" })))
      assert.same({ "voter", { [PIN] = "voter" } }, { role(w.n1, "n3"), labels(w.n1, "n3") })
    end
  )

  it("with a pending promotion becomes a voter as soon as it has caught up", function()
    local w <close> = world.cluster()
    w.n3.held = true
    admin(w, "demote", { id = "n3" })
    w:advance(1100)
    admin(w, "promote", { id = "n3" })
    w:advance(200)
    w.n3.held = false
    w:advance(100) -- Its response to the next heartbeat says what it has applied.
    assert.matches("n3 voter", members.roles(w.n1))
  end)

  it("cannot bypass the policy by joining with `force`", function()
    local w <close> = world.cluster { policy = function() return false end }
    local who = { id = "n4", address = "127.0.0.1:5004", incarnation = 7, force = true }
    local body = base.pack { "join", who }
    w.n1.host:forwarded(w.n2:identity(), 77, { kind = "admin", timeout_ms = 5000, body = body })
    w:settle()
    assert.equal(3, #w.n1.host:members())
  end)
end)

describe("the promotion of a learner that has caught up", function()
  -- Makes n5 a learner with a pending promotion, and calls `meanwhile` before the leader learns
  -- that n5 has caught up.
  local function caught_up_while(w, meanwhile)
    learner(w, "n5")
    w:isolate "n5"
    w:advance(2000)
    assert.equal("ok", (admin(w, "promote", { id = "n5" })))
    meanwhile()
    w:heal "n5"
  end

  it("waits for a membership change that is in progress", function()
    local w <close> = cluster()
    local t
    caught_up_while(w, function()
      w.n2.held, w.n3.held = true, true
      t = w.n1:admin("labels", { id = "n2", labels = { rack = "2" } })
      w:settle()
    end)
    w:advance(500)
    assert.is_nil(w.n1:reply_to(t))
    assert.equal(0, w.n1:logged "makes n5 a voter")
    w.n2.held, w.n3.held = false, false
    w:advance(1000)
    assert.equal("ok", (w.n1:reply_to(t)))
    assert.equal("voter", role(w.n1, "n5"))
    assert.equal(1, w.n1:logged "makes n5 a voter")
  end)

  it("waits while leadership is transferred", function()
    local w <close> = cluster()
    local t
    caught_up_while(w, function()
      w:isolate "n3"
      t = w.n1:admin("transfer", { id = "n3" })
      w:settle()
    end)
    w:advance(700)
    assert.is_nil(w.n1:reply_to(t))
    assert.equal(0, w.n1:logged "makes n5 a voter")
    w:advance(2000)
    assert.equal("unavailable", (w.n1:reply_to(t)))
    assert.equal("voter", role(w.n1, "n5"))
    assert.equal(1, w.n1:logged "makes n5 a voter")
  end)

  it("is not carried out by a stopping leader", function()
    local w <close> = cluster()
    caught_up_while(w, function()
      assert.equal("ok", (admin(w, "remove", { id = "n2" })))
      assert.equal("ok", (admin(w, "remove", { id = "n3" })))
      w:advance(2000)
      w.n1:submit("waits", { timeout_ms = 60000 })
      w.n1.held = true
      w.n1.host:stop()
    end)
    w:advance(2000)
    assert.equal(0, w.n1:logged "makes n5 a voter")
    assert.equal("learner", role(w.n1, "n5"))
  end)
end)

describe("setting the voters", function()
  it("requires a list of ids of existing servers", function()
    local w <close> = cluster()
    for _, bad in ipairs {
      5,
      "n1",
      {},
      { 5 },
      { "n1", true },
      { "n1\0" },
      { ("i"):rep(65) },
      { ("i"):rep(9000) },
    } do
      local code, answer = admin(w, "set", { voters = bad })
      assert.equal("bad_request", code)
      assert.matches("`voters` is a list of ids", answer.message)
    end
    assert.equal("bad_request", (admin(w, "set")))
    for _, unknown in ipairs { ("i"):rep(64), "n9", "" } do
      local code, answer = admin(w, "set", { voters = { "n1", unknown } })
      assert.equal("not_found", code)
      assert.matches("joins as a learner first", answer.message)
    end
    assert.equal("voter", role(w.n1, "n3"))
  end)

  it("requires that the new voters have caught up, unless it is forced", function()
    local w <close> = cluster()
    learner(w, "n5")
    w:isolate "n5"
    w:advance(2000)
    local code, answer = admin(w, "set", { voters = { "n1", "n2", "n3", "n5" } })
    assert.equal("unavailable", code)
    assert.matches("has not caught up", answer.message)
    assert.equal("learner", role(w.n1, "n5"))
    assert.equal("ok", (admin(w, "set", { voters = { "n1", "n2", "n3", "n5" }, force = true })))
    assert.equal("voter", role(w.n1, "n5"))
  end)
end)
