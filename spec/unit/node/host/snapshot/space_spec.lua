-- The free-space threshold (src/node/host/core/space.h).
local divergence = require "unit.node.host.divergence_support"
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

-- The state machine of these specs reports 1000 bytes of state for each command, whatever its size.
local RESERVE, LARGE_DISK = 16000, 1 << 30

-- Starts three nodes on large disks. They take no snapshots unless space is short.
local function on_large_disks()
  return world.cluster {
    disk_bytes = LARGE_DISK,
    settings = { snapshot_log_bytes = 1 << 40, disk_reserve_bytes = RESERVE },
  }
end

-- Gives a node a disk of this size, and lets the node measure it.
local function resize(w, node, bytes)
  node.disk_bytes = bytes
  w:advance(1500)
end

local function run(w, size)
  local request_id = w.n1:submit(("x"):rep(size))
  w:advance(20)
  return w.n1:reply_to(request_id)
end

local function is_below(node)
  local used, max = node.host:disk_limit()
  return used > max
end

describe("a node with a long heartbeat", function()
  it("still measures its disk every second", function()
    local w <close> = world.cluster {
      disk_bytes = LARGE_DISK,
      settings = {
        heartbeat_ms = 5000,
        election_timeout_ms = 15000,
        disk_reserve_bytes = RESERVE,
      },
    }
    resize(w, w.n1, RESERVE - 1)
    assert.is_true(is_below(w.n1))
  end)
end)

describe("a leader below its free-space threshold", function()
  it("hands over to a voter that has space", function()
    local w <close> = on_large_disks()
    resize(w, w.n2, RESERVE - 1)
    resize(w, w.n1, RESERVE - 1)
    w:advance(12000)
    assert.same(
      { "n3", { { reason = "low_space" } } },
      { w.n1.leader, w.n1:events_of "transfer" }
    )
    assert.equal("ok", (run(w, 2000)))
  end)

  it(
    "rejects large commands with the remedy, and accepts them again when it has space",
    function()
      local w <close> = on_large_disks()
      resize(w, w.n1, RESERVE - 1)
      assert.is_true(is_below(w.n1))
      local code, body = run(w, 2000)
      assert.equal("disk_full", code)
      assert.matches("free some space, or delete data", body.message)
      assert.equal("ok", (run(w, 20)))
      resize(w, w.n1, LARGE_DISK)
      assert.is_false(is_below(w.n1))
      assert.equal("ok", (run(w, 2000)))
      assert.equal(2, #w.n2.machine.commands)
    end
  )

  it("keeps no older snapshot for a follower that has stopped receiving it", function()
    local w <close> = world.cluster {
      disk_bytes = LARGE_DISK,
      settings = {
        snapshot_log_bytes = 1 << 40,
        trailing_entries = 0,
        snapshot_chunk_bytes = 100,
        snapshot_window = 1,
        disk_reserve_bytes = RESERVE,
      },
    }
    w:isolate "n3"
    support.write(w, 5)
    assert.equal("ok", (w.n1:run_admin "snapshot"))
    local first, work = w.n1.disk.snapshot.index, w.n3.work
    -- The disk stalls after the first chunks. A transfer that has not begun would change to the
    -- newer snapshot by itself.
    function w.n3.work(node)
      local incoming = node.disk.incoming
      return not (incoming and #incoming.bytes >= 200) and work(node, 1)
    end
    w:heal "n3"
    w:advance(3000)
    assert.equal(200, #w.n3.disk.incoming.bytes)
    support.write(w, 1)
    assert.equal("ok", (w.n1:run_admin "snapshot"))
    w:advance(3000)
    assert.is_not_nil(w.n1.disk.snapshots[first])
    resize(w, w.n1, RESERVE - 1)
    assert.is_nil(w.n1.disk.snapshots[first])
    w.n3.work = work
    w:advance(3000)
    assert.equal(6, #w.n3.machine.commands)
  end)

  it("takes a snapshot although a diverged node is still fetching the last one", function()
    local w <close> = on_large_disks()
    support.write(w, 1)
    assert.equal("ok", (w.n1:run_admin "snapshot"))
    local fetched = w.n1.disk.snapshot.index
    local function keep_fetching()
      for _ = 1, 10 do
        divergence.hear(w.n1, "n2", { min_index = fetched, offset = 0 })
        w:advance(300)
      end
    end
    support.write(w, 5, 10000)
    w.n1.machine.commands = {} -- only the log has grown, not the state
    keep_fetching()
    w.n1.disk_bytes = 50000 + RESERVE
    keep_fetching()
    assert.is_true(w.n1.disk.snapshot.index > fetched)
    assert.is_false(is_below(w.n1))
  end)
end)

describe("a follower below its free-space threshold", function()
  it("reports the shortage, and does not limit the leader", function()
    local w <close> = on_large_disks()
    resize(w, w.n3, RESERVE - 1)
    assert.equal("ok", (run(w, 2000)))
    assert.same({ false, true }, { is_below(w.n1), is_below(w.n3) })
  end)
end)

describe("a follower without space for the leader's snapshot", function()
  it("reports it even if the disk seems to have space, as under a quota", function()
    local w <close> = world.cluster {
      disk_bytes = LARGE_DISK,
      settings = { trailing_entries = 0, disk_reserve_bytes = RESERVE },
    }
    local function lacks_space() return w.n3.host:status().snapshot.lacks_space end
    w:isolate "n3"
    support.write(w, 5, 10000)
    assert.equal("ok", (w.n1:run_admin "snapshot"))
    w.n3.rejects_chunks = true
    w:heal "n3"
    w:advance(5000)
    assert.same({ false, true }, { is_below(w.n3), lacks_space() })
    w.n3.rejects_chunks = false
    w:advance(3000)
    assert.same({ 5, false }, { #w.n3.machine.commands, lacks_space() })
  end)

  it("reports the shortage, and catches up when it has space", function()
    local w <close> = world.cluster {
      disk_bytes = LARGE_DISK,
      settings = {
        snapshot_log_bytes = 1 << 40,
        trailing_entries = 0,
        disk_reserve_bytes = RESERVE,
      },
    }
    w:isolate "n3"
    support.write(w, 5, 10000)
    assert.equal("ok", (w.n1:run_admin "snapshot"))
    resize(w, w.n3, 2 * RESERVE)
    assert.is_false(is_below(w.n3))
    w.n3.rejects_chunks = true
    w:heal "n3"
    w:advance(5000)
    assert.same({ 0, true }, { #w.n3.machine.commands, is_below(w.n3) })
    w.n3.rejects_chunks = false
    resize(w, w.n3, LARGE_DISK)
    w:advance(3000)
    assert.same({ 5, false }, { #w.n3.machine.commands, is_below(w.n3) })
  end)
end)

describe("a node near its free-space threshold", function()
  it("takes a snapshot early, and keeps no trailing entries or history", function()
    local w <close> = on_large_disks()
    support.write(w, 50, 990)
    w:advance(1500)
    assert.same({ false, {} }, { w.n1.short_of_space, w.n1.disk.snapshots })
    resize(w, w.n1, 135000)
    assert.equal(#w.n1.disk.entries, w.n1.disk.base.index)
    assert.is_true(w.n1.short_of_space)
    assert.is_false(is_below(w.n1))
  end)
end)

describe("a snapshot that is too large for the disk", function()
  it("is abandoned before the disk is full, reported, and taken when there is space", function()
    local w <close> = on_large_disks()
    support.write(w, 5, 10000)
    resize(w, w.n1, 90000)
    assert.equal("disk_full", (w.n1:run_admin "snapshot"))
    assert.same({}, w.n1.disk.snapshots)
    assert.is_true(is_below(w.n1))
    resize(w, w.n1, 125000)
    assert.is_not_nil(next(w.n1.disk.snapshots))
    assert.is_false(is_below(w.n1))
  end)
end)

describe("a snapshot that is being written", function()
  it("does not take its node below the free-space threshold", function()
    local w <close> = on_large_disks()
    support.write(w, 5, 10000)
    assert.equal("ok", (w.n1:run_admin "snapshot"))
    resize(w, w.n1, 140000)
    support.write(w, 1)
    local work, finish = w.n1.work, nil
    function w.n1.work(node)
      if node.jobs[1] and node.jobs[1].kind == "finish" then
        finish = table.remove(node.jobs, 1)
      end
      return work(node, 1)
    end
    w.n1:admin "snapshot"
    w:advance(1500)
    assert.is_not_nil(finish)
    assert.is_false(is_below(w.n1))
  end)
end)
