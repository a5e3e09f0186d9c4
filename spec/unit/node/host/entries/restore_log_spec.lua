-- Tests restoring a backup through the log. Whatever happens during the restore, either all
-- replicas switch to the backup at the same index, or none does.
local base = require "native.base"
local expect = require "support.expect"
local formats = require "native.formats"
local sessions = require "native.sessions"
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local NEVER, lone, write = support.NEVER, support.lone, support.write

local function cluster(settings)
  local w = world.elected { nodes = 3, settings = settings or NEVER }
  w:settle()
  return w
end

-- Returns a backup of the node's state, as { meta, bytes, cluster }.
local function backup_of(w, node)
  node = node or w.n1
  node:run_admin "snapshot"
  local found = node.disk.snapshots[node.disk.snapshot.index]
  return { meta = found.meta, bytes = found.bytes, cluster = node.disk.cluster }
end

-- Submits one restore step to a node. Returns the reply's code and body.
local function step(w, node, ...)
  local request_id =
    node:submit(base.pack { "restore", { ... } }, { kind = "admin", timeout_ms = 60000 })
  w:settle()
  if #w.nodes > 1 then w:advance(150) end -- The followers learn of the commit.
  return node:reply_to(request_id)
end

local function begin(w, backup, node, nonce)
  local code, body = step(
    w,
    node or w.n1,
    "begin",
    nonce or 7,
    backup.cluster,
    formats.meta_encode(backup.meta),
    backup.settings
  )
  return body.id, code, body
end

local function send(w, backup, id, node, from, to, piece)
  from, to, piece = from or 0, to or #backup.bytes, piece or 100
  while from < to do
    local size = math.min(piece, to - from)
    local code, body =
      step(w, node or w.n1, "chunk", id, from, backup.bytes:sub(from + 1, from + size))
    if code ~= "ok" then return code, body end
    from = from + size
    assert.equal(from, body.bytes)
  end
  return "ok"
end

local function restore(w, backup, node)
  local id = begin(w, backup, node)
  local sent, why = send(w, backup, id, node)
  assert.equal("ok", sent, why and why.message)
  local code, body = step(w, node or w.n1, "commit", id)
  assert.equal("ok", code, body.message)
  return body.index, id
end

local function bodies(node)
  local list = {}
  for i, command in ipairs(node.machine.commands) do
    list[i] = command.body:match "^put %d+" or command.body
  end
  return table.concat(list, ",")
end

local function all_agree(w)
  if #w.nodes > 1 then w:advance(150) end
  local first = w.n1.host:status()
  for _, node in ipairs(w.nodes) do
    if node.host then
      local status = node.host:status()
      assert.same(
        { first.applied_index, first.chain, first.state_hash, first.app.index },
        { status.applied_index, status.chain, status.state_hash, status.app.index }
      )
    end
  end
end

local function up(w, node)
  node:start()
  w:connect_all()
  w:advance(500)
end

local function payloads(node)
  local list = {}
  for _, bytes in ipairs(node.disk.entries) do
    local entry = bytes ~= "" and formats.entry_decode(bytes)
    if entry and entry.type == 8 then list[#list + 1] = entry.payload end
  end
  return list
end

describe("a restore through the log", function()
  it("switches all replicas at its commit, and later commands are applied normally", function()
    local w <close> = cluster()
    write(w, 5)
    local backup = backup_of(w)
    write(w, 3)
    local before = w.n2.host:status()
    local index = restore(w, backup)
    assert.is_true(index > before.applied_index)
    for _, node in ipairs(w.nodes) do
      assert.equal("put 1,put 2,put 3,put 4,put 5", bodies(node))
      assert.equal(index, node.machine.taken_at.index)
      assert.equal(index, node.host:status().app.index)
      assert.equal(2, #node.loaded) -- The `loaded` port has been called again.
      assert.is_nil(node.machine.staged)
    end
    all_agree(w)
    write(w, 1)
    all_agree(w)
    assert.equal("put 1,put 2,put 3,put 4,put 5,put 1", bodies(w.n3))
  end)

  it("writes its entries in the documented format", function()
    local w <close> = lone()
    write(w, 1)
    local backup = backup_of(w)
    local meta = formats.meta_encode(backup.meta)
    local id = begin(w, backup)
    step(w, w.n1, "chunk", id, 0, "\xff")
    id = begin(w, backup) -- The invalid chunk has ended the first restore.
    send(w, backup, id, nil, 0, nil, 1 << 20)
    step(w, w.n1, "commit", id)
    step(w, w.n1, "abort", 300)
    local found = payloads(w.n1)
    local function hex(text)
      return (text:gsub("..", function(two) return string.char(tonumber(two, 16)) end))
    end
    local numbers = base.pack(backup.cluster)
    assert.equal(hex "94a5626567696e07" .. numbers .. base.pack(meta), found[1])
    assert.equal(hex "94a56368756e6b" .. base.pack(id - 2) .. hex "00c401ff", found[2])
    assert.equal(hex "92a6636f6d6d6974" .. base.pack(id), found[5])
    assert.equal(hex "92a561626f7274cd012c", found[6])
  end)

  it("accepts repeated and overlapping chunks of any size, but none after a gap", function()
    local w <close> = lone()
    write(w, 4)
    local backup = backup_of(w)
    local id = begin(w, backup)
    assert.equal("ok", (send(w, backup, id, nil, 0, 50, 7)))
    assert.equal("ok", (send(w, backup, id, nil, 0, 50, 50)))
    local code, body = step(w, w.n1, "chunk", id, 60, "x")
    assert.equal("conflict", code)
    assert.matches("bytes from 50 on are next", body.message)
    code, body = step(w, w.n1, "commit", id)
    assert.equal("conflict", code)
    assert.matches("only 50 of its", body.message)
    code, body = step(w, w.n1, "chunk", id, 40, backup.bytes:sub(41, 80))
    assert.equal("ok", code)
    assert.equal(80, body.bytes)
    assert.equal(80, w.n1.host:status().snapshot.staged)
    send(w, backup, id, nil, 80)
    assert.equal("ok", (step(w, w.n1, "commit", id)))
    assert.equal("put 1,put 2,put 3,put 4", bodies(w.n1))
  end)

  it("excludes other restores, and treats a repeated request as the same restore", function()
    local w <close> = lone()
    write(w, 2)
    local backup = backup_of(w)
    local id = begin(w, backup, nil, 7)
    local body = expect.failure("conflict", begin(w, backup, nil, 8))
    assert.matches("begun at index " .. id, body.message)
    assert.equal(id, begin(w, backup, nil, 7))
    assert.equal("not_found", (step(w, w.n1, "chunk", id + 1, 0, "x")))
    assert.equal("not_found", (step(w, w.n1, "commit", id + 1)))
    assert.equal("not_found", (step(w, w.n1, "abort", id + 1)))
    send(w, backup, id)
    local _, done = step(w, w.n1, "commit", id)
    local _, told = step(w, w.n1, "commit", id)
    assert.equal(done.index, told.index) -- The commit was not applied a second time.
    assert.is_true(begin(w, backup, nil, 8) > done.index)
  end)

  it("changes nothing if it is aborted", function()
    local w <close> = cluster()
    write(w, 3)
    local backup = backup_of(w)
    write(w, 2)
    local hash = w.n1.host:status().state_hash
    local id = begin(w, backup)
    send(w, backup, id)
    assert.equal("ok", (step(w, w.n2, "abort", 0)))
    assert.equal("not_found", (step(w, w.n1, "commit", id)))
    assert.equal(hash, w.n1.host:status().state_hash)
    assert.equal("put 1,put 2,put 3,put 1,put 2", bodies(w.n3))
    assert.is_nil(w.n3.machine.staged)
    all_agree(w)
    backup_of(w) -- Snapshots can be taken again.
  end)

  it("is rejected by every replica if the backup is damaged", function()
    local w <close> = cluster()
    write(w, 3)
    local intact = backup_of(w)
    write(w, 1)
    for _, at in ipairs { 3, #intact.bytes // 2, #intact.bytes - 3 } do
      local byte = string.char(intact.bytes:byte(at) ~ 1)
      local bytes = intact.bytes:sub(1, at - 1) .. byte .. intact.bytes:sub(at + 1)
      local damaged = { meta = intact.meta, cluster = 1, bytes = bytes }
      local id = begin(w, damaged, nil, at)
      local code, body = send(w, damaged, id)
      if code == "ok" then
        code, body = step(w, w.n1, "commit", id)
      end
      assert.equal("bad_request", code)
      assert.matches("nothing has changed", body.message)
      assert.equal("not_found", (step(w, w.n1, "commit", id)))
      for _, node in ipairs(w.nodes) do
        assert.equal("put 1,put 2,put 3,put 1", bodies(node))
        assert.is_nil(node.machine.staged)
        assert.is_nil(node.fatal)
      end
      all_agree(w)
    end
    local longer = { meta = intact.meta, cluster = 1, bytes = intact.bytes .. "x" }
    assert.equal("bad_request", (send(w, longer, (begin(w, longer, nil, 99)))))
  end)

  it("is not proposed if the backup is from a newer program or a step is malformed", function()
    local w <close> = lone()
    write(w, 1)
    local backup = backup_of(w)
    local last = w.n1.host:status().last_index
    local meta = formats.meta_encode(backup.meta)
    assert.equal("version", (step(w, w.n1, "begin", 1, 1, "\2" .. meta:sub(2))))
    assert.equal("bad_request", (step(w, w.n1, "begin", 1, 1, meta:sub(1, -2) .. "?")))
    assert.equal("bad_request", (step(w, w.n1, "begin", 1, 1)))
    assert.equal("bad_request", (step(w, w.n1, "stop", 1)))
    assert.equal("bad_request", (step(w, w.n1, "commit", -1)))
    assert.equal("bad_request", (step(w, w.n1, "chunk", 1, 0, 5)))
    assert.equal(last, w.n1.host:status().last_index)
  end)

  it("stops the node at a kind of step that this program does not know", function()
    local w <close> = lone()
    write(w, 1)
    local status = w.n1.host:status()
    local last = formats.entry_decode(w.n1.disk.entries[#w.n1.disk.entries])
    local entry = {
      type = 8,
      flags = 0,
      term = status.term,
      index = status.last_index + 1,
      time_ms = last.time_ms,
      seed = 1,
      session = 0,
      sequence = 0,
      payload = base.pack { "merge", 1 },
    }
    entry.chain = formats.entry_chain(entry, last.chain)
    w.n1:crash()
    w.n1.disk.entries[#w.n1.disk.entries + 1] = formats.entry_encode(entry)
    w.n1:start()
    support.until_fatal(w)
    assert.equal("version", w.n1.fatal.code)
    assert.matches("a newer one does", w.n1.fatal.text)
  end)
end)

describe("in the middle of a restore", function()
  it("a new leader continues the restore", function()
    local w <close> = cluster()
    write(w, 4)
    local backup = backup_of(w)
    write(w, 2)
    local id = begin(w, backup)
    send(w, backup, id, nil, 0, 150, 50)
    w:kill "n1"
    w:elect "n2"
    w:settle()
    -- Data that may have been lost is sent again, through a follower.
    send(w, backup, id, w.n3, 100)
    local code = step(w, w.n3, "commit", id)
    assert.equal("ok", code)
    assert.equal("put 1,put 2,put 3,put 4", bodies(w.n2))
    up(w, w.n1)
    assert.equal("put 1,put 2,put 3,put 4", bodies(w.n1))
    all_agree(w)
  end)

  it("no snapshot is taken, and a restarted node recovers the chunks from its log", function()
    local w <close> =
      cluster { snapshot_log_bytes = 1, trailing_entries = 0, snapshot_chunk_bytes = 1 << 20 }
    write(w, 4)
    local backup = backup_of(w)
    write(w, 1)
    local id = begin(w, backup)
    local newest = w.n2.disk.snapshot.index
    send(w, backup, id, nil, 0, 120, 10)
    write(w, 1)
    assert.is_true(newest < id)
    assert.equal(newest, w.n2.disk.snapshot.index)
    local code, body = w.n2:run_admin "snapshot"
    assert.equal("unavailable", code)
    assert.matches("a backup is being restored", body.message)
    w:kill "n2"
    up(w, w.n2)
    assert.equal(120, w.n2.host:status().snapshot.staged)
    send(w, backup, id, nil, 120)
    step(w, w.n1, "commit", id)
    for _, node in ipairs(w.nodes) do
      assert.equal("put 1,put 2,put 3,put 4", bodies(node))
    end
    assert.is_true(w.n2.disk.snapshot.index > id) -- A snapshot was taken right after the commit.
    all_agree(w)
  end)

  it("a node that installs an older snapshot gets the chunks from the log", function()
    local w <close> = cluster {
      snapshot_log_bytes = 1 << 40,
      trailing_entries = 0,
      snapshot_chunk_bytes = 1 << 20,
    }
    write(w, 2)
    w:kill "n3"
    write(w, 3)
    local backup = backup_of(w)
    write(w, 1)
    local id = begin(w, backup)
    send(w, backup, id, nil, 0, 100)
    up(w, w.n3)
    assert.equal(100, w.n3.host:status().snapshot.staged)
    assert.equal(1, w.n3:logged "starts from the snapshot")
    send(w, backup, id, nil, 100)
    step(w, w.n1, "commit", id)
    assert.equal("put 1,put 2,put 1,put 2,put 3", bodies(w.n3))
    all_agree(w)
  end)

  it("the commit cancels a snapshot in progress, which is then taken again", function()
    local w <close> = lone()
    write(w, 3)
    local backup = backup_of(w)
    write(w, 60, 8000)
    local request_id = w.n1:admin "snapshot"
    w.n1:iterate() -- The snapshot has begun, but none of its disk jobs has run.
    w.n1.host:submit(1000, {
      kind = "admin",
      timeout_ms = 60000,
      body = base.pack { "restore", { "begin", 7, 1, formats.meta_encode(backup.meta) } },
    })
    w.n1.asked[1000] = true
    w.n1:persist()
    local id = base.unpack(w.n1.replies[1000].body).id
    for i, arguments in ipairs { { "chunk", id, 0, backup.bytes }, { "commit", id } } do
      w.n1.asked[1000 + i] = true
      w.n1.host:submit(
        1000 + i,
        { kind = "admin", timeout_ms = 60000, body = base.pack { "restore", arguments } }
      )
      w.n1:persist()
      assert.equal("ok", w.n1.replies[1000 + i].code)
    end
    assert.is_nil(w.n1:reply_to(request_id))
    w:settle()
    local code, body = w.n1:reply_to(request_id)
    assert.equal("ok", code)
    assert.equal(w.n1.host:status().applied_index, body.index)
    w.n1:restart()
    w:settle()
    assert.equal("put 1,put 2,put 3", bodies(w.n1))
  end)

  it("two minutes without data, by the replicated clock, abort the restore", function()
    local w <close> = cluster()
    write(w, 3)
    local backup = backup_of(w)
    local id = begin(w, backup)
    w:pass(118000)
    assert.equal("ok", (send(w, backup, id, nil, 0, 100)))
    w:pass(118000)
    write(w, 1)
    assert.equal(100, w.n2.host:status().snapshot.staged)
    w:pass(3000)
    write(w, 1)
    w:advance(150)
    for _, node in ipairs(w.nodes) do
      assert.equal(0, node.host:status().snapshot.staged)
      assert.is_nil(node.machine.staged)
      assert.equal(1, node:logged "ends the restore")
    end
    assert.equal("not_found", (step(w, w.n1, "chunk", id, 100, "x")))
    all_agree(w)
  end)
end)

describe("a restored backup", function()
  it("survives a restart from a snapshot, as does the reply to its commit", function()
    local w <close> = lone()
    write(w, 3)
    local backup = backup_of(w)
    write(w, 2)
    local index, id = restore(w, backup)
    write(w, 1)
    backup_of(w)
    w.n1:restart()
    w:elect "n1"
    w:settle()
    assert.equal("put 1,put 2,put 3,put 1", bodies(w.n1))
    assert.equal(index, w.n1.host:status().app.index)
    local code, body = step(w, w.n1, "commit", id)
    assert.equal("ok", code)
    assert.equal(index, body.index)
  end)

  it("ends all sessions, and keeps only the idempotency keys of the backup", function()
    local w <close> = cluster()
    local function keyed(name, body)
      local session, sequence = sessions.key(name)
      return w.n1:request(body, { kind = "keyed", session = session, sequence = sequence })
    end
    local function in_session(session, sequence, body)
      return w.n1:request(body, { session = session, sequence = sequence })
    end
    local function open()
      local request_id = w.n1:submit(sessions.body "open", { kind = "session" })
      w:settle()
      return select(2, w.n1:reply_to(request_id)).session
    end
    local old = open()
    in_session(old, 1, "put in old")
    local first = keyed("before", "put before")
    local backup = backup_of(w)
    local young = open()
    in_session(young, 1, "put in young")
    keyed("after", "put after")
    restore(w, backup)
    assert.equal("session_expired", in_session(old, 1, "put in old"))
    assert.equal("session_expired", in_session(old, 2, "put in old again"))
    assert.equal("session_expired", in_session(young, 1, "put in young"))
    -- This key is in the backup, so its command is not applied again.
    assert.equal(first, keyed("before", "put before"))
    -- This key is not in the backup, so its command is applied.
    assert.equal("ok done 3 put after", keyed("after", "put after"))
    w:advance(150)
    assert.equal("put in old,put before,put after", bodies(w.n2))
    assert.is_true(open() > young)
    all_agree(w)
    local status = w.n2.host:status().sessions
    assert.same({ 1, 2 }, { status.open, status.keys })
  end)

  it("can move the replicated clock forward, but never back", function()
    local w <close> = lone()
    write(w, 1)
    local early = backup_of(w)
    w:pass(100000000)
    write(w, 1)
    local late, late_ms = backup_of(w), w.n1.host:status().time_ms
    restore(w, early)
    assert.is_true(w.n1.host:status().time_ms >= late_ms)
    local other <close> = lone()
    write(other, 1)
    restore(other, late)
    assert.equal(late_ms, other.n1.host:status().time_ms)
    write(other, 1)
    assert.equal(late_ms, other.n1.host:status().time_ms)
    other:pass(5) -- The clock advances from there, although the wall clock is a day behind.
    write(other, 1)
    assert.equal(late_ms + 5, other.n1.host:status().time_ms)
  end)

  it(
    "gives no old date to a command that arrives behind the commit of an old backup",
    function()
      local YEAR_MS = 365 * 86400000
      local old <close> = lone()
      write(old, 1)
      local backup = backup_of(old)

      local w <close> = world.new { nodes = 1, settings = NEVER }
      w.n1.options.expiries, w.n1.clock_ms = true, YEAR_MS
      w:bootstrap()
      w:elect "n1"
      w:settle()
      local id = begin(w, backup)
      send(w, backup, id)
      local due_ms = old.n1.host:status().time_ms + 86400000
      function w.n1.on_stage(at) w.n1.machine.expiry_ms = at == "take" and due_ms or nil end

      w.n1:submit(base.pack { "restore", { "commit", id } }, { kind = "admin" })
      local request_id = w.n1:submit "put 2"
      w:settle()
      assert.is_true(w.n1.host:status().time_held_ms > 0)
      assert.matches("^unavailable", w.n1:answer(request_id))
      assert.equal("put 1", bodies(w.n1))
    end
  )

  it("gives its app and its settings to a cluster that has no app", function()
    local from <close> = lone {
      snapshot_log_bytes = 1 << 40,
      trailing_entries = 0,
      snapshot_chunk_bytes = 1 << 20,
      session_window = 5,
    }
    write(from, 3)
    local backup = backup_of(from)
    local w <close> = world.new { nodes = 3, settings = NEVER }
    for _, node in ipairs(w.nodes) do
      node.options.bundle = ""
    end
    w:bootstrap()
    w:elect "n1"
    w:settle()
    assert.is_false(w.n1.host:status().app.loaded)
    restore(w, backup)
    for _, node in ipairs(w.nodes) do
      assert.equal("put 1,put 2,put 3", bodies(node))
      assert.equal("BUNDLE", node.machine.bundle)
      assert.is_true(node.host:status().app.loaded)
      assert.equal(5, node.settings.session_window) -- The `settings` port has been called.
    end
    local request_id = w.n1:submit(sessions.body "open", { kind = "session" })
    w:settle()
    assert.equal(5, select(2, w.n1:reply_to(request_id)).window)
    all_agree(w)
  end)

  it("does not change the settings of a cluster that has an app", function()
    local from <close> = lone {
      snapshot_log_bytes = 1 << 40,
      trailing_entries = 0,
      snapshot_chunk_bytes = 1 << 20,
      session_window = 5,
    }
    write(from, 3)
    local w <close> = lone()
    restore(w, backup_of(from))
    local request_id = w.n1:submit(sessions.body "open", { kind = "session" })
    w:settle()
    assert.equal(128, select(2, w.n1:reply_to(request_id)).window)
  end)

  it("applies the requested settings at its commit, on all nodes or on none", function()
    local w <close> = cluster()
    local backup = backup_of(w)
    for _, wrong in ipairs {
      { heartbeat_ms = 50 },
      { session_window = 0 },
      { revoked = "ann" },
      "text",
    } do
      backup.settings = wrong
      assert.equal("bad_request", select(2, begin(w, backup)))
    end
    -- This query_memory_max is less than value_bytes_max.
    backup.settings = { session_window = 5, query_memory_max = 1 << 20 }
    local id = begin(w, backup)
    send(w, backup, id)
    local code, body = step(w, w.n1, "commit", id)
    assert.equal("bad_request", code)
    assert.matches("nothing has changed: query_memory_max is 1048576", body.message)
    backup.settings = { session_window = 5, idempotency_min_ms = 600000 }
    id = begin(w, backup)
    send(w, backup, id)
    assert.equal(128, w.n2.settings.session_window)
    assert.equal("ok", (step(w, w.n1, "commit", id)))
    for _, node in ipairs(w.nodes) do
      assert.same(
        { 5, 600000 },
        { node.settings.session_window, node.settings.idempotency_min_ms }
      )
    end
    all_agree(w)
  end)

  it("changes nothing if its app does not load", function()
    local from <close> = world.new { nodes = 1, settings = NEVER }
    from.n1.options.bundle = "BROKEN"
    from:bootstrap()
    from:elect "n1"
    from:settle()
    local w <close> = lone()
    write(w, 2)
    local backup = backup_of(from)
    local code, body = send(w, backup, (begin(w, backup)))
    assert.equal("script_error", code)
    assert.matches("did not load there either", body.message)
    assert.equal("put 1,put 2", bodies(w.n1))
    assert.equal(0, w.n1.host:status().snapshot.staged)
  end)

  it("repairs a cluster whose own app does not load", function()
    local from <close> = lone()
    write(from, 2)
    local w <close> = world.new { nodes = 3, settings = NEVER }
    for _, node in ipairs(w.nodes) do
      node.options.bundle = "BROKEN"
    end
    w:bootstrap()
    w:elect "n1"
    w:settle()
    restore(w, backup_of(from))
    write(w, 1)
    all_agree(w)
    for _, node in ipairs(w.nodes) do
      assert.equal("put 1,put 2,put 1", bodies(node))
    end
  end)
end)

describe("a command with an epoch", function()
  local function keyed(epoch_index)
    return { kind = "keyed", session = 1, sequence = 2, epoch_index = epoch_index }
  end

  it("is rejected if it follows a restore in the log that was not yet applied", function()
    local w <close> = cluster()
    local backup = backup_of(w)
    local id = begin(w, backup)
    send(w, backup, id)
    assert.matches("^ok", w.n1:request("put 1", { epoch_index = 1 }))
    w.n1:submit(base.pack { "restore", { "commit", id } }, { kind = "admin" })
    local with_epoch, without = w.n1:submit("put 2", { epoch_index = 1 }), w.n1:submit "put 3"
    w:settle()
    all_agree(w)
    assert.equal("epoch_ended", w.n1:answer(with_epoch))
    assert.matches("^ok", w.n1:answer(without))
    assert.equal("put 3", bodies(w.n3))
  end)

  it("is rejected at once through a follower, and leaves its idempotency key unused", function()
    local w <close> = cluster()
    local index = restore(w, backup_of(w))
    assert.equal("epoch_ended", w.n2:request("put 1", { epoch_index = index }))
    assert.equal("epoch_ended", w.n2:request("put 2", keyed(1)))
    assert.matches("^ok", w.n2:request("put 2", keyed(index + 1)))
    assert.equal("epoch_ended", w.n2:request("put 2", keyed(1)))
    assert.equal("put 2", bodies(w.n1))
  end)

  it("is still rejected after a restart from a snapshot", function()
    local w <close> = lone()
    local index = restore(w, backup_of(w))
    w.n1:run_admin "snapshot"
    w.n1:restart()
    w:elect "n1"
    assert.equal("epoch_ended", w.n1:request("put 1", { epoch_index = 1 }))
    assert.matches("^ok", w.n1:request("put 2", { epoch_index = index + 1 }))
  end)
end)

describe("the fences after a restore", function()
  local YEAR_MS = 365 * 86400000
  local IN_2030 = (2030 - 1970) * YEAR_MS

  local function at(wall_ms)
    local w = world.new { nodes = 1, settings = NEVER }
    w.wall = wall_ms
    w:bootstrap()
    w:elect "n1"
    w:settle()
    return w
  end

  -- Returns ctx.index and ctx.term of a new command.
  local function fences(w)
    write(w, 1)
    local entry = w.n1.machine.commands[#w.n1.machine.commands].entry
    return entry.fence_offset + entry.index, entry.fence_offset + entry.term
  end

  local function restored(backup, wall_ms)
    local w <close> = at(wall_ms)
    restore(w, backup)
    local index, term = fences(w)
    return math.min(index, term), backup_of(w)
  end

  it(
    "allow for a million entries per second since the backup, in any order of restores",
    function()
      local w <close> = at(IN_2030)
      local early = backup_of(w)
      w:pass(5000)
      write(w, 1)
      local late, last = backup_of(w), 0
      for i, backup in ipairs { late, early, early, late } do
        local fence = restored(backup, IN_2030 + 10000 * i)
        assert.is_true(fence > last + 9 * 1000000)
        last = fence
      end
    end
  )

  it("keep a wide margin and still grow if the clocks are behind", function()
    local w <close> = at(IN_2030)
    local first, backup = restored(backup_of(w), IN_2030)
    local second = restored(backup, IN_2030 - 30 * YEAR_MS)
    assert.is_true(second > first + 4e9)
    assert.is_true(restored(backup, IN_2030 + 10000) > second + 9 * 1000000)
  end)

  it("never decrease when an older backup is restored, and reject a task's old term", function()
    local w <close> = at(IN_2030)
    local first = backup_of(w)
    for _ = 1, 3 do
      restore(w, backup_of(w))
    end
    local index, term = fences(w)
    restore(w, first)
    local index_after, term_after = fences(w)
    assert.is_true(index_after > index + 4e9 and term_after > term + 4e9)
    assert.matches("^not_leader", w.n1:request("put stale", { term = term }))
    assert.matches("^ok", w.n1:request("put current", { term = term_after }))
  end)

  it("continue above the cluster's last id, even if that is far ahead of its index", function()
    local w <close> = at(IN_2030)
    local backup = backup_of(w)
    local last_id = restored(backup, IN_2030) + 1000000000
    w.n1.machine.last_id = last_id
    restore(w, backup)
    assert.is_true(math.min(fences(w)) > last_id)
  end)

  it("stay below 2^53 after many restores, even with clocks centuries ahead", function()
    local w <close> = at(IN_2030)
    local fence, backup = 0, backup_of(w)
    for i = 1, 100 do
      fence, backup = restored(backup, IN_2030 + i * YEAR_MS // 10)
    end
    assert.is_true(fence < 2 ^ 49)
    for _ = 1, 3 do
      fence, backup = restored(backup, IN_2030 + 5000 * YEAR_MS)
    end
    assert.is_true(fence < 2 ^ 52 + 2 ^ 40)
  end)
end)
