-- Tests individual RESTORE entries: which are valid, which end the restore, and which stop the
-- node.
local base = require "native.base"
local formats = require "native.formats"
local merged = require "support.merged"
local state = require "native.state"
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local NEVER, lone, write = support.NEVER, support.lone, support.write
local RESTORE = 8
local ABOVE = "\xcf\xff\xff\xff\xff\xff\xff\xff\xfe" -- 2^64 - 2

local function cluster(options)
  options = options or {}
  local w = world.new { nodes = options.nodes or 1, settings = options.settings or NEVER }
  for _, node in ipairs(w.nodes) do
    node.options.bundle = options.bundle
  end
  w:bootstrap()
  w:elect "n1"
  w:settle()
  return w
end

-- Returns a backup of n1's state, as { meta, bytes }.
local function backup_of(w)
  w.n1:run_admin "snapshot"
  local found = w.n1.disk.snapshots[w.n1.disk.snapshot.index]
  return { meta = found.meta, bytes = found.bytes }
end

-- Returns a backup of a cluster that has applied `count` commands.
local function backup(count, options)
  local from <close> = cluster(options)
  write(from, count)
  return backup_of(from)
end

local function with_meta(intact, changes)
  local meta = merged(intact.meta, changes)
  return { meta = meta, bytes = changes.bytes or intact.bytes }
end

-- Returns a copy of the backup whose system tree was changed by edit(root), with matching size and
-- hash.
local function with_system(intact, edit)
  local restore, tree = state.restore(), state.new()
  local _, used = restore:feed(intact.bytes)
  assert(restore:finish(intact.meta.system_hash, tree))
  tree:begin()
  edit(tree:root())
  tree:commit()
  local bytes = tree:encode() .. intact.bytes:sub(used + 1)
  return with_meta(intact, { bytes = bytes, size = #bytes, system_hash = tree:hash() })
end

-- Returns a copy of the backup whose sessions are replaced by the tree that edit(root) builds.
local function with_sessions(intact, edit)
  local first, second, tree = state.restore(), state.restore(), state.new()
  local _, system_size = first:feed(intact.bytes)
  local _, sessions_size = second:feed(intact.bytes:sub(system_size + 1))
  tree:begin()
  edit(tree:root())
  tree:commit()
  local changed = with_system(intact, function(root) root:put("sessions", tree:hash()) end)
  local bytes = changed.bytes:sub(1, -(#intact.bytes - system_size) - 1)
    .. tree:encode()
    .. intact.bytes:sub(system_size + sessions_size + 1)
  return with_meta(changed, { bytes = bytes, size = #bytes })
end

-- Submits a restore step with these encoded arguments to n1. Returns the reply's code and body.
local function raw(w, bytes)
  local request_id =
    w.n1:submit("\x92" .. base.pack "restore" .. bytes, { kind = "admin", timeout_ms = 60000 })
  w:settle()
  return w.n1:reply_to(request_id)
end

local function step(w, ...) return raw(w, base.pack { ... }) end

local function begin(w, what, nonce)
  local code, body = step(w, "begin", nonce or 7, 1, formats.meta_encode(what.meta))
  assert.equal("ok", code)
  return body.id
end

-- Runs all steps of a restore. Returns the code and body of the last reply.
local function restore(w, what)
  local id = begin(w, what)
  local code, body = step(w, "chunk", id, 0, what.bytes)
  if code ~= "ok" then return code, body end
  return step(w, "commit", id)
end

local function staged(w) return w.n1.host:status().snapshot.staged end

-- Appends a RESTORE entry to the disk of n1, which must be down.
local function append(w, payload) w.n1:plant { type = RESTORE, payload = payload } end

-- Returns a single node that has found these payloads in its log and applied them.
local function finds(...)
  local w = lone()
  write(w, 1)
  w.n1:crash()
  for _, payload in ipairs { ... } do
    append(w, payload)
  end
  w.n1:start()
  support.until_fatal(w)
  return w
end

describe("a step of a restore", function()
  it("is rejected without being proposed if it is malformed", function()
    local w <close> = lone()
    write(w, 1)
    local meta = formats.meta_encode(backup_of(w).meta)
    local last = w.n1.host:status().last_index
    local function rejected(bytes, what)
      local code, body = raw(w, bytes)
      assert.equal("bad_request", code, what)
      assert.matches("a restore is asked for as", body.message, 1, true)
    end
    for i, arguments in ipairs {
      {},
      { "abort" },
      { "abort", 1, 0, "x" },
      { "commit", 1, 0, "x" },
      { "commit", 1, 2 },
      { "chunk", 1 },
      { "begin", 1 },
      { "begin", 1, 1 },
      { "abort", "x" },
      { "abort", -1 },
      { "commit", 1.0 },
      { "chunk", 1, "0", "x" },
      { "chunk", 1, -1, "x" },
      { "chunk", 1, true, "x" },
      { "chunk", 1, 0.0, "x" },
      { "chunk", 1, 0, {} },
      { "begin", 1, "1", meta },
      { "begin", 1, 1.0, meta },
      { "begin", 1, false, meta },
      { "begin", 1, 1, 7 },
      { "stop", 1 },
      { "", 1 },
      { 7, 1 },
    } do
      rejected(base.pack(arguments), "no " .. i)
    end
    rejected(base.pack "abort")
    rejected(base.pack(base.object { abort = 1 }))
    rejected("\x94" .. base.pack "chunk" .. base.pack(1) .. ABOVE .. base.pack "x")
    assert.equal(last, w.n1.host:status().last_index)
  end)

  it("accepts any nonce, and a cluster id as a signed or an unsigned integer", function()
    local w <close> = lone()
    write(w, 1)
    local meta = base.pack(formats.meta_encode(backup_of(w).meta))
    local function begun(nonce, from)
      local code, body = raw(w, "\x94" .. base.pack "begin" .. nonce .. from .. meta)
      assert.equal("ok", code)
      local entry = formats.entry_decode(w.n1.disk.entries[body.id])
      assert.equal("ok", (step(w, "abort", body.id)))
      return entry.payload
    end
    local head = "\x94" .. base.pack "begin"
    assert.equal(head .. base.pack(7) .. base.pack(-2) .. meta, begun(base.pack(7), ABOVE))
    assert.equal(
      head .. base.pack(7) .. base.pack(-2) .. meta,
      begun(base.pack(7), base.pack(-2))
    )
    assert.equal(
      head .. base.pack(7) .. base.pack(0) .. meta,
      begun(base.pack(7), base.pack(0))
    )
    assert.equal(
      head .. base.pack(0) .. base.pack(5) .. meta,
      begun(base.pack(0), base.pack(5))
    )
    assert.equal(head .. ABOVE .. base.pack(5) .. meta, begun(ABOVE, base.pack(5)))
  end)

  it("that is malformed in the log stops the node with a version error", function()
    local payloads = {
      base.pack { "abort", 1 } .. "x",
      base.pack { "abort" },
      base.pack { "commit", 1, 0, "x" },
      base.pack { "abort", "x" },
      base.pack { "chunk", 1, -1, "x" },
      base.pack { "chunk", 1, 0 },
      base.pack { "chunk", 1, 0, "x" }:sub(1, -2),
      base.pack { "chunk", 1, 0, 5 },
      base.pack(base.object { abort = 1 }),
      base.pack "abort",
      "",
      "\xc1",
      base.pack { "chunk", 1 },
      "\x94" .. base.pack "chunk" .. base.pack(1),
    }
    for i, payload in ipairs(payloads) do
      local w <close> = finds(payload)
      assert.equal("version", w.n1.fatal and w.n1.fatal.code, "no " .. i)
      assert.matches("is a restore of a kind", w.n1.fatal.text)
    end
  end)

  it("that names no running restore changes nothing", function()
    local w <close> = lone()
    write(w, 2)
    for _, arguments in ipairs {
      { "chunk", 0, 0, "x" },
      { "commit", 0 },
      { "abort", 0 },
      { "chunk", 9, 0, "x" },
      { "commit", 9 },
      { "abort", 9 },
    } do
      local code, body = raw(w, base.pack(arguments))
      assert.equal("not_found", code, arguments[1])
      assert.matches("no such restore is under way", body.message)
    end
    assert.equal("ok", (restore(w, backup_of(w))))
    assert.equal("not_found", (step(w, "commit", 0)))
    assert.equal(2, #w.n1.machine.commands)
  end)

  it("aborts the restore that it names, or the running one if the id is 0", function()
    local w <close> = lone()
    write(w, 1)
    local what = backup_of(w)
    for _, named in ipairs { true, false } do
      local id = begin(w, what)
      step(w, "chunk", id, 0, what.bytes)
      local code, body = step(w, "abort", named and id or 0)
      assert.same({ "ok", { id = id } }, { code, body })
      assert.equal(0, staged(w))
      assert.is_nil(w.n1.machine.staged)
    end
    assert.equal(2, w.n1:logged "is given up$")
  end)

  it("cannot begin a second restore, even if the first one has the nonce 0", function()
    local w <close> = lone()
    write(w, 1)
    local meta = formats.meta_encode(backup_of(w).meta)
    assert.equal("ok", (step(w, "begin", 0, 1, meta)))
    assert.equal("conflict", (step(w, "begin", 1, 1, meta)))
    assert.equal("ok", (step(w, "begin", 0, 1, meta)))
  end)
end)

describe("a log entry that begins a restore", function()
  local meta = formats.meta_encode(backup(1).meta)

  it("stops the node if only a newer program can read its metadata", function()
    local w <close> = finds(base.pack { "begin", 7, 1, "\2" .. meta:sub(2) })
    assert.equal("version", w.n1.fatal.code)
  end)

  it("is rejected, and the node continues, if its metadata is damaged", function()
    local w <close> = finds(base.pack { "begin", 7, 1, meta:sub(1, -2) .. "?" })
    assert.is_nil(w.n1.fatal)
    assert.equal(0, w.n1:logged "is being restored")
    assert.equal("not_found", (step(w, "abort", 0)))
    assert.equal("ok", (restore(w, backup(3))))
    assert.equal(3, #w.n1.machine.commands)
  end)
end)

describe("the restore timeout", function()
  it("ends a restore after exactly two minutes without data", function()
    local w <close> = lone()
    begin(w, backup(1))
    for i, ms in ipairs { 119999, 1 } do
      w:pass(ms)
      write(w, 1)
      assert.equal(i - 1, w.n1:logged "ends the restore")
    end
  end)

  it("ends a restore also in an idle cluster, so that backups work again", function()
    local w <close> = lone()
    begin(w, backup(1))
    local last = #w.n1.disk.entries
    w:advance(119000)
    assert.equal("unavailable", (w.n1:run_admin "snapshot"))
    w:advance(2000)
    assert.equal("ok", (w.n1:run_admin "snapshot"))
    assert.equal(last + 1, #w.n1.disk.entries)
  end)

  it("has no effect when no restore is running", function()
    local w <close> = lone()
    write(w, 1)
    w:pass(600000)
    write(w, 1)
    w:pass(600000)
    write(w, 1)
    assert.equal(0, w.n1:logged "ends the restore")
  end)
end)

describe("a backup that is being restored", function()
  local intact = backup(3)

  it("supplies its settings only to a cluster without an app, also after a restart", function()
    for bundle, window in pairs { BUNDLE = 77, [""] = 55 } do
      local w <close> = cluster { bundle = bundle, settings = { session_window = 77 } }
      assert.equal("ok", (restore(w, backup(1, { settings = { session_window = 55 } }))))
      backup_of(w)
      w.n1:crash()
      w.n1:start()
      w:settle()
      assert.same({ window }, { w.n1.settings.session_window, w.n1.fatal })
    end
  end)

  it("never supplies the policy's settings or its pause, also after a restart", function()
    local theirs = backup(1, { settings = { policy_dead_ms = 55, policy_paused = 1 } })
    for _, bundle in ipairs { "BUNDLE", "" } do
      local w <close> = cluster { bundle = bundle, settings = { policy_dead_ms = 77 } }
      assert.equal("ok", (restore(w, theirs)))
      backup_of(w)
      w.n1:restart { settings = { policy_dead_ms = 99 } }
      w:settle()
      assert.same({ 77, 0 }, { w.n1.settings.policy_dead_ms, w.n1.settings.policy_paused })
    end
  end)

  local function rejected(w, what, why)
    local code, body = restore(w, what)
    assert.equal("bad_request", code)
    assert.matches(why, body.message, 1, true)
    assert.equal(0, staged(w))
    assert.is_nil(w.n1.machine.staged)
    assert.is_nil(w.n1.fatal)
    assert.equal("not_found", (step(w, "abort", 0)))
  end

  it("is rejected if it has bytes after its declared size or its last tree", function()
    local w <close> = lone()
    for _, size in ipairs { #intact.bytes - 1, 50, 0 } do
      rejected(w, with_meta(intact, { size = size }), "there are bytes after its end")
    end
    rejected(
      w,
      with_meta(intact, { size = #intact.bytes + 1, bytes = intact.bytes .. "x" }),
      "bytes after its last tree"
    )
  end)

  it("cannot be committed until its last byte and its last tree have arrived", function()
    local w <close> = lone()
    local max = #intact.bytes - 1
    local id = begin(w, intact)
    assert.equal("ok", (step(w, "chunk", id, 0, intact.bytes:sub(1, max))))
    local code, body = step(w, "commit", id)
    assert.equal("conflict", code)
    assert.matches("only " .. max .. " of its " .. max + 1 .. " bytes", body.message, 1, true)
    assert.equal(max, staged(w)) -- The restore is still waiting for data.
    assert.equal("ok", (step(w, "abort", id)))
    -- This offset is within the app's state, which has three commands of at least 26 bytes.
    local state_at = #intact.bytes - 20
    for _, size in ipairs { 0, 30, state_at } do
      local what = with_meta(intact, { size = size, bytes = intact.bytes:sub(1, size) })
      rejected(w, what, size == state_at and "cannot be restored" or "it ends in the middle")
    end
  end)

  it("is rejected if any of its trees is invalid or does not match its hash", function()
    local w <close> = lone()
    rejected(
      w,
      with_meta(intact, { system_hash = intact.meta.system_hash + 1 }),
      "computes a different hash"
    )
    rejected(
      w,
      with_system(intact, function(root) root:put("sessions", 5) end),
      "computes a different hash"
    )
    rejected(
      w,
      with_system(intact, function(root) root:put("chain", nil) end),
      "cannot be restored"
    )
    rejected(
      w,
      with_sessions(intact, function(root) root:put("version", 1) end),
      "cannot be restored"
    )
    rejected(
      w,
      with_meta(intact, { state_hash = intact.meta.state_hash + 1 }),
      "cannot be restored"
    )
    assert.equal("ok", (restore(w, intact)))
  end)

  it("stops the node if its sessions are from a newer program", function()
    local function edit(what)
      return with_sessions(what, function(root) root:put("version", 99) end)
    end
    local w <close> = lone()
    local request_id = w.n1:submit(
      base.pack { "restore", { "begin", 7, 1, formats.meta_encode(edit(intact).meta) } },
      { kind = "admin" }
    )
    w:settle()
    local _, body = w.n1:reply_to(request_id)
    w.n1:submit(
      base.pack { "restore", { "chunk", body.id, 0, edit(intact).bytes } },
      { kind = "admin" }
    )
    w:settle()
    assert.equal("version", w.n1.fatal.code)
    assert.equal(0, w.n1:logged "is given up")
  end)

  it("may have unknown settings, unless the cluster has to adopt them", function()
    local newer = with_system(
      intact,
      function(root) root:get("settings"):put("of_a_newer_one", 1) end
    )
    local w <close> = lone()
    assert.equal("ok", (restore(w, newer)))
    assert.equal(3, #w.n1.machine.commands)
    local without <close> = cluster { bundle = "" }
    restore(without, newer)
    assert.equal("version", without.n1.fatal.code)
  end)

  it("is rejected with the state machine's error if the machine cannot load it", function()
    local w <close> = lone()
    w.n1.on_stage = function(what)
      if what == "feed" then return "corrupt", "it is crooked" end
    end
    rejected(w, intact, "it is crooked")
    w.n1.on_stage = function(what)
      if what == "take" then return "corrupt", "it is crooked in the end" end
    end
    rejected(w, intact, "it is crooked in the end")
    w.n1.on_stage = function(what)
      if what == "feed" then return "state_full", "it is too large" end
    end
    assert.equal("state_full", (restore(w, intact)))
    w.n1.on_stage = nil
    assert.equal("ok", (restore(w, intact)))
  end)

  it("stops a node that has no memory for it, and only that node", function()
    for _, at in ipairs { "feed", "take" } do
      local w <close> = cluster { nodes = 3 }
      w.n2.on_stage = function(what)
        if what == at then return "internal", "no memory" end
      end
      assert.equal("ok", (restore(w, intact)))
      w:advance(150)
      assert.equal("internal", w.n2.fatal.code)
      assert.matches(
        "no memory for the state machine at index " .. w.n2.host:status().applied_index + 1,
        w.n2.fatal.text,
        1,
        true
      )
      assert.equal(0, w.n2:logged "is given up")
      assert.is_nil(w.n3.fatal)
      assert.equal(3, #w.n3.machine.commands)
    end
  end)

  it("changes nothing if its app does not load in this cluster", function()
    local from <close> = world.new { nodes = 1, settings = NEVER }
    from.n1.options.bundle = "BROKEN"
    from.n1.on_load = function() end
    from:bootstrap()
    from:elect "n1"
    write(from, 1)
    local w <close> = lone()
    write(w, 2)
    local code, body = restore(w, backup_of(from))
    assert.equal("script_error", code)
    assert.matches("fsm.lua:1: it is broken", body.message, 1, true)
    assert.equal(2, #w.n1.machine.commands)
  end)
end)

describe("the app of a backup", function()
  local intact = backup(2, {
    settings = {
      snapshot_log_bytes = 1 << 40,
      session_window = 5,
      trailing_entries = 0,
      snapshot_chunk_bytes = 1 << 20,
    },
  })

  it("runs with the cluster's settings, or the backup's if the cluster has no app", function()
    local w <close> = cluster()
    assert.equal("ok", (restore(w, intact)))
    assert.same(
      { 128, 128 },
      { w.n1.machine.staged_under.session_window, w.n1.machine.taken_under.session_window }
    )
    local without <close> = cluster { bundle = "" }
    assert.equal("ok", (restore(without, intact)))
    local machine = without.n1.machine
    assert.same(
      { 5, 5 },
      { machine.staged_under.session_window, machine.taken_under.session_window }
    )
  end)

  it("replaces the old state, which is freed one piece per event loop iteration", function()
    local w <close> = lone()
    write(w, 6)
    local id = begin(w, intact)
    step(w, "chunk", id, 0, intact.bytes)
    w.n1:submit(base.pack { "restore", { "commit", id } }, { kind = "admin" })
    w.n1.host:iterate()
    w.n1:flush()
    assert.is_true(w.n1.host:iterate())
    assert.same({ 2, 5 }, { #w.n1.machine.commands, w.n1.machine.replaced })
    for left = 4, 1, -1 do
      assert.is_true(w.n1.host:iterate())
      assert.equal(left, w.n1.machine.replaced)
    end
    assert.is_false(w.n1.host:iterate())
    assert.is_false(w.n1.host:iterate())
    assert.equal(0, w.n1.machine.replaced)
  end)
end)

describe("a restore that its client has abandoned", function()
  it(
    "makes a leader that is low on disk space reject all commands, and can be cancelled",
    function()
      local w <close> = world.cluster { disk_bytes = 1 << 30, settings = NEVER }
      local id = begin(w, backup(1))
      w.n1.disk_bytes = 1 << 20
      w:advance(1500)
      local request_id = w.n1:submit "small"
      w:advance(20)
      local code, body = w.n1:reply_to(request_id)
      assert.equal("disk_full", code)
      assert.matches("restore --abort", body.message, 1, true)
      assert.equal("ok", (step(w, "abort", id)))
    end
  )
end)
