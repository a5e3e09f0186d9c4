-- Entries that crash a node: it halts before an entry that has crashed it twice in a row, and an
-- operator can have that entry skipped on every node.
local base = require "native.base"
local crashes = require "host.crash_support"
local formats = require "native.formats"
local support = require "host.snapshot_support"
local wire = require "native.wire"
local world = require "host.world"

local again, die_twice = crashes.again, crashes.die_twice
local NEVER = support.NEVER
local SKIP = 7

-- A cluster that n1 leads, with two commands done.
local function cluster(nodes)
  local w = world.elected { nodes = nodes or 3 }
  for i = 1, 2 do
    w.n1:submit("c" .. i)
  end
  w:settle()
  w:advance(150)
  return w
end

-- n1 proposes what every node dies of, and each dies twice of it. Its index, and the request id of
-- who asked.
local function poison(w, options)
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

-- A SKIP after everything that is on a stopped node's disk.
local function append_skip(node, index)
  node:plant { type = 7, payload = base.pack { index = index } }
end

-- Another process of n1, alone, until it leads and nothing is left to do.
local function restart_alone(w, changes)
  w.n1:restart(changes)
  for _ = 1, 5 do
    if w.n1.fatal or w.n1.host:is_leader() then break end
    w:advance(3000)
  end
  w:advance(300)
end

-- n1 alone leads, with commands that are done.
local function lone(...)
  local w = world.elected { nodes = 1, settings = NEVER }
  for _, body in ipairs { ... } do
    w.n1:submit(body)
  end
  w:settle()
  return w
end

-- One command more, of which n1 dies twice and halts before it: its index.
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

-- An entry after everything that is on the disk of a node that is down.
local function append(node, payload) return node:plant { type = SKIP, payload = payload } end

local function bodies(node)
  local list = {}
  for i, command in ipairs(node.machine.commands) do
    list[i] = command.body
  end
  return table.concat(list, " ")
end

-- What a node was told of this: code, message.
local function told(node, index)
  local code, body = node:run_admin("skip", { index = index })
  return code, body and body.message
end

describe("an entry that a node dies of", function()
  it("is tried twice, and halted before the third time; raft goes on", function()
    local w <close> = cluster(1)
    local index = poison(w)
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
      w.n1:logged("error entry " .. index .. ", a command, crashed this node")
    )
  end)

  it("that it survives is forgotten", function()
    local w <close> = cluster(1)
    poison(w)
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
    "leaves a halted leader that refuses commands at once and answers stale queries",
    function()
      local w <close> = cluster(1)
      poison(w)
      die_twice(w)
      local command = w.n1:submit "later"
      local stale = w.n1:query("x", { stale = true })
      w:settle()
      assert.are.equal("unavailable", w.n1:answer(command))
      assert.are.equal("ok answer 2 x", w.n1:answer(stale))
    end
  )

  it(
    "leaves a halted leader that refuses at once whatever needs the newest state: "
      .. "nobody waits there",
    function()
      local w <close> = cluster(1)
      local index = poison(w)
      die_twice(w)
      w.n1.options.settings = { waiting_requests_max = 2 }
      again(w, w.n1)
      w:elect "n1"
      w:advance(300)
      assert.are.equal(index, halted(w.n1))
      for _ = 1, 3 do
        local query, lease = w.n1:query "x", w.n1:query("x", { lease = true })
        w.n1:turn()
        assert.are.equal("unavailable", w.n1:answer(query))
        assert.are.equal("unavailable", w.n1:answer(lease))
      end
      local backup = w.n1:admin "backup"
      w.n1:turn()
      local code, body = w.n1:reply_to(backup)
      assert.are.equal("unavailable", code)
      assert.is_truthy(body.message:find("has halted before an entry", 1, true), body.message)
      assert.are.same(
        { "ok", { skipped = index } },
        { w.n1:run_admin("skip", { index = index }) }
      )
      local query = w.n1:query "x"
      w:settle()
      assert.are.equal("ok answer 2 x", w.n1:answer(query))
    end
  )

  it("ends the waiting of queries that were under way as the node halted", function()
    local w <close> = cluster(1)
    w.n1:run_admin "snapshot"
    local index = poison(w)
    die_twice(w)
    w.n1:restart()
    for _ = 1, 20 do -- it leads, and what it is to apply next is not read yet
      if w.n1.host:is_leader() and w.n1.host:status().app.loaded and #w.n1.log_reads > 0 then
        break
      end
      w.n1:fire_timer()
      w.n1:turn()
      w.n1:flush()
      w.n1:work()
      w.n1:turn()
    end
    local query = w.n1:query "x"
    w.n1:turn()
    assert.are.same({ 0, 1 }, { halted(w.n1), w.n1.host:status().waiting })
    w:settle()
    assert.are.equal(index, halted(w.n1))
    assert.are.equal("unavailable", w.n1:answer(query))
  end)

  it(
    "leaves a halted follower that sends queries to the leader, "
      .. "also where it may answer them itself",
    function()
      local w <close> = cluster()
      w.n1.strong, w.n3.strong = true, true
      w.n2.options.settings = { follower_reads = 1 }
      local index = poison(w)
      die_twice(w)
      w:elect "n1"
      w:advance(300)
      assert.are.same({ 0, index, 0 }, { halted(w.n1), halted(w.n2), halted(w.n3) })
      local before = w.n2:counters().forwards
      local query = w.n2:query "x"
      w:settle()
      assert.are.equal("ok answer 3 x", w.n2:answer(query))
      assert.are.equal(before + 1, w.n2:counters().forwards)
    end
  )
end)

describe("skipping it", function()
  it("lets every node go on: the command is refused alike, the rest is done", function()
    local w <close> = cluster()
    local index = poison(w)
    die_twice(w)
    local n = leader(w)
    w:advance(300)
    for _, node in ipairs(w.nodes) do
      assert.are.equal(index, halted(node))
    end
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

  it("is asked of the leader through any node", function()
    local w <close> = cluster()
    local index = poison(w)
    die_twice(w)
    local n = leader(w)
    local other = n == w.n2 and w.n3 or w.n2
    local request_id = other:admin("skip", { index = index })
    w:advance(500)
    assert.are.same({ "ok", { skipped = index } }, { other:reply_to(request_id) })
    same_everywhere(w)
  end)

  it("is refused where the leader has not halted there", function()
    local w <close> = cluster()
    local function refused(arguments) return w.n1:run_admin("skip", arguments) end
    assert.are.equal("bad_request", (refused {}))
    assert.are.equal("bad_request", (refused { index = 0 }))
    assert.are.equal("bad_request", (refused { index = "4" }))
    local code, body = refused { index = 3 }
    assert.are.equal("conflict", code)
    assert.is_truthy(body.message:find("applied up to 4", 1, true), body.message)
    assert.are.equal("conflict", (refused { index = 99 }))
    same_everywhere(w)
  end)

  it("is for commands: a node that dies of the app itself stays halted", function()
    local w <close> = world.elected { nodes = 1 }
    assert.are.equal(2, formats.entry_decode(w.n1.disk.entries[2]).type)
    again(w, w.n1, { crash_index = 2, crashes = 2 })
    w:elect "n1"
    w:advance(300)
    -- The host only counts what it is told of commands and the app: INIT is halted before like
    -- them.
    assert.are.equal(2, halted(w.n1))
    local code, body = w.n1:run_admin("skip", { index = 2 })
    assert.are.equal("conflict", code)
    assert.is_truthy(body.message:find("a init", 1, true), body.message)
  end)

  it("answers a retry in a session as the first time", function()
    local w <close> = cluster(1)
    local opened = w.n1:submit(base.pack { "open" }, { kind = "session" })
    w:settle()
    local _, session = w.n1:reply_to(opened)
    local index = poison(w, { session = session.session, sequence = 1 })
    die_twice(w)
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

describe("a node that has SKIP in its log", function()
  -- n1 alone, halted, skipped; its disk then has entry, SKIP and what follows.
  local function skipped()
    local w = cluster(1)
    local index = poison(w)
    die_twice(w)
    w.n1:admin("skip", { index = index })
    w:settle()
    w.n1:submit "after"
    w:settle()
    return w, index
  end

  it("does not try the entry when it replays, however much memory it has", function()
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
    "waits with the entry until SKIP is decided, and applies it where SKIP is taken back",
    function()
      local w <close> = cluster()
      for i = 3, 5 do
        w.n1:submit("c" .. i)
      end
      w:settle()
      w:advance(150)
      local index = #w.n1.disk.entries
      -- n3 has one more than the others, a SKIP of the entry before the last, and is away.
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
        w.n3:turn()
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

  it("is behind a node that gets a snapshot which holds it", function()
    local w <close> = world.elected { nodes = 3, settings = { trailing_entries = 0 } }
    for i = 1, 2 do
      w.n1:submit("c" .. i)
    end
    w:settle()
    w.n1.strong, w.n2.strong = true, true
    local index = poison(w)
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
    assert.are.equal(0, halted(w.n3)) -- at once: no entry may follow for a long time
    assert.are.equal(1, w.n3:logged("entry " .. index .. " is in the snapshot that came"))
    same_everywhere(w)
  end)

  it("and has applied the entry stops; its next process goes back and skips", function()
    local w <close> = cluster()
    -- n3 has more memory than the others, and n2 leads.
    w.n3.strong = true
    local index = poison(w)
    for _ = 1, 3 do
      for _, node in ipairs { w.n1, w.n2 } do
        if node.fatal then again(w, node) end
      end
      w:advance(100)
    end
    die_twice(w)
    local n = leader(w)
    if n == w.n3 then
      w:elect "n2"
      n = w.n2
    end
    w:advance(1500)
    assert.are.same({ index, index, 0 }, { halted(w.n1), halted(w.n2), halted(w.n3) })
    assert.is_true(w.n3.host:status().applied_index > index)
    local request_id = n:admin("skip", { index = index })
    w:settle()
    w:advance(300)
    assert.are.same({ "ok", { skipped = index } }, { n:reply_to(request_id) })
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

describe("a SKIP in the log", function()
  it(
    "is one map with one index, of an entry before it; another is a newer program's",
    function()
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
        assert.matches(
          "entry 6 is a skip of a kind that this program",
          w.n1.fatal.text,
          1,
          true
        )
        assert.equal("c1 c2 c3", bodies(w.n1))
      end
    end
  )

  it("is known with all the others, however many there are", function()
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

  it("that is none of a command's is not a SKIP, whatever the command says", function()
    local w <close> = lone("c1", base.pack { index = 3 })
    w.n1:submit(base.pack { index = 3 })
    w:settle()
    local before = bodies(w.n1)
    restart_alone(w)
    assert.equal(before, bodies(w.n1))
    assert.equal(3, #w.n1.machine.commands)
  end)

  it("lets a node pass that never halted, and has nothing to say of it", function()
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

describe("a SKIP that was on its way to the disk", function()
  -- n1 of three has halted before `index` and leads; the others have more memory.
  local function three()
    local w = world.elected { nodes = 3, settings = NEVER }
    w.n1:submit "c1"
    w:settle()
    w.n2.strong, w.n3.strong = true, true
    w.n1:submit "exhaust it"
    w:settle()
    local index = #w.n1.disk.entries
    for _ = 1, 2 do
      assert.equal("internal", w.n1.fatal.code)
      w:kill "n1"
      w.n1:start()
      w:connect_all()
      w:advance(3000)
    end
    assert.equal(index, w.n1.host:status().halted_at)
    w:elect "n1"
    w:advance(300)
    return w, index
  end

  it("and had no space there is none: the entry that comes in its place counts", function()
    local w <close>, index = three()
    w:isolate "n1"
    w.n1:admin("skip", { index = index })
    w.n1:turn()
    assert.equal(SKIP, formats.entry_decode(w.n1.writes[1].entries[1]).type)
    w.n1:refuse()
    w.n1:turn()
    w:elect "n2"
    w.n2:submit "c2"
    w:settle()
    w:heal "n1"
    w:advance(3000)
    assert.is_nil(w.n1.fatal)
    assert.equal(w.n2.host:status().last_index, w.n1.host:status().last_index)
    local request_id = w.n2:admin("transfer", { id = "n1" })
    w:advance(300)
    assert.equal("ok", (w.n2:reply_to(request_id)))
    -- It would say that it is being skipped already, if it had kept the first.
    request_id = w.n1:admin("skip", { index = index })
    w.n1:turn()
    assert.is_nil(w.n1:reply_to(request_id))
  end)
end)

describe("an entry that crashed earlier processes", function()
  it(
    "is forgotten by one that starts from a snapshot with it: no entry may follow for a long time",
    function()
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
    end
  )
end)

describe("asking for a SKIP", function()
  it("is refused while one is under way, and answered alike when it is done", function()
    local w <close> = lone("c1")
    local index = halts(w)
    local first = w.n1:admin("skip", { index = index })
    w.n1:turn()
    local second = w.n1:admin("skip", { index = index })
    w.n1:turn()
    w:settle()
    assert.same({ "ok", { skipped = index } }, { w.n1:reply_to(first) })
    local code, body = w.n1:reply_to(second)
    assert.equal("conflict", code)
    assert.matches("it is being skipped already", body.message, 1, true)
    local third = w.n1:admin("skip", { index = index })
    w:settle()
    assert.same({ w.n1:reply_to(first) }, { w.n1:reply_to(third) })
  end)

  it("of a second entry is none of the first", function()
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

  it("of another entry than the one before which the leader has halted is refused", function()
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
    assert.matches("and goes on", message, 1, true)
    assert.is_nil(w.n1.fatal)
  end)

  it("of a leader that has not come there yet is refused", function()
    local w <close> = lone("c1", "c2")
    local index = halts(w)
    w.n1:restart()
    local request_id
    for _ = 1, 10 do -- what is to be applied is not read yet
      w.n1:fire_timer()
      w.n1:persist()
      if w.n1.host:is_leader() and #w.n1.log_reads > 0 then break end
    end
    assert.equal(0, w.n1.host:status().halted_at)
    request_id = w.n1:admin("skip", { index = index })
    w.n1:turn()
    local code, body = w.n1:reply_to(request_id)
    assert.equal("conflict", code)
    assert.matches("has applied up to 0 and goes on", body.message, 1, true)
    w:settle()
    assert.equal(index, w.n1.host:status().halted_at)
    assert.equal("ok", (told(w.n1, index)))
  end)
end)

describe("a node that has applied what the cluster skips", function()
  -- n1 has applied `index` and `more` commands after it, and has a snapshot of it all.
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

  it("has nothing to go back to where its snapshot holds it", function()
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
  it("is no longer ready, and refuses the queries that wait for the entry", function()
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
    assert.same({ false, "unavailable" }, { w.n3.host:ready(), w.n3:answer(request_id) })
  end)

  it("refuses a query at once", function()
    local w <close> = world.lone()
    w.n1:submit "exhaust"
    w:settle()
    crashes.die_twice(w)
    local request_id = w.n1:query "q"
    w.n1:turn()
    assert.same({ 0, "unavailable" }, { w.n1:counters().read_rounds, w.n1:answer(request_id) })
  end)
end)
