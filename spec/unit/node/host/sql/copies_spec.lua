-- A node that lacks the rows of the SQL tables fetches a copy of their file from another member.
local base = require "native.base"
local files = require "unit.node.host.world_files"
local merged = require "support.merged"
local world = require "unit.node.host.world"

describe("a node that has lost its SQL tables", function()
  -- All nodes restart from a snapshot of an app with tables, and n1 leads. The files of n1 and n3
  -- are far ahead of that snapshot, and the file of n2 is empty. `prepare` is called
  -- before any node has restarted. `w` is the cluster, and by default a new one.
  local function restarted(prepare, w)
    w = w or world.cluster { settings = { compare_states = 0 } }
    w.n1:request "x"
    w:advance(500)
    for _, node in ipairs(w.nodes) do
      node:run_admin "snapshot"
      node.disk.snapshot.has_tables = true
      node.disk.tables = files.tables_file(node.disk.snapshot.index + 100, "rows")
    end
    w.n2.disk.tables = files.tables_file(0, "")
    prepare(w)
    for _, node in ipairs(w.nodes) do
      node:restart()
    end
    w:connect_all()
    w:elect "n1"
    return w
  end

  it("gets a copy from a leader whose file is ahead of its state", function()
    -- A node that compares states sends only what it has compared, and it cannot compare an index
    -- that it has not applied.
    local w <close> = restarted(function(w) w.n1.options.settings = { compare_states = 1 } end)
    w:advance(2000)
    assert.equal(w.n1.disk.tables, w.n2.disk.tables)
  end)

  it("causes no further reads by asking again while another node also fetches", function()
    local asks, pieces = {}, 0
    local w <close> = restarted(function(w)
      w.n3.disk.tables = files.tables_file(0, "")
      function w:deliver(packet)
        local kind = packet.kind == "state_note" and base.unpack(packet.note).tables
        if kind == "ask" and packet.to == "n1" then asks[packet.identity.id] = packet end
        if kind ~= "piece" then return getmetatable(self).deliver(self, packet) end
        pieces = pieces + 1
      end
    end)
    w:advance(300)
    pieces = 0
    for _ = 1, 10 do
      w.n1.host:receive_state_note(asks.n2.identity, asks.n2.note)
      w.n1.host:receive_state_note(asks.n3.identity, asks.n3.note)
    end
    w:advance(1)
    assert.equal(2, pieces)
  end)

  it("fetches no copy while its disk may be recording that a purge is complete", function()
    local w <close> = world.cluster { disk_bytes = 1 << 30, settings = { compare_states = 0 } }
    assert.equal("ok", (w.n1:run_admin "purge"))
    local work, measurement = w.n2.work, nil
    restarted(function()
      function w.n2:work(...)
        for i, job in ipairs(self.jobs) do
          if job.kind == "measure" then measurement = table.remove(self.jobs, i) end
        end
        return work(self, ...)
      end
    end, w)
    w:advance(2000)
    assert.equal(files.tables_file(0, ""), w.n2.disk.tables)
    w.n2.work = work
    table.insert(w.n2.jobs, measurement)
    w:advance(2000)
    assert.equal(w.n1.disk.tables, w.n2.disk.tables)
  end)

  it("lets its event loop sleep while it waits for a copy", function()
    local w <close> = restarted(function(w) w:isolate "n2" end)
    w:advance(100)
    assert.equal(1, w.n2:logged "applies nothing until another member has sent a copy")
    assert.is_false(w.n2.host:iterate())
  end)

  it("does not abandon its copy because of a note of an unknown kind", function()
    local w <close> = restarted(function(w)
      function w:deliver(packet)
        if packet.kind == "state_note" and base.unpack(packet.note).tables == "piece" then
          local unknown =
            packet.note:gsub("\xa5piece", "\xa5later"):gsub("\xa5bytes", "\xa5bonus")
          self[packet.to].host:receive_state_note(packet.identity, unknown)
        end
        return getmetatable(self).deliver(self, packet)
      end
    end)
    w:advance(2000)
    assert.equal(w.n1.disk.tables, w.n2.disk.tables)
  end)

  it("gets no copy in response to a note of an unknown kind", function()
    local w <close> = restarted(function(w)
      function w:deliver(packet)
        if packet.kind == "state_note" then
          packet.note = packet.note:gsub("\xa3ask", "\xa3new")
        end
        return getmetatable(self).deliver(self, packet)
      end
    end)
    w:advance(2000)
    assert.equal(files.tables_file(0, ""), w.n2.disk.tables)
  end)

  it("accepts a copy from a leader that it knows only in an earlier incarnation", function()
    local w <close> = restarted(function(w)
      function w:deliver(packet)
        if packet.kind ~= "state_note" or base.unpack(packet.note).tables ~= "piece" then
          return getmetatable(self).deliver(self, packet)
        end
        local successor = merged(packet.identity, { incarnation = 7 })
        self[packet.to].host:receive_state_note(successor, packet.note)
      end
    end)
    w:advance(2000)
    assert.equal(w.n1.disk.tables, w.n2.disk.tables)
  end)
end)

describe("a node whose disk has no space for a copy of the SQL tables", function()
  local FILE_BYTES, ASKED_MS = 60000, 3000

  -- All nodes restart from a snapshot, and n1 leads. The file of n2 is older than that snapshot,
  -- and takes most of its disk. `prepare` is called before any node has restarted.
  local function restarted(prepare)
    local w = world.cluster {
      disk_bytes = 1 << 30,
      settings = { compare_states = 0, disk_reserve_bytes = 8000 },
    }
    w.n1:request "x"
    w:advance(500)
    for _, node in ipairs(w.nodes) do
      node:run_admin "snapshot"
      node.disk.snapshot.has_tables = true
      node.disk.tables =
        files.tables_file(node.disk.snapshot.index + 100, ("n"):rep(FILE_BYTES))
    end
    w.n2.disk.tables, w.n2.disk_bytes = files.tables_file(1, ("o"):rep(FILE_BYTES)), 100000
    if prepare then prepare(w) end
    for _, node in ipairs(w.nodes) do
      node:restart()
    end
    w:connect_all()
    w:elect "n1"
    return w, w.n2.disk.tables
  end
  local function needed_bytes(node) return node.host:status().tables_file.needed_bytes end

  it("deletes its outdated file first if two other members have the rows", function()
    local w <close> = restarted()
    w:advance(ASKED_MS)
    assert.is_true(w.n1.disk.tables == w.n2.disk.tables)
    assert.equal(1, w.n2:logged "deletes its outdated SQL tables")
    assert.equal(0, needed_bytes(w.n2))
  end)

  it(
    "keeps its outdated file while only one member has the rows, until there is space",
    function()
      local w <close>, old = restarted()
      w:isolate "n3"
      w:advance(30 * ASKED_MS)
      assert.is_true(old == w.n2.disk.tables)
      assert.is_true(needed_bytes(w.n2) > FILE_BYTES)
      assert.is_true(w.n2:logged "has no disk space for the SQL tables" > 1)
      w.n2.disk_bytes = 200000
      w:advance(2 * ASKED_MS)
      assert.is_true(w.n1.disk.tables == w.n2.disk.tables)
      assert.equal(0, w.n2:logged "deletes its outdated SQL tables")
    end
  )

  it("keeps its outdated file if the copy would not fit in its place either", function()
    local w <close>, old = restarted(function(w)
      w.n2.disk.tables, w.n2.disk_bytes = files.tables_file(1, ("o"):rep(10000)), 50000
    end)
    w:advance(ASKED_MS)
    assert.equal(2, w.n2:logged "has no disk space for the SQL tables")
    assert.is_true(old == w.n2.disk.tables)
  end)

  it("deletes a damaged file only when two other members have the rows", function()
    local w <close> = restarted(function(w)
      w.n2.disk.tables, w.n2.disk.tables_aside = files.tables_file(0, ""), w.n2.disk.tables
    end)
    w:isolate "n3"
    w:advance(ASKED_MS)
    assert.is_true(w.n2.disk.tables_aside ~= nil)
    w:heal "n3"
    w:advance(3 * ASKED_MS)
    assert.is_true(w.n1.disk.tables == w.n2.disk.tables)
  end)
end)

describe("a leader whose follower fetches the SQL tables for a snapshot", function()
  -- Returns a cluster in which n2 is cut off, the set of the kinds of notes that are dropped, and a
  -- function that lets n1 take a snapshot and returns its index.
  local function started()
    local w = world.cluster { settings = { compare_states = 0, trailing_entries = 0 } }
    w.n1:request "x"
    w:advance(500)
    for _, node in ipairs(w.nodes) do
      node:run_admin "snapshot"
      node.disk.snapshot.has_tables = true
      node.disk.tables =
        files.tables_file(node.disk.snapshot.index, "rows", node.machine.hash_value)
    end
    for _, node in ipairs(w.nodes) do
      node:restart()
    end
    w:connect_all()
    w:elect "n1"

    local dropped = { piece = true }
    function w:deliver(packet)
      if packet.kind == "state_note" and dropped[base.unpack(packet.note).tables] then
        return
      end
      return getmetatable(self).deliver(self, packet)
    end
    local function take_snapshot()
      assert.matches("^ok", w.n1:request "y")
      w:advance(30000)
      w.n1:run_admin "snapshot"
      w:advance(30000)
      return w.n1.disk.snapshot.index
    end

    w:isolate "n2"
    return w, dropped, take_snapshot
  end

  it("need not offer the snapshot again once the follower has the tables", function()
    local w <close>, dropped, take_snapshot = started()
    local offered = take_snapshot()
    w:heal "n2"
    w:advance(5000) -- The offers are two seconds apart by now.
    dropped.piece = nil
    for _ = 1, 1000 do
      if w.n2:logged "has a copy of the SQL tables" == 0 then w:advance(10) end
    end
    w:advance(20)
    assert.equal(offered, w.n2.disk.snapshot.index)
  end)

  it("keeps the log after that snapshot until the follower stops asking for it", function()
    local w <close>, dropped, take_snapshot = started()
    local offered = take_snapshot()
    w:heal "n2"
    local newest = take_snapshot()
    assert.equal(offered + 1, w.n1.host:status().first_index)
    dropped.hold = true
    take_snapshot()
    assert.is_true(w.n1.host:status().first_index > newest)
  end)
end)
