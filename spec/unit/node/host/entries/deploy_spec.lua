-- Tests deploying another version of the app: either all nodes switch at the same index, or all
-- reject it.
local base = require "native.base"
local crashes = require "unit.node.host.crash_support"
local formats = require "native.formats"
local support = require "unit.node.host.snapshot_support"
local world = require "unit.node.host.world"

local FIRST = "THE APP"

local function hash_of(bundle) return ("%016x"):format(base.hash(bundle)) end

local function cluster(nodes, options)
  local w =
    world.new { nodes = nodes or 3, settings = options and options.settings or support.NEVER }
  for _, node in ipairs(w.nodes) do
    node.options.bundle = options and options.bundle or FIRST
  end
  w:bootstrap()
  w:elect "n1"
  w:settle()
  return w
end

-- Deploys the bundle through `node`. Returns the reply's code and body.
local function deploy(w, node, bundle, replaces)
  local request_id = node:admin("deploy", { bundle = bundle, replaces = replaces })
  w:settle()
  w:advance(300)
  return node:reply_to(request_id)
end

local function app(node) return node.host:status().app end

local function same_everywhere(w)
  local first = w.n1.host:status()
  for _, node in ipairs(w.nodes) do
    local status = node.host:status()
    assert.is_nil(node.fatal)
    assert.same(
      { first.applied_index, first.chain, first.state_hash, first.app },
      { status.applied_index, status.chain, status.state_hash, status.app }
    )
  end
end

local function write(w, node, text)
  local request_id = node:submit(text)
  w:settle()
  w:advance(150)
  return node:answer(request_id)
end

-- Returns the indexes of the node's last commands. `first` and `last` give the entries that were
-- read from the disk at startup, and `body` replaces their payloads.
local function last_commands(node, first, last, body)
  local earlier, list = {}, {}
  for i = first or 1, last or 0 do
    local entry = formats.entry_decode(node.disk.entries[i])
    entry.payload = body or entry.payload
    earlier[#earlier + 1] = formats.entry_encode(entry)
  end
  for i, command in ipairs((base.unpack(node.host:last_commands(earlier)))) do
    list[i] = command[1]
  end
  return list
end

describe("a deploy", function()
  it("replaces the app at the same index on all nodes", function()
    local w <close> = cluster()
    assert.equal("ok done 1 a", write(w, w.n1, "a"))
    local code, body = deploy(w, w.n1, "version 2", hash_of(FIRST))
    local index = #w.n1.disk.entries
    assert.same(
      { "ok", { from = 1, hash = hash_of "version 2", index = index, to = 2 } },
      { code, body }
    )
    for _, node in ipairs(w.nodes) do
      assert.same({ hash = hash_of "version 2", loaded = true, index = index }, app(node))
      assert.same({ "version 2", index }, { node.machine.bundle, node.machine.loaded_at.index })
      assert.same({ FIRST, "version 2" }, { node.loaded[1].bundle, node.loaded[2].bundle })
      assert.equal(node.loaded[1].config, node.loaded[2].config)
    end
    assert.equal("ok done 2 b", write(w, w.n2, "b"))
    same_everywhere(w)
  end)

  it("can be sent to any node, and need not name the app that it replaces", function()
    local w <close> = cluster()
    assert.equal("ok", (deploy(w, w.n3, "version 2")))
    assert.equal("ok", (deploy(w, w.n2, "version 3")))
    for _, node in ipairs(w.nodes) do
      assert.equal("version 3", node.machine.bundle)
    end
    same_everywhere(w)
  end)

  it("writes its entry in the documented format", function()
    local w <close> = cluster(1)
    deploy(w, w.n1, "version 2", "0123456789abcdef")
    deploy(w, w.n1, "version 2", "f123456789abcdef")
    deploy(w, w.n1, "version 2")
    local list = {}
    for _, bytes in ipairs(w.n1.disk.entries) do
      local entry = formats.entry_decode(bytes)
      if entry.type == 3 then list[#list + 1] = entry.payload end
    end
    assert.same({
      "\x82\xA6bundle\xA9version 2\xA8replaces\xCF\x01\x23\x45\x67\x89\xAB\xCD\xEF",
      "\x82\xA6bundle\xA9version 2\xA8replaces\xD3\xF1\x23\x45\x67\x89\xAB\xCD\xEF",
      "\x82\xA6bundle\xA9version 2\xA8replaces\xC0",
    }, list)
  end)

  it("that is repeated changes nothing, and returns the index of the first one", function()
    local w <close> = cluster()
    local _, body = deploy(w, w.n1, "version 2", hash_of(FIRST))
    local hash = w.n1.host:status().state_hash
    write(w, w.n1, "a")
    assert.same(
      { "ok", { hash = hash_of "version 2", index = body.index } },
      { deploy(w, w.n1, "version 2", hash_of(FIRST)) }
    )
    assert.same(
      { "ok", { hash = hash_of "version 2", index = body.index } },
      { deploy(w, w.n1, "version 2") }
    )
    assert.equal(2, #w.n1.loaded)
    assert.not_equal(hash, w.n1.host:status().state_hash) -- The command "a" has changed the state.
    same_everywhere(w)
  end)

  it("is rejected if it names another app than the current one as its predecessor", function()
    local w <close> = cluster()
    deploy(w, w.n1, "version 2", hash_of(FIRST))
    local before = w.n1.host:status()
    local code, body = deploy(w, w.n2, "version 3", hash_of(FIRST))
    assert.equal("conflict", code)
    assert.is_truthy(body.message:find(hash_of(FIRST), 1, true), body.message)
    assert.is_truthy(body.message:find(hash_of "version 2", 1, true), body.message)
    assert.same(before.app, app(w.n1))
    assert.equal(before.state_hash, w.n1.host:status().state_hash)
    assert.equal(2, #w.n2.loaded)
    same_everywhere(w)
  end)

  it("is rejected, and changes nothing, if the app does not load", function()
    local w <close> = cluster()
    local before = w.n1.host:status()
    local code, body = deploy(w, w.n1, "BROKEN version 2")
    assert.equal("script_error", code)
    assert.equal(
      "the app is rejected, nothing has changed: fsm.lua:1: it is broken",
      body.message
    )
    for _, node in ipairs(w.nodes) do
      assert.same(before.app, app(node))
      assert.equal(1, #node.loaded)
      assert.equal(FIRST, node.machine.bundle)
      assert.equal(
        1,
        node:logged(
          "the app %x+ is rejected at index %d+, nothing has changed: "
            .. "fsm.lua:1: it is broken$"
        )
      )
    end
    assert.equal("ok done 1 a", write(w, w.n1, "a"))
    same_everywhere(w)
    assert.equal("ok", (deploy(w, w.n1, "version 2", hash_of(FIRST))))
  end)

  it("with malformed arguments is rejected without a log entry", function()
    local w <close> = cluster(1)
    local count = #w.n1.disk.entries
    for _, arguments in ipairs {
      {},
      { bundle = 3 },
      { bundle = "" },
      { bundle = { "x" } },
      { replaces = "0123456789abcdef" },
      { bundle = "version 2", replaces = "0123" },
      { bundle = "version 2", replaces = 5 },
      { bundle = "version 2", replaces = { 1, 2 } },
      { bundle = "version 2", replaces = "0123456789abcdeF" },
      { bundle = "version 2", replaces = "0123456789abcdefa" },
      { bundle = "version 2", replaces = "0123456789abcdeg" },
    } do
      local code, body = w.n1:run_admin("deploy", arguments)
      assert.equal("bad_request", code)
      assert.is_truthy(body.message:find("16 hexadecimal digits", 1, true), body.message)
    end
    assert.equal(count, #w.n1.disk.entries)
    assert.equal("ok", (deploy(w, w.n1, "version 2", base.null)))
  end)

  it("is rejected if it is too large for an entry", function()
    local w <close> = cluster(1)
    assert.equal("too_large", (deploy(w, w.n1, ("x"):rep(2097153))))
  end)

  it("fixes an app that did not load, by running init with the cluster's config", function()
    local w <close> = cluster(3, { bundle = "BROKEN" })
    assert.is_false(app(w.n1).loaded)
    assert.equal("script_error", (write(w, w.n1, "a"):match "^%S+"))
    local code, body = deploy(w, w.n1, "BROKEN too", hash_of "BROKEN")
    assert.equal("script_error", code, body)
    assert.is_truthy(app(w.n2).error)
    assert.equal("script_error", (deploy(w, w.n1, "BROKEN"))) -- A repeated deploy fails again.
    assert.equal("ok", (deploy(w, w.n1, "version 1", hash_of "BROKEN")))
    for _, node in ipairs(w.nodes) do
      assert.is_nil(app(node).error)
      assert.is_true(app(node).loaded)
      assert.equal(4, node.machine.load_count)
      assert.equal(node.loaded[1].config, node.machine.config)
    end
    assert.equal("ok done 1 a", write(w, w.n1, "a"))
    same_everywhere(w)
  end)

  it("is rejected if the cluster has no app yet", function()
    local w <close> = world.new { nodes = 1 }
    w.n1.options.bundle = ""
    w:bootstrap()
    w:elect "n1"
    w:settle()
    local code, body = deploy(w, w.n1, "version 2")
    assert.equal("conflict", code)
    assert.is_truthy(body.message:find("deploy --first", 1, true), body.message)
    assert.is_false(app(w.n1).loaded)
  end)

  it("is rejected while a backup is being restored", function()
    local w <close> = cluster(1)
    w.n1:run_admin "snapshot"
    local found = w.n1.disk.snapshots[w.n1.disk.snapshot.index]
    local request_id = w.n1:submit(
      base.pack {
        "restore",
        { "begin", 7, w.n1.disk.cluster, formats.meta_encode(found.meta) },
      },
      { kind = "admin" }
    )
    w:settle()
    local _, begun = w.n1:reply_to(request_id)
    local code, body = deploy(w, w.n1, "version 2")
    assert.equal("conflict", code)
    assert.is_truthy(body.message:find("restore --abort", 1, true), body.message)
    w.n1:submit(base.pack { "restore", { "abort", begun.id } }, { kind = "admin" })
    w:settle()
    assert.equal("ok", (deploy(w, w.n1, "version 2")))
  end)
end)

describe("a deployed app", function()
  it("is replayed from the log after a restart", function()
    local w <close> = cluster()
    write(w, w.n1, "a")
    deploy(w, w.n1, "version 2")
    write(w, w.n1, "b")
    local index, chain, hash = w.n1.host:applied()
    w.n2:restart()
    w:connect_all()
    w:advance(500)
    assert.same({ index, chain, hash }, { w.n2.host:applied() })
    assert.equal("version 2", w.n2.machine.bundle)
    same_everywhere(w)
  end)

  it("is in snapshots, with its entry's metadata, for nodes that restart or lag", function()
    local w <close> = cluster(3, { settings = { trailing_entries = 0 } })
    write(w, w.n1, "a")
    w.n3:crash()
    local _, body = deploy(w, w.n1, "version 2", hash_of(FIRST))
    local stamps = w.n1.machine.loaded_at
    write(w, w.n1, "b")
    for _, node in ipairs { w.n1, w.n2 } do
      node:admin "snapshot"
    end
    w:settle()
    write(w, w.n1, "c")
    w.n2:crash()
    for _, node in ipairs { w.n2, w.n3 } do
      node:start()
      w:connect_all()
      w:advance(1500)
      assert.same({ hash = hash_of "version 2", loaded = true, index = body.index }, app(node))
      assert.same({ "version 2", stamps }, { node.machine.bundle, node.machine.loaded_at })
      assert.equal("version 2", node.loaded[#node.loaded].bundle)
    end
    assert.same(
      { hash = hash_of "version 2", index = body.index },
      select(2, deploy(w, w.n1, "version 2"))
    )
    write(w, w.n1, "d")
    same_everywhere(w)
  end)

  it("that fixed a broken one is in snapshots without the old error", function()
    local w <close> = cluster(1, { bundle = "BROKEN" })
    deploy(w, w.n1, "version 1")
    w.n1:run_admin "snapshot"
    w.n1:restart()
    w:elect "n1"
    w:advance(500)
    assert.same({ nil, true }, { app(w.n1).error, app(w.n1).loaded })
    assert.equal("ok done 1 a", write(w, w.n1, "a"))
  end)
end)

describe("a deploy that crashes a node", function()
  it("can be skipped, and all nodes then keep the old app", function()
    local w <close> = cluster()
    local before = app(w.n1)
    w.n1:admin("deploy", { bundle = "EXHAUST version 2" })
    w:settle()
    w:advance(150)
    local index = #w.n1.disk.entries
    crashes.die_twice(w)
    local leader
    for _, node in ipairs(w.nodes) do
      assert.equal(index, node.host:status().halted_at)
      if node.role == "leader" then leader = node end
    end
    crashes.agree(w)
    local request_id = leader:admin("skip", { index = index })
    w:advance(300)
    assert.same({ "ok", { skipped = index } }, { leader:reply_to(request_id) })
    w:advance(300)
    for _, node in ipairs(w.nodes) do
      assert.same(before, app(node))
      assert.equal(0, node.host:status().halted_at)
    end
    same_everywhere(w)
    assert.equal("ok", (deploy(w, leader, "version 2", hash_of(FIRST))))
    same_everywhere(w)
  end)

  it("is applied if the node restarts with more memory", function()
    local w <close> = cluster(1)
    w.n1:admin("deploy", { bundle = "EXHAUST version 2" })
    w:settle()
    assert.equal("internal", w.n1.fatal.code)
    w.n1.strong = true
    w.n1:restart()
    w:elect "n1"
    w:advance(500)
    assert.equal("EXHAUST version 2", w.n1.machine.bundle)
    assert.same({ 0, 0 }, { w.n1.page.applying, w.n1.page.count })
  end)
end)

describe("a long deploy", function()
  local BUNDLE = "version 2 in 50 steps"

  -- Makes each upgrade step of the node take `us` microseconds. Returns a function that returns the
  -- number of steps so far.
  local function counted(node, us)
    local steps = 0
    node.on_upgrade = function()
      steps = steps + 1
      node.world.now = node.world.now + us
    end
    return function() return steps end
  end

  -- Runs one event loop iteration on each node, and completes its writes and packets. No time
  -- passes.
  local function once(w)
    for _, node in ipairs(w.nodes) do
      if node.host then
        node.host:iterate()
        node:migrate()
        node:flush()
      end
    end
    w:deliver_all()
  end

  -- Starts a deploy, and runs until the node has done k steps of it. Returns the request id and the
  -- step counter.
  local function halfway(w, node, k, us)
    local request_id = w.n1:admin("deploy", { bundle = BUNDLE, replaces = hash_of(FIRST) })
    local steps = counted(node, us or 0)
    for _ = 1, 1000 do
      if steps() >= k then return request_id, steps end
      once(w)
      w.now = w.now + 1000
      for _, other in ipairs(w.nodes) do
        if other.host and (other.timer or 0) > 0 and w.now >= other.timer then
          other.host:timer()
        end
      end
    end
    error "it does not begin"
  end

  it("delays later entries and all queries, while Raft continues", function()
    local w <close> = cluster()
    write(w, w.n1, "a")
    local before = w.n1.host:status()
    local request_id, steps = halfway(w, w.n1, 3)
    local status = w.n1.host:status()
    assert.same(
      { before.applied_index, before.state_hash, before.app },
      { status.applied_index, status.state_hash, status.app }
    )
    assert.equal(
      1,
      w.n1:logged("^info switches to the app %x+ at index %d+: commands and queries wait")
    )
    local command, stale, query =
      w.n1:submit "b", w.n1:query("x", { stale = true }), w.n1:query "y"
    for _ = 1, 10 do
      once(w)
    end
    assert.equal(13, steps())
    assert.same({}, {
      w.n1.replies[request_id],
      w.n1.replies[command],
      w.n1.replies[stale],
      w.n1.replies[query],
    })
    status = w.n1.host:status()
    assert.is_true(status.commit_index > before.commit_index + 1)
    assert.equal(before.applied_index, status.applied_index)
    w:settle()
    w:advance(300)
    assert.equal(50, steps())
    assert.equal("ok", (w.n1:reply_to(request_id)))
    assert.equal("ok done 2 b", w.n1:answer(command))
    assert.equal("ok answer 1 x", w.n1:answer(stale)) -- Queries run before the next entry.
    assert.equal("ok answer 1 y", w.n1:answer(query))
    same_everywhere(w)
  end)

  it("is shown in the status", function()
    local w <close> = cluster(1)
    halfway(w, w.n1, 2)
    local status = w.n1.host:status()
    assert.equal(status.applied_index + 1, status.deploying_at)
    w:settle()
    assert.equal(0, w.n1.host:status().deploying_at)
  end)

  it("causes a snapshot if it took a second, so that a restart does not repeat it", function()
    local w <close> = cluster(1)
    counted(w.n1, 2000)
    for steps = 499, 500 do
      assert.equal("ok", (deploy(w, w.n1, ("version %d in %d steps"):format(steps, steps))))
      local taken = w.n1.disk.snapshot
      assert.equal(steps == 500 and app(w.n1).index or nil, taken and taken.index)
    end
    -- A rejected deploy would be repeated too.
    assert.equal("script_error", (deploy(w, w.n1, "RAISES version 9 in 600 steps")))
    assert.equal(2, w.n1.host:status().snapshot.taken)
    w.n1:crash()
    local upgrades = counted(w.n1, 0)
    w.n1:start()
    w:elect "n1"
    w:settle()
    assert.equal(0, upgrades())
    assert.equal("version 500 in 500 steps", w.n1.machine.bundle)
    assert.equal(0, w.n1.host:status().snapshot.taken) -- No further snapshot follows.
  end)

  it("starts again from the beginning after a restart", function()
    local w <close> = cluster()
    local _, steps = halfway(w, w.n1, 10)
    w.n1:restart()
    w:connect_all()
    w:advance(4000)
    assert.is_true(steps() >= 60)
    for _, node in ipairs(w.nodes) do
      assert.equal("version 2 in 50 steps", node.machine.bundle)
    end
    same_everywhere(w)
  end)

  it("is abandoned, and not counted as a crash, if the node is stopped", function()
    local w <close> = cluster(1)
    halfway(w, w.n1, 10)
    w.n1.host:stop()
    w:settle()
    w:advance(20000)
    assert.equal(1, w.n1.stopped)
    assert.is_nil(w.n1.machine.upgrade)
    assert.same({ 0, 0 }, { w.n1.page.applying, w.n1.page.count })
  end)

  it("can be rejected at its end, and then changes nothing", function()
    local w <close> = cluster()
    local before = w.n1.host:status()
    local code, body = deploy(w, w.n1, "RAISES version 2 in 20 steps")
    assert.equal("script_error", code)
    assert.equal("the app is rejected, nothing has changed: migrate: it raises", body.message)
    assert.same({ before.app, before.state_hash }, { app(w.n1), w.n1.host:status().state_hash })
    assert.equal("ok done 1 a", write(w, w.n1, "a"))
    same_everywhere(w)
  end)

  it("pauses a snapshot that is being written", function()
    local w <close> = cluster(1)
    for i = 1, 40 do
      w.n1:submit(("put %d "):format(i) .. ("x"):rep(9000))
    end
    w:settle()
    local asked = w.n1:admin "snapshot"
    w.n1.host:iterate()
    assert.is_truthy(w.n1.machine.writing)
    local request_id = halfway(w, w.n1, 2)
    local writing, size = w.n1.machine.writing, #w.n1.jobs
    for _ = 1, 10 do
      once(w)
    end
    assert.is_truthy(writing)
    assert.same({ writing, size }, { w.n1.machine.writing, #w.n1.jobs })
    w:settle()
    assert.same({ "ok", "ok" }, { (w.n1:reply_to(request_id)), (w.n1:reply_to(asked)) })
    local index = w.n1.disk.snapshot.index
    assert.is_true(index < app(w.n1).index) -- The snapshot is from before the deploy.
    w.n1:restart()
    w:elect "n1"
    w:settle()
    assert.equal("version 2 in 50 steps", w.n1.machine.bundle)
  end)

  it("is abandoned if the leader sends a snapshot", function()
    local w <close> = cluster(3, { settings = { trailing_entries = 0 } })
    write(w, w.n1, "a")
    local _, steps = halfway(w, w.n3, 5)
    -- n3 is disconnected and makes no progress. The others continue, and compact their logs past
    -- the deploy.
    for _, node in ipairs { w.n1, w.n2 } do
      w:lose(node.id, "n3")
      w:lose("n3", node.id)
    end
    local begun = w.n3.machine.upgrade
    w.n3.machine.upgrade.left = 1 << 40
    w.n3.iterate = function(node)
      node.host:iterate()
      node:migrate()
    end
    w:advance(500)
    write(w, w.n1, "b")
    for _, node in ipairs { w.n1, w.n2 } do
      node:admin "snapshot"
    end
    w:settle()
    assert.is_true(steps() > 5)
    assert.equal(begun, w.n3.machine.upgrade)
    w:connect_all()
    w:advance(3000)
    assert.is_nil(w.n3.machine.upgrade)
    w.n3.iterate = nil
    write(w, w.n1, "c")
    same_everywhere(w)
    assert.equal(BUNDLE, w.n3.machine.bundle)
    assert.is_true(w.n3.disk.snapshot.index > app(w.n3).index)
  end)

  it("makes its node exit if an operator has it skipped", function()
    local w <close> = cluster()
    halfway(w, w.n3, 5)
    local index = w.n3.host:status().applied_index + 1
    for _, node in ipairs(w.nodes) do
      if node ~= w.n3 then node:crash() end
      w:lose(node.id, "n3")
    end
    -- The deploy has crashed n1 and n2 twice.
    for _, node in ipairs { w.n1, w.n2 } do
      node:start { crash_index = index, crashes = 2 }
    end
    w:connect("n1", "n2")
    w.n3.machine.upgrade.left = 1 << 40
    w.n3.iterate = function(node)
      node.host:iterate()
      node:migrate()
    end
    w:advance(5000)
    local leader = w.n1.role == "leader" and w.n1 or w.n2
    assert.equal(index, leader.host:status().halted_at)
    crashes.agree(w)
    local request_id = leader:admin("skip", { index = index })
    w:advance(300)
    assert.equal("ok", (leader:reply_to(request_id)))
    w:connect_all()
    w:advance(3000)
    assert.matches("it is running entry " .. index, w.n3.fatal.text)
    w.n3.iterate = nil
    crashes.again(w, w.n3)
    assert.equal("ok done 1 a", write(w, leader, "a"))
    same_everywhere(w)
    assert.equal(FIRST, w.n3.machine.bundle)
  end)
end)

describe("the list of last commands", function()
  it("has at most 200 commands and no other entries, and prefers those in memory", function()
    local w <close> = world.lone()
    for i = 1, 201 do
      w.n1:submit "\1"
      if i == 2 then w.n1:iterate() end
      if i == 2 then w.n1:admin("config", { experimental = true, session_window = 7 }) end
      if i == 2 or i == 201 then w:settle() end
    end
    local list = last_commands(w.n1, 4, 4, "\xC1") -- This payload could not be decoded.
    assert.same({ 200, 4, 6, 204 }, { #list, list[1], list[2], list[200] })
  end)

  it("includes up to 4 MiB of entries read at startup, as long as there is no gap", function()
    local w <close> = world.restarted(3, "\1")
    w:settle()
    assert.same({}, last_commands(w.n1))
    assert.same({}, last_commands(w.n1, 1, 4))
    assert.same({ 4, 5 }, last_commands(w.n1, 4, 5))
    assert.same({ 3, 4, 5 }, last_commands(w.n1, 1, 5))
    -- The bytes of this entry do not count.
    w.n1:admin("config", { experimental = true, session_window = 7 })
    w:settle()
    assert.same({ 4, 5 }, last_commands(w.n1, 3, 5, base.pack(("x"):rep((2 << 20) - 5))))
  end)
end)

describe("a deploy that names the index of the app that it replaces", function()
  local w, request
  local function send() return w.n1:admin("deploy", request) end
  local function outcome(request_id)
    w:settle()
    w:advance(300)
    return (w.n1:reply_to(request_id))
  end
  before_each(function()
    w = cluster()
    request =
      { bundle = "version 2", replaces = hash_of(FIRST), replaces_index = app(w.n1).index }
    assert.equal("ok", outcome(send()))
  end)

  it("can be repeated, but not after a rollback", function()
    assert.equal("ok", outcome(send()))
    assert.equal("ok", (deploy(w, w.n1, FIRST)))
    assert.equal("conflict", outcome(send()))
    assert.equal(hash_of(FIRST), app(w.n1).hash)
  end)

  it("waits for a rollback that is in the log, and is then rejected", function()
    w.n1:admin("deploy", { bundle = FIRST })
    assert.equal("conflict", outcome(send()))
    assert.equal(hash_of(FIRST), app(w.n1).hash)
  end)
end)

describe("a first deploy", function()
  local function ask(node, bundle)
    return node:admin("deploy", { bundle = bundle, first = true })
  end

  local function deploy_first(w, bundle)
    local request_id = ask(w.n1, bundle)
    w:settle()
    w:advance(300)
    return w.n1:reply_to(request_id)
  end

  it("succeeds only once if two are in the log", function()
    local w <close> = cluster(3, { bundle = "" })
    local one, other = ask(w.n1, "version 1"), ask(w.n1, "version 2")
    w:settle()
    w:advance(300)
    assert.same({ "ok", "conflict" }, { (w.n1:reply_to(one)), (w.n1:reply_to(other)) })
    assert.equal(hash_of "version 1", app(w.n3).hash)
    assert.equal("conflict", (deploy_first(w, "version 1")))
    assert.equal("ok done 1 a", write(w, w.n2, "a"))
    same_everywhere(w)
  end)

  it("leaves the cluster waiting if the app does not load", function()
    local w <close> = cluster(3, { bundle = "" })
    assert.equal("script_error", (deploy_first(w, "BROKEN")))
    for _, node in ipairs(w.nodes) do
      assert.same({ true, 0 }, { app(node).waiting, node.host:status().level })
    end
    assert.equal("ok", (deploy_first(w, "version 1")))
    same_everywhere(w)
  end)

  it("is not advised by a node that is cut off, since the others may have an app", function()
    local w <close> = cluster(3, { bundle = "" })
    w:advance(300)
    assert.is_true(app(w.n3).waiting)
    w:isolate "n3"
    assert.equal("ok", (deploy_first(w, "version 1")))
    w:advance(5000)
    assert.is_nil(app(w.n3).waiting)
  end)

  it("is rejected while a backup is being restored", function()
    local source <close> = cluster(1)
    source.n1:run_admin "snapshot"
    local meta = source.n1.disk.snapshots[source.n1.disk.snapshot.index].meta
    local w <close> = cluster(1, { bundle = "" })
    local begin = { "begin", 7, source.n1.disk.cluster, formats.meta_encode(meta) }
    w.n1:submit(base.pack { "restore", begin }, { kind = "admin" })
    w:settle()
    local code, body = deploy_first(w, "version 1")
    assert.equal("conflict", code)
    assert.matches("being restored", body.message)
    w.n1:submit(base.pack { "restore", { "abort", 0 } }, { kind = "admin" })
    w:settle()
    assert.equal("ok", (deploy_first(w, "version 1")))
  end)
end)

describe("a new cluster in which one voter was started without an app", function()
  for _, leader in ipairs { "n1", "n3" } do
    it("waits until that voter is restarted with one, if " .. leader .. " leads", function()
      local w <close> = world.new { nodes = 3 }
      w.n3.options.bundle = ""
      w:bootstrap()
      w:elect(leader)
      w:settle()
      w:advance(300)
      for _, node in ipairs(w.nodes) do
        assert.is_true(app(node).waiting)
      end
      assert.equal("unavailable", write(w, w.n2, "a"))
      w.n3:restart { bundle = FIRST }
      w:connect_all()
      w:advance(3000)
      assert.is_true(app(w.n2).loaded)
    end)
  end
end)
