-- A node with a wrong state fetches the leader's snapshot.
local base = require "native.base"
local formats = require "native.formats"
local merged = require "support.merged"
local support = require "unit.node.host.divergence_support"

local cluster, say, last, notes = support.cluster, support.say, support.last, support.notes
local consistency, outvote, write = support.consistency, support.outvote, support.write

describe("the repair of a diverged node", function()
  it("replaces the state, and names the key in the event unless redact_state is set", function()
    for _, redact_state in ipairs { false, true } do
      local w <close>, node = cluster("n2", { n2 = { redact_state = redact_state } })
      -- The machine's bytes begin with their length. As msgpack, these lengths are the arrays [0]
      -- and [1].
      w.n1.machine.commands = { { body = ("r"):rep(0x91 - 12) } }
      node.machine.commands = { { body = ("w"):rep(0x191 - 12) } }
      outvote(node)
      w:advance(500)
      assert.same(w.n1.machine.commands, node.machine.commands)
      assert.matches("www$", node.evidence.state)
      assert.equal(1, node:logged "1 is 1 here and 0 on n1")
      local shown = redact_state and {} or { key = "1", ours = "1", theirs = "0" }
      assert.same({
        merged({ consistency = "repaired", index = 5 }, shown),
        { consistency = "consistent", index = 5 },
      }, { table.unpack(node:events_of "divergence", 2) })
    end
  end)

  it("names the commands that this node has answered from the wrong state", function()
    local w <close>, node = cluster "n1"
    write(w, 1, base.pack { "pay\n", {} })
    write(w, 2, base.pack { "add", { 1 } })
    support.answer(node, "n2", last(node, "round").hash)
    write(w, 0)
    assert.equal(8, last(node, "round").index)
    outvote(node, { history = { support.WRONG, support.WRONG, 6 } })
    assert.equal(
      1,
      node:logged "answered 'pay%?' at entry 6 with ok, and the repair undoes that outcome; 2 later"
    )
    assert.equal(2, node:logged "also answered 'add' at entry")
  end)

  it("reports all answers since the last agreement if the faulty entry is not known", function()
    local _ <close>, node = cluster "n1"
    outvote(node)
    assert.equal(
      1,
      node:logged "at entry 3 with ok, and the repair may undo that outcome; 2 later answers"
    )
  end)

  it("reports no answers on a node that has given none", function()
    local _ <close>, node = cluster "n2"
    outvote(node)
    assert.same(
      { 1, 0 },
      { node:logged "the state diverged at", node:logged "this node answered" }
    )
  end)

  it("gets a newer snapshot than the node's own, also from an idle leader", function()
    local w <close>, node = cluster("n2", { n2 = { no_records = true } })
    node:run_admin "snapshot"
    outvote(node)
    w:advance(600)
    assert.same(
      { "consistent", 6, 6 },
      { consistency(node), node.disk.snapshot.index, #node.disk.entries }
    )
    assert.equal(1, node:logged "it has the right value again")
  end)

  it("does not ask for a chunk again while data from the leader is arriving", function()
    local w <close>, node = cluster "n2"
    w.n1.muted = true
    outvote(node)
    w:advance(100)
    local asked = #notes(node, "min_index")
    for _ = 1, 20 do
      node.host:peer_arriving(w.n1:identity())
      w:advance(50)
    end
    assert.equal(asked, #notes(node, "min_index"))
    w:advance(200)
    assert.equal(asked + 1, #notes(node, "min_index"))
  end)

  it("does not begin while the node stops, or restores its own snapshot", function()
    local w <close>, node = cluster "n2"
    node:run_admin "snapshot"
    w:isolate "n2"
    node:request "x"
    node.host:stop()
    outvote(node)
    node:restart().held = true
    w:heal "n2"
    w:connect_all()
    w:advance(300)
    assert.same(
      { "diverged", "n1", {} },
      { consistency(node), node.leader, notes(node, "min_index") }
    )
  end)

  it("waits twice as long after each relapse within 600 election timeouts", function()
    local w <close>, node = cluster "n2"
    local function pass(ms)
      w:pass(ms)
      w.n1.host:peer_reached "n2"
      w.n1:iterate()
      w:deliver_all()
      w:settle()
    end
    for _, seconds in ipairs { 0, 1, 3, 7, 15, 31, 63, 127, 255, 255, 0 } do
      if seconds == 0 then
        pass(600000 - 256000)
        w:advance(0)
      end
      node.notes = { last(node, "round") }
      outvote(node)
      if seconds > 0 then
        pass(seconds * 1000 - 1)
        assert.is_nil(last(node, "min_index"))
        pass(1)
      end
      assert.is_table(last(node, "min_index"))
      w:advance(1000)
      assert.equal("consistent", consistency(node))
    end
  end)
end)

describe("an idle cluster", function()
  -- The diverged node needs a new snapshot, and no snapshot is taken during a restore. The restore
  -- expires by the replicated time, which only an entry advances.
  it("recovers a diverged node although a restore was begun and abandoned", function()
    local w <close>, node = cluster "n2"
    w.n1:run_admin "snapshot"
    local meta = formats.meta_encode(w.n1.disk.snapshot)
    local begin = base.pack { "restore", { "begin", 7, w.n1.disk.cluster, meta } }
    assert.matches("^ok", w.n1:request(begin, { kind = "admin" }))
    write(w, 0)
    outvote(node)
    w:advance(100000)
    assert.equal("diverged", consistency(node))
    w:advance(30000)
    assert.equal("consistent", consistency(node))
  end)
end)

describe("a diverged node that fetches the leader's snapshot", function()
  -- n2 has heard of the leader's snapshot, and gets nothing more by itself.
  local function fetching()
    local w, node =
      cluster("n2", { settings = { snapshot_chunk_bytes = 4096, snapshot_idle_entries = 5 } })
    write(w, 1, ("x"):rep(70000))
    w.n1:run_admin "snapshot"
    w.n1.muted = true
    outvote(node)
    say(node, "n1", last(w.n1, "meta"))
    return w, node, last(w.n1, "meta")
  end

  it("accepts only the next chunk, and only from the leader", function()
    local w <close>, node, piece = fetching()
    node.notes = {}
    say(node, "n3", piece)
    for _, wrong in ipairs {
      { offset = 1 },
      { bytes = 1 },
      { meta = 1 },
      { meta = "?" },
      { bytes = ("x"):rep(w.n1.disk.snapshot.size + 1) },
    } do
      say(node, "n1", merged(piece, wrong))
    end
    assert.same({}, node.notes)
    say(node, "n1", piece)
    assert.same({ { min_index = 6, offset = 4096, to = "n1" } }, node.notes)
    assert.is_nil(node.evidence)
  end)

  it("applies no entries meanwhile, and has at most four writes pending", function()
    local w <close>, node = fetching()
    write(w, 1)
    w.n1.muted, node.held = false, true
    w:advance(200)
    assert.same({ 4, 6 }, { #node.jobs, (node.host:applied()) })
    node.held = false
    w:advance(300)
    assert.same({ "consistent", 7 }, { consistency(node), (node.host:applied()) })
  end)

  it("begins again after ten election timeouts without a chunk", function()
    local w <close>, node, piece = fetching()
    w:advance(10000)
    assert.is_table(node.disk.taking)
    w:advance(100)
    assert.is_nil(node.disk.taking)
    w:advance(1000)
    say(node, "n1", piece) -- too old by now
    assert.same({ 7 }, { last(node, "min_index").min_index, node.disk.taking })
  end)

  for name, happen in pairs {
    ["the leader has a newer snapshot"] = function(w)
      write(w, 1)
      w.n1:run_admin "snapshot"
      w.n1.muted = false
      w:advance(300)
    end,
    ["another node leads before its next iteration"] = function(w)
      w:isolate "n2"
      w.n1:run_admin("transfer", { id = "n3" })
      w:heal "n2"
      w:advance(100)
    end,
    ["another node leads"] = function(w) w.n1:run_admin("transfer", { id = "n3" }) end,
  } do
    it("begins again when " .. name, function()
      local w <close>, node = fetching()
      happen(w)
      assert.same({ "diverged" }, { consistency(node), node.disk.taking })
      w:advance(2000)
      assert.equal("consistent", consistency(node))
    end)
  end

  it("stores a completely received snapshot even if the leader changes", function()
    local w <close>, node = cluster "n2"
    node.held = true
    outvote(node)
    w:advance(200)
    write(w, 1)
    w.n1:run_admin "snapshot"
    say(w.n1, "n2", { min_index = 5 })
    w.n1:run_admin("transfer", { id = "n3" })
    node.held = false
    w:advance(300)
    assert.same({ "consistent", 5 }, { consistency(node), node.disk.snapshot.index })
  end)

  it("takes no snapshot when it stops, and resumes the repair after a restart", function()
    local w <close>, node = fetching()
    node.host:stop()
    w:settle()
    assert.same({ 1 }, { node.stopped, node.disk.snapshot })
    node.notes, w.n1.muted = {}, false
    node:restart()
    w:advance(100)
    assert.same({ "diverged" }, { consistency(node), last(node, "min_index") })
    w:connect_all()
    w:advance(600)
    assert.equal("consistent", consistency(node))
  end)
end)

describe("a node that a diverged node asks for a snapshot", function()
  local ASK = { min_index = 5, offset = 0 }

  it("takes a snapshot, and sends it only after a comparison at its index", function()
    local w <close>, node = cluster "n1"
    node:request "x"
    for _ = 1, 2 do
      say(node, "n2", { min_index = 6 })
    end
    assert.same(
      { 6, 6, {} },
      { node.disk.snapshot.index, #node.disk.entries, notes(node, "meta") }
    )
    w:advance(200)
    for asked, sent in pairs { [7] = 7, [node.disk.snapshot.size] = 0 } do
      node.notes = {}
      support.hear(node, "n2", { min_index = 5, offset = asked })
      say(node, "n3", ASK) -- one read at a time
      assert.same({ 1, "n2", sent }, { #node.notes, node.notes[1].to, node.notes[1].offset })
    end
  end)

  it(
    "keeps a fetched snapshot for two election timeouts, and takes none below min_index",
    function()
      local w <close>, node = cluster "n1"
      for _ = 1, 2 do
        say(node, "n2", ASK)
      end
      say(node, "n3", { min_index = 6 })
      w:advance(1999)
      assert.equal(5, node.disk.snapshot.index)
      w:advance(1)
      assert.equal(6, node.disk.snapshot.index)
      say(node, "n3", { min_index = 8 })
      assert.equal(6, node.disk.snapshot.index)
    end
  )

  it("takes no snapshot if it is a follower or its state is disputed", function()
    local w <close>, node = cluster "n1"
    support.answer(node, "n3", support.WRONG)
    say(node, "n2", ASK)
    say(w.n3, "n2", ASK)
    assert.same({}, { node.disk.snapshot, w.n3.disk.snapshot })
  end)

  it("reads no snapshot for a node that is not a member, or while it stops", function()
    local w <close>, node = cluster "n1"
    node:run_admin "snapshot"
    w:advance(100)
    support.hear(node, { id = "n9", incarnation = 7, cluster = node.disk.cluster }, ASK)
    node.host:stop()
    support.hear(node, "n2", ASK)
    assert.same({}, node.jobs)
  end)

  for name, happen in pairs {
    ["cannot be read"] = function(node) node.disk.snapshots[5] = nil end,
    ["is disputed meanwhile"] = function(node) support.answer(node, "n3", support.WRONG) end,
    ["is replaced meanwhile"] = function(node)
      local kept = node.disk.snapshots[5]
      node:request "x"
      node:run_admin "snapshot"
      node.disk.snapshots[5] = kept
    end,
  } do
    it("sends no chunk of a snapshot that " .. name, function()
      local w <close>, node = cluster "n1"
      node:run_admin "snapshot"
      w:advance(100)
      support.hear(node, "n2", ASK)
      local read = assert(table.remove(node.jobs))
      happen(node)
      node.jobs = { read }
      w:settle()
      assert.same({}, notes(node, "meta"))
    end)
  end
end)
