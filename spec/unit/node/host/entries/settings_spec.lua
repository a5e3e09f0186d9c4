-- Tests settings that change at run time. Replicated settings change through the log, and a node's
-- own settings change at once.
local base = require "native.base"
local formats = require "native.formats"
local merged = require "support.merged"
local sessions = require "native.sessions"
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local MIB = 1 << 20

local function cluster(settings, nodes)
  return world.cluster { nodes = nodes, settings = settings }
end

-- Requests the change through `node`, and allows experimental settings. Returns the reply's code,
-- its message, index or node id, and the request id.
local function set(w, node, values)
  local request_id = w[node]:admin("config", merged({ experimental = true }, values))
  w:settle()
  local code, body = w[node]:reply_to(request_id)
  return code, body and (body.message or body.index or body.id), request_id
end

local function rejected(w, node, values, text)
  local last = w.n1.host:status().last_index
  local before = w[node].host:config().settings
  local code, message = set(w, node, values)
  assert.equal("bad_request", code, tostring(message))
  assert.matches(text, message, 1, true)
  assert.equal(last, w.n1.host:status().last_index) -- Nothing was proposed.
  assert.same(before, w[node].host:config().settings)
end

local function value(node, name) return node.host:config().settings[name].value end

local function entry_at(node, index) return formats.entry_decode(node.disk.entries[index]) end

local function everywhere_alike(w)
  local first = { w.n1.host:applied() }
  for _, node in ipairs(w.nodes) do
    assert.same(first, { node.host:applied() })
    assert.same(w.n1.host:status().chain, node.host:status().chain)
  end
end

-- Appends an entry to the node's disk, in the term of its last entry.
local function append(node, type, payload) node:plant { type = type, payload = payload } end

-- Submits an admin request with this body. Returns the reply's code, its message, and its whole
-- body.
local function ask(w, node, body, options)
  local o = merged({ kind = "admin" }, options)
  local request_id = w[node]:submit(body, o)
  w:settle()
  local code, answer = w[node]:reply_to(request_id)
  return code, type(answer) == "table" and answer.message or nil, answer
end

local function ask_config(w, node, values)
  return ask(w, node, base.pack { "config", base.object(values) })
end

local function setting(node, name) return node.host:config().settings[name] end

-- Gives n1 a change with these msgpack arguments, as if n2 had forwarded it unchecked. Returns the
-- reply's code and message.
local function passed_on(w, arguments)
  w.n1.host:forwarded(
    w.n2:identity(),
    77,
    { kind = "admin", timeout_ms = 5000, body = "\x92" .. base.pack "config" .. arguments }
  )
  w.n1:iterate()
  local reply =
    w:take(function(p) return p.kind == "forward_reply" and p.request_id == 77 end)[1]
  return reply.code, (base.unpack(reply.body)).message
end

describe("replicated settings", function()
  it("change at the same index on every node, by an entry in a frozen format", function()
    local w <close> = cluster()
    local bytes = {
      n2 = "\x81\xAEsession_window\x07",
      n1 = "\x82\xB1command_steps_max\xCE\x00\x01\xE2\x40\xAFvalue_bytes_max\xCE\x00\x10\x00\x00",
    }
    for node, values in pairs {
      n1 = { command_steps_max = 123456, value_bytes_max = "1MiB" },
      n2 = { session_window = 7 },
    } do
      local code, index = set(w, node, values)
      assert.equal("ok", code)
      w:advance(150) -- All nodes learn that it is committed.
      for _, one in ipairs(w.nodes) do
        local entry = entry_at(one, index)
        assert.equal(6, entry.type)
        assert.equal(bytes[node], entry.payload)
        for name, v in pairs(values) do
          local shown = one.host:config().settings[name]
          local wanted = v == "1MiB" and MIB or v
          assert.same(
            { wanted, "changed", index, "cluster" },
            { shown.value, shown.source, shown.index, shown.scope }
          )
          assert.equal(wanted, one.machine.settings[name])
          assert.equal(wanted, one.settings[name]) -- The `settings` port is called too.
        end
      end
      everywhere_alike(w)
    end
  end)

  it("have the source 'cluster' if they are unchanged since the bootstrap", function()
    local w <close> = cluster { session_window = 9 }
    local shown = w.n2.host:config().settings.session_window
    assert.same(
      { 9, "cluster", 128, 1, 4096, "replies" },
      { shown.value, shown.source, shown.default, shown.min, shown.max, shown.unit }
    )
    assert.equal(base.null, shown.index)
    assert.equal(base.null, shown.restart)
  end)

  it("are all left unchanged if any part of a change is rejected", function()
    local w <close> = cluster()
    for _, node in ipairs { "n1", "n3" } do
      rejected(w, node, {}, "{name: value}")
      rejected(
        w,
        node,
        { comand_steps_max = 5 },
        "no setting comand_steps_max: did you mean command_steps_max?"
      )
      rejected(
        w,
        node,
        { session_window = 0 },
        "session_window is 0 replies: it must be from 1 to 4096"
      )
      rejected(w, node, { session_window = -1 }, 'session_window is "-1"')
      rejected(w, node, { session_window = "5k" }, 'session_window is "5k"')
      rejected(
        w,
        node,
        { session_window = 1.5 },
        "session_window: a value is a whole number, or a text"
      )
      rejected(
        w,
        node,
        { session_window = {} },
        "session_window: a value is a whole number, or a text"
      )
      rejected(
        w,
        node,
        { session_window = ("1"):rep(64) },
        "session_window: a value is a whole number, or a text"
      )
      rejected(w, node, { session_window = 5, sessions_max = 0 }, "sessions_max is 0")
      rejected(
        w,
        node,
        { session_window = 5, waiting_requests_max = 5 },
        "session_window is the cluster's and waiting_requests_max this node's: "
          .. "change them one after the other"
      )
      rejected(
        w,
        node,
        { query_memory_max = MIB },
        "query_memory_max is 1048576: it must be at least 16777216"
      )
      rejected(
        w,
        node,
        { session_timeout_ms = 4999 },
        "it must be at least 5000 (request_timeout_ms)"
      )
      rejected(w, node, { [("x"):rep(200)] = 1 }, "there is no setting xxx")
    end
    local request_id = w.n1:submit(base.pack { "config", 5 }, { kind = "admin" })
    local list = w.n1:submit(base.pack { "config", { 1, 2 } }, { kind = "admin" })
    local twice = w.n1:submit(
      "\x92\xA6config\x82\xABclients_max\x05\xABclients_max\x06",
      { kind = "admin" }
    )
    w:settle()
    assert.equal("bad_request", (w.n1:reply_to(request_id)))
    assert.equal("bad_request", (w.n1:reply_to(list)))
    assert.matches(
      "clients_max is named twice",
      select(2, w.n1:reply_to(twice)).message,
      1,
      true
    )
  end)

  it("reject the later of two changes that conflict, identically on every node", function()
    local w <close> = cluster()
    local a = w.n1:admin("config", { query_memory_max = "16MiB" })
    -- This is checked before the first change is applied.
    local b = w.n1:admin("config", { value_bytes_max = "17MiB" })
    w:settle()
    w:advance(150)
    assert.equal("ok", (w.n1:reply_to(a)))
    local code, body = w.n1:reply_to(b)
    assert.equal("conflict", code)
    assert.matches("another change came first", body.message, 1, true)
    for _, node in ipairs(w.nodes) do
      assert.same(
        { 16 * MIB, 16 * MIB },
        { value(node, "query_memory_max"), value(node, "value_bytes_max") }
      )
      assert.equal(16 * MIB, node.machine.settings.value_bytes_max)
      assert.equal(base.null, node.host:config().settings.value_bytes_max.index)
    end
    everywhere_alike(w)
  end)

  it("change even on a node whose own settings conflict with them, which logs that", function()
    local w <close> = world.new { nodes = 3 }
    w.n3.options.settings = { request_timeout_ms = 60000 }
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    -- The node that is asked checks the change against its own settings.
    rejected(
      w,
      "n3",
      { session_timeout_ms = 30000 },
      "it must be at least 60000 (request_timeout_ms)"
    )
    assert.equal("ok", (set(w, "n2", { session_timeout_ms = 30000 })))
    w:advance(150)
    assert.equal(30000, value(w.n3, "session_timeout_ms"))
    assert.equal(1, w.n3:logged "conflict with the cluster's: session_timeout_ms is 30000")
    assert.equal(0, w.n2:logged "conflict with")
    -- The conflict can be fixed.
    rejected(w, "n3", { request_timeout_ms = 60001 }, "session_timeout_ms is 30000")
    assert.equal("ok", (set(w, "n3", { request_timeout_ms = 2000 })))
    everywhere_alike(w)
  end)

  it("are also validated by the leader, whatever the asked node has accepted", function()
    local w <close> = world.new { nodes = 3 }
    w.n1.options.settings = { request_timeout_ms = 60000 }
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    local last = w.n1.host:status().last_index
    local code, text = set(w, "n2", { session_timeout_ms = 30000 })
    assert.equal("bad_request", code)
    assert.matches("60000", text, 1, true)
    assert.equal(last, w.n1.host:status().last_index)
    -- A forwarded request cannot change the leader's own settings.
    w.n1.host:forwarded(w.n2:identity(), 77, {
      kind = "admin",
      timeout_ms = 5000,
      body = base.pack { "config", base.object { waiting_requests_max = 9 } },
    })
    w.n1:iterate()
    local reply =
      w:take(function(p) return p.kind == "forward_reply" and p.request_id == 77 end)[1]
    assert.equal("bad_request", reply.code)
    assert.matches("ask that node itself", base.unpack(reply.body).message, 1, true)
    assert.equal(100000, value(w.n1, "waiting_requests_max"))
  end)

  it("survive a restart, both from the log and from a snapshot", function()
    local w <close> = cluster(support.NEVER)
    local _, index = set(w, "n1", { session_window = 7 })
    assert(set(w, "n1", { command_steps_max = 1000000 }))
    w:advance(150)
    local before = { w.n2.host:applied() }
    w:kill "n2"
    w.n2:start()
    w:connect_all()
    w:advance(300)
    assert.same(before, { w.n2.host:applied() })
    assert.same(
      { 7, 1000000 },
      { value(w.n2, "session_window"), w.n2.machine.settings.command_steps_max }
    )
    -- The log before the snapshot is compacted while n3 is down.
    w.n3:crash()
    for _, node in ipairs { w.n1, w.n2 } do
      w:lose(node.id, "n3")
      node:admin "snapshot"
    end
    w:settle()
    assert.is_true(w.n1.disk.base.index >= index)
    w.n1:crash()
    w:lose("n1", "n2")
    w.n1:start { settings = { session_window = 99 } } -- n1 starts from its snapshot.
    w:settle()
    local shown = w.n1.host:config().settings.session_window
    assert.same(
      { 7, "changed", index, 99 },
      { shown.value, shown.source, shown.index, shown.started_with }
    )
    assert.same(
      { 7, 1000000 },
      { w.n1.machine.settings.session_window, w.n1.machine.settings.command_steps_max }
    )
  end)

  it("cannot be changed before the cluster has an app", function()
    local w <close> = world.lone { bundle = "" }
    local code, text = set(w, "n1", { session_window = 5 })
    assert.equal("unavailable", code)
    assert.matches("no app yet", text)
    assert.equal("default", w.n1.host:config().settings.session_window.source)
  end)

  it("can be changed even if the app does not load", function()
    local w <close> = world.lone { bundle = "BROKEN" }
    assert.equal("ok", (set(w, "n1", { command_steps_max = 5000 })))
    assert.equal(5000, value(w.n1, "command_steps_max"))
  end)

  it("stop the node if their entry is corrupt or from a newer program", function()
    for payload, code in pairs {
      ["\x81\xA3odd\x01"] = "version",
      ["\x81\xACheartbeat_ms\x05"] = "version",
      ["\x81\xAEsession_window\x00"] = "version",
      ["\xC0"] = "corrupt",
      [""] = "corrupt",
      ["\x81\xAEsession_window\xC0"] = "corrupt",
      ["\x81\x01\x01"] = "corrupt",
      ["\x82\xAEsession_window\x05"] = "corrupt",
    } do
      local w <close> = support.lone()
      w.n1:crash()
      append(w.n1, 6, payload)
      w.n1:start()
      w:settle()
      assert.equal(code, (w.n1.fatal or {}).code, payload)
      assert.matches("^entry %d+: ", w.n1.fatal.text)
    end
  end)

  it("are not changed by an entry that precedes the app", function()
    local w <close> = world.lone { bundle = "" }
    w.n1:crash()
    append(w.n1, 6, "\x81\xAEsession_window\x05")
    w.n1:start { bundle = "" }
    w:settle()
    assert.is_nil(w.n1.fatal)
    assert.equal(128, value(w.n1, "session_window"))
  end)
end)

describe("sessions", function()
  local OPEN = sessions.body "open"
  local function open(w)
    local request_id = w.n1:submit(OPEN, { kind = "session" })
    w:settle()
    return (base.unpack(w.n1.replies[request_id].body) or {}).session
  end
  local function done(w, session, sequence)
    return w.n1:request("c" .. sequence, { session = session, sequence = sequence })
  end

  it("release replies beyond a reduced window only at their next command", function()
    local w <close> = cluster(nil, 1)
    local s = open(w)
    for i = 1, 5 do
      done(w, s, i)
    end
    assert.equal("ok", (set(w, "n1", { session_window = 2 })))
    assert.equal("ok done 1 c1", done(w, s, 1)) -- This reply is still stored.
    assert.equal("ok done 6 c6", done(w, s, 6))
    assert.equal("sequence_too_old", done(w, s, 4))
    assert.equal("ok done 5 c5", done(w, s, 5))
    -- Released replies do not come back.
    assert.equal("ok", (set(w, "n1", { session_window = 9 })))
    assert.equal("sequence_too_old", done(w, s, 4))
    assert.equal(6, #w.n1.machine.commands)
  end)

  it("stay open above a reduced sessions_max while busy, but no new one opens", function()
    local w <close> = cluster(nil, 1)
    local a, b = open(w), open(w)
    assert.equal("ok", (set(w, "n1", { sessions_max = 1 })))
    assert.is_nil(open(w))
    assert.equal("ok done 1 c1", done(w, a, 1))
    assert.equal("ok done 2 c1", done(w, b, 1))
    assert.equal("ok", (set(w, "n1", { sessions_max = 3 })))
    assert.is_not_nil(open(w))
  end)

  it("forget the keys above a reduced byte limit even when idle, and keep the rest", function()
    local w <close> = cluster({ idempotency_min_ms = 1000 }, 1)
    local runs = 0
    w.n1.on_apply = function()
      runs = runs + 1
      return ("r"):rep(20000)
    end
    local function send(key)
      w.n1:submit("put", { kind = "keyed", session = 1, sequence = key })
      w:settle()
    end
    for key = 1, 100 do
      send(key)
    end
    for _ = 1, 20 do
      w:pass(100)
      send(1)
    end
    assert.same({ 100, 100 }, { runs, w.n1.host:status().sessions.keys })
    assert.equal("ok", (set(w, "n1", { idempotency_bytes_max = 1000000 })))
    w:settle()
    assert.equal(49, w.n1.host:status().sessions.keys)
    w.n1:run_admin "snapshot"
    w.n1:restart()
    w:elect "n1"
    for key = 52, 100 do
      send(key)
    end
    assert.equal(100, runs)
    send(51)
    assert.equal(101, runs)
  end)

  it("expire at the next entry if they were idle longer than a reduced timeout", function()
    local w <close> = cluster(nil, 1)
    local s = open(w)
    w:pass(6000)
    assert.equal("ok", (set(w, "n1", { session_timeout_ms = 6000 })))
    -- The entry that changes the timeout still uses the old value.
    assert.equal(1, w.n1.host:status().sessions.open)
    assert.equal("session_expired", done(w, s, 1))
    assert.equal(0, w.n1.host:status().sessions.open)
  end)
end)

describe("a node's own setting", function()
  it("changes at once, only on the node that is asked, and until its restart", function()
    local w <close> = cluster()
    local last = w.n1.host:status().last_index
    local code, id = set(w, "n2", { request_timeout_ms = "2s", waiting_requests_max = 5 })
    assert.same({ "ok", "n2" }, { code, id })
    local shown = w.n2.host:config().settings.request_timeout_ms
    assert.same({ 2000, "changed", "node" }, { shown.value, shown.source, shown.scope })
    assert.same(
      { 2000, 5 },
      { w.n2.settings.request_timeout_ms, w.n2.settings.waiting_requests_max }
    )
    assert.equal(5000, value(w.n1, "request_timeout_ms"))
    assert.equal(last, w.n1.host:status().last_index)
    assert.equal(
      1,
      w.n2:logged "request_timeout_ms is 2s, was 5s, until this node is restarted"
    )
    w.n2:restart()
    assert.same({ 5000, "default" }, {
      value(w.n2, "request_timeout_ms"),
      w.n2.host:config().settings.request_timeout_ms.source,
    })
  end)

  it("changes on a node that has no cluster yet", function()
    local w <close> = world.new { nodes = 3 }
    w.n1:start()
    assert.equal("ok", (set(w, "n1", { trailing_entries = 7, waiting_requests_max = 9 })))
    assert.equal(7, value(w.n1, "trailing_entries"))
  end)

  it("that needs a restart is rejected with the remedy, unless it is unchanged", function()
    local w <close> = cluster()
    for name, v in pairs {
      heartbeat_ms = 50,
      election_timeout_ms = 2000,
      lease_reads = 1,
      clock_drift_ppm = 5,
      append_bytes_max = 5000,
      frame_bytes_max = "20MiB",
    } do
      rejected(w, "n2", { [name] = v }, name .. " needs a restart (")
    end
    rejected(
      w,
      "n2",
      { heartbeat_ms = "50ms", waiting_requests_max = 5 },
      "start with --heartbeat-ms=50"
    )
    assert.equal(
      "ok",
      (set(w, "n2", { heartbeat_ms = value(w.n2, "heartbeat_ms"), waiting_requests_max = 5 }))
    )
    assert.equal("default", w.n2.host:config().settings.heartbeat_ms.source)
    assert.matches("election_timeout_ms", w.n2.host:config().settings.heartbeat_ms.restart)
  end)

  it("is rejected if it conflicts with the other current settings", function()
    local w <close> = cluster()
    rejected(w, "n1", { uncommitted_bytes_max = 4096 }, "uncommitted_bytes_max is 4096")
    rejected(
      w,
      "n1",
      { snapshot_chunk_bytes = "8MiB", peer_queue_bytes_max = "8MiB" },
      "peer_queue_bytes_max is 838"
    )
    rejected(
      w,
      "n1",
      { request_timeout_ms = "10min", client_memory_max = 65536 },
      "client_memory_max is 65536"
    )
  end)

  it("takes effect for request limits, snapshots and the Raft core", function()
    local w <close> = cluster({ snapshot_log_bytes = 1 << 40, trailing_entries = 1000 }, 1)
    assert.equal("ok", (set(w, "n1", { waiting_requests_max = 1 })))
    local a, b = w.n1:submit "x", w.n1:submit "y"
    w:settle()
    assert.same({ "ok done 1 x", "overloaded" }, { w.n1:answer(a), w.n1:answer(b) })
    assert.equal("ok", (set(w, "n1", { waiting_requests_max = 100 })))
    for _ = 1, 30 do
      w.n1:submit(("z"):rep(100))
    end
    w:settle()
    assert.is_nil(w.n1.disk.snapshot)
    assert.equal("ok", (set(w, "n1", { snapshot_log_bytes = 100, trailing_entries = 3 })))
    w:settle()
    local meta = assert(w.n1.disk.snapshot)
    assert.equal(meta.index - 3, w.n1.disk.base.index) -- The Raft core has the new value too.
  end)

  it("is not lost if it is changed while a snapshot is being restored", function()
    local w <close> = support.lone()
    support.write(w, 20)
    w.n1:run_admin "snapshot"
    w.n1:restart()
    w.n1:iterate() -- The first piece of the snapshot is requested.
    local request_id = w.n1:admin("config", { waiting_requests_max = 4321 })
    w.n1:iterate()
    w:settle()
    assert.equal("ok", (w.n1:reply_to(request_id)))
    assert.same(
      { 4321, 4321 },
      { value(w.n1, "waiting_requests_max"), w.n1.settings.waiting_requests_max }
    )
  end)
end)

describe("a flag that the cluster overrides", function()
  it("causes one warning, when the node has caught up", function()
    local w <close> = world.new { nodes = 3 }
    w.n3.options.settings = { command_steps_max = 5000, session_window = 128 }
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    assert.equal(
      1,
      w.n3:logged "was started with command_steps_max=5000, the cluster has 10000000"
    )
    assert.equal(0, w.n1:logged "was started with")
    assert.equal(0, w.n3:logged "session_window")
    assert.equal(5000, w.n3.host:config().settings.command_steps_max.started_with)
    assert.equal(base.null, w.n1.host:config().settings.command_steps_max.started_with)
    assert.equal("ok", (set(w, "n3", { command_steps_max = 5000 })))
    w:advance(150)
    assert.equal(base.null, w.n3.host:config().settings.command_steps_max.started_with)
    w:kill "n3"
    w.n3:start()
    w:connect_all()
    w:advance(1000)
    assert.is_true(w.n3.host:ready())
    -- There is no warning, although the replayed INIT entry has another value.
    assert.equal(0, w.n3:logged "was started with")
  end)

  it("causes a warning if the node's own settings conflict with the cluster's value", function()
    local w <close> = world.new { nodes = 3, settings = { session_timeout_ms = 6000 } }
    w.n3.options.settings = { request_timeout_ms = 7000, session_timeout_ms = 7000 }
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    assert.equal(1, w.n3:logged "conflict with the cluster's: session_timeout_ms is 6000")
    assert.equal(0, w.n1:logged "conflict with")
  end)
end)

describe("a request", function()
  it("changes settings only if it has exactly the form [config, arguments]", function()
    local w <close> = cluster()
    local config, arguments = base.pack "config", base.pack { waiting_requests_max = 9 }
    assert.same({ "ok", 9 }, {
      (ask(w, "n1", "\x92" .. config .. arguments)),
      setting(w.n1, "waiting_requests_max").value,
    })
    local other = base.pack { waiting_requests_max = 11 }
    for name, body in pairs {
      ["a map"] = "\x82" .. config .. other .. config .. other,
      ["three"] = "\x93" .. config .. other .. "\1",
      ["one"] = "\x91" .. config,
      ["nothing behind it"] = "\x92" .. config,
      ["half an argument"] = "\x92" .. config .. "\x81\xABwaiting",
      ["no name"] = "\x92\5" .. other,
      ["nothing"] = "",
    } do
      ask(w, "n1", "\x92" .. config .. arguments)
      local code, message = ask(w, "n1", body)
      assert.same({ "bad_request", "an action is [name, arguments]" }, { code, message }, name)
      assert.equal(9, setting(w.n1, "waiting_requests_max").value, name)
    end
  end)

  it("changes no settings if it is a command or a query with the same body", function()
    local w <close> = cluster()
    local body = base.pack { "config", base.object { waiting_requests_max = 9 } }
    for _, node in ipairs { w.n1, w.n2 } do
      local before = #w.n1.machine.commands
      assert.equal(
        ("ok done %d %s"):format(before + 1, body),
        node:request(body, { timeout_ms = 60000 })
      )
      assert.equal(100000, setting(node, "waiting_requests_max").value)
    end
    local request_id = w.n2:query(body)
    w:settle()
    assert.matches("^ok answer", w.n2:answer(request_id))
  end)
end)

describe("the arguments of a change of settings", function()
  it("must all be pairs of a name and a value", function()
    local w <close> = cluster()
    local good = base.pack "waiting_requests_max" .. "\5"
    for _, bytes in ipairs {
      "\x81\5\6",
      "\x82" .. good .. "\5\6",
      "\x81\xC0\5",
      "\x80",
      "\xC0",
      "\x92\5\6",
    } do
      local code, message = ask(w, "n2", "\x92" .. base.pack "config" .. bytes)
      assert.equal("bad_request", code)
      assert.matches("the arguments are {name: value}", message, 1, true)
    end
    assert.same({ 100000, "default" }, {
      setting(w.n2, "waiting_requests_max").value,
      setting(w.n2, "waiting_requests_max").source,
    })
  end)

  it("may have only integers, booleans and short strings as values", function()
    local w <close> = cluster()
    assert.equal(
      "ok",
      (
        ask_config(
          w,
          "n1",
          { follower_reads = true, experimental = true, log_cache_bytes_max = 0 }
        )
      )
    )
    assert.same(
      { 1, 0 },
      { setting(w.n1, "follower_reads").value, setting(w.n1, "log_cache_bytes_max").value }
    )
    assert.equal("ok", (ask_config(w, "n1", { follower_reads = false, experimental = true })))
    assert.equal(0, setting(w.n1, "follower_reads").value)
    for given, reported in pairs { [true] = '"true"', [false] = '"false"', [-7] = '"-7"' } do
      local code, message = ask_config(w, "n1", { waiting_requests_max = given })
      assert.equal("bad_request", code)
      assert.matches(
        "waiting_requests_max is " .. reported .. ": it must be a whole number",
        message,
        1,
        true
      )
    end
    for _, wrong in ipairs {
      "\xC0",
      "\xCB" .. ("\0"):rep(8),
      "\xCB\x3F\xF8" .. ("\0"):rep(6),
      "\x90",
      "\x80",
      "\x91\1",
      "\x81\1\1",
      "\xCF" .. ("\xFF"):rep(8),
      "\xD9\x40" .. ("1"):rep(64),
    } do
      local code, message = ask(
        w,
        "n1",
        "\x92" .. base.pack "config" .. "\x81" .. base.pack "waiting_requests_max" .. wrong
      )
      assert.equal("bad_request", code)
      assert.matches(
        "waiting_requests_max: a value is a whole number, or a text",
        message,
        1,
        true
      )
    end
    local code, message = ask_config(w, "n1", { waiting_requests_max = ("1"):rep(63) })
    assert.equal("bad_request", code)
    assert.matches('waiting_requests_max is "1+": it must be a whole number', message)
  end)

  it(
    "are rejected for an unknown name of any length, which is truncated to 63 bytes",
    function()
      local w <close> = cluster()
      for _, size in ipairs { 62, 63, 64, 65, 300 } do
        local code, message = ask_config(w, "n1", { [("x"):rep(size)] = 1 })
        assert.equal("bad_request", code)
        assert.equal("there is no setting " .. ("x"):rep(math.min(size, 63)), message)
      end
    end
  )
end)

describe("a leader that gets a forwarded change of settings", function()
  it("reports an invalid change before it reports the wrong scope or a missing app", function()
    local w <close> = cluster()
    local code, message = passed_on(w, base.pack { comand_steps_max = 5 })
    assert.same({
      "bad_request",
      "there is no setting comand_steps_max: did you mean command_steps_max?",
    }, { code, message })
    code, message = passed_on(
      w,
      base.pack { waiting_requests_max = 5, experimental = true, session_window = 5 }
    )
    assert.equal("bad_request", code)
    assert.matches("change them one after the other", message, 1, true)
    code, message = passed_on(w, base.pack { waiting_requests_max = 5 })
    assert.equal("bad_request", code)
    assert.matches("ask that node itself", message, 1, true)
    local bare <close> = world.new { nodes = 3 }
    for _, node in ipairs(bare.nodes) do
      node.options.bundle = ""
    end
    bare:bootstrap()
    bare:elect "n1"
    code, message = passed_on(bare, base.pack { comand_steps_max = 5 })
    assert.equal("bad_request", code)
    assert.matches("there is no setting comand_steps_max", message, 1, true)
    code, message = passed_on(bare, base.pack { experimental = true, session_window = 5 })
    assert.equal("unavailable", code)
    assert.matches("no app yet", message, 1, true)
  end)

  it("proposes it if it has only replicated settings", function()
    local w <close> = cluster()
    w.n1.host:forwarded(w.n2:identity(), 78, {
      kind = "admin",
      timeout_ms = 5000,
      body = base.pack { "config", base.object { experimental = true, session_window = 5 } },
    })
    w:advance(150)
    for _, node in ipairs(w.nodes) do
      assert.equal(5, setting(node, "session_window").value)
    end
  end)
end)

describe("a change of settings", function()
  it(
    "reaches the state machine only if it is replicated, but always reaches the node",
    function()
      local w <close> = cluster(nil, 1)
      local machine, node = w.n1.machine.settings, w.n1.settings
      assert.equal("ok", (ask_config(w, "n1", { waiting_requests_max = 77 })))
      assert.is_true(rawequal(machine, w.n1.machine.settings))
      assert.is_false(rawequal(node, w.n1.settings))
      node = w.n1.settings
      assert.equal("ok", (ask_config(w, "n1", { experimental = true, session_window = 77 })))
      assert.is_false(rawequal(machine, w.n1.machine.settings))
      assert.same(
        { 77, 77 },
        { w.n1.machine.settings.session_window, w.n1.settings.session_window }
      )
      assert.is_false(rawequal(node, w.n1.settings))
    end
  )

  it("works with a state machine that has no `configure` function", function()
    local w <close> = world.new { nodes = 1 }
    w.n1.options.no_configure = true
    w.n1:start()
    w:settle()
    assert.equal("ok", (ask_config(w, "n1", { experimental = true, session_window = 77 })))
    assert.same(
      { 77, 77 },
      { setting(w.n1, "session_window").value, w.n1.settings.session_window }
    )
    assert.is_nil(w.n1.machine.settings)
  end)

  it("is logged once per changed value, with its index if it is replicated", function()
    local w <close> = cluster()
    w.n1.log, w.n2.log = {}, {}
    local _, _, answer =
      ask_config(w, "n1", { experimental = true, session_window = 77, sessions_max = 10000 })
    w:advance(150)
    for _, node in ipairs { w.n1, w.n2 } do
      assert.equal(1, node:logged ", was ")
      assert.equal(
        1,
        node:logged(
          "session_window is 77, was 128, in the cluster, by index " .. answer.index .. "$"
        )
      )
    end
    w.n2.log = {}
    assert.equal(
      "ok",
      (
        ask_config(
          w,
          "n2",
          { waiting_requests_max = 5, experimental = true, trailing_entries = 10000 }
        )
      )
    )
    assert.equal(1, w.n2:logged ", was ")
    assert.equal(
      1,
      w.n2:logged "waiting_requests_max is 5, was 100000, until this node is restarted$"
    )
  end)

  it("marks the named settings as changed, unless they need a restart", function()
    local w <close> = cluster()
    local before = w.n2.host:config().settings
    assert.equal(
      "ok",
      (
        ask_config(
          w,
          "n2",
          { waiting_requests_max = 5, clients_max = 20000, heartbeat_ms = 100 }
        )
      )
    )
    for name, now in pairs(w.n2.host:config().settings) do
      local named = name == "waiting_requests_max" or name == "clients_max"
      assert.equal(named and "changed" or before[name].source, now.source, name)
      -- Only replicated settings have started_with.
      assert.equal(base.null, now.started_with, name)
    end
  end)

  it("that needs a restart is rejected as a whole, with the name of the flag", function()
    local w <close> = cluster()
    for name, flag in pairs {
      api_workers = "--api-workers=7",
      events_max = "--events-max=16 --experimental",
    } do
      local code, message =
        set(w, "n1", { [name] = tonumber(flag:match "%d+"), waiting_requests_max = 5 })
      assert.equal("bad_request", code)
      assert.equal(
        name .. " needs a restart (it is read at the start only): start with " .. flag,
        message
      )
    end
    assert.equal(100000, setting(w.n1, "waiting_requests_max").value)
  end)
end)

describe("a setting that was given at startup", function()
  it("causes a warning only if the cluster has a different value", function()
    local w <close> = world.new { nodes = 4 }
    w.n1.options.settings = { session_window = 9 }
    w.n3.options.settings = { session_window = 9, waiting_requests_max = 500 }
    w.n4.options.settings = { session_window = 10, waiting_requests_max = 500 }
    for _, node in ipairs(w.nodes) do
      node:start()
    end
    -- This is a node's own setting, so the cluster has no value for it.
    assert.equal("ok", (ask_config(w, "n3", { waiting_requests_max = 600 })))
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    for id, warned in pairs { n1 = 0, n2 = 0, n3 = 0, n4 = 1 } do
      -- n2 was started without the setting.
      local reported = setting(w[id], "session_window")
      assert.equal(warned, w[id]:logged "was started with", id)
      assert.same({ 9, "cluster" }, { reported.value, reported.source })
      assert.equal(warned > 0 and 10 or base.null, reported.started_with, id)
    end
    assert.equal(
      1,
      w.n4:logged "was started with session_window=10, the cluster has 9: the cluster's counts"
    )
    assert.same({ 600, "changed", base.null }, {
      setting(w.n3, "waiting_requests_max").value,
      setting(w.n3, "waiting_requests_max").source,
      setting(w.n3, "waiting_requests_max").started_with,
    })
    assert.same({ 500, "flag" }, {
      setting(w.n4, "waiting_requests_max").value,
      setting(w.n4, "waiting_requests_max").source,
    })
  end)

  it("is not reported as a conflict with the cluster if it was already inconsistent", function()
    local w <close> = world.new { nodes = 3, settings = { session_timeout_ms = 6000 } }
    w.n3.options.settings = { request_timeout_ms = 7000, session_timeout_ms = 6500 }
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    assert.equal(6000, setting(w.n3, "session_timeout_ms").value)
    assert.equal(1, w.n3:logged "was started with session_timeout_ms=6500")
    assert.equal(0, w.n3:logged "conflict with")
  end)

  it("becomes the cluster's first value, and has the source 'flag' until then", function()
    local w <close> = world.new { nodes = 2 }
    w.n1.options.settings = { session_window = 9 }
    w.n1:start()
    local reported = setting(w.n1, "session_window")
    assert.same({ 9, "flag", "cluster" }, { reported.value, reported.source, reported.scope })
    assert.equal(base.null, reported.started_with)
    assert.equal("default", setting(w.n1, "sessions_max").source)
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    assert.equal("cluster", setting(w.n1, "session_window").source)
    assert.equal("cluster", setting(w.n2, "sessions_max").source)
  end)
end)

describe("a node's report of its settings", function()
  it("lists every setting with all its properties", function()
    local w <close> = cluster(nil, 1)
    assert.equal("ok", (ask_config(w, "n1", { waiting_requests_max = 5 })))
    local config = w.n1.host:config()
    local wanted, found = {}, {}
    -- These are the settings that the `settings` port has just received.
    for name in pairs(w.n1.settings) do
      wanted[#wanted + 1] = name
    end
    for name in pairs(config.settings) do
      found[#found + 1] = name
    end
    table.sort(wanted)
    table.sort(found)
    assert.same(wanted, found)
    assert.is_true(#found > 40)
    assert.same({ config.applied_index, "n1" }, { (w.n1.host:applied()), config.id })
    local help = config.settings.lease_reads.help
    assert.same({
      default = 0,
      experimental = false,
      help = help,
      index = base.null,
      min = 0,
      max = 1,
      restart = "leases of other nodes depend on what this one promises",
      scope = "node",
      source = "default",
      started_with = base.null,
      unit = "0 or 1",
      value = 0,
    }, config.settings.lease_reads)
    assert.matches("^1: reads with lease consistency", help)
  end)
end)

describe("a request to change an experimental setting", function()
  it("is rejected as a whole unless it has experimental = true", function()
    local w <close> = cluster()
    local before = w.n2.host:config()
    for text, values in pairs {
      ["append_window is an experimental setting"] = { append_window = 4, clients_max = 9 },
      ["session_window is an experimental setting"] = {
        session_window = 4,
        experimental = false,
      },
      ["`experimental` must be true or false"] = { session_window = 4, experimental = "yes" },
      ["{name: value} of the settings to change"] = { experimental = true },
    } do
      local code, message = ask_config(w, "n2", values)
      assert.equal("bad_request", code)
      assert.matches(text, message, 1, true)
    end
    assert.same(before, w.n2.host:config())
    assert.equal("ok", (ask_config(w, "n2", { session_window = 4, experimental = true })))
    assert.equal(4, value(w.n1, "session_window"))
  end)
end)
