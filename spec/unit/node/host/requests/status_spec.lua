-- The status of a node, and its list of members.
local base = require "native.base"
local members = require "unit.node.host.members_support"
local world = require "unit.node.host.world"

local done = members.done

local function admin(w, action, arguments) return done(w, w.n1, w.n1:admin(action, arguments)) end

describe("the status", function()
  it("of an uninitialized node has the role 'uninitialized' and no cluster", function()
    local w <close> = world.new { nodes = 2 }
    w.n1:start()
    local s = w.n1.host:status()
    assert.are.same(
      { "uninitialized", 0, "", "n1", false },
      { s.role, s.term, s.leader, s.id, s.ready }
    )
    assert.are.equal("0000000000000000", s.cluster)
    assert.are.equal(0, #w.n1.host:members())
  end)

  it("has the chain hash of a term's first entry after that entry leaves the cache", function()
    local function terms(log_cache_bytes_max)
      local w <close> =
        world.elected { nodes = 3, settings = { log_cache_bytes_max = log_cache_bytes_max } }
      w.n1:submit "x"
      w:advance(150)
      return w.n2.host:status().terms
    end
    local kept = terms(0)
    assert.are_not.equal("0000000000000000", kept[#kept].chain)
    assert.are.same(terms(1 << 20)[#kept], kept[#kept])
  end)

  it("reports roles, indexes, the app and the leader", function()
    local w <close> = world.elected { nodes = 3 }
    w.n1:submit "x"
    w:advance(150)
    local leader, follower = w.n1.host:status(), w.n2.host:status()
    assert.are.same({ "leader", "n1", "n1" }, { leader.role, leader.leader, leader.voted_for })
    assert.are.same(
      { "follower", "n1", w.peers[1] },
      { follower.role, follower.leader, follower.leader_address }
    )
    for _, key in ipairs {
      "commit_index",
      "applied_index",
      "last_index",
      "last_term",
      "durable_index",
      "first_index",
      "term",
      "cluster",
      "chain",
      "state_hash",
      "configuration_index",
      "level",
      "time_ms",
    } do
      assert.are.equal(leader[key], follower[key], key)
    end
    assert.are.same({ 3, 3 }, { leader.commit_index, leader.applied_index })
    assert.are.same({ 1, 3 }, { leader.first_index, leader.last_index })
    assert.are.same({ true, 2 }, { leader.app.loaded, leader.app.index })
    assert.are.equal(16, #leader.app.hash)
    assert.are.equal(2, #leader.peers)
    assert.are.same(
      { "n2", 3, "replicate" },
      { leader.peers[1].id, leader.peers[1].match, leader.peers[1].progress }
    )
    assert.are.equal(0, #follower.peers)
    assert.is_false(leader.disk_full)
    -- Nothing takes time in this world.
    assert.same({ count = 2, p50_us = 0, p99_us = 0 }, leader.commit_latency)
    assert.equal(base.null, follower.commit_latency)
    w:advance(10000) -- The latency covers only the last few seconds.
    assert.equal(base.null, w.n1.host:status().commit_latency)
    assert.is_true(leader.ready)
    assert.are.equal(w.n1.host:hello().incarnation, tonumber(leader.incarnation, 16))
  end)
end)

describe("the list of members", function()
  it("has the configuration's servers, and on the leader their progress", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    w:elect "n2"
    w:isolate "n3"
    w.n2:submit "x"
    w:advance(250)
    local listed = w.n2.host:members()
    local function pick(m) return { m.id, m.address, m.role, m.state, m.match, m.lag } end
    assert.are.same({ "n1", w.peers[1], "voter", "follower", 3, 0 }, pick(listed[1]))
    assert.are.same({ "n2", w.peers[2], "voter", "leader", 3, 0 }, pick(listed[2]))
    assert.are.same({ "n3", w.peers[3], "voter", "follower", 2, 1 }, pick(listed[3]))
    assert.is_true(listed[1].contact_ms < listed[3].contact_ms)
    local elsewhere = w.n1.host:members()
    assert.are.equal("leader", elsewhere[2].state)
    -- The value is null, because only the leader knows it.
    assert.are.equal("userdata", type(elsewhere[2].match))
  end)
end)

describe("an error in a port of the test world", function()
  it("is raised by the host call that invoked the port", function()
    local w <close> = world.lone()
    w.n1.on_query = function() error "here" end
    w.n1:query "q"
    assert.has_error(function() w.n1.host:iterate() end)
  end)
end)

describe("the status", function()
  it("reports the time since the last contact with the leader as at least 1 ms", function()
    local w <close> = world.cluster()
    w.n1:submit "x"
    w:settle()
    local heard = w.now
    local function contact(us)
      w.now = heard + us
      return w.n2.host:status().last_contact_ms
    end
    assert.same(
      { 1, 1, 1, 2, 45 },
      { contact(0), contact(999), contact(1999), contact(2000), contact(45678) }
    )
    assert.equal(1, contact(-5)) -- The clock goes backwards.
    assert.equal(0, w.n1.host:status().last_contact_ms)
  end)

  it("lists the servers of the configuration, with their addresses and roles", function()
    local w <close> = world.cluster { nodes = 4 }
    w.n1:admin("demote", { id = "n2", force = true })
    w:advance(500)
    local roles = {}
    for i, node in ipairs(w.nodes) do
      local status = node.host:status()
      roles[i] = status.configuration[i].role
      assert.same(
        { 4, "127.0.0.1:" .. 5000 + i },
        { #status.configuration, status.configuration[i].address }
      )
      assert.equal(node.id, status.configuration[i].id)
    end
    assert.same({ "voter", "learner", "voter", "voter" }, roles)
  end)

  it("has no servers and no last contact before a cluster exists", function()
    local w <close> = world.new { nodes = 2 }
    w.n1:start()
    local status = w.n1.host:status()
    assert.same({ {}, base.null }, { status.configuration, status.last_contact_ms })
  end)

  it("counts a heartbeat as contact with the leader", function()
    local w <close> = world.cluster()
    w:advance(300)
    assert.is_true(w.n2.host:status().last_contact_ms <= 100)
  end)
end)

describe("the leader's list of members", function()
  local function heard(w)
    local list = w.n1.host:members()
    return { list[1].heard, list[2].heard, list[3].heard }
  end

  it("shows a server as heard for an election timeout, unless it has lost entries", function()
    local w <close> = world.cluster()
    w.n3:crash()
    table.remove(w.n3.disk.entries)
    w.n3:start()
    w:connect_all()
    w:advance(500)
    w.n1:submit "x"
    w:settle()
    w:pass(999)
    assert.same({ true, true, false }, heard(w))
    w:pass(1)
    assert.same({ true, false, false }, heard(w))
  end)

  it("shows the operator's labels, but not internal ones", function()
    local w <close> = world.cluster()
    admin(w, "add", { id = "n4", address = "127.0.0.1:5004", incarnation = 7 })
    assert.is_nil(w.n1.host:members()[4].labels)
    admin(w, "labels", { id = "n4", labels = { area = "west" } })
    assert.same({ area = "west" }, w.n1.host:members()[4].labels)
  end)
end)
