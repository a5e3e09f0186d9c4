-- The file of the SQL tables on real nodes. The specs read it as users do, with the sqlite3
-- program.
local cluster = require "support.cluster"
local connect = require "moonclave".connect
local pages = require "support.faults.pages"
local shim = require "support.faults.shim"
local strace = require "support.measure.strace"
local uv = require "luv"
local moonclave = cluster.moonclave

local FSM = [[
local fsm = { commands = {}, queries = {} }
fsm.sql = { tables = { entries = { columns = { n = "integer", text = "string" }, key = { "n" } } } }
function fsm.init() return { count = 0 } end
function fsm.commands.add(state, a, ctx)
  for _ = 1, a.rows do
    state.count = state.count + 1
    ctx.sql.put("entries", { n = state.count, text = ("x"):rep(state.count % 300) })
  end
  return state.count
end
function fsm.queries.count(state) return state.count end
return fsm
]]
local FLAGS = {
  "--election-timeout-ms=500",
  "--heartbeat-ms=60",
  "--trailing-entries=2",
  "--snapshot-chunk-bytes=16384",
}
-- An empty string must not become NULL, so every 300th row counts too.
local SUMMARY = "SELECT count(*), max(n) FROM entries WHERE length(text) = n % 300"

local function sqlite(path, statement, writes)
  local _, text =
    cluster.execute("sqlite3", { writes and "-batch" or "-readonly", path, statement })
  return (text:gsub("\n$", ""))
end

describe("the SQL tables of a cluster", function()
  local c

  local function file(name) return c.nodes[name].data .. "/tables.db" end
  local function post(name, path, body)
    return cluster.eventually(path, function()
      local answer = c:http(name, "POST", path, body or "{}")
      return answer and answer.status == 200 and answer.body, answer and answer.body
    end)
  end
  local function add(name, rows)
    return post(name, "/v1/command/add", ('{"rows":%d}'):format(rows))
  end
  local function run(...)
    local code, text = moonclave(...)
    assert.equal(0, code, text)
    return text
  end
  -- Waits until each node's file has exactly the rows that the state has counted.
  local function expect_all_rows()
    local count = post("n1", "/v1/query/count"):match "%d+"
    for _, name in ipairs(c.names) do
      cluster.eventually(name .. " has " .. count .. " rows", function()
        local found = sqlite(file(name), SUMMARY)
        return found == count .. "|" .. count, found .. "\n" .. c:log(name)
      end)
    end
    return tonumber(count)
  end
  local function under_load(body)
    cluster.with_clients(2, function(_, going)
      while going() do
        c:http("n1", "POST", "/v1/command/add", '{"rows":3}')
        cluster.sleep(10)
      end
    end, body)
  end
  local function copies(name)
    return select(2, c:log(name):gsub("has a copy of the SQL tables", ""))
  end

  lazy_setup(function()
    cluster.run(function()
      c = cluster.new { flags = FLAGS }
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, FSM)
      c:start()
      add("n1", 2000)
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it(
    "have each row once after all nodes are killed, without fetching a copy",
    function()
      for _, name in ipairs(c.names) do
        post(name, "/v1/admin/snapshot")
      end
      expect_all_rows()
      local acknowledged
      under_load(function()
        acknowledged = tonumber(add("n1", 500))
        c:kill("n1", "n2", "n3")
      end)
      local leftovers =
        { c.nodes.n1.data .. "/tables.incoming", c.nodes.n1.data .. "/tables.queue" }
      for _, path in ipairs(leftovers) do
        cluster.write_file(path, "of the last process")
      end
      c:start()
      assert.is_true(expect_all_rows() >= acknowledged)
      for _, path in ipairs(leftovers) do
        cluster.eventually(path .. " is deleted", function() return not uv.fs_stat(path) end)
      end
      assert.same({ 0, 0, 0 }, { copies "n1", copies "n2", copies "n3" })
    end
  )

  cluster.it("have their temporary files in the data folder", function()
    local select = cluster.process(cluster.program, {
      "sql",
      "--addr",
      c:address "n1",
      "--timeout",
      "60",
      [[
      WITH wide AS MATERIALIZED (SELECT n, zeroblob(8000) AS filler FROM entries)
      SELECT max(length(a.filler) + b.n + c.n) FROM wide a, wide b, wide c]],
    }, { log = c.folder .. "/select.log" })
    local folder = cluster.eventually("a temporary file", function()
      local _, files =
        cluster.execute("ls", { "-l", ("/proc/%d/fd"):format(c.nodes.n1.process.pid) })
      return files:match "%-> (%S+)/etilqs_", cluster.read_file(c.folder .. "/select.log")
    end)
    uv.kill(select.pid, "sigkill")
    cluster.wait(select)
    assert.equal(uv.fs_realpath(c.nodes.n1.data), folder)
  end)

  cluster.it("are copied to a member that joins under load", function()
    for _ = 1, 5 do
      add("n1", 1)
    end
    for _, name in ipairs(c.names) do
      post(name, "/v1/admin/snapshot")
    end
    under_load(function()
      c:join("n4", "n1")
      cluster.eventually("n4 is ready", function() return c:ready "n4", c:log "n4" end)
    end)
    expect_all_rows()
    assert.is_true(copies "n4" > 0)
  end)

  cluster.it("are fetched again by a leader whose file is deleted while it runs", function()
    local leader = c:leader()
    local before = copies(leader)
    assert(os.remove(file(leader)))
    under_load(function()
      cluster.eventually("a copy", function() return copies(leader) > before, c:log(leader) end)
    end)
    expect_all_rows()
  end)

  cluster.it(
    "are checked by doctor, and fetched again by a node whose file is damaged",
    function()
      local count, data = expect_all_rows(), c.nodes.n2.data
      c:stop "n2"
      assert.matches(
        ("SQL tables: %d rows at index"):format(count),
        run("repair", "doctor", data, "--alone")
      )
      local bytes = cluster.read_file(file "n2")
      cluster.write_file(file "n2", bytes:sub(1, 8192) .. ("\255"):rep(#bytes - 8192))
      local code, text = moonclave("repair", "doctor", data, "--alone")
      assert.equal(70, code, text)
      assert.matches("damaged: tables.db: .*fetches the SQL tables from another member", text)
      local before = copies "n2"
      c:launch "n2"
      add("n1", 1)
      expect_all_rows()
      assert.is_true(copies "n2" > before)
    end
  )

  cluster.it(
    "can be compared between members, "
      .. "which finds a wrong value in a page with a right checksum #extra",
    function()
      local function compare()
        return moonclave("repair", "doctor", "--rows", "--addr", c:address "n1")
      end
      under_load(
        function()
          assert.matches("entries: %d+ rows, the same on 4 members", select(2, compare()))
        end
      )
      c:stop "n3"
      sqlite(file "n3", "UPDATE entries SET text = 'y' WHERE n = 301", true)
      pages.seal(file "n3")
      c:start "n3"
      local code, text = compare()
      assert.equal(70, code, text)
      assert.matches(
        'on n2: {[^\n]*"n":301,"text":"x"}\n  on n3: {[^\n]*"n":301,"text":"y"}',
        text
      )
    end
  )

  cluster.it("are in a backup as of its index, and are restored with it", function()
    local path, database, address =
      c.folder .. "/backup", c.folder .. "/backup.db", c:address "n1"
    under_load(function() run("backup", path, "--addr", address) end)
    run("restore", "--verify", path, "--tables", database)
    local rows, last = sqlite(database, SUMMARY), "SELECT max(_index) FROM entries"
    add("n1", 100)
    c:kill "n3" -- it is not sent the file, and fetches a copy
    run("restore", path, "--yes", "--addr", address)
    c:start "n3"
    assert.equal(rows, ("%d|%d"):format(expect_all_rows(), expect_all_rows()))
    assert.not_matches("was not sent the SQL tables", c:log "n3")
    add("n1", 1)
    c:kill(table.unpack(c.names))
    c:start()
    expect_all_rows()
    assert.is_true(tonumber(sqlite(file "n3", last)) > tonumber(sqlite(database, last)))

    local whole = cluster.read_file(path)
    assert.equal(0, (moonclave("restore", "--verify", path)))
    cluster.write_file(path, whole:sub(1, whole:find("mcB1", 2, true) - 1))
    assert.matches(
      "ends before the rows of its SQL tables",
      select(2, moonclave("restore", path, "--yes"))
    )
    cluster.write_file(path, assert(c:http("n2", "GET", "/v1/backup")).body)
    assert.matches("and SQL tables of", run("restore", "--verify", path))
    local preview = run("restore", "--dry-run", path, "--addr", c:address "n1")
    assert.matches("\nwith: [^\n]*, and SQL tables of", preview)
  end)

  -- This cluster keeps its log, so the two nodes apply the restore instead of getting a snapshot.
  cluster.it("are fetched without an alarm by nodes that have missed their upload", function()
    local other <close> = cluster.started { app = c.app, flags = { FLAGS[1], FLAGS[2] } }
    local path = c.folder .. "/missed"
    run("backup", path, "--addr", c:address "n1")
    other:catch_up "n3"
    other:kill "n3"
    local partial = cluster.read_file(file "n1"):sub(1, 8192)
    cluster.write_file(other.nodes.n3.data .. "/tables.restore", partial)
    other:leader()
    run("restore", path, "--yes", "--addr", other:address "n1")
    other:start "n3"
    other:join("n4", "n1")
    for _, name in ipairs { "n3", "n4" } do
      cluster.eventually(
        name .. " has a copy",
        function() return other:log(name):find "has a copy of the SQL tables", other:log(name) end
      )
      assert.not_matches("malformed", other:log(name))
      assert.not_matches("tables_damage", other:status(name))
      assert.not_matches("repair salvage", other:log(name))
    end
  end)

  cluster.it("are named as the reason why a second backup cannot begin", function()
    local address = c:address "n1"
    local client <close> = assert(connect { addresses = { address }, timeout = 20 })
    cluster.eventually(
      "a backup is open",
      function() return client:rpc("backup/open", nil, { address = address }) end
    )
    add("n1", 1)
    c:catch_up "n1"
    local second = c:http("n1", "GET", "/v1/backup?consistency=stale&timeout=1")
    assert.matches("SQL tables are in use by .*a backup", second.body)
    assert.equal(503, second.status)
  end)

  cluster.it("do not delay a snapshot while a second backup waits for them", function()
    local address = c:address "n1"
    local client <close> = assert(connect { addresses = { address }, timeout = 20 })
    cluster.eventually(
      "a backup is open",
      function() return client:rpc("backup/open", nil, { address = address }) end
    )
    add("n1", 1)
    c:catch_up "n1"

    -- A node makes two backups at most, so one of these is rejected, and the other waits.
    local ended = 0
    for _ = 1, 2 do
      cluster.spawn(function()
        c:http("n1", "GET", "/v1/backup?consistency=stale&timeout=60")
        ended = ended + 1
      end)
    end
    cluster.eventually("a backup is rejected", function() return ended > 0 end)
    local snapshot = c:http("n1", "POST", "/v1/admin/snapshot?timeout=15", "{}")
    client:close()
    cluster.eventually("the waiting backup ends", function() return ended == 2 end)
    assert.equal(200, snapshot.status, snapshot.body)
  end)

  cluster.it(
    "can be restored into a cluster of another app, "
      .. "and a backup without tables removes them #extra",
    function()
      local other <close> = cluster.started { nodes = 1, flags = FLAGS }
      local with, without, address =
        c.folder .. "/with", c.folder .. "/without", other:address "n1"
      local count, path = expect_all_rows(), other.nodes.n1.data .. "/tables.db"
      local function expect_file(wanted, statement)
        cluster.eventually(
          wanted,
          function() return sqlite(path, statement) == wanted, other:log "n1" end
        )
      end
      run("backup", with, "--addr", c:address "n1")
      run("backup", without, "--addr", address)
      run("restore", with, "--yes", "--addr", address)
      expect_file(count .. "|" .. count, SUMMARY)
      local whole = cluster.read_file(with) -- The dump of a diverged state ends there too.
      cluster.write_file(with, whole:sub(1, whole:find("mcB1", 2, true) - 1))
      run("restore", with, "--without-rows", "--yes", "--addr", address)
      assert.equal(
        tostring(count + 1),
        other:http("n1", "POST", "/v1/command/add", '{"rows":1}').body:match "%d+"
      )
      expect_file("1|" .. count + 1, SUMMARY)
      run("restore", without, "--yes", "--addr", address)
      expect_file(
        "_expired\n_moonclave\n_read_pieces\n_reads",
        "SELECT DISTINCT tbl_name FROM sqlite_master ORDER BY 1"
      )
      other:kill "n1"
      other:start "n1"
      cluster.eventually(
        "the first app",
        function() return other:http("n1", "PUT", "/kv/a", "1").status == 200 end
      )
      run("backup", without, "--addr", address)
    end
  )

  cluster.it("are not changed by a deploy for which a disk is too small #extra", function()
    local alone <close> = cluster.started { nodes = 1, app = c.app, wrap = shim.wrap }
    local function deploy(old, new, ...)
      cluster.write_file(alone.folder .. "/next.lua", (FSM:gsub(old, new)))
      return select(
        2,
        moonclave(
          "deploy",
          alone.folder .. "/next.lua",
          "-y",
          "--addr",
          alone:address "n1",
          ...
        )
      )
    end
    assert.equal("9000", alone:http("n1", "POST", "/v1/command/add", '{"rows":9000}').body)
    local indexed = 'indexes = { { "text" } }, key ='
    assert.matches("dry run: nothing has changed", deploy("key =", indexed, "--dry-run"))
    shim.set(alone, "n1", { free_mib = 1 })
    cluster.eventually("the node has measured its disk", function()
      local free_bytes = alone:status "n1":match '"disk_free_bytes":(%d+)'
      return free_bytes and tonumber(free_bytes) <= 1 << 20
    end)
    assert.matches(
      "nothing was sent: .* about 4.%d MB of free disk space, but n1 has",
      deploy("key =", indexed)
    )
    assert.matches(
      "\nforced    [^\n]* free disk space.*dry run: nothing has changed",
      deploy("key =", indexed, "--dry-run", "--force")
    )
    assert.matches(
      "deployed at",
      deploy(', text = "string"', "", "--keep-data", "--skip-dry-run")
    )
    local _, text = moonclave("dormant", "--drop", "--yes", "--addr", alone:address "n1")
    assert.matches("nothing was sent: .* about 1.%d MB", text)
    assert.matches("deployed at", deploy(', text = "string"', ', text = "string?"'))
    _, text = moonclave("rollback", "--yes", "--addr", alone:address "n1")
    assert.matches("rolled back at", text) -- A rollback needs no free space.
  end)

  cluster.it(
    "are reported if they are damaged in a backup, whose state can still be restored #extra",
    function()
      local alone <close> = cluster.started { nodes = 1, app = c.app, flags = FLAGS }
      local path, backup, address =
        alone.nodes.n1.data .. "/tables.db", alone.folder .. "/backup", alone:address "n1"
      assert.equal("2000", alone:http("n1", "POST", "/v1/command/add", '{"rows":2000}').body)
      pages.await_statistics(alone, "n1")
      run("snapshot", "--addr", address)
      alone:stop "n1"
      local bytes = cluster.read_file(path)
      -- The node samples its rows, but does not read this entry of the pointer map in page 2.
      pages.flip(path, (4096 + 5 * 18 + 2) * 8)
      pages.seal(path) -- Otherwise the node would notice the damage, and make no backup.
      alone:start()
      run("backup", backup, "--addr", address)
      local code, text = moonclave("restore", "--verify", backup, "--tables", backup .. ".db")
      assert.equal(70, code, text)
      assert.matches("already damaged on the node", text)
      assert.equal(#bytes, uv.fs_stat(backup .. ".db").size)
      local place = alone.folder .. "/archive"
      local archiver = cluster.process(
        cluster.program,
        { "backup", "--follow", place, "--addr", address },
        { log = place .. ".log" }
      )
      local _ <close> = setmetatable(
        {},
        { __close = function() cluster.signal(archiver, "sigkill") end }
      )
      cluster.eventually("the archive is found damaged", function()
        code, text = moonclave("restore", "--verify", place)
        return code == 70 and text:find "already damaged on the node", text
      end)
      cluster.signal(archiver, "sigterm")
      cluster.wait(archiver)
      assert.matches(
        "already damaged on the node",
        select(2, moonclave("restore", "--verify", place, "--to=latest"))
      )
      assert.matches(
        "tables of the backup are damaged",
        select(2, moonclave("restore", backup, "-y", "--addr", address))
      )
      run("restore", backup, "--without-rows", "--yes", "--addr", address)
      assert.equal("2000", alone:http("n1", "GET", "/v1/query/count").body)
    end
  )

  cluster.it(
    "must be present on the survivor from which a cluster is recovered #extra",
    function()
      local pair <close> = cluster.started { nodes = 2, app = c.app, flags = FLAGS }
      local data, count = pair.nodes.n1.data, "SELECT count(*) AS n FROM entries"
      run("repl", pair:address "n1", "-e", "command.add { rows = 7 }")
      for _, name in ipairs(pair.names) do
        run("backup", pair.folder .. "/backup", "--addr", pair:address(name))
      end
      pair:kill("n1", "n2")
      assert(os.remove(data .. "/tables.db"))
      local code, text = moonclave("repair", "recover", data, "--yes")
      assert.equal(70, code, text)
      assert.matches("tables.db: it is missing. First run .* repair salvage", text)
      run("repair", "salvage", data, "--from", pair.nodes.n2.data)
      local copy = run("repair", "recover", data, "--yes"):match "&& mv (%S+)"
      assert.equal("7", sqlite(copy .. "/tables.db", count))
      pair:start "n1"
      assert.equal('[{"n":7}]\n', run("sql", count, "--json", "--addr", pair:address "n1"))
    end
  )

  cluster.it(
    "are reported as missing, with advice, by a node that cannot fetch a copy",
    function()
      local alone <close> = cluster.new { nodes = 1, flags = FLAGS }
      alone.app = c.app
      alone:start()
      assert.equal(200, alone:http("n1", "POST", "/v1/admin/snapshot", "{}").status)
      alone:stop "n1"
      assert(os.remove(alone.nodes.n1.data .. "/tables.db"))
      alone:launch "n1"
      for command, wanted in pairs {
        status = "lacks rows of the SQL tables",
        health = "repair salvage",
      } do
        cluster.eventually(command, function()
          local _, text = moonclave(command, "--addr", alone:address "n1")
          return text:find(wanted), text
        end)
      end
      assert.matches("repair salvage", alone:log "n1")
    end
  )

  cluster.it("prevent a node from starting if its folder has them but no log", function()
    c:stop "n4"
    local folder = cluster.folder()
    assert(os.rename(file "n4", folder .. "/tables.db"))
    local code, text =
      moonclave("start", c.app, "--id=n4", "--data", folder, "--addr", c:address "n4")
    cluster.remove(folder)
    assert.same({ 2, true }, { code, text:find "has SQL tables, but no log" ~= nil }, text)
  end)
end)

describe("the file of the SQL tables #extra", function()
  cluster.it(
    "is written while another program reads it, and its WAL is reset afterwards",
    function()
      local c <close> = cluster.new { nodes = 1, flags = FLAGS }
      local held, file = c.folder .. "/held", c.nodes.n1.data .. "/tables.db"
      local function post(path, body)
        return c:http("n1", "POST", path .. "?timeout=60", body).body
      end
      local function write(megabytes) -- returns when the file has the rows
        local count
        for _ = 1, megabytes do
          count = post("/v1/command/add", '{"rows":10}')
        end
        assert.equal(
          ('[{"n":%s}]'):format(count),
          post("/v1/sql", '{"sql":"SELECT count(*) AS n FROM entries"}')
        )
        assert.equal(count, sqlite(file, "SELECT count(*) FROM entries"))
      end
      local function backup(...)
        return moonclave("backup", held .. ".backup", "--addr", c:address "n1", ...)
      end
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, (FSM:gsub("state.count %% 300", "100000")))
      c:start()
      write(1) -- A node is ready before its file has the table.
      local reader = cluster.process("sqlite3", {
        "-readonly",
        file,
        "BEGIN",
        "SELECT count(*) FROM entries",
        (".shell touch %s; while test -e %s; do sleep 0.1; done"):format(held, held),
      }, { log = held .. ".log" })
      cluster.eventually(
        "the read",
        function() return uv.fs_stat(held), cluster.read_file(reader.log) end
      )
      write(45)
      assert.matches("the SQL tables are in use", select(2, backup("--timeout", "5")))
      local size = uv.fs_stat(file .. "-wal").size
      os.remove(held)
      cluster.wait(reader)
      assert.equal(0, backup())
      write(9)
      assert.is_true(size > 32 << 20 and uv.fs_stat(file .. "-wal").size <= size, size)
    end
  )

  -- In SQLite 3.40.1, the VFS for Unix reports an empty file, such as a truncated WAL, as missing.
  cluster.it(
    "remains usable after its WAL has grown during a backup and was truncated",
    function()
      local c <close> = cluster.new { nodes = 1, flags = FLAGS }
      local function post(path, body)
        return c:http("n1", "POST", path .. "?timeout=20", body).body
      end
      local function write(megabytes)
        local count
        for _ = 1, megabytes do
          count = post("/v1/command/add", '{"rows":10}')
        end
        assert.equal(
          ('[{"n":%s}]'):format(count),
          post("/v1/sql", '{"sql":"SELECT count(*) AS n FROM entries"}')
        )
      end
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, (FSM:gsub("state.count %% 300", "a.bytes or 100000")))
      c:start()
      -- With so many rows the statistics stay valid, so nothing is written after the truncation.
      assert.equal("2000", post("/v1/command/add", '{"rows":2000,"bytes":1}'))
      pages.await_statistics(c, "n1")
      write(10)
      local held = c.folder .. "/held"
      local backup = cluster.process("sh", {
        "-c",
        '"$0" backup - --addr "$1" | { head -c 1; touch "$2"; while test -e "$2"; '
          .. 'do sleep 0.1; done; cat; } >"$2.out"',
        cluster.program,
        c:address "n1",
        held,
      }, { log = held .. ".log" })
      cluster.eventually("the backup begins", function() return uv.fs_stat(held) end)
      write(40)
      os.remove(held)
      cluster.wait(backup)
      cluster.eventually(
        "an empty WAL",
        function() return uv.fs_stat(c.nodes.n1.data .. "/tables.db-wal").size == 0 end
      )
      write(1)
      assert.equal(0, moonclave("restore", "--verify", held .. ".out"))
    end
  )

  cluster.it(
    "does not stay frozen for an earlier backup after a later backup has failed",
    function()
      local c <close> = cluster.new { nodes = 1 }
      local held, file = c.folder .. "/held", c.nodes.n1.data .. "/tables.db"
      local function add(rows)
        assert.equal(
          200,
          c:http("n1", "POST", "/v1/command/add?timeout=60", ('{"rows":%d}'):format(rows)).status
        )
      end
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, (FSM:gsub("state.count %% 300", "100000")))
      c:start()
      assert.equal(200, c:http("n1", "GET", "/v1/backup").status)
      local locker = cluster.process("sqlite3", {
        file,
        ".timeout 10000",
        "BEGIN IMMEDIATE",
        (".shell touch %s; while test -e %s; do sleep 0.1; done"):format(held, held),
      }, { log = held .. ".log" })
      cluster.eventually(
        "the lock",
        function() return uv.fs_stat(held), cluster.read_file(locker.log) end
      )
      add(0)
      cluster.eventually("a failed write", function()
        moonclave("backup", held .. ".backup", "--addr", c:address "n1", "--timeout", "1")
        return c:log "n1":find "the SQL tables cannot be written"
      end)
      os.remove(held)
      cluster.wait(locker)
      for _ = 1, 40 do
        add(10)
      end
      cluster.eventually("a checkpoint", function() return uv.fs_stat(file).size > 16 << 20 end)
    end
  )

  cluster.it("is synced in steps, so that no sync delays the log", function()
    local c <close> = cluster.new {
      nodes = 1,
      wrap = function(c, _, program, arguments)
        return "/usr/bin/strace",
          {
            "-D",
            "-f",
            "-ttt",
            "-xx",
            "-s",
            "0",
            "-y",
            "-e",
            "signal=none",
            "-e",
            "trace=pwrite64,fdatasync,fsync",
            "-o",
            c.folder .. "/strace",
            program,
            table.unpack(arguments),
          }
      end,
    }
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, (FSM:gsub("state.count %% 300", "100000")))
    c:start()
    for _ = 1, 30 do
      assert.equal(
        200,
        c:http("n1", "POST", "/v1/command/add?timeout=60", '{"rows":20}').status
      )
    end
    assert.equal(
      200,
      c:http("n1", "POST", "/v1/sql?timeout=60", '{"sql":"SELECT max(n) FROM entries"}').status
    )
    c:stop "n1"
    local unsynced, written = {}, 0
    for _, call in ipairs(strace.read(c.folder .. "/strace")) do
      if (call.path or ""):find "/tables%.db" then
        local bytes = call.name == "pwrite64" and call.result or 0
        written, unsynced[call.path] =
          written + bytes, bytes > 0 and (unsynced[call.path] or 0) + bytes or 0
        assert.is_true(unsynced[call.path] < 17 << 20, call.path)
      end
    end
    assert.is_true(written > 100 << 20, written)
  end)
end)

describe("a table that is dropped and declared again #extra", function()
  local function app(version, columns)
    return ([[
local fsm = { version = %d, commands = {} }
fsm.sql = %s
function fsm.commands.put(_, row, ctx) ctx.sql.put("t", row) end
return fsm
]]):format(
      version,
      columns and ('{ tables = { t = { columns = { %s }, key = { "n" } } } }'):format(columns)
    )
  end

  cluster.it(
    "has only its new rows, on a node that was down and after a restore and a crash",
    function()
      local c <close> = cluster.new { flags = FLAGS }
      local function run(...)
        local words = { ... }
        words[#words + 1] = "--addr=" .. c:address "n1"
        local code, text = moonclave(table.unpack(words))
        assert.equal(0, code, text)
      end
      local function post(name, path, body)
        return cluster.eventually(path, function()
          local answer = c:http(name, "POST", path, body)
          return answer and answer.status == 200 and answer.body, answer and answer.body
        end)
      end
      local function deploy(version, columns, row)
        cluster.write_file(c.folder .. "/next.lua", app(version, columns))
        run("deploy", c.folder .. "/next.lua", "--yes", "--force", "--keep-data")
        run("dormant", "--drop", "--yes")
        if row then post("n1", "/v1/command/put", row) end
      end
      local function restore_and_crash(name)
        run("restore", c.folder .. name, "--yes")
        c:kill(table.unpack(c.names))
        c:start()
      end
      local function expect(rows)
        for _, name in ipairs(c.names) do
          assert.equal(rows, post(name, "/v1/sql", '{"sql":"SELECT n, a FROM t"}'))
        end
      end
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, app(1))
      c:start()
      run("backup", c.folder .. "/without")
      deploy(2, 'n = "integer", a = "string"', '{"n":1,"a":"x"}')
      run("backup", c.folder .. "/with")
      c:kill "n3"
      deploy(3)
      for _, name in ipairs { "n1", "n2" } do
        post(name, "/v1/admin/snapshot", "{}")
      end
      deploy(4, 'n = "string", a = "integer"', '{"n":"k","a":2}')
      c:start "n3"
      expect '[{"a":2,"n":"k"}]'
      restore_and_crash "/without"
      deploy(5, 'n = "integer", a = "boolean"', '{"n":3,"a":true}')
      expect '[{"a":true,"n":3}]'
      restore_and_crash "/with"
      expect '[{"a":"x","n":1}]'
    end
  )
end)
