-- Snapshots: when the host takes one, what it contains, and how a snapshot from the leader is
-- installed.
local base = require "native.base"
local formats = require "native.formats"
local merged = require "support.merged"
local sessions = require "native.sessions"
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local write = support.write
local SMALL = {
  snapshot_log_bytes = 2000,
  trailing_entries = 2,
  snapshot_chunk_bytes = 64,
  snapshot_window = 2,
}
local NEVER = support.NEVER
local PIECE, AHEAD, SLICE = 65536, 4, 32768

local function lone(settings) return support.lone(settings or SMALL) end

local function three(settings)
  local w = world.elected { nodes = 3, settings = settings or SMALL }
  w:settle()
  return w
end

-- Returns a short summary of all commands that the node's state machine has applied.
local function bodies(node)
  local list = {}
  for i, command in ipairs(node.machine.commands) do
    list[i] = command.body
  end
  return #list .. " commands, " .. base.hash(table.concat(list, ","))
end

local function ask(node) return node:admin "snapshot" end

local function job(node, kind)
  for at, one in ipairs(node.jobs) do
    if one.kind == kind then return one, at end
  end
end

local function jobs(node, kind)
  local list = {}
  for _, one in ipairs(node.jobs) do
    if one.kind == kind then list[#list + 1] = one end
  end
  return list
end

local function done(node, one, fields)
  node.host:snapshot_done(merged({ kind = one.kind, token = one.token }, fields))
end

-- Returns a world in which a snapshot of about 500 kB has begun, but no disk job has run, and the
-- request id.
local function large()
  local w = support.lone()
  write(w, 60, 8000)
  local request_id = w.n1:admin "snapshot"
  w.n1:iterate()
  return w, request_id
end

local function job_count(node, kind)
  local count = 0
  for _, one in ipairs(node.jobs) do
    count = count + (one.kind == kind and 1 or 0)
  end
  return count
end

describe("a snapshot", function()
  it("is taken once the log is long, and the log before it is compacted", function()
    local w <close> = lone()
    write(w, 8)
    assert.is_nil(w.n1.disk.snapshot)
    write(w, 40)
    local meta = assert(w.n1.disk.snapshot)
    local status = w.n1.host:status()
    assert.equal(meta.index, status.snapshot.index)
    assert.equal(meta.size, status.snapshot.size)
    assert.equal(#w.n1.disk.snapshots[meta.index].bytes, meta.size)
    assert.equal(meta.index - 2, w.n1.disk.base.index) -- trailing_entries
    assert.equal(meta.index - 1, status.first_index)
    assert.is_true(status.snapshot.taken >= 1)
    assert.is_false(status.snapshot.taking)
    assert.equal(meta.chain, formats.entry_decode(w.n1.disk.entries[meta.index]).chain)
  end)

  it("is not taken again until the log is as large as the last snapshot", function()
    local w <close> = lone { snapshot_log_bytes = 1, trailing_entries = 0 }
    write(w, 30, 500)
    local taken = w.n1.host:status().snapshot.taken
    local size = w.n1.host:status().snapshot.size
    assert.is_true(size > 3000 and taken < 12, taken .. " taken, the last has " .. size)
    local before = w.n1.host:status().snapshot
    assert.is_true(before.log_bytes < before.size + 1000)
  end)

  it("leaves entries for slow followers, up to trailing_entries and trailing_bytes", function()
    local w <close> =
      lone { snapshot_log_bytes = 4000, trailing_entries = 1000, trailing_bytes = 3200 }
    write(w, 60, 100)
    local kept = w.n1.disk.snapshot.index - w.n1.disk.base.index
    local bytes = 0
    for i = w.n1.disk.base.index + 1, w.n1.disk.snapshot.index do
      bytes = bytes + #w.n1.disk.entries[i]
    end
    assert.is_true(
      bytes >= 2800 and bytes <= 3600,
      ("%d entries, %d bytes"):format(kept, bytes)
    )
    assert.is_true(kept > 10)
    local v <close> =
      lone { snapshot_log_bytes = 4000, trailing_entries = 3, trailing_bytes = 3200 }
    write(v, 60, 100)
    assert.equal(3, v.n1.disk.snapshot.index - v.n1.disk.base.index)
  end)

  it("restores the same state and app after a restart, without a full replay", function()
    local w <close> = lone()
    write(w, 60)
    local applied, chain, told =
      w.n1.host:status().applied_index, w.n1.host:status().chain, bodies(w.n1)
    local before = w.n1.host:status().app
    w.n1:restart()
    assert.is_true(w.n1.host:status().snapshot.restoring)
    assert.is_false(w.n1.host:ready())
    w:elect "n1"
    w:settle()
    local status = w.n1.host:status()
    assert.is_false(status.snapshot.restoring)
    assert.equal(told, bodies(w.n1))
    assert.is_true(status.applied_index > applied)
    assert.same(before, status.app)
    assert.equal(1, w.n1.machine.load_count)
    assert.is_true(w.n1:counters().applied < 30) -- The node has not replayed the whole log.
    assert.equal(1, #w.n1.loaded)
    assert.are_not.equal(chain, status.chain) -- The new leader has appended one more entry.
  end)

  it("has the same bytes on every node at the same index", function()
    local w <close> = three()
    write(w, 60)
    local seen = 0
    for index, one in pairs(w.n1.disk.snapshots) do
      for _, id in ipairs { "n2", "n3" } do
        local other = w[id].disk.snapshots[index]
        if other then
          seen = seen + 1
          assert.equal(one.bytes, other.bytes)
          assert.same(one.meta, other.meta)
        end
      end
    end
    assert.equal(2, seen)
  end)

  it("includes sessions, so a retry after a restart is not applied again", function()
    local w <close> = lone()
    local opened = w.n1:submit(sessions.body "open", { kind = "session" })
    w:settle()
    local session = base.unpack(w.n1.replies[opened].body).session
    local first = w.n1:submit("put once", { session = session, sequence = 1 })
    w:settle()
    local told = w.n1.replies[first].body
    write(w, 60)
    w.n1:restart()
    w:elect "n1"
    local count = #w.n1.machine.commands
    local again = w.n1:submit("put once", { session = session, sequence = 1 })
    w:settle()
    assert.matches("^done 1 put once$", told)
    assert.equal(told, w.n1.replies[again].body)
    assert.equal(count, #w.n1.machine.commands)
    assert.equal(1, w.n1.host:status().sessions.open)
  end)

  it("that is being restored delays commands and queries until it is complete", function()
    local w <close> = lone()
    write(w, 60)
    w.n1:restart()
    w.n1.held = true
    w.n1:fire_timer()
    local stale = w.n1:submit("get", { kind = "query", stale = true })
    local command = w.n1:submit "put late"
    w.n1:persist()
    assert.is_nil(w.n1.replies[stale])
    assert.is_nil(w.n1.replies[command])
    w.n1.held = false
    w:settle()
    assert.matches("^answer %d+ get$", w.n1.replies[stale].body)
    assert.matches("put late$", w.n1.replies[command].body)
  end)

  it("of an app that did not load preserves the failure, but not its wording", function()
    local w <close> = world.new { nodes = 1, settings = SMALL }
    w.n1.options.bundle = "BROKEN"
    w:bootstrap()
    w:elect "n1"
    local request_id = ask(w.n1)
    w:settle()
    assert.equal("ok", w.n1.replies[request_id].code)
    local app = w.n1.host:status().app
    assert.equal("fsm.lua:1: it is broken", app.error)
    assert.is_nil((w.n1.disk.snapshots[w.n1.disk.snapshot.index].bytes:find "it is broken"))
    w.n1:restart()
    w:elect "n1"
    w:settle()
    app.error =
      "fsm.lua failed when the cluster was created, and the nodes logged the reason then"
    assert.same(app, w.n1.host:status().app)
    local command = w.n1:submit "x"
    w:settle()
    assert.equal("script_error", w.n1.replies[command].code)
  end)

  it("stops the node if it is damaged in any way", function()
    local w <close> = lone()
    write(w, 60)
    w.n1:run_admin "snapshot" -- so that no further snapshot is due after a restart
    w.n1:crash()
    local whole = w.n1.disk.snapshots[w.n1.disk.snapshot.index]
    local intact = whole.bytes
    local function ends(bytes, size)
      whole.bytes = bytes
      w.n1:start {
        durable = {
          snapshot = setmetatable({ size = size or #intact }, { __index = whole.meta }),
        },
      }
      for _ = 1, 5 do
        if not w.n1.fatal then w:settle() end
      end
      local fatal = w.n1.fatal
      w.n1:crash()
      return fatal
    end
    for key, value in pairs(whole.meta) do
      whole.meta[key] = value
    end
    assert.is_nil(ends(intact))
    for at = 1, #intact, 7 do
      local flipped = intact:sub(1, at - 1)
        .. string.char(intact:byte(at) ~ 1)
        .. intact:sub(at + 1)
      local fatal = ends(flipped)
      assert.is_truthy(fatal, "byte " .. at)
      assert.is_true(
        fatal.code == "corrupt" or fatal.code == "version",
        fatal.code .. " byte " .. at
      )
      assert.matches("^the snapshot at index %d+ cannot be restored: ", fatal.text)
    end
    assert.equal("corrupt", ends(intact:sub(1, -2), #intact - 1).code)
    assert.equal("corrupt", ends(intact .. "\0", #intact + 1).code)
    assert.equal("corrupt", ends(intact:sub(1, -2)).code)
  end)

  it("does not begin in the event loop iteration in which the state machine fails", function()
    local w <close> = support.lone()
    w.n1:submit "exhaust"
    w.n1:iterate()
    w.n1:flush()
    w.n1:admin "snapshot"
    w.n1:iterate()
    w.n1.host:snapshot_done { kind = "write", token = 1 } -- Late reports are ignored.
    w.n1.host:policy_decided(1, "")
    assert.same({ "internal", 0 }, { w.n1.fatal.code, job_count(w.n1, "begin") })
  end)

  it("leaves about trailing_bytes of a long log", function()
    local w <close> = support.lone { trailing_bytes = 65536 }
    for _, row in ipairs { { 45, 22000, 3 }, { 120, 1000, 63 } } do
      support.write(w, row[1], row[2])
      w.n1:admin "snapshot"
      w:settle()
      assert.near(row[3], #w.n1.disk.entries - w.n1.disk.base.index, 2)
    end
  end)

  it("leaves about trailing_bytes of entries that are tiny in comparison", function()
    local w <close> = support.lone { trailing_bytes = 262144 }
    support.write(w, 3000, 50)
    w.n1:admin "snapshot"
    w:settle()
    local bytes = 0
    for i = w.n1.disk.base.index + 1, #w.n1.disk.entries do
      bytes = bytes + #w.n1.disk.entries[i]
    end
    assert.near(262144, bytes, 16384)
  end)

  it("has at most four pending writes, and reports more work only if it can write", function()
    local w <close> = support.lone()
    support.write(w, 7, 60000)
    local request_id = w.n1:admin "snapshot"
    w.n1.host:iterate()
    w.n1.host:cancel(request_id) -- The snapshot continues without the request.
    for _, row in ipairs { { "write", 4 }, { "finish", 1 } } do
      for _ = 1, 20 do
        local more = w.n1.host:iterate()
        assert.equal(job_count(w.n1, row[1]) < row[2], more)
      end
      assert.equal(row[2], job_count(w.n1, row[1]))
      w.n1:work()
    end
  end)
end)

describe("a request for a snapshot", function()
  it("is handled by the asked node itself, and returns the index and the size", function()
    local w <close> = three()
    write(w, 3)
    local request_id = ask(w.n2)
    w:settle()
    local reply = w.n2.replies[request_id]
    assert.equal("ok", reply.code)
    assert.same(
      { index = w.n2.disk.snapshot.index, size = w.n2.disk.snapshot.size },
      base.unpack(reply.body)
    )
    assert.is_nil(w.n1.disk.snapshot)
    local again = ask(w.n2) -- Nothing has been applied since the first.
    w:settle()
    assert.same(reply, w.n2.replies[again])
    assert.equal(1, w.n2.host:status().snapshot.taken)
  end)

  it("waits for a snapshot that begins after the request", function()
    local w <close> = lone { snapshot_log_bytes = 1 << 30 }
    write(w, 3)
    local first = ask(w.n1)
    w.n1:iterate() -- The first snapshot begins.
    local second
    w.n1.held = true
    w.n1:submit "between"
    w.n1:persist()
    second = ask(w.n1)
    w.n1:iterate()
    w.n1.held = false
    w:settle()
    local one, two =
      base.unpack(w.n1.replies[first].body), base.unpack(w.n1.replies[second].body)
    assert.equal(one.index + 1, two.index)
    assert.equal(2, w.n1.host:status().snapshot.taken)
  end)

  it("is rejected by an uninitialized node", function()
    local w <close> = world.new { nodes = 3 }
    w.n1:start()
    local request_id = ask(w.n1)
    w:settle()
    assert.equal("unavailable", w.n1.replies[request_id].code)
  end)

  it("fails if the disk is full, and automatic snapshots resume after disk_retry_ms", function()
    local w <close> = lone()
    write(w, 3)
    for _, where in ipairs { "begin", "write", "finish" } do
      local request_id = ask(w.n1)
      w.n1:iterate()
      while w.n1.jobs[1].kind ~= where do
        w.n1:work(1)
        w.n1:iterate()
      end
      local rejected = table.remove(w.n1.jobs, 1)
      w.n1.host:snapshot_done { kind = where, token = rejected.token, code = "disk_full" }
      for i = #w.n1.jobs, 1, -1 do
        local late = w.n1.jobs[i]
        if late.token == rejected.token then table.remove(w.n1.jobs, i) end
      end
      assert.equal("disk_full", w.n1.replies[request_id].code)
      assert.is_false(w.n1.host:status().snapshot.taking)
      w:settle()
      assert.is_nil(w.n1.disk.snapshot)
    end
    write(w, 60) -- No snapshot begins before disk_retry_ms.
    assert.is_nil(w.n1.disk.snapshot)
    w:advance(600)
    write(w, 1)
    assert.is_truthy(w.n1.disk.snapshot)
  end)

  it("fails with shutting_down if the node stops, and the snapshot is abandoned", function()
    local w <close> = lone { snapshot_log_bytes = 1 << 30 }
    write(w, 60, 8000)
    local request_id = ask(w.n1)
    w.n1:iterate()
    assert.is_nil(job(w.n1, "finish")) -- The snapshot is only a few writes ahead of the disk.
    w.n1.host:stop()
    w.n1:iterate()
    assert.is_truthy(job(w.n1, "abort"))
    w:settle()
    w:advance(20000)
    assert.equal(1, w.n1.stopped)
    assert.equal("shutting_down", w.n1.replies[request_id].code)
    assert.is_nil(w.n1.disk.snapshot)
  end)
end)

describe("a leader's snapshot", function()
  -- Returns a cluster in which n3 is isolated, and needs entries that the leader has compacted.
  local function left_behind(settings)
    local w = three(settings)
    write(w, 5)
    w:isolate "n3"
    write(w, 60)
    assert.is_true(w.n1.disk.base.index > #w.n3.disk.entries)
    return w
  end

  it("brings a follower up to date that needs compacted entries", function()
    local w <close> = left_behind()
    w:heal "n3"
    for _ = 1, 50 do
      w:advance(100)
    end
    assert.equal(bodies(w.n1), bodies(w.n3))
    local leads, follows = w.n1.host:status(), w.n3.host:status()
    assert.equal(leads.applied_index, follows.applied_index)
    assert.equal(leads.chain, follows.chain)
    assert.equal(leads.state_hash, follows.state_hash)
    assert.is_true(w.n3.disk.base.index > 0)
    assert.equal(1, w.n3.machine.restored_at and 1)
    assert.equal(2, #w.n3.loaded)
    write(w, 5)
    w:advance(150)
    assert.equal(bodies(w.n1), bodies(w.n3))
    w.n3:restart()
    w:connect_all()
    for _ = 1, 20 do
      w:advance(100)
    end
    assert.equal(bodies(w.n1), bodies(w.n3))
    assert.equal(w.n1.host:status().chain, w.n3.host:status().chain)
  end)

  it("ends a deposed leader's command that it covers with an error", function()
    local w <close> = three()
    write(w, 5)
    w:isolate "n1"
    local plain = w.n1:submit "lost"
    local opened = w.n2
    w.n1:iterate()
    w.n1:flush()
    w:elect "n2"
    write(w, 60, 20, opened)
    w:heal "n1"
    for _ = 1, 50 do
      w:advance(100)
    end
    assert.equal(bodies(w.n2), bodies(w.n1))
    local reply = w.n1.replies[plain]
    assert.is_truthy(reply)
    assert.is_true(reply.code == "timeout" or reply.code == "unavailable", reply.code)
  end)

  it("replaces a snapshot that the follower is taking itself", function()
    local w <close> = left_behind {
      snapshot_log_bytes = 2000,
      trailing_entries = 2,
      snapshot_chunk_bytes = 4096,
      snapshot_window = 2,
    }
    w.n3.held = true
    local request_id = ask(w.n3)
    w.n3:iterate()
    assert.is_true(w.n3.host:status().snapshot.taking)
    w:heal "n3"
    for _ = 1, 50 do
      w:advance(100)
      w.n3:flush()
      w.n3:iterate()
      if job(w.n3, "install") then break end
      local received = job(w.n3, "receive")
      if received then w.n3:work(#w.n3.jobs) end
    end
    w.n3.held = false
    for _ = 1, 20 do
      w:advance(100)
    end
    assert.equal(bodies(w.n1), bodies(w.n3))
    assert.is_truthy(w.n3.replies[request_id])
  end)

  it("is sent again if the follower's disk is full", function()
    local w <close> = left_behind()
    w.n3.held = true
    w:heal "n3"
    local rejected = 0
    for _ = 1, 60 do
      w:advance(100)
      w.n3:flush()
      while #w.n3.jobs > 0 and rejected < 3 do
        local one = table.remove(w.n3.jobs, 1)
        if one.kind == "receive" then
          rejected = rejected + 1
          w.n3.host:snapshot_done { kind = "receive", token = one.token, code = "disk_full" }
        end
      end
      w.n3.held = rejected < 3
    end
    assert.equal(3, rejected)
    assert.equal(bodies(w.n1), bodies(w.n3))
  end)
end)

describe("a snapshot being taken", function()
  it("is never more than four writes ahead of the disk", function()
    local w <close> = large()
    assert.equal(AHEAD, #jobs(w.n1, "write"))
    w.n1:iterate()
    assert.equal(AHEAD, #jobs(w.n1, "write"))
    w.n1:work(2) -- The snapshot has begun, and its first piece is written.
    assert.equal(AHEAD - 1, #jobs(w.n1, "write"))
    w.n1:iterate()
    assert.equal(AHEAD, #jobs(w.n1, "write"))
    assert.equal(0, #jobs(w.n1, "finish"))
    w:settle()
    assert.is_true(w.n1.disk.snapshot.size > 480000)
    w.n1:restart()
    w:settle()
    assert.equal(60, #w.n1.machine.commands)
  end)

  it("is written in pieces of at least 64 KiB", function()
    local w <close> = large()
    for _, one in ipairs(jobs(w.n1, "write")) do
      assert.is_true(#one.bytes >= PIECE and #one.bytes < PIECE + 2 * SLICE, #one.bytes)
    end
  end)

  it("begins at exactly snapshot_log_bytes", function()
    local before
    do
      local w <close> = support.lone()
      write(w, 10)
      before = w.n1.host:status().snapshot.log_bytes
    end
    for add = 0, 1 do
      local w <close> = support.lone { snapshot_log_bytes = before + add }
      write(w, 10)
      assert.equal(add == 0, w.n1.disk.snapshot ~= nil)
    end
  end)

  it("does not begin before the app is installed", function()
    local w <close> = world.new { nodes = 1, settings = { snapshot_log_bytes = 1 } }
    w.n1:start()
    for _ = 1, 20 do
      w.n1:fire_timer()
      w.n1:persist()
    end
    assert.equal(1, #jobs(w.n1, "begin"))
    assert.is_true(jobs(w.n1, "begin")[1].meta.index >= 2)
  end)

  it("is retried exactly disk_retry_ms after the disk was full", function()
    local w <close> = support.lone { snapshot_log_bytes = 500, disk_retry_ms = 300 }
    w.n1.held = true
    for i = 1, 10 do
      w.n1:submit("put " .. i .. ("x"):rep(60))
      w.n1:persist()
      if #jobs(w.n1, "begin") > 0 then break end
    end
    local rejected = jobs(w.n1, "begin")[1]
    local from = w.now
    done(w.n1, rejected, { code = "disk_full" })
    w.n1.jobs = {}
    w.now = from + 299999
    w.n1:iterate()
    assert.equal(0, #w.n1.jobs)
    w.now = from + 300000
    w.n1:iterate()
    assert.equal(1, #jobs(w.n1, "begin"))
    assert.equal(1, w.n1:logged "no space for a snapshot")
  end)

  it("ignores reports about an earlier snapshot that was abandoned", function()
    local w <close> = large()
    local old = jobs(w.n1, "write")
    done(w.n1, jobs(w.n1, "begin")[1], { code = "unavailable" })
    w.n1.jobs = {}
    w.n1:admin "snapshot"
    w.n1:iterate()
    assert.equal(AHEAD, #jobs(w.n1, "write"))
    for _, one in ipairs(old) do
      done(w.n1, one)
    end
    done(w.n1, { kind = "finish", token = old[1].token }, { offset = 5 })
    w.n1:iterate()
    assert.equal(AHEAD, #jobs(w.n1, "write"))
    assert.equal(0, w.n1.host:status().snapshot.taken)
    w:settle()
    assert.equal(1, w.n1.host:status().snapshot.taken)
    done(w.n1, old[1]) -- They are also ignored when no snapshot is being taken.
    done(w.n1, { kind = "finish", token = 0 }, { offset = 5 })
    assert.equal(1, w.n1.host:status().snapshot.taken)
  end)

  it("fails with a message that gives the reason", function()
    local w, request_id = large()
    done(w.n1, jobs(w.n1, "begin")[1], { code = "unavailable" })
    local code, body = w.n1:reply_to(request_id)
    assert.equal("unavailable", code)
    assert.matches("too many snapshots", body.message)
    local again = w.n1:admin "snapshot"
    w.n1.jobs = {}
    w.n1:iterate()
    done(w.n1, jobs(w.n1, "begin")[1], { code = "disk_full" })
    code, body = w.n1:reply_to(again)
    assert.equal("disk_full", code)
    assert.is_nil((body.message:find "too many"))
    w.n1:crash()
  end)

  it("stops the node if any snapshot job fails with an I/O error", function()
    for _, kind in ipairs { "begin", "write", "finish", "read", "receive", "install" } do
      local w = large()
      done(w.n1, { kind = kind, token = 77 }, { code = "io_error", text = "it broke" })
      assert.same({ code = "io_error", text = "it broke" }, w.n1.fatal)
      w.n1:crash()
    end
  end)

  it("can be abandoned in the sessions or in the app's state, and taken again", function()
    local w <close> = support.lone()
    local session, sequence = sessions.key "a key"
    w.n1:submit("put keyed", { kind = "keyed", session = session, sequence = sequence })
    w:settle()
    for i = 1, 40 do
      session, sequence = sessions.key("key " .. i)
      w.n1.on_apply = function() return ("r"):rep(8000) end
      w.n1:submit("put", { kind = "keyed", session = session, sequence = sequence })
      w:settle()
    end
    w.n1.on_apply = nil
    write(w, 60, 8000)
    for stage = 0, 8 do
      w.n1:admin "snapshot"
      w.n1:iterate()
      for _ = 1, stage do
        done(w.n1, table.remove(w.n1.jobs, 2))
        w.n1:iterate()
      end
      done(w.n1, jobs(w.n1, "write")[1], { code = "disk_full" })
      assert.is_true(#jobs(w.n1, "abort") == 1 or #jobs(w.n1, "finish") == 1)
      w.n1.jobs = {}
    end
    w.n1:run_admin "snapshot"
    local open = w.n1.host:status().sessions
    w.n1:restart()
    w:elect "n1"
    assert.same(open, w.n1.host:status().sessions)
    assert.equal(41, open.keys)
    session, sequence = sessions.key "key 7"
    local request_id =
      w.n1:submit("put", { kind = "keyed", session = session, sequence = sequence })
    w:settle()
    assert.equal(("r"):rep(8000), w.n1.replies[request_id].body)
  end)

  it("is started only by a well-formed, local admin request", function()
    local w <close> = world.cluster { nodes = 3, settings = NEVER }
    local asked = base.pack { "snapshot", base.object {} }
    local command = w.n2:submit(asked)
    w:settle()
    assert.equal("ok", w.n2.replies[command].code)
    for body, code in pairs {
      [base.pack { "snapshot" }] = "bad_request",
      [base.pack { "snapshots", base.object {} }] = "no_such_command",
      [base.pack { 7, base.object {} }] = "bad_request",
      [base.pack "snapshot"] = "bad_request",
      [base.pack { "snapshot", base.object {}, 1 }] = "bad_request",
    } do
      local request_id = w.n2:submit(body, { kind = "admin" })
      w:settle()
      assert.equal(code, w.n2.replies[request_id].code)
    end
    w.n1.host:forwarded(w.n2:identity(), 4711, { kind = "admin", body = asked })
    w.n1:iterate()
    local reply =
      w:take(function(p) return p.kind == "forward_reply" and p.request_id == 4711 end)[1]
    assert.equal("no_such_command", reply.code)
    for _, node in ipairs(w.nodes) do
      assert.is_nil(node.disk.snapshot)
    end
  end)

  it("waits for a restore to finish, and is rejected before any entry is applied", function()
    local w <close> = support.lone()
    write(w, 10)
    w.n1:run_admin "snapshot"
    write(w, 3)
    w.n1:restart()
    w.n1.held = true
    local request_id = w.n1:admin "snapshot"
    w.n1:iterate()
    assert.is_nil(w.n1:reply_to(request_id))
    assert.equal(0, #jobs(w.n1, "begin"))
    w.n1.held = false
    w:settle()
    assert.equal("ok", (w.n1:reply_to(request_id)))
    local v <close> = world.new { nodes = 3 }
    v:bootstrap()
    local early = v.n1:admin "snapshot"
    v.n1:iterate()
    assert.equal("unavailable", (v.n1:reply_to(early)))
  end)

  it("reports nothing to the Raft core once that is shut down", function()
    local w <close> = support.lone()
    write(w, 3)
    w.n1.held = true
    w.n1:submit "under way"
    w.n1:iterate()
    w.n1.host:stop()
    w.n1:iterate()
    w.now = w.now + 6000000
    w.n1.host:timer()
    w.n1:iterate()
    assert.equal(0, w.n1.stopped) -- A write is still pending.
    local steps = w.n1:counters().steps
    done(w.n1, { kind = "read", token = 5 }, { bytes = "x" })
    done(w.n1, { kind = "receive", token = 5 }, { offset = 1 })
    assert.equal(steps, w.n1:counters().steps)
    assert.is_nil(w.n1.fatal)
  end)
end)

describe("a follower that installs a snapshot", function()
  -- n3 has received the leader's snapshot; its next job installs it.
  local function installing()
    local w = world.new { nodes = 3, settings = support.NEVER }
    w.n3.options.apply_slice_us = 1000
    w:bootstrap():elect "n1"
    support.write(w, 1)
    w:advance(150)
    w:isolate "n3"
    support.write(w, 29, 8000)
    w.n1:admin "snapshot"
    w:settle()
    w:heal "n3"
    w.n3.held = true
    for _ = 1, 20 do
      w:advance(100)
      if job_count(w.n3, "install") > 0 then return w end
      w.n3:work(1)
    end
    error "no snapshot arrives"
  end

  it("neither takes a snapshot nor answers a request for one until it has finished", function()
    local w <close> = installing()
    local request_id = w.n3:admin "snapshot"
    repeat
      w.n3:iterate()
      assert.same({ 0 }, { job_count(w.n3, "begin"), w.n3:answer(request_id) })
      w.n3:work(1)
      local status = w.n3.host:status()
      assert.equal(status.snapshot.restoring and 0 or 30000, status.state_bytes)
    until not status.snapshot.restoring
    w.n3:iterate()
    assert.equal("ok", (w.n3:reply_to(request_id)))
  end)

  it("delays the queries left from an earlier iteration until it has finished", function()
    local w <close> = installing()
    w.n3.on_query = function() w:pass(1) end
    w.n3:query("first", { stale = true })
    local request_id = w.n3:query("second", { stale = true })
    w.n3.host:iterate()
    while w.n3:work(1) do
      w.n3:iterate()
    end
    assert.equal("ok answer 30 second", w.n3:answer(request_id))
  end)
end)
