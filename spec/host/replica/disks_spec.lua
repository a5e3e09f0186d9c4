-- The disk plan: what becomes of a snapshot that was received in part, and of commands that wait
-- for space.
local divergence = require "host.divergence_support"
local files = require "host.world_files"
local support = require "host.snapshot_support"
local world = require "host.world"

describe("a snapshot that was received in part", function()
  -- n3 has received a part that is larger than an idle node may keep, and is then cut off.
  local function interrupted()
    local w = world.cluster {
      disk_bytes = 1 << 30,
      settings = {
        snapshot_log_bytes = 1 << 40,
        trailing_entries = 0,
        snapshot_chunk_bytes = 1000,
        snapshot_window = 1,
        history_bytes = 0,
      },
    }
    w:isolate "n3"
    support.write(w, 5, 10000)
    assert.equal("ok", (w.n1:run_admin "snapshot"))
    local deliver = w.deliver
    function w.deliver(_, packet)
      if w.n3.disk.incoming and #w.n3.disk.incoming.bytes >= 30000 then w:isolate "n3" end
      deliver(w, packet)
    end
    w:heal "n3"
    w:advance(500)
    w.deliver = nil
    assert.equal(30000, #w.n3.disk.incoming.bytes)
    return w
  end

  it("is kept by an idle node that still needs it, so that the transfer can resume", function()
    local w <close> = interrupted()
    w:advance(20000)
    assert.equal(30000, w.n3.disk.incoming and #w.n3.disk.incoming.bytes)
    w:heal "n3"
    w:advance(5000)
    assert.equal(5, #w.n3.machine.commands)
  end)

  it("is deleted when the log has no room", function()
    local w <close> = interrupted()
    w.n3.disk_bytes = 30000
    w:advance(20000)
    assert.is_nil(w.n3.disk.incoming)
  end)
end)

describe("a command that waits for disk space", function()
  -- The command does not fit beside the reserve of n1.
  local function waiting(options)
    local w = world.cluster { disk_bytes = 1 << 30 }
    w.n1.disk_bytes = 100000
    w:advance(1500)
    local request_id = w.n1:submit(("x"):rep(60000), options and options(w))
    w:settle()
    assert.is_nil(w.n1:answer(request_id))
    return w, request_id
  end

  it("is told the reason at its deadline", function()
    local w <close>, request_id = waiting(function() return { timeout_ms = 500 } end)
    w:advance(600)
    local code, body = w.n1:reply_to(request_id)
    assert.equal("unavailable", code)
    assert.matches("disk space", body.message)
  end)

  it("goes to the next leader", function()
    local w <close>, request_id = waiting()
    w.n1:admin("transfer", { id = "n2" })
    w:advance(500)
    assert.is_true(w.n2.host:is_leader())
    assert.equal(1, #w.n2.machine.commands)
    assert.matches("^ok", w.n1:answer(request_id))
  end)

  it("is refused in the next term if it has a fence", function()
    local w <close>, request_id = waiting(function(w) return { term = w.n1.term } end)
    w.n1:admin("transfer", { id = "n2" })
    w:advance(500)
    assert.equal("not_leader", w.n1:answer(request_id))
    assert.equal(0, #w.n2.machine.commands)
  end)
end)

describe("a requested snapshot that does not fit", function()
  -- Asks for a snapshot after n1 has found its disk full. The disk has `disk_bytes` from then on.
  local function outcome(disk_bytes)
    local w <close> = world.cluster { disk_bytes = 1 << 30 }
    support.write(w, 5, 10000)
    w.n1.disk_bytes = 60000
    w:advance(1500)
    local request_id = w.n1:admin("snapshot", {})
    w:settle()
    w.n1.disk_bytes = disk_bytes
    w:advance(3000)
    return (w.n1:reply_to(request_id))
  end

  it("waits for space that is being freed", function() assert.equal("ok", outcome(1 << 30)) end)
  it("is refused if no space comes", function() assert.equal("disk_full", outcome(60000)) end)
end)

describe("a leader with a small disk", function()
  it("keeps its disk from filling while a diverged node fetches its snapshot", function()
    local w <close> = world.cluster { disk_bytes = 1 << 30, settings = support.NEVER }
    w.n1.disk_bytes = 100000
    support.write(w, 1)
    w.n1:run_admin "snapshot"
    w:advance(1500)
    local fetched = w.n1.disk.snapshot.index
    for _ = 1, 100 do -- twice the size of the disk
      divergence.hear(w.n1, "n2", { min_index = fetched, offset = 0 })
      w.n1.machine.commands = {} -- only the log grows, not the state
      w.n1:submit(("x"):rep(2000), { timeout_ms = 60000 })
      w:advance(200)
      assert.is_true(files.measure(w.n1.disk, {}, w.n1.disk_bytes).free > 0, "the disk is full")
    end
    assert.is_true(w.n1.disk.snapshot.index > fetched)
  end)
end)

describe("a follower with a small disk", function()
  it(
    "keeps space for the snapshot of the entries that it has stored and not applied",
    function()
      local w <close> = world.cluster { disk_bytes = 1 << 30 }
      w.n3.disk_bytes = 100000
      w:advance(1500)
      w.n1:submit "long"
      w:advance(150)
      w.n1.host:background_done()
      w.n2.host:background_done()
      for _ = 1, 80 do
        support.write(w, 1, 990)
        w:advance(20)
      end
      assert.same({ 81, 0 }, { #w.n1.machine.commands, #w.n3.machine.commands })
      w:isolate "n3"
      w.n3.host:background_done()
      w:advance(5000)
      assert.equal(#w.n3.disk.entries, w.n3.disk.snapshot and w.n3.disk.snapshot.index)
    end
  )
end)

describe("a node with a large disk", function()
  it("takes a snapshot before its log outgrows the smallest disk of a voter", function()
    local w <close> =
      world.cluster { disk_bytes = 1 << 30, settings = { snapshot_log_bytes = 1 << 40 } }
    w.n3.disk_bytes = 100000
    w:advance(1500)
    support.write(w, 4, 10000)
    w:advance(100)
    assert.is_nil(next(w.n1.disk.snapshots))
    support.write(w, 1, 10000)
    w:advance(100)
    assert.is_not_nil(next(w.n1.disk.snapshots))
  end)
end)

describe("a node whose next snapshot does not fit beside its log", function()
  it(
    "reports that it needs a larger disk, and takes the snapshot when it has got what it asks for",
    function()
      local w <close> = world.cluster { disk_bytes = 1 << 30 }
      support.write(w, 5, 10000)
      w.n3.disk_bytes = 60000
      for _ = 1, 5 do
        w:advance(3000)
        if next(w.n3.disk.snapshots) then break end
        local needed, size = w.n3.host:disk_limit()
        assert.is_true(
          needed > size,
          ("the node asks for %d bytes, and has %d"):format(needed, size)
        )
        w.n3.disk_bytes = needed
      end
      assert.is_true(w.n3.disk_bytes > 60000)
      assert.is_not_nil(next(w.n3.disk.snapshots))
    end
  )
end)

describe("a requested snapshot on a disk that holds only two", function()
  it("waits until the older one is deleted, however long the disk takes", function()
    local w <close> =
      world.elected { nodes = 1, disk_bytes = 1 << 30, settings = support.NEVER }
    support.write(w, 10, 10000)
    assert.equal("ok", (w.n1:run_admin "snapshot"))
    w.n1.disk_bytes = 260000
    support.write(w, 1)
    w:advance(2000)
    local work, slow, withheld = w.n1.work, "finish", {}
    function w.n1.work(node)
      for i = #node.jobs, 1, -1 do
        if slow == "all" or node.jobs[i].kind == slow then
          table.insert(withheld, 1, table.remove(node.jobs, i))
        end
      end
      return work(node)
    end
    local function release()
      w.n1.jobs = table.move(w.n1.jobs, 1, #w.n1.jobs, #withheld + 1, withheld)
      withheld = {}
      work(w.n1)
    end

    local first = w.n1:admin "snapshot"
    support.write(w, 1)
    local second = w.n1:admin "snapshot"
    w:advance(5000)
    slow = "all"
    release()
    w:advance(5000)
    assert.equal("ok", (w.n1:reply_to(first)))
    slow = nil
    release()
    w:advance(5000)
    assert.equal("ok", (w.n1:reply_to(second)))
  end)
end)
