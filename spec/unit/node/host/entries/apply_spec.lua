-- Tests how the app is installed in a cluster and how committed entries are applied to it: in time
-- slices, from memory or from the disk, and identically on every node.
local base = require "native.base"
local formats = require "native.formats"
local world = require "unit.node.host.world"

local cluster, lone, restarted = world.cluster, world.lone, world.restarted
local LEVEL = require("moonclave.channel").level_max -- the only one that these nodes run

local function commands(w, count)
  for i = 1, count do
    w.n1:submit("c" .. i)
  end
  w:settle()
  w:advance(150)
end

-- Runs the node and completes its writes until it reads the log. Returns that read.
local function until_reading(node)
  for _ = 1, 10 do
    node:iterate()
    if #node.log_reads > 0 then return node.log_reads[1] end
    node:flush()
  end
  error "the log is not read"
end

local function same_everywhere(w)
  local index, chain, hash = w.n1.host:applied()
  for _, node in ipairs(w.nodes) do
    assert.are.same({ index, chain, hash }, { node.host:applied() })
  end
end

describe("the app", function()
  it("is installed on all nodes at the same index by the first leader's INIT entry", function()
    local w <close> = world.new { nodes = 3 }
    for i, node in ipairs(w.nodes) do
      node.options.bundle = "BUNDLE of n" .. i
    end
    w.n2.options.config = "\x81\xA1a\x01"
    w:bootstrap()
    for _, node in ipairs(w.nodes) do
      assert.are.same({}, node.loaded)
    end
    w:elect "n2"
    w:advance(150)
    for _, node in ipairs(w.nodes) do
      assert.are.same({ { bundle = "BUNDLE of n2", config = "\x81\xA1a\x01" } }, node.loaded)
      assert.are.equal("BUNDLE of n2", node.machine.bundle)
      assert.are.equal(2, node.machine.loaded_at.index)
      assert.is_true(node.host:ready())
      assert.is_true(node.host:status().app.loaded)
    end
    same_everywhere(w)
  end)

  it("is proposed only once, and not again by a later leader", function()
    local w <close> = world.elected()
    commands(w, 1)
    w:elect "n2"
    w:advance(300)
    local inits = 0
    for _, bytes in ipairs(w.n2.disk.entries) do
      if formats.entry_decode(bytes).type == 2 then inits = inits + 1 end
    end
    assert.are.equal(1, inits)
    assert.are.equal(1, w.n3.machine.load_count)
  end)

  it("of the first INIT entry stays in place if a second one is committed", function()
    local w <close> = world.lone()
    w.n1:crash()
    local init = formats.entry_decode(w.n1.disk.entries[2])
    w.n1:plant({ type = 2, payload = init.payload:gsub("BUNDLE", "SECOND") })
    w.n1:plant({ type = 4, payload = "after" })
    w.n1:start()
    w:settle()
    assert.is_nil(w.n1.fatal)
    assert.are.same({ { bundle = "BUNDLE", config = "\xC0" } }, w.n1.loaded)
    assert.are.same({ 1, "BUNDLE" }, { w.n1.machine.load_count, w.n1.machine.bundle })
    assert.are.equal(2, w.n1.host:status().app.index)
    assert.are.equal("after", w.n1.machine.commands[1].body)
  end)

  it("brings the cluster's replicated settings, which override a node's own", function()
    local w <close> = world.new { nodes = 2 }
    w.n1.options.settings = { command_steps_max = 12345 }
    w.n2.options.settings = { command_steps_max = 99999, entry_bytes_max = 4096 }
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    assert.are.equal(12345, w.n1.machine.settings.command_steps_max)
    assert.are.equal(12345, w.n2.machine.settings.command_steps_max)
    assert.are.equal(4096, w.n2.settings.entry_bytes_max)
    assert.are.equal(0, w.n2.machine.settings.entry_bytes_max) -- It sees no setting of the node.
    w.n2:restart { settings = { command_steps_max = 77777 } }
    w:connect_all()
    w:advance(1500)
    assert.are.equal(12345, w.n2.machine.settings.command_steps_max)
  end)

  it("that does not load leaves all nodes running, and all report the same error", function()
    local w <close> = world.new { nodes = 3 }
    for _, node in ipairs(w.nodes) do
      node.options.bundle = "BROKEN"
    end
    w:bootstrap()
    local early = w.n2:submit("early", { timeout_ms = 60000 })
    w:elect "n1"
    w:advance(150)
    local t, q, stale = w.n1:submit "x", w.n3:query "q", w.n2:query("q", { stale = true })
    w:settle()
    assert.are.equal("script_error", w.n1:answer(t))
    assert.are.equal("script_error", w.n3:answer(q))
    assert.are.equal("script_error", w.n2:answer(stale))
    assert.are.equal("script_error", w.n2:answer(early))
    assert.is_truthy(w.n1.replies[t].body:find("it is broken", 1, true))
    for _, node in ipairs(w.nodes) do
      assert.are.same({}, node.loaded)
      assert.is_nil(node.fatal)
      assert.is_false(node.host:ready())
      assert.is_truthy(node.host:status().app.error:find("it is broken", 1, true))
    end
    same_everywhere(w)
  end)

  it("is awaited by earlier commands, which are applied once it is installed", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local t = w.n1:submit("x", { timeout_ms = 60000 })
    local u = w.n3:submit("y", { timeout_ms = 60000 })
    local short = w.n1:submit("z", { timeout_ms = 100 })
    w:advance(150)
    assert.is_nil(w.n1:answer(t))
    assert.are.equal("unavailable", w.n1:answer(short))
    w:elect "n2"
    w:advance(300)
    assert.is_truthy(w.n1:answer(t):match "^ok done %d x")
    assert.is_truthy(w.n3:answer(u):match "^ok done %d y")
    assert.are.equal(2, #w.n1.machine.commands)
  end)
end)

describe("committed entries", function()
  it("give every node the same state and the same chain hash", function()
    local w <close> = world.elected()
    for round = 1, 5 do
      commands(w, round)
      same_everywhere(w)
    end
    w.n1:submit "reject this"
    w:advance(150)
    same_everywhere(w)
    local _, chain = w.n1.host:applied()
    commands(w, 1)
    assert.are_not.equal(chain, select(2, w.n1.host:applied()))
  end)

  it("give a different chain hash if a reply differs, even with the same state", function()
    local w <close> = world.elected()
    w.n3.on_apply = function(_, body)
      if body == "c3" then return "another answer" end
    end
    commands(w, 2)
    same_everywhere(w)
    commands(w, 3)
    local _, chain, hash = w.n1.host:applied()
    assert.are.same({ chain, hash }, { select(2, w.n2.host:applied()) })
    local _, other_chain, other_hash = w.n3.host:applied()
    assert.are.equal(hash, other_hash)
    assert.are_not.equal(chain, other_chain)
  end)

  it("give the same chain hash if an error that is not kept has another text", function()
    local w <close> = world.elected()
    w:advance(150)
    for _, node in ipairs(w.nodes) do
      node.machine.settings = { state_bytes_max = 1 }
    end
    w.n3.on_apply = function() return "reworded" end
    local request = w.n1:submit "grow"
    w:advance(150)
    assert.matches("^state_full", w.n1:answer(request))
    same_everywhere(w)
  end)

  it("see a clock that never goes back, whatever their timestamps", function()
    local w <close> = world.lone()
    w.n1:crash()
    for i, ms in ipairs { 5000, 3000, 6000 } do
      w.n1:plant({ type = 4, payload = "c" .. i, time_ms = w.wall + ms })
    end
    w.n1:start()
    w:settle()
    local seen = {}
    for i, command in ipairs(w.n1.machine.commands) do
      seen[i] = command.entry.time_ms - w.wall
    end
    assert.are.same({ 5000, 5000, 6000 }, seen)
  end)

  it("are applied in time slices, across event loop iterations", function()
    local w <close> = world.lone { apply_slice_us = 100 }
    w.n1.on_apply = function() w.now = w.now + 30 end
    local request_ids = {}
    for i = 1, 10 do
      request_ids[i] = w.n1:submit("c" .. i)
    end
    w.n1.host:iterate()
    w.n1:flush()
    assert.is_true(w.n1.host:iterate())
    assert.are.equal(0, #w.n1.machine.commands) -- Messages and writes are sent first.
    assert.is_true(w.n1.host:iterate())
    assert.are.equal(4, #w.n1.machine.commands) -- 120 us
    assert.are.equal("ok done 4 c4", w.n1:answer(request_ids[4]))
    assert.is_nil(w.n1:answer(request_ids[5]))
    assert.is_true(w.n1.host:iterate())
    assert.are.equal(4, #w.n1.machine.commands) -- Each further slice waits in the same way.
    assert.is_true(w.n1.host:iterate())
    assert.are.equal(8, #w.n1.machine.commands)
    assert.is_true(w.n1.host:iterate())
    assert.is_false(w.n1.host:iterate())
    assert.are.equal(10, #w.n1.machine.commands)
    assert.are.equal(w.n1.host:status().commit_index, w.n1.host:status().applied_index)
  end)

  it("are read from the disk after a restart, and produce the same state", function()
    local w <close> = world.elected()
    commands(w, 20)
    local before = { w.n2.host:applied() }
    w:kill "n2"
    w.n2:start()
    assert.are.equal(0, w.n2.host:applied())
    w:connect_all()
    w:advance(1500)
    assert.are.same(before, { w.n2.host:applied() })
    assert.are.equal(20, #w.n2.machine.commands)
    assert.are.same({ { bundle = "BUNDLE", config = "\xC0" } }, w.n2.loaded)
    assert.is_true(w.n2.host:ready())
    same_everywhere(w)
  end)

  it("are requested from the disk again if it returned only some of them", function()
    local w <close> = world.lone()
    commands(w, 30)
    local before = { w.n1.host:applied() }
    w.n1:restart()
    until_reading(w.n1)
    local reads = 0
    while w.n1:read_log(3) do
      reads = reads + 1
      w.n1:iterate()
    end
    assert.is_true(reads >= 10, "reads: " .. reads)
    assert.is_true(w.n1.host:ready())
    assert.are.equal(30, #w.n1.machine.commands)
    for i = 1, 30 do
      assert.are.equal("c" .. i, w.n1.machine.commands[i].body)
    end
    assert.are.equal(before[3], select(3, w.n1.host:applied()))
  end)

  it("stop the node if the disk does not have them", function()
    local w <close> = world.lone()
    commands(w, 5)
    w.n1:restart()
    local read = until_reading(w.n1)
    w.n1.host:log_read(read.token, {})
    assert.are.equal("corrupt", w.n1.fatal.code)
    assert.is_truthy(w.n1.fatal.text:find("entry " .. read.first, 1, true))
    assert.is_false(w.n1.host:iterate())
  end)

  it("stop the node if the disk returns a different entry", function()
    local w <close> = world.lone()
    commands(w, 5)
    w.n1:restart()
    local read = until_reading(w.n1)
    w.n1.host:log_read(read.token, { w.n1.disk.entries[read.first + 1] })
    assert.are.equal("corrupt", w.n1.fatal.code)
  end)

  it("stop the node if reading them fails with an I/O error", function()
    local w <close> = world.lone()
    w.n1:restart()
    w.n1.host:log_read(until_reading(w.n1).token, {}, "io_error", "it clicks")
    assert.are.same({ code = "io_error", text = "it clicks" }, w.n1.fatal)
  end)
end)

describe("a state machine that runs out of memory", function()
  -- Other nodes might not fail, so this node must stop without answering any request.
  local function ends(ask)
    local w <close> = world.lone()
    commands(w, 2)
    local index = w.n1.host:applied()
    local request_id = ask(w.n1)
    local later = w.n1:submit "after it"
    for _ = 1, 5 do
      if w.n1.fatal then break end
      w.n1:iterate()
      w:advance(10)
    end
    assert.are.equal("internal", w.n1.fatal.code)
    assert.is_truthy(
      w.n1.fatal.text:find "no memory for the state machine at index %d+: this node stops"
    )
    assert.is_nil(w.n1:answer(request_id))
    assert.is_nil(w.n1:answer(later))
    assert.are.equal(index, (w.n1.host:applied()))
    assert.is_false(w.n1.host:iterate())
  end

  it("in a command stops the node without a reply", function()
    ends(function(node) return node:submit "exhaust" end)
  end)

  it("in a query stops the node without a reply", function()
    ends(function(node) return node:query "exhaust" end)
  end)
end)

describe("after an entry that was slow to apply,", function()
  -- Returns true if a new command's write is issued one event loop iteration before the committed
  -- command is applied.
  local function writes_first(apply_us)
    local w <close> = world.lone { apply_slice_us = 1000 }
    w.n1.on_apply = function() w.now = w.now + apply_us end
    commands(w, 1)
    w.n1:submit "committed"
    w.n1:iterate()
    w.n1:flush()
    w.n1:submit "new"
    local more = w.n1.host:iterate()
    assert.equal(1, #w.n1.writes)
    local deferred = more and #w.n1.machine.commands == 1
    w.n1.host:iterate()
    assert.equal(2, #w.n1.machine.commands)
    return deferred
  end

  it(
    "new writes are issued before the next entry is applied",
    function() assert.same({ false, true }, { writes_first(10), writes_first(500) }) end
  )
end)

describe("small entries that are slow to apply", function()
  -- Returns the number of snapshots after each of ten commands that take a second.
  local function snapshots(log_bytes)
    local w <close> =
      world.lone { apply_slice_us = 1000, settings = { snapshot_log_bytes = log_bytes } }
    local taken = {}
    w.n1.on_apply = function() w.now = w.now + 1000000 end
    for i = 1, 10 do
      w.n1:submit "slow"
      w:settle()
      taken[i] = w.n1.host:status().snapshot.taken
    end
    return table.concat(taken)
  end

  it(
    "cause a snapshot, so that a restart does not have to repeat them",
    function()
      assert.same(
        { "0001111222", "0000011111", "0000000000" },
        { snapshots(1000000), snapshots(96000000), snapshots(1 << 40) }
      )
    end
  )
end)

describe("a node stops with an error", function()
  -- Starts a lone voter whose log holds, from `index` on, one entry of this type and payload.
  local function start_with(index, type, payload)
    local w <close> = world.lone()
    w.n1:crash()
    local entries = w.n1.disk.entries
    while #entries >= index do
      entries[#entries] = nil
    end
    w.n1:plant({ type = type, payload = payload })
    w.n1:start()
    w:settle()
    return w.n1.fatal or {}
  end

  it("at a deploy entry in a newer program's format", function()
    local fatal = start_with(3, 3, "new")
    assert.are.equal("version", fatal.code)
    assert.is_truthy(fatal.text:find("deploy", 1, true))
  end)

  it("at a NOOP of a kind that only a newer program knows", function()
    for _, known in ipairs { "", "\x81\xA5pause\x01", "\x81\xA5build\x63" } do
      assert.is_nil(start_with(3, 0, known).code)
    end
    for _, unknown in ipairs { "\x81\xA5other\x01", "\x81\xA5pause\xA1x", "\x81\xA4hash\x01" } do
      local fatal = start_with(3, 0, unknown)
      assert.are.equal("version", fatal.code)
      assert.matches("entry 3 is a noop of a kind", fatal.text, 1, true)
    end
  end)

  it("at a deploy entry that is malformed", function()
    local valid = "\x82\xA6bundle\xA1B\xA8replaces"
    for _, tail in ipairs { "\xC0", "\x01", "\xD3\xF1\x23\x45\x67\x89\xAB\xCD\xEF" } do
      assert.is_nil(start_with(3, 3, valid .. tail).code)
    end
    for _, bad in ipairs {
      "",
      "\xC0",
      "\x80",
      valid,
      valid .. "\xA1a",
      valid .. "\xC0\xC0",
      "\x82\xA6bundle\x01\xA8replaces\xC0",
      "\x81\xA6bundle\xA1B",
      "\x81\xA8replaces\xC0",
    } do
      assert.are.equal("version", start_with(3, 3, bad).code)
    end
  end)

  local settings = "\xA8settings\x80"
  local tail, level = "\xA6bundle\xA1B\xA6config\xC0\xA5level", base.pack(LEVEL)

  it("at an INIT entry of a higher level", function()
    assert.is_nil(start_with(2, 2, "\x84" .. tail .. level .. settings).code)
    assert.are.equal(
      "version",
      start_with(2, 2, "\x84" .. tail .. base.pack(LEVEL + 1) .. settings).code
    )
  end)

  it("at an INIT entry with a setting that is unknown or not replicated", function()
    assert.are.equal(
      "version",
      start_with(2, 2, "\x84" .. tail .. level .. "\xA8settings\x81\xA3odd\x01").code
    )
    assert.are.equal(
      "version",
      start_with(2, 2, "\x84" .. tail .. level .. "\xA8settings\x81\xACheartbeat_ms\x05").code
    )
  end)

  it("at an INIT entry that is corrupt", function()
    for _, bad in ipairs {
      "",
      "\xC0",
      "\x80",
      "\x84" .. tail .. level,
      "\x81" .. settings,
      "\xDD\xFF\xFF\xFF\xFF",
    } do
      assert.are.equal("corrupt", start_with(2, 2, bad).code)
    end
  end)
end)

describe("an INIT entry", function()
  it("has a frozen format", function()
    local w <close> = world.new { nodes = 1 }
    w.n1.options.bundle, w.n1.options.config = "BUNDLE", "\x81\xA1a\x01"
    w.n1:start { settings = { session_window = 7 }, level_min = 5, level_max = 5 }
    w:settle()
    local init = formats.entry_decode(w.n1.disk.entries[2])
    assert.are.equal(2, init.type)
    assert.are.equal(
      "\x84\xA6bundle\xA6BUNDLE\xA6config\x81\xA1a\x01\xA5level\x05\xA8settings\x81"
        .. "\xAEsession_window\x07",
      init.payload
    )
  end)

  it("has nil as its config if the app has none", function()
    local w <close> = lone { config = "" }
    assert.equal("\xC0", w.n1.loaded[1].config)
  end)

  it("stops the node if a field is missing or invalid", function()
    local parts =
      { bundle = "\xA1B", config = "\xC0", level = base.pack(LEVEL), settings = "\x80" }
    local function fatal(change, tail)
      local w <close> = lone()
      w.n1:crash()
      local init, count, list = formats.entry_decode(w.n1.disk.entries[2]), 0, {}
      for _, name in ipairs { "bundle", "config", "level", "settings" } do
        local value = change[name] == nil and parts[name] or change[name]
        if value then
          count = count + 1
          list[count] = base.pack(name) .. value
        end
      end
      init.payload = string.char(0x80 + count) .. table.concat(list) .. (tail or "")
      init.chain = formats.entry_chain(init, formats.entry_decode(w.n1.disk.entries[1]).chain)
      w.n1.disk.entries[2] = formats.entry_encode(init)
      w.n1.disk.entries[3] = nil
      w.n1:start()
      w:settle()
      return w.n1.fatal and w.n1.fatal.code
    end
    assert.is_nil(fatal {})
    for name in pairs(parts) do
      assert.equal("corrupt", fatal { [name] = false }, name)
    end
    assert.equal("corrupt", fatal { bundle = "\5" })
    assert.equal("corrupt", fatal { level = base.pack "1" })
    assert.equal("version", fatal { level = base.pack(0) })
    assert.equal("corrupt", fatal { settings = "\5" })
    assert.equal("corrupt", fatal { settings = "\x81\5\5" })
    assert.equal(
      "corrupt",
      fatal { settings = "\x81" .. base.pack "command_steps_max" .. base.pack "5" }
    )
    assert.equal(
      "version",
      fatal { settings = "\x81" .. base.pack "command_steps_max" .. "\0" }
    )
    assert.equal("corrupt", fatal({}, "and more"))
  end)

  it("with an overlong setting name stops the node with a version error", function()
    for _, size in ipairs { 63, 64, 65, 200 } do
      local w <close> = lone()
      w.n1:crash()
      local init = formats.entry_decode(w.n1.disk.entries[2])
      local name = size < 256 and "\xD9" .. string.char(size) .. ("n"):rep(size)
      init.payload = "\x84\xA6bundle\xA1B\xA6config\xC0\xA5level"
        .. base.pack(LEVEL)
        .. "\xA8settings\x81"
        .. name
        .. "\x01"
      init.chain = formats.entry_chain(init, formats.entry_decode(w.n1.disk.entries[1]).chain)
      w.n1.disk.entries[2] = formats.entry_encode(init)
      w.n1.disk.entries[3] = nil
      w.n1:start()
      w:settle()
      assert.equal("version", w.n1.fatal.code)
    end
  end)
end)

describe("a node", function()
  it("is ready once it has applied what was committed when it found leader and app", function()
    local w <close> = world.elected()
    commands(w, 10)
    w:kill "n2"
    w.n2:start { apply_slice_us = 1 }
    w.n2.on_apply = function() w.now = w.now + 10 end
    w:connect_all()
    assert.is_false(w.n2.host:ready())
    local ready_at
    for _ = 1, 400 do
      w.now = w.now + 10000
      for _, node in ipairs(w.nodes) do
        if node.timer > 0 and node.timer <= w.now then
          node.timer = 0
          node.host:timer()
        end
        node.host:iterate()
        node:flush()
        node:read_log()
        node.host:iterate()
      end
      w:deliver_all()
      if w.n2.host:ready() then
        ready_at = ready_at or #w.n2.machine.commands
      else
        assert.is_nil(ready_at, "ready once, it does not become unready again")
      end
    end
    assert.are.equal(10, ready_at)
  end)

  it("is not ready without a leader", function()
    local w <close> = world.elected()
    commands(w, 1)
    assert.is_true(w.n1.host:ready())
    w:isolate "n1"
    w:advance(3000)
    assert.is_false(w.n1.host:ready())
    w:heal "n1"
    w:advance(3000)
    assert.is_true(w.n1.host:ready())
  end)
end)

describe("a time slice", function()
  it("for entries ends exactly on time, and the last slice reports no more work", function()
    local w <close> = lone { apply_slice_us = 10 }
    w.n1.on_apply = function() w.now = w.now + 10 end
    for i = 1, 3 do
      w.n1:submit("c" .. i)
    end
    w.n1.host:iterate()
    w.n1:flush()
    assert.same({ true, 1 }, { w.n1.host:iterate(), #w.n1.machine.commands })
    assert.same({ true, 2 }, { w.n1.host:iterate(), #w.n1.machine.commands })
    assert.same({ false, 3 }, { w.n1.host:iterate(), #w.n1.machine.commands })
  end)

  it("without a limit applies all committed entries", function()
    local w <close> = lone()
    w.n1.on_apply = function() w.now = w.now + 1000000 end
    for i = 1, 30 do
      w.n1:submit("c" .. i)
    end
    w.n1.host:iterate()
    w.n1:flush()
    assert.same({ false, 30 }, { w.n1.host:iterate(), #w.n1.machine.commands })
  end)

  it("for queries also ends exactly on time", function()
    local w <close> = lone { apply_slice_us = 10 }
    local asked = 0
    w.n1.on_query = function()
      asked = asked + 1
      w.now = w.now + 10
    end
    for i = 1, 3 do
      w.n1:query("q" .. i)
    end
    for iteration = 1, 3 do
      assert.same({ iteration < 3, iteration }, { w.n1.host:iterate(), asked })
    end
  end)
end)

describe("entries that are only on the disk", function()
  it("are all applied even if the leader has committed nothing newer", function()
    local w <close> = cluster()
    for i = 1, 3 do
      w.n1:submit("c" .. i)
    end
    w:settle()
    w:advance(150)
    w:kill "n2"
    w.n2:start()
    local read_log = w.n2.read_log
    w.n2.read_log = function(self) return read_log(self, 1) end
    w:connect_all()
    w:advance(300)
    assert.same({ "n1", 3 }, { w.n2.leader, #w.n2.machine.commands })
  end)

  it("stop the node if the disk returns the wrong ones to the Raft core", function()
    local w <close> = cluster()
    w:isolate "n3"
    for i = 1, 5 do
      w.n1:submit("c" .. i)
    end
    w:settle()
    w.n2:crash()
    w.n1:restart()
    w.n2:start()
    w:heal "n3"
    w:connect_all()
    w.n1.held_reads = true
    for _ = 1, 200 do
      if
        #w.n1.log_reads > 0
        and w.n1.log_reads[1].token < 1 << 62
        and w.n1.log_reads[1].token > 0
      then
        break
      end
      w.now = math.max(w.now, w.n1.timer)
      w.n1.timer = 0
      w.n1.host:timer()
      for _, node in ipairs(w.nodes) do
        node:iterate()
        node:flush()
        if node ~= w.n1 then node:read_log() end
      end
      for i = #w.n1.log_reads, 1, -1 do
        local read = w.n1.log_reads[i]
        if read.token < 0 then -- a read by the host, not by the Raft core
          table.remove(w.n1.log_reads, i)
          w.n1.host:log_read(
            read.token,
            table.move(w.n1.disk.entries, read.first, read.last, 1, {})
          )
        end
      end
      w:deliver_all()
    end
    local read = assert(w.n1.log_reads[1], "the core reads nothing")
    w.n1.host:log_read(
      read.token,
      { w.n1.disk.entries[read.first], w.n1.disk.entries[read.first] }
    )
    assert.equal("corrupt", w.n1.fatal.code)
  end)

  it("are all read if the disk returns only one at a time", function()
    local w <close> = restarted(3)
    while w.n1:read_log(1) do
      w.n1:iterate()
    end
    assert.equal(3, #w.n1.machine.commands)
  end)

  it("are read once, and entries in memory are not read at all", function()
    local w <close> = restarted(20)
    w.n1:flush()
    w.n1:iterate() -- The entry of the node's own term is now committed too.
    local reads, last = 0, 0
    while #w.n1.log_reads > 0 do
      assert(w.n1.log_reads[1].first > last, "read again")
      reads, last = reads + #w.n1.log_reads, w.n1.log_reads[1].last
      w.n1:read_log()
      w.n1:iterate()
    end
    assert.same({ 1, 20 }, { reads, #w.n1.machine.commands })
    w.n1:submit "new"
    w:settle()
    assert.same({ 0, 21 }, { #w.n1.log_reads, #w.n1.machine.commands })
  end)

  it("are read ahead only up to a byte limit", function()
    local w <close> = restarted(8, ("x"):rep(300000))
    w.n1.host:log_read(w.n1.log_reads[1].token, table.move(w.n1.disk.entries, 1, 6, 1, {}))
    w.n1.log_reads = {}
    local early
    w.n1.on_apply = function()
      if #w.n1.machine.commands < 3 and #w.n1.log_reads > 0 then
        early = #w.n1.machine.commands
      end
    end
    w.n1.host:iterate()
    -- No read may start while the buffer is more than half full.
    assert.is_nil(early, "the next piece is asked for too soon")
    assert.equal(1, #w.n1.log_reads)
  end)

  it("stop the node if their term is not the committed one", function()
    local w <close> = restarted(3)
    local read = w.n1.log_reads[1]
    local entry = formats.entry_decode(w.n1.disk.entries[read.first])
    entry.term = entry.term + 1
    w.n1.host:log_read(read.token, { formats.entry_encode(entry) })
    assert.equal("corrupt", w.n1.fatal.code)
  end)
end)

describe("the state machine", function()
  it("gets no commands on a node where the app does not load", function()
    local w <close> = world.new { nodes = 3 }
    w.n2.on_load = function() return "it does not load here" end
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    local t = w.n1:submit "x"
    w:settle()
    w:advance(150)
    assert.equal("ok done 1 x", w.n1:answer(t))
    assert.same({ 1, 0 }, { #w.n3.machine.commands, #w.n2.machine.commands })
    assert.equal(w.n1.host:status().applied_index, w.n2.host:status().applied_index)
    assert.equal("0000000000000000", w.n2.host:status().state_hash)
  end)

  it("affects the chain hash with its state, even if its replies are the same", function()
    local w <close> = cluster()
    w.n3.on_apply = function() w.n3.machine.hash_value = w.n3.machine.hash_value + 1 end
    w.n1:submit "x"
    w:settle()
    w:advance(150)
    local status, other = w.n1.host:status(), w.n3.host:status()
    assert.not_equal(status.chain, other.chain)
    assert.equal(("%016x"):format(w.n1.machine.hash_value), status.state_hash)
    assert.equal(("%016x"):format(w.n3.machine.hash_value), other.state_hash)
  end)

  it("gets no more entries after a fatal error", function()
    local w <close> = lone()
    w.n1:crash()
    local first = formats.entry_decode(w.n1.disk.entries[2])
    first.payload = "no INIT"
    first.chain = formats.entry_chain(first, formats.entry_decode(w.n1.disk.entries[1]).chain)
    w.n1.disk.entries[2] = formats.entry_encode(first)
    w.n1:start()
    for _ = 1, 10 do
      w.n1.host:iterate()
      if #w.n1.log_reads > 0 then break end
      w.n1:flush()
    end
    w.n1:read_log()
    local steps = w.n1:counters().steps
    w.n1.timer = "untouched"
    w.n1.host:iterate()
    assert.equal("corrupt", w.n1.fatal.code)
    assert.equal(1, w.n1.host:applied())
    assert.same({ steps, "untouched" }, { w.n1:counters().steps, w.n1.timer })
  end)

  it(
    "causes no warning about a different app on a node that was started without one",
    function()
      local w <close> = world.new { nodes = 2 }
      w:bootstrap()
      w:elect "n1"
      w:advance(150)
      w.n2:restart { bundle = "" }
      w:connect_all()
      w:advance(300)
      assert.is_true(w.n2.host:status().app.loaded)
      assert.equal(0, w.n2:logged "differs")
    end
  )
end)

describe("an app's hash", function()
  it("is taken from its bundle, or computed from all bytes if the bundle has none", function()
    local function name_of(bundle)
      local w <close> = lone { bundle = bundle }
      return w.n1.host:status().app.hash
    end
    assert.equal("0000000000000005", name_of "\x82\xA5files\x80\xA4hash\x05")
    local plain = name_of "BUNDLE"
    assert.not_equal(plain, name_of "BUNDLE2")
    for _, odd in ipairs { "\x82\xA5files\x80\xA4hash\xA15", "\x82\xA5files\x80\xA4hash\xC0" } do
      -- The hash is not a number.
      assert.equal(("%016x"):format(base.hash(odd)), name_of(odd))
    end
    -- The bundle is truncated.
    assert.not_equal("0000000000000005", name_of "\x83\xA5files\x80\xA4hash\x05")
  end)
end)
