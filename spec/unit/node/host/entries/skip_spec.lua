-- Tests entries that crash a node. A node halts before an entry that has crashed it twice in a row,
-- and an operator can have that entry skipped on every node.
local base = require "native.base"
local crashes = require "unit.node.host.crash_support"
local formats = require "native.formats"
local support = require "unit.node.host.snapshot_support"
local wire = require "native.wire"
local world = require "unit.node.host.world"

local again, die_twice = crashes.again, crashes.die_twice
local NEVER = support.NEVER
local SKIP = 7

-- Returns a cluster that n1 leads, with two commands applied.
local function cluster(nodes)
  local w = world.elected { nodes = nodes or 3 }
  for i = 1, 2 do
    w.n1:submit("c" .. i)
  end
  w:settle()
  w:advance(150)
  return w
end

-- Has n1 propose a command that crashes every node that applies it. Returns its index and the
-- request id.
local function propose_crashing(w, options)
  local request_id = w.n1:submit("exhaust it", options)
  w:settle()
  w:advance(150)
  w:settle()
  local index = #w.n1.disk.entries
  assert.are.equal("exhaust it", formats.entry_decode(w.n1.disk.entries[index]).payload)
  return index, request_id
end

local function halted(node) return node.host:status().halted_at end

local function same_everywhere(w)
  local index, chain, hash = w.n1.host:applied()
  for _, node in ipairs(w.nodes) do
    assert.is_nil(node.fatal)
    assert.are.same({ index, chain, hash }, { node.host:applied() })
  end
end

local function leader(w)
  for _ = 1, 200 do
    for _, node in ipairs(w.nodes) do
      if node.host and not node.fatal and node.role == "leader" then return node end
    end
    w:advance(100)
  end
  error "nobody leads"
end

-- Appends a SKIP entry to the disk of a stopped node.
local function append_skip(node, index)
  node:plant { type = 7, payload = base.pack { index = index } }
end

-- Restarts the single node n1, and runs it until it is the leader and idle.
local function restart_alone(w, changes)
  w.n1:restart(changes)
  for _ = 1, 5 do
    if w.n1.fatal or w.n1.host:is_leader() then break end
    w:advance(3000)
  end
  w:advance(300)
end

-- Returns a single node that is the leader and has applied these commands.
local function lone(...)
  local w = world.elected { nodes = 1, settings = NEVER }
  for _, body in ipairs { ... } do
    w.n1:submit(body)
  end
  w:settle()
  return w
end

-- Submits a command that crashes n1 twice, so that n1 halts before it. Returns its index.
local function halts(w, body)
  w.n1:submit(body or "exhaust it")
  w:settle()
  local index = #w.n1.disk.entries
  for _ = 1, 2 do
    assert.equal("internal", w.n1.fatal.code)
    restart_alone(w)
  end
  assert.is_nil(w.n1.fatal)
  assert.equal(index, w.n1.host:status().halted_at)
  return index
end

-- Appends a SKIP entry with this payload to the disk of a stopped node.
local function append(node, payload) return node:plant { type = SKIP, payload = payload } end

local function bodies(node)
  local list = {}
  for i, command in ipairs(node.machine.commands) do
    list[i] = command.body
  end
  return table.concat(list, " ")
end

-- Asks the node to skip an entry. Returns the reply's code and message.
local function told(node, index)
  crashes.agree(node.world)
  local code, body = node:run_admin("skip", { index = index })
  return code, body and body.message
end

describe("an entry that crashes a node", function()
  it("is tried twice, and then the node halts before it while Raft continues", function()
    local w <close> = cluster(1)
    local index = propose_crashing(w)
    assert.are.equal("internal", w.n1.fatal.code)
    assert.are.same({ index, 0 }, { w.n1.page.applying, w.n1.page.count })
    again(w, w.n1)
    w:advance(5000)
    assert.are.equal("internal", w.n1.fatal.code)
    again(w, w.n1)
    w:advance(5000)
    assert.is_nil(w.n1.fatal)
    assert.are.equal(index, halted(w.n1))
    local status = w.n1.host:status()
    assert.are.equal(index - 1, status.applied_index)
    assert.is_true(status.commit_index > index)
    assert.is_false(w.n1.host:ready())
    assert.are.equal(
      1,
      w.n1:logged("error entry " .. index .. ", of type command, crashed this node")
    )
  end)

  it("is no longer suspect once the node has applied it", function()
    local w <close> = cluster(1)
    propose_crashing(w)
    local entry = formats.entry_decode(w.n1.disk.entries[#w.n1.disk.entries])
    w.n1:crash()
    local body = "mended it!"
    entry.payload = body
    entry.chain = formats.entry_chain(
      entry,
      formats.entry_decode(w.n1.disk.entries[#w.n1.disk.entries - 1]).chain
    )
    w.n1.disk.entries[#w.n1.disk.entries] = formats.entry_encode(entry)
    w.n1:start()
    assert.are.equal(1, w.n1.page.count)
    w:elect "n1"
    w:advance(300)
    assert.is_nil(w.n1.fatal)
    assert.are.same({ 0, 0, 0 }, { w.n1.page.applying, w.n1.page.suspect, w.n1.page.count })
  end)

  it(
    "leaves a halted leader that rejects commands at once and answers stale queries",
    function()
      local w <close> = cluster(1)
      propose_crashing(w)
      die_twice(w)
      local command = w.n1:submit "later"
      local stale = w.n1:query("x", { stale = true })
      w:settle()
      assert.are.equal("unavailable", w.n1:answer(command))
      assert.are.equal("ok answer 2 x", w.n1:answer(stale))
    end
  )

  it(
    "leaves a halted leader that at once rejects requests that need the newest state",
    function()
      local w <close> = cluster(1)
      local index = propose_crashing(w)
      die_twice(w)
      w.n1.options.settings = { waiting_requests_max = 2 }
      again(w, w.n1)
      w:elect "n1"
      w:advance(300)
      assert.are.equal(index, halted(w.n1))
      for _ = 1, 3 do
        local query, lease = w.n1:query "x", w.n1:query("x", { lease = true })
        w.n1:iterate()
        assert.are.equal("unavailable", w.n1:answer(query))
        assert.are.equal("unavailable", w.n1:answer(lease))
      end
      local backup = w.n1:admin "backup"
      w.n1:iterate()
      local code, body = w.n1:reply_to(backup)
      assert.are.equal("unavailable", code)
      assert.is_truthy(body.message:find("has halted before an entry", 1, true), body.message)
      crashes.agree(w)
      assert.are.same(
        { "ok", { skipped = index } },
        { w.n1:run_admin("skip", { index = index }) }
      )
      local query = w.n1:query "x"
      w:settle()
      assert.are.equal("ok answer 2 x", w.n1:answer(query))
    end
  )

  it("fails the queries that were waiting when the node halted", function()
    local w <close> = cluster(1)
    w.n1:run_admin "snapshot"
    local index = propose_crashing(w)
    die_twice(w)
    w.n1:restart()
    for _ = 1, 20 do -- Run until n1 is the leader, but has not yet read the next entry.
      if w.n1.host:is_leader() and w.n1.host:status().app.loaded and #w.n1.log_reads > 0 then
        break
      end
      w.n1:fire_timer()
      w.n1:iterate()
      w.n1:flush()
      w.n1:work()
      w.n1:iterate()
    end
    local query = w.n1:query "x"
    w.n1:iterate()
    assert.are.same({ 0, 1 }, { halted(w.n1), w.n1.host:status().waiting })
    w:settle()
    assert.are.equal(index, halted(w.n1))
    assert.are.equal("unavailable", w.n1:answer(query))
  end)

  it("leaves a halted follower that forwards queries, even with follower_reads", function()
    local w <close> = cluster()
    w.n1.strong, w.n3.strong = true, true
    w.n2.options.settings = { follower_reads = 1 }
    local index = propose_crashing(w)
    die_twice(w)
    w:elect "n1"
    w:advance(300)
    assert.are.same({ 0, index, 0 }, { halted(w.n1), halted(w.n2), halted(w.n3) })
    local before = w.n2:counters().forwards
    local query = w.n2:query "x"
    w:settle()
    assert.are.equal("ok answer 3 x", w.n2:answer(query))
    assert.are.equal(before + 1, w.n2:counters().forwards)
  end)
end)

describe("skipping an entry", function()
  it("lets every node continue, without applying that command", function()
    local w <close> = cluster()
    local index = propose_crashing(w)
    die_twice(w)
    local n = leader(w)
    w:advance(300)
    for _, node in ipairs(w.nodes) do
      assert.are.equal(index, halted(node))
    end
    crashes.agree(w)
    local request_id = n:admin("skip", { index = index })
    w:advance(300)
    assert.are.same({ "ok", { skipped = index } }, { n:reply_to(request_id) })
    local after = n:submit "after"
    w:advance(300)
    assert.are.equal("ok done 3 after", n:answer(after))
    same_everywhere(w)
    for _, node in ipairs(w.nodes) do
      assert.are.equal(0, halted(node))
      assert.are.same({ 0, 0 }, { node.page.suspect, node.page.count })
      assert.are.equal(3, #node.machine.commands)
    end
    assert.are.same({ "ok", { skipped = index } }, { n:run_admin("skip", { index = index }) })
  end)

  it("can be requested through any node", function()
    local w <close> = cluster()
    local index = propose_crashing(w)
    die_twice(w)
    local n = leader(w)
    local other = n == w.n2 and w.n3 or w.n2
    crashes.agree(w)
    local request_id = other:admin("skip", { index = index })
    w:advance(500)
    assert.are.same({ "ok", { skipped = index } }, { other:reply_to(request_id) })
    same_everywhere(w)
  end)

  it("is rejected unless the leader has halted before it", function()
    local w <close> = cluster()
    local function rejected(arguments) return w.n1:run_admin("skip", arguments) end
    assert.are.equal("bad_request", (rejected {}))
    assert.are.equal("bad_request", (rejected { index = 0 }))
    assert.are.equal("bad_request", (rejected { index = "4" }))
    local code, body = rejected { index = 3 }
    assert.are.equal("conflict", code)
    assert.is_truthy(body.message:find("applied up to 4", 1, true), body.message)
    assert.are.equal("conflict", (rejected { index = 99 }))
    same_everywhere(w)
  end)

  it("is rejected for an INIT entry, so the node stays halted", function()
    local w <close> = world.elected { nodes = 1 }
    assert.are.equal(2, formats.entry_decode(w.n1.disk.entries[2]).type)
    again(w, w.n1, { crash_index = 2, crashes = 2 })
    w:elect "n1"
    w:advance(300)
    -- The node halts before an INIT entry as it does before a command.
    assert.are.equal(2, halted(w.n1))
    local code, body = w.n1:run_admin("skip", { index = 2 })
    assert.are.equal("conflict", code)
    assert.is_truthy(body.message:find("its type is init", 1, true), body.message)
  end)

  it("makes a retry of its command in a session fail with command_failed", function()
    local w <close> = cluster(1)
    local opened = w.n1:submit(base.pack { "open" }, { kind = "session" })
    w:settle()
    local _, session = w.n1:reply_to(opened)
    local index = propose_crashing(w, { session = session.session, sequence = 1 })
    die_twice(w)
    crashes.agree(w)
    w.n1:admin("skip", { index = index })
    w:settle()
    assert.are.equal(0, halted(w.n1))
    local retry = w.n1:submit("exhaust it", { session = session.session, sequence = 1 })
    w:settle()
    local code, body = w.n1:reply_to(retry)
    assert.are.equal("command_failed", code)
    assert.is_truthy(body.message:find("an operator had it skipped", 1, true), body.message)
  end)
end)

describe("a node that meets a crashing entry", function()
  -- Returns a single node whose log has a crashing entry, its SKIP and a later command, and the
  -- index of the crashing entry.
  local function skipped()
    local w = cluster(1)
    local index = propose_crashing(w)
    die_twice(w)
    crashes.agree(w)
    w.n1:admin("skip", { index = index })
    w:settle()
    w.n1:submit "after"
    w:settle()
    return w, index
  end

  it("does not run it when replaying a log that has its SKIP", function()
    local w <close>, index = skipped()
    local applied = { w.n1.host:applied() }
    local tried = false
    w.n1.on_apply = function(entry) tried = tried or entry.index == index end
    again(w, w.n1)
    w:advance(5000)
    assert.is_nil(w.n1.fatal)
    assert.is_false(tried)
    assert.are.equal(3, #w.n1.machine.commands)
    assert.is_true(w.n1.host:applied() > applied[1])
  end)

  it(
    "waits while its SKIP is uncommitted, and applies the entry if that is truncated",
    function()
      local w <close> = cluster()
      for i = 3, 5 do
        w.n1:submit("c" .. i)
      end
      w:settle()
      w:advance(150)
      local index = #w.n1.disk.entries
      -- n3 is down, and has one more entry than the others: a SKIP of the second-to-last entry.
      w.n3:crash()
      append_skip(w.n3, index - 1)
      w.n1:restart()
      w:connect("n1", "n2")
      w:elect "n2"
      w.n3:start()
      w:connect("n2", "n3")
      local status = w.n2.host:status()
      w.n3.host:receive(
        w.n2:identity(),
        wire.encode {
          type = "append",
          from = "n2",
          to = "n3",
          term = status.term,
          prev_index = index,
          prev_term = 1,
          commit = index,
          round = 0,
          entries = {},
        }
      )
      for _ = 1, 10 do
        w.n3:iterate()
        w.n3:flush()
        w.n3:read_log()
      end
      assert.are.same(
        { index, index - 2 },
        { w.n3.host:status().commit_index, w.n3.host:status().applied_index }
      )
      assert.are.equal(0, halted(w.n3))
      w:connect_all()
      w.n2:submit "c6"
      w:advance(1500)
      assert.are.equal("c6", w.n3.machine.commands[6].body)
      same_everywhere(w)
    end
  )

  it("resumes without a SKIP if it installs a snapshot that covers the entry", function()
    local w <close> = world.elected { nodes = 3, settings = { trailing_entries = 0 } }
    for i = 1, 2 do
      w.n1:submit("c" .. i)
    end
    w:settle()
    w.n1.strong, w.n2.strong = true, true
    local index = propose_crashing(w)
    again(w, w.n3)
    die_twice(w)
    assert.are.equal(index, halted(w.n3))
    for _, node in ipairs { w.n1, w.n2 } do
      w:lose(node.id, "n3")
      w:lose("n3", node.id)
    end
    w.n1:submit("c3")
    w:advance(1000)
    w.n1:run_admin "snapshot"
    w:connect_all()
    w:advance(2000)
    assert.are.equal(w.n1.disk.snapshot.index, w.n3.disk.snapshot.index)
    -- This must happen at once, because no entry may follow for a long time.
    assert.are.equal(0, halted(w.n3))
    assert.are.equal(1, w.n3:logged("entry " .. index .. " is in the snapshot that came"))
    same_everywhere(w)
  end)

  it("stops if it has applied it before its SKIP, and skips it after a restart", function()
    local w <close> = cluster()
    -- n3 has more memory than the others, and is cut off during the skip.
    w.n3.strong = true
    local index = propose_crashing(w)
    for _ = 1, 3 do
      for _, node in ipairs { w.n1, w.n2 } do
        if node.fatal then again(w, node) end
      end
      w:advance(100)
    end
    die_twice(w)
    assert.equal("n3", leader(w).id)
    w:isolate "n3"
    w:advance(5000)
    local n = leader(w)
    w:advance(1500)
    assert.are.same({ index, index, 0 }, { halted(w.n1), halted(w.n2), halted(w.n3) })
    assert.is_true(w.n3.host:status().applied_index > index)
    crashes.agree(w)
    local request_id = n:admin("skip", { index = index })
    w:settle()
    w:advance(300)
    assert.are.same({ "ok", { skipped = index } }, { n:reply_to(request_id) })
    w:heal "n3"
    w:advance(300)
    assert.are.equal("corrupt", w.n3.fatal.code)
    assert.is_truthy(
      w.n3.fatal.text:find("the cluster skips entry " .. index, 1, true),
      w.n3.fatal.text
    )
    assert.is_truthy(w.n3.fatal.text:find("Start it again", 1, true), w.n3.fatal.text)
    again(w, w.n3)
    w:advance(1500)
    same_everywhere(w)
    assert.are.equal(2, #w.n3.machine.commands)
  end)
end)

describe("a SKIP entry", function()
  it("stops the node with a version error unless it names exactly one earlier index", function()
    local own = 6
    for i, payload in ipairs {
      base.pack { index = 4 } .. "x",
      base.pack { index = 4, other = 1 },
      base.pack { index = "4" },
      base.pack { index = -1 },
      base.pack(base.object {}),
      base.pack { other = 4 },
      base.pack { 4 },
      "",
      "\xc1",
      base.pack { index = { 4 } },
      base.pack { index = own },
      base.pack { index = own + 1 },
    } do
      local w <close> = lone("c1", "c2", "c3")
      w.n1:crash()
      assert.equal(own, append(w.n1, payload))
      restart_alone(w)
      assert.equal("version", w.n1.fatal and w.n1.fatal.code, "no " .. i)
      assert.matches("entry 6 is a skip of a kind that this program", w.n1.fatal.text, 1, true)
      assert.equal("c1 c2 c3", bodies(w.n1))
    end
  end)

  it("takes effect however many others are in the log", function()
    local w <close> = lone("c1", "c2", "c3", "c4", "c5", "c6", "c7", "c8", "c9", "c10", "c11")
    w.n1:crash()
    local first = #w.n1.disk.entries - 10
    for i = 0, 9 do
      append(w.n1, base.pack { index = first + i })
    end
    restart_alone(w)
    assert.is_nil(w.n1.fatal)
    assert.equal("c11", bodies(w.n1))
    w.n1:submit "c12"
    w:settle()
    assert.equal("c11 c12", bodies(w.n1))
  end)

  it("is not confused with a command that has the same payload", function()
    local w <close> = lone("c1", base.pack { index = 3 })
    w.n1:submit(base.pack { index = 3 })
    w:settle()
    local before = bodies(w.n1)
    restart_alone(w)
    assert.equal(before, bodies(w.n1))
    assert.equal(3, #w.n1.machine.commands)
  end)

  it("keeps a restarted node from halting, without another log line", function()
    local w <close> = lone("c1", "c2")
    local index = halts(w)
    assert.equal("ok", (told(w.n1, index)))
    assert.equal(1, w.n1:logged("entry " .. index .. " is skipped: this node applies again"))
    restart_alone(w, { crash_index = index, crashes = 2 })
    assert.is_nil(w.n1.fatal)
    assert.equal(0, w.n1.host:status().halted_at)
    assert.equal(0, w.n1:logged "applies again")
    assert.equal("c1 c2", bodies(w.n1))
  end)
end)

describe("a SKIP entry that could not be written", function()
  -- Returns a cluster of three that n1 leads, and the index before which all nodes have halted.
  local function three()
    local w = cluster()
    local index = propose_crashing(w)
    die_twice(w)
    assert.equal(index, w.n1.host:status().halted_at)
    leader(w):run_admin("transfer", { id = "n1" })
    w:advance(300)
    return w, index
  end

  it("is forgotten, and the entry that replaces it is used", function()
    local w <close>, index = three()
    w:isolate "n1"
    crashes.agree(w)
    w.n1:admin("skip", { index = index })
    w.n1:iterate()
    assert.equal(SKIP, formats.entry_decode(w.n1.writes[1].entries[1]).type)
    w.n1:reject()
    w.n1:iterate()
    w:elect "n2"
    w:heal "n1"
    w:advance(3000)
    assert.is_nil(w.n1.fatal)
    assert.equal(w.n2.host:status().last_index, w.n1.host:status().last_index)
    local request_id = w.n2:admin("transfer", { id = "n1" })
    w:advance(300)
    assert.equal("ok", (w.n2:reply_to(request_id)))
    -- If n1 had kept the first SKIP, it would answer that the entry is already being skipped.
    request_id = w.n1:admin("skip", { index = index })
    w.n1:iterate()
    assert.is_nil(w.n1:reply_to(request_id))
  end)
end)

describe("an entry that crashed earlier processes", function()
  it("is no longer suspect once the node starts from a snapshot that covers it", function()
    local w <close> = world.cluster { settings = NEVER }
    w.n1:submit "c1"
    w.n1:submit "c2"
    w:settle()
    w.n1:run_admin "snapshot"
    local index = w.n1.disk.snapshot.index
    for _, node in ipairs(w.nodes) do
      node:crash()
    end
    for _, crash_index in ipairs { index + 1, index, index - 1 } do
      w.n1.page = { applying = 0, suspect = crash_index, count = 2 }
      w.n1:start()
      w:settle()
      assert.equal("c1 c2", bodies(w.n1))
      assert.is_false(w.n1.host:is_leader())
      assert.same(
        crash_index > index and { crash_index, 2 } or { 0, 0 },
        { w.n1.page.suspect, w.n1.page.count }
      )
      w.n1:crash()
    end
  end)
end)

describe("a request to skip an entry", function()
  it("is rejected while that SKIP is pending, and gets the same reply afterwards", function()
    local w <close> = lone("c1")
    local index = halts(w)
    crashes.agree(w)
    local first = w.n1:admin("skip", { index = index })
    w.n1:iterate()
    local second = w.n1:admin("skip", { index = index })
    w.n1:iterate()
    w:settle()
    assert.same({ "ok", { skipped = index } }, { w.n1:reply_to(first) })
    local code, body = w.n1:reply_to(second)
    assert.equal("conflict", code)
    assert.matches("it is being skipped already", body.message, 1, true)
    local third = w.n1:admin("skip", { index = index })
    w:settle()
    assert.same({ w.n1:reply_to(first) }, { w.n1:reply_to(third) })
  end)

  it("is independent of an earlier request for another entry", function()
    local w <close> = lone("c1")
    local first = halts(w)
    assert.equal("ok", (told(w.n1, first)))
    local second = halts(w, "exhaust it again")
    assert.is_true(second > first)
    assert.equal("ok", (told(w.n1, second)))
    assert.equal(0, w.n1.host:status().halted_at)
    w.n1:submit "c2"
    w:settle()
    restart_alone(w)
    assert.equal("c1 c2", bodies(w.n1))
  end)

  it("is rejected if the leader has halted before a different entry", function()
    local w <close> = lone("c1", "c2")
    local index = halts(w)
    for _, other in ipairs { index - 1, index + 1, 1 } do
      local code, message = told(w.n1, other)
      assert.equal("conflict", code)
      assert.matches(
        "has applied up to " .. index - 1 .. ", and has halted there",
        message,
        1,
        true
      )
    end
    assert.equal(index, w.n1.host:status().halted_at)
    assert.equal("ok", (told(w.n1, index)))
    local code, message = told(w.n1, index - 1)
    assert.equal("conflict", code)
    assert.matches("and continues", message, 1, true)
    assert.is_nil(w.n1.fatal)
  end)

  it("is rejected if the leader has not reached the entry yet", function()
    local w <close> = lone("c1", "c2")
    local index = halts(w)
    w.n1:restart()
    local request_id
    for _ = 1, 10 do -- Run until n1 is the leader, but has not yet read its log.
      w.n1:fire_timer()
      w.n1:persist()
      if w.n1.host:is_leader() and #w.n1.log_reads > 0 then break end
    end
    assert.equal(0, w.n1.host:status().halted_at)
    request_id = w.n1:admin("skip", { index = index })
    w.n1:iterate()
    local code, body = w.n1:reply_to(request_id)
    assert.equal("conflict", code)
    assert.matches("has applied up to 0 and continues", body.message, 1, true)
    w:settle()
    assert.equal(index, w.n1.host:status().halted_at)
    assert.equal("ok", (told(w.n1, index)))
  end)
end)

describe("a node that has applied an entry that the cluster skips", function()
  -- Returns a world and an index. n1 has applied that entry and `more` later commands, and has a
  -- snapshot of them all.
  local function ahead(more)
    local w = lone("c1")
    w.n1.strong = true
    w.n1:submit "exhaust it"
    w:settle()
    local index = #w.n1.disk.entries
    for i = 1, more do
      w.n1:submit("m" .. i)
    end
    w:settle()
    w.n1:run_admin "snapshot"
    return w, index
  end

  it("must be replaced if its snapshot includes that entry", function()
    for more = 0, 2 do
      local w <close>, index = ahead(more)
      assert.equal(index + more, w.n1.disk.snapshot.index)
      w.n1:crash()
      append(w.n1, base.pack { index = index })
      restart_alone(w)
      assert.equal("corrupt", w.n1.fatal.code)
      assert.matches(
        "the cluster skips entry " .. index .. " (entry " .. index + more + 1 .. " says so)",
        w.n1.fatal.text,
        1,
        true
      )
      assert.matches("remove this node, move its data folder away", w.n1.fatal.text, 1, true)
    end
  end)
end)

describe("a halted node", function()
  it("is no longer ready, and forwards the queries that wait for the entry", function()
    local w <close> = world.cluster { settings = { follower_reads = 1 } }
    crashes.again(w, w.n3, { crash_index = 3, crashes = 2 })
    assert.is_true(w.n3.host:ready())
    w.n3.held = true
    w.n1:submit "x"
    w:settle()
    local request_id = w.n3:query "q"
    w:settle()
    w.n3.held = false
    w:advance(200)
    assert.same({ false, "ok answer 1 q" }, { w.n3.host:ready(), w.n3:answer(request_id) })
  end)

  it("rejects a query at once", function()
    local w <close> = world.lone()
    w.n1:submit "exhaust"
    w:settle()
    crashes.die_twice(w)
    local request_id = w.n1:query "q"
    w.n1:iterate()
    assert.same({ 0, "unavailable" }, { w.n1:counters().read_rounds, w.n1:answer(request_id) })
  end)
end)
