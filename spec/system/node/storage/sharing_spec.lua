-- A node shares its SQLite files with long SELECTs, and with programs that operators run on them.
local cluster = require "support.cluster"
local connect = require "moonclave".connect
local json = require "moonclave.json"
local pages = require "support.faults.pages"
local readers = require "moonclave.cli.backups.reader"
local uv = require "luv"
local moonclave = cluster.moonclave

local FSM = [[
local fsm = { commands = {} }
fsm.sql = { tables = { entries = { columns = { n = "integer", text = "string" }, key = { "n" } } } }
function fsm.init() return {} end
function fsm.commands.fill(_, a, ctx)
  for n = 1, a.rows do ctx.sql.put("entries", { n = n, text = a.letter:rep(a.bytes) }) end
end
function fsm.commands.downtime(_, _, ctx)
  ctx.sql.get("entries", { n = 0 })
  return ctx.downtime
end
return fsm
]]
local ENDLESS = [[WITH RECURSIVE r(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM r)
  SELECT max(n + i) AS m FROM entries, r]]

local function sqlite(path, ...)
  local code, text = cluster.execute("sqlite3", { "-batch", path, ".timeout 20000", ... })
  return (text:gsub("\n$", "")), code
end

-- Starts a cluster of one node. Returns it, and the path of its SQL file.
local function started()
  local c =
    cluster.new { nodes = 1, flags = { "--election-timeout-ms=300", "--heartbeat-ms=30" } }
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, FSM)
  c:start()
  return c, c.nodes.n1.data .. "/tables.db"
end

local function post(c, path, body)
  local answer = assert(c:http("n1", "POST", path .. "?timeout=60", json.encode(body)))
  assert.equal(200, answer.status, answer.body)
  return json.decode(answer.body)
end

local function first_letter(c)
  return post(c, "/v1/sql", { sql = "SELECT substr(text, 1, 1) AS l FROM entries LIMIT 1" })[1].l
end

-- Overwrites the first rows, and returns when the file has them.
local function fill(c, letter, rows, bytes)
  post(c, "/v1/command/fill", { letter = letter, rows = rows or 1, bytes = bytes or 1 })
  assert.equal(letter, first_letter(c))
end

local function status(c) return json.decode(c:status "n1") end

-- Starts a program that is killed at the end of the caller's block.
local function background(c, name, program, arguments)
  local process =
    cluster.process(program, arguments, { log = c.folder .. "/" .. name .. ".log" })
  return setmetatable({ process = process }, {
    __close = function()
      cluster.signal(process, "sigkill")
      cluster.wait(process)
    end,
  })
end

-- Begins a transaction in sqlite3. It ends with the caller's block.
local function transaction(c, file, statement)
  local held = c.folder .. "/held"
  local arguments = {
    file,
    ".timeout 20000",
    statement,
    (".shell touch %s; while test -e %s; do sleep 0.05; done"):format(held, held),
  }
  local process = cluster.process("sqlite3", arguments, { log = held .. ".log" })
  cluster.eventually(
    "the transaction",
    function() return uv.fs_stat(held), cluster.read_file(process.log) end
  )
  return setmetatable({}, {
    __close = function()
      os.remove(held)
      cluster.wait(process)
    end,
  })
end

local function health(c) return (c:http("n1", "GET", "/v1/health") or { body = "" }).body end

local function expect_problem(c, pattern)
  cluster.eventually(pattern, function() return health(c):find(pattern), health(c) end)
end

describe("a backup that begins during a long SELECT", function()
  cluster.it(
    "waits for it without delaying small SELECTs or repeating snapshots #extra",
    function()
      local c <close>, file = started()
      local address, path = c:address "n1", c.folder .. "/backup"
      fill(c, "a")
      local long <close> = background(
        c,
        "long",
        cluster.program,
        { "sql", ENDLESS, "--timeout=60", "--addr", address }
      )
      cluster.eventually("the SELECT keeps a checkpoint from completing", function()
        fill(c, "b")
        local written, copied = sqlite(file, "PRAGMA wal_checkpoint"):match "0|(%d+)|(%d+)"
        return written and written - copied > 20
      end)
      local backup <close> =
        background(c, "backup", cluster.program, { "backup", path, "--addr", address })
      cluster.eventually(
        "the backup begins",
        function() return status(c).snapshot.taken > 0 end
      )
      -- If each attempt of the backup stopped the writer, these rounds would outlast the long
      -- SELECT.
      for round = 1, 100 do
        fill(c, round % 2 == 0 and "c" or "d")
      end
      assert.equal("", cluster.read_file(long.process.log))
      assert.equal(1, status(c).snapshot.taken)
      cluster.signal(long.process, "sigkill")
      assert.equal(0, cluster.wait(backup.process), cluster.read_file(backup.process.log))
      assert.equal(0, (moonclave("restore", "--verify", path)))
    end
  )
end)

-- Compare Litestream's issue 547 and rqlite's issue 1823.
describe("the SQL file of a node", function()
  local function harmless_uses(c)
    local copy = c.folder .. "/copy.db"
    return {
      "PRAGMA wal_checkpoint(TRUNCATE)",
      "PRAGMA wal_checkpoint(RESTART)",
      "PRAGMA wal_checkpoint(FULL)",
      "PRAGMA wal_checkpoint(PASSIVE)",
      "PRAGMA integrity_check",
      "BEGIN IMMEDIATE; ROLLBACK",
      ("VACUUM INTO '%s'"):format(copy),
      (".backup '%s'"):format(copy),
    }
  end
  local function expect_intact(c, letter)
    assert.equal(letter, first_letter(c))
    assert.is_nil(uv.fs_stat(c.nodes.n1.data .. "/tables.damaged"), c:log "n1")
    assert.not_matches("set aside", c:log "n1")
  end

  cluster.it("stays in use after sqlite3 has checkpointed, checked or copied it", function()
    local c <close>, file = started()
    for i, statement in ipairs(harmless_uses(c)) do
      fill(c, "a")
      pages.await_statistics(c, "n1")
      local text, code = sqlite(file, statement)
      assert.equal(0, code, text)
      if i == 1 then assert.equal(0, uv.fs_stat(file .. "-wal").size) end
      fill(c, "b")
    end
    assert.matches(
      "database is locked",
      (select(2, cluster.execute("sqlite3", { file, "PRAGMA journal_mode = DELETE" })))
    )
    fill(c, "c")
    expect_intact(c, "c")
  end)

  cluster.it(
    "is kept after sqlite3 has used it while the node was stopped or killed",
    function()
      local c <close>, file = started()
      for i, statement in ipairs { "PRAGMA wal_checkpoint(TRUNCATE)", "PRAGMA integrity_check" } do
        for _, ending in ipairs { c.kill, c.stop } do
          local letter = (ending == c.kill and "ab" or "cd"):sub(i, i)
          fill(c, letter, 100, 500)
          post(c, "/v1/admin/snapshot", {})
          ending(c, "n1")
          assert.equal(0, select(2, sqlite(file, statement)))
          c:start()
          expect_intact(c, letter)
        end
      end
    end
  )

  for what, statement in pairs {
    ANALYZE = "ANALYZE",
    ["a change of its journal mode"] = "PRAGMA journal_mode = DELETE",
    ["Litestream's first write #extra"] = "CREATE TABLE _litestream_seq (id INTEGER PRIMARY KEY, seq)",
  } do
    cluster.it(("is set aside after %s, and salvage saves all rows"):format(what), function()
      local c <close>, file = started()
      local address, backup = c:address "n1", c.folder .. "/backup"
      fill(c, "a", 100, 500)
      -- After a restore, the log no longer leads to the rows.
      assert.equal(0, (moonclave("backup", backup, "--addr", address)))
      assert.equal(0, (moonclave("restore", backup, "--yes", "--addr", address)))
      post(c, "/v1/admin/snapshot", {})
      c:stop "n1"
      local before = sqlite(file, "SELECT count(*) FROM sqlite_schema")
      assert.equal(0, select(2, sqlite(file, statement)))
      -- ANALYZE adds no table if the node has already stored its own statistics.
      local adds_table = sqlite(file, "SELECT count(*) FROM sqlite_schema") ~= before
      c:launch "n1"
      expect_problem(c, "another program has written it")
      c:stop "n1"
      local _, text = moonclave("repair", "salvage", c.nodes.n1.data, "--yes")
      -- A new table takes the place of a page of rows, which moves without a new checksum.
      local verdict = adds_table and "not verified" or "none lost"
      assert.matches("entries: 100 rows saved, " .. verdict, text)
      assert.not_matches("is not used", text)
      c:start()
      assert.equal("a", first_letter(c))
    end)
  end

  cluster.it("is not changed under a backup by another program's checkpoint #extra", function()
    local c <close>, file = started()
    local held = c.folder .. "/held"
    fill(c, "a", 80, 100000)
    local backup <close> = background(c, "backup", "sh", {
      "-c",
      '"$0" backup - --addr "$1" | { dd bs=1 count=1; touch "$2"; '
        .. 'while test -e "$2"; do sleep 0.05; done; cat; } >"$2.out"',
      cluster.program,
      c:address "n1",
      held,
    })
    cluster.eventually("the backup begins", function() return uv.fs_stat(held) end)
    fill(c, "b", 80, 100000)
    assert.equal(0, select(2, sqlite(file, "PRAGMA wal_checkpoint")))
    os.remove(held)
    assert.equal(0, cluster.wait(backup.process))
    local code, text =
      moonclave("restore", "--verify", held .. ".out", "--tables", held .. ".db")
    assert.equal(0, code, text)
    assert.equal(
      "80",
      (sqlite(held .. ".db", "SELECT count(*) FROM entries WHERE instr(text, 'b') = 0"))
    )
  end)
end)

describe("a transaction that another program keeps open on the SQL file", function()
  cluster.it("is named by health if it has the write lock, and costs no row", function()
    local c <close>, file = started()
    fill(c, "a")
    do
      local _ <close> = transaction(c, file, "BEGIN IMMEDIATE")
      post(c, "/v1/command/fill", { letter = "b", rows = 1, bytes = 1 })
      expect_problem(c, "another program, such as sqlite3, has locked tables.db")
    end
    assert.equal("b", first_letter(c))
    assert.not_matches("has locked", health(c))
  end)

  cluster.it("delays the commit of a restore, but not its other steps or commands", function()
    local c <close>, file = started()
    local path, reader <close> = c.folder .. "/backup", readers.new()
    assert.equal(0, (moonclave("backup", path, "--addr", c:address "n1")))
    local data, origin = reader:feed(cluster.read_file(path)), reader:origin(true)
    local client <close> = assert(connect { addresses = { c:address "n1" }, timeout = 20 })
    local id
    do
      local _ <close> = transaction(c, file, "BEGIN IMMEDIATE")
      post(c, "/v1/command/downtime", {}) -- Its read record cannot be written.
      id = assert(client:admin("restore", { "begin", 1, origin.cluster, origin.meta })).id
      assert(client:admin("restore", { "chunk", id, 0, data }))
      post(c, "/v1/command/fill", { letter = "b", rows = 1, bytes = 1 })
      assert.is_nil((client:admin("restore", { "commit", id }, { timeout = 0.3 })))
      assert.equal(#data, status(c).snapshot.staged)
    end
    assert(client:admin("restore", { "commit", id }))
    assert.same({}, post(c, "/v1/sql", { sql = "SELECT n FROM entries" }))
  end)

  cluster.it("counts as downtime while its write lock stops commands #extra", function()
    local c <close>, file = started()
    fill(c, "a")
    do
      local _ <close> = transaction(c, file, "BEGIN IMMEDIATE")
      post(c, "/v1/command/fill", { letter = "b", rows = 1, bytes = 1 })
      expect_problem(c, "has locked tables.db")
      for _ = 1, 8 do -- The node forgets these rows, so a command that reads the table must wait.
        post(c, "/v1/command/fill", { letter = "c", rows = 50, bytes = 100000 })
      end
      assert.equal(
        504,
        assert(c:http("n1", "POST", "/v1/command/downtime?timeout=3", "{}")).status
      )
    end
    assert.is_true(post(c, "/v1/command/downtime", {}) >= 1000)
  end)

  cluster.it(
    "is named by health if the WAL grows, which shrinks when it ends #extra",
    function()
      local c <close>, file = started()
      fill(c, "a")
      do
        local _ <close> = transaction(c, file, "BEGIN; SELECT count(*) FROM entries")
        for round = 1, 18 do
          fill(c, round % 2 == 0 and "b" or "c", 40, 100000)
        end
        expect_problem(c, "has a WAL of %d+ MiB for the SQL tables, because another program")
      end
      cluster.eventually(
        "an empty WAL without any write",
        function()
          return uv.fs_stat(file .. "-wal").size == 0 and not health(c):find "has a WAL"
        end
      )
      assert.equal("b", first_letter(c))
    end
  )
end)

describe("the database of a node's log", function()
  cluster.it(
    "is kept after sqlite3 has read it while the node was killed or stopped",
    function()
      local c <close> = started()
      local data = c.nodes.n1.data
      local file, statement = data .. "/moonclave.db", "SELECT count(*) FROM meta"
      assert.matches(
        "database is locked",
        (select(2, cluster.execute("sqlite3", { file, statement })))
      )
      for letter, ending in pairs { a = c.kill, b = c.stop } do
        fill(c, letter)
        ending(c, "n1")
        assert.equal(0, select(2, sqlite(file, statement)))
        assert.is_nil(uv.fs_stat(file .. "-wal"))
        local code, text = moonclave("repair", "doctor", data, "--alone")
        assert.equal(0, code, text)
        c:start()
        assert.equal(letter, first_letter(c))
      end
    end
  )

  cluster.it(
    "is kept after sqlite3 has analyzed or vacuumed it, or changed its mode",
    function()
      local c <close> = started()
      local data = c.nodes.n1.data
      for i, statement in ipairs { "ANALYZE", "VACUUM", "PRAGMA journal_mode = DELETE" } do
        fill(c, tostring(i))
        c:stop "n1"
        assert.equal(0, select(2, sqlite(data .. "/moonclave.db", statement)))
        local code, text = moonclave("repair", "doctor", data, "--alone")
        assert.equal(0, code, text)
        c:start()
        assert.equal(tostring(i), first_letter(c))
      end
    end
  )

  cluster.it("is rejected if the folder of a killed node was copied without the WAL", function()
    local c <close> = started()
    local data = c.nodes.n1.data
    c:kill "n1"
    assert(os.remove(data .. "/moonclave.db-wal"))
    local code, text = moonclave("repair", "doctor", data, "--alone")
    assert.equal(70, code, text)
    assert.matches("the WAL is missing or empty", text)
    c:launch "n1"
    assert.equal(70, cluster.wait(c.nodes.n1.process))
    assert.matches("moonclave.db%-wal: the WAL is missing or empty", c:log "n1")
  end)
end)
