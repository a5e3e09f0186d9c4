-- What is left when no node has intact data: `repair salvage`, backups without rows, and the advice
-- of `repair doctor`, which these specs follow literally.
local cluster = require "support.cluster"
local expect = require "support.expect"
local uv = require "luv"
local with_stale = require "support.faults.pages".with_stale
local moonclave = cluster.moonclave

local PAGE_BYTES, ROWS = 4096, 600
local POSITION_PAGE = 3 -- the root of the table _moonclave
local FSM = [[
local fsm = { commands = {}, queries = {} }
local columns = { n = "integer", text = "string", share = "number", odd = "boolean" }
local indexes = { { "_index", "_number" } }
fsm.sql = { tables = { entries = { columns = columns, key = { "n" }, indexes = indexes } } }
function fsm.init() return { writes = 0 } end
function fsm.commands.write(state, a, ctx)
  state.writes = state.writes + 1
  for n = a.from, a.to do
    local text = ("<%s %d>"):format(a.word, n) .. ("x"):rep(n == 500 and 9000 or 100)
    ctx.sql.put("entries", { n = n, text = text, share = n / 4, odd = n % 2 == 1 })
  end
end
function fsm.commands.remove(state, a, ctx) ctx.sql.delete("entries", { n = a.n }) end
function fsm.queries.writes(state) return state.writes end
return fsm
]]
-- Without trailing entries a node has no history, so its log has no row from before its snapshot.
local FLAGS = { "--election-timeout-ms=500", "--heartbeat-ms=60", "--trailing-entries=0" }

local function run(...) return expect.exit(0, moonclave(...)) end

-- Runs a salvage that writes its result, but cannot vouch for it.
local function run_uncertain(...)
  local text = expect.exit(1, moonclave(...))
  assert.matches("has new SQL tables", text)
  return text
end

-- Retries a command that a node may reject for a moment, and returns its output.
local function retry(...)
  local words = { ... }
  return cluster.eventually(table.concat(words, " "), function()
    local code, text = moonclave(table.unpack(words))
    return code == 0 and text, text
  end)
end

local function call(c, code) return run("repl", c:address "n1", "-e", code) end

local function write(c, word, from, to)
  call(c, ('command.write { word = "%s", from = %d, to = %d }'):format(word, from, to))
end

-- Returns the rows that a node serves, by key, each as its JSON text.
local function rows_of(c, name)
  local rows = {}
  local statement = "SELECT n, text, share, odd, _index, _number FROM entries ORDER BY n"
  local text = retry("sql", statement, "--json", "--addr", c:address(name))
  for row in text:gmatch "%b{}" do
    rows[tonumber(row:match '"n":(%d+)')] = row
  end
  return rows
end

-- Takes a snapshot on each node, and waits until the log has been shortened.
local function drop_logs(c)
  rows_of(c, "n1")
  for _, name in ipairs(c.names) do
    retry("backup", c.folder .. "/latest.backup", "--addr", c:address(name))
    cluster.eventually(name .. " has shortened its log", function()
      local status = c:status(name) or ""
      return tonumber(status:match '"first_index":(%d+)' or 0) > 3, status
    end)
  end
end

local function new_cluster(nodes)
  local c = cluster.new { nodes = nodes, flags = FLAGS }
  c.app = c.folder .. "/fsm.lua"
  cluster.write_file(c.app, FSM)
  return c
end

local function fill(c)
  c:start()
  write(c, "old", 1, ROWS)
  drop_logs(c)
end

-- Replaces each page of a stopped node's tables.db for which choose(page, number) is true by the
-- result of change(page), or else by zeros. Returns the keys of the rows that were on those pages.
local function damage(c, name, choose, change)
  local path, pages, keys = c.nodes[name].data .. "/tables.db", {}, {}
  assert.is_nil(uv.fs_stat(path .. "-wal"))
  local bytes, count = cluster.read_file(path), 0
  for number = 1, #bytes // PAGE_BYTES do
    local page = bytes:sub((number - 1) * PAGE_BYTES + 1, number * PAGE_BYTES)
    if choose(page, number) then
      for n in page:gmatch "<%a+ (%d+)>" do
        keys[tonumber(n)] = true
      end
      page, count = change and change(page) or ("\0"):rep(PAGE_BYTES), count + 1
    end
    pages[number] = page
  end
  assert.is_true(count > 0)
  cluster.write_file(path, table.concat(pages))
  return keys
end

local LEAF, INTERIOR = 13, 5 -- the first byte of a page with rowids

local function leaf_with(n)
  return function(page) return page:byte() == LEAF and page:find((" %d>"):format(n)) end
end

-- Damages the log's database of a stopped node, so that the node does not start any more.
local function lose_vote(data)
  local statement = "DELETE FROM meta WHERE key = 2"
  expect.exit(0, cluster.execute("sqlite3", { data .. "/moonclave.db", statement }))
end

local function wait_until_lacking(c, name)
  cluster.eventually(name .. " lacks rows", function()
    local status = c:status(name) or ""
    return status:find '"tables":"lacking"', c:log(name)
  end)
end

-- Runs the first step of the advice of `repair doctor` in the cluster's folder, with more words.
local function follow_doctor(c, name, ...)
  local advice = expect.exit(70, moonclave("repair", "doctor", c.nodes[name].data))
  local words = {}
  for word in advice:match "\n  1%. %S+ (.-)   #":gmatch "%S+" do
    words[#words + 1] = word == "salvaged.backup" and c.folder .. "/" .. word or word
  end
  return moonclave(table.unpack(table.move({ ... }, 1, select("#", ...), #words + 1, words)))
end

-- Removes the rows that `repair salvage` has listed as lost, and returns their number.
local function remove_lost(rows, path)
  local count = 0
  for n in cluster.read_file(path):gmatch '"n":(%d+)' do
    assert.is_not_nil(rows[tonumber(n)])
    rows[tonumber(n)], count = nil, count + 1
  end
  return count
end

describe("a file of SQL tables that is still empty #extra", function()
  cluster.it("is damaged only if the log lacks rows", function()
    local c <close> = new_cluster(1)
    local function doctor()
      c:stop "n1"
      cluster.write_file(c.nodes.n1.data .. "/tables.db", "")
      return moonclave("repair", "doctor", c.nodes.n1.data)
    end
    c:start()
    assert.not_matches("no such table", expect.exit(0, doctor()))
    fill(c)
    assert.matches("rows up to index 0", expect.exit(70, doctor()))
  end)
end)

describe("a single node with a damaged page in its SQL tables", function()
  cluster.it("saves its state, and continues with all rows but those that are named", function()
    local c <close> = new_cluster(1)
    local data, address = c.nodes.n1.data, c:address "n1"
    fill(c)
    write(c, "new", 100, 100)
    call(c, "command.remove { n = 300 }")
    local rows = rows_of(c, "n1")
    c:stop "n1"
    local hit = damage(c, "n1", leaf_with(100))
    c:launch "n1"
    wait_until_lacking(c, "n1")
    assert.matches("repair salvage", select(2, moonclave("health", "--addr", address)))
    assert.matches("repair salvage", c:log "n1")
    assert.matches(
      "has not begun: n1 lacks rows",
      expect.exit(1, moonclave("purge", "--addr", address))
    )

    local backup = c.folder .. "/state.backup"
    assert.matches(
      "%-%-without%-rows",
      expect.exit(1, moonclave("backup", backup, "--addr", address))
    )
    run("backup", backup, "--without-rows", "--addr", address)
    assert.matches(
      '{"path":%["writes"%],"value":2}',
      run("export", "--without-rows", "--addr", address)
    )
    c:stop "n1"

    -- If the empty replacement is damaged too, it does not take the place of the first file.
    local damaged = cluster.read_file(data .. "/tables.damaged")
    damage(c, "n1", function(_, number) return number == POSITION_PAGE end)
    c:launch "n1"
    wait_until_lacking(c, "n1")
    c:stop "n1"
    assert.is_true(damaged == cluster.read_file(data .. "/tables.damaged"))

    assert.matches("lost: {.*add %-%-yes", expect.exit(2, follow_doctor(c, "n1")))
    assert.matches("until the next purge", expect.exit(0, follow_doctor(c, "n1", "--yes")))
    assert.is_true(damaged == cluster.read_file(data .. "/tables.salvaged-1.damaged"))
    assert.is_true(remove_lost(rows, data .. "/tables.salvaged-1.lost") > 0)
    for n = 1, ROWS do
      assert.is_true(rows[n] ~= nil or hit[n] or n == 300, n)
    end
    assert.matches("<new 100>", rows[100]) -- The log still had this row of the damaged page.
    c:start()
    assert.same(rows, rows_of(c, "n1"))
    write(c, "later", 1, 1)

    run("restore", backup, "--without-rows", "--yes", "--addr", address)
    assert.equal("2\n", call(c, "query.writes()"))
  end)
end)

describe("a single node that loses its SQL tables before its first snapshot", function()
  cluster.it("saves its state, and has all rows again after a restart #extra", function()
    local c <close> = new_cluster(1)
    c:start()
    write(c, "old", 1, 10)
    local rows, backup = rows_of(c, "n1"), c.folder .. "/state.backup"
    assert(os.remove(c.nodes.n1.data .. "/tables.db"))
    cluster.eventually("a SELECT notices the loss", function()
      moonclave("sql", "SELECT * FROM entries", "--timeout=1", "--addr", c:address "n1")
      return (c:status "n1" or ""):find '"tables":"lacking"'
    end)
    run("backup", backup, "--without-rows", "--addr", c:address "n1")
    cluster.eventually("a purge says that it has not begun", function()
      local text = expect.exit(1, moonclave("purge", "--timeout=1", "--addr", c:address "n1"))
      return text:find "NOT complete.*health", text
    end)
    c:stop "n1"
    assert.matches(
      "start the node",
      expect.exit(1, moonclave("repair", "salvage", c.nodes.n1.data))
    )
    c:start()
    assert.same(rows, rows_of(c, "n1"))
    run("restore", backup, "--without-rows", "--yes", "--addr", c:address "n1")
    assert.equal("1\n", call(c, "query.writes()"))
  end)
end)

describe("repair salvage", function()
  local c, data, rows, intact, old_backup

  -- The backup is older than the log. Since then, row 100 was changed and row 300 was deleted.
  lazy_setup(function()
    cluster.run(function()
      c = new_cluster(1)
      data, old_backup, intact =
        c.nodes.n1.data, c.folder .. "/old.backup", c.folder .. "/intact"
      c:start()
      write(c, "old", 1, ROWS)
      retry("backup", old_backup, "--addr", c:address "n1")
      write(c, "new", 100, 100)
      call(c, "command.remove { n = 300 }")
      local index = tonumber(c:status("n1"):match '"applied_index":(%d+)')
      drop_logs(c)
      cluster.eventually(
        "the log has lost both changes",
        function() return tonumber(c:status("n1"):match '"first_index":(%d+)') > index end
      )
      write(c, "new", 200, 200)
      rows = rows_of(c, "n1")
      c:stop "n1"
      assert(os.rename(data, intact))
    end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  local function it(name, body)
    cluster.it(name, function()
      cluster.remove(data)
      expect.exit(0, cluster.execute("cp", { "-a", intact, data }))
      body()
    end)
  end
  local function dump(path)
    local statement = "SELECT n, text, share, odd, _index, _number FROM entries ORDER BY n"
    return expect.exit(
      0,
      cluster.execute("sqlite3", { "file:" .. path .. "?immutable=1", statement })
    )
  end
  -- Salvages the folder. Checks that it has exactly the original rows, except those that are listed
  -- as lost. Returns the command's output, and the sorted keys of the lost rows.
  local function salvage(...)
    local text, lost = run("repair", "salvage", data, "--yes", ...), {}
    local wanted, list = "\n" .. dump(intact .. "/tables.db"), data .. "/tables.salvaged-1.lost"
    for n in (uv.fs_stat(list) and cluster.read_file(list) or ""):gmatch '"n":(%d+)' do
      lost[#lost + 1], wanted = tonumber(n), wanted:gsub("\n" .. n .. "|[^\n]*", "")
    end
    assert.is_true(wanted == "\n" .. dump(data .. "/tables.db"), text)
    assert.is_nil(text:find "further rows", text)
    return text, lost
  end

  it("corrects a page in which one bit has flipped #extra", function()
    damage(
      c,
      "n1",
      leaf_with(100),
      function(page)
        return page:sub(1, 3999) .. string.char(page:byte(4000) ~ 16) .. page:sub(4001)
      end
    )
    assert.matches("entries: 599 rows saved, none lost", (salvage()))
  end)

  it("finds the rows below a damaged root page #extra", function()
    damage(c, "n1", function(page) return page:byte() == INTERIOR end)
    assert.matches("599 rows saved, none lost", (salvage()))
  end)

  it("names a row whose overflow page is damaged", function()
    damage(c, "n1", function(page) return page:find(("x"):rep(4000), 1, true) end)
    assert.same({ 500 }, select(2, salvage()))
  end)

  it("takes a row from an old backup only if it has not been written since", function()
    damage(c, "n1", leaf_with(100))
    assert.same({ 100 }, select(2, salvage("--from", old_backup)))
  end)

  it("treats a file that has lost its position as outdated #extra", function()
    damage(c, "n1", function(_, number) return number == POSITION_PAGE end)
    local text = expect.exit(2, moonclave("repair", "salvage", data))
    assert.matches("1 rows saved.*%-%-outdated adds.*has lost its position", text)
    run_uncertain("repair", "salvage", data, "--outdated", "--yes")
    assert.is_true(dump(intact .. "/tables.db") == dump(data .. "/tables.db"))
  end)

  it("loses nothing if the log continues a backup, even without any file", function()
    assert(os.remove(data .. "/tables.db"))
    assert.matches("none lost", (salvage("--from", c.folder .. "/latest.backup")))
  end)

  it("takes rows that may be outdated only on request", function()
    assert(os.remove(data .. "/tables.db"))
    local text = expect.exit(2, moonclave("repair", "salvage", data, "--from", old_backup))
    assert.matches(
      "entries: 1 rows saved, an unknown number lost.*further rows may be lost.*%-%-outdated adds",
      text
    )
    text = run_uncertain("repair", "salvage", data, "--from", old_backup, "--outdated", "--yes")
    assert.matches("600 rows saved.*may have been changed or deleted since", text)
    assert.matches("<old 100>.*<new 200>", dump(data .. "/tables.db"))
  end)

  local function rewrite(statement)
    expect.exit(0, cluster.execute("sqlite3", { data .. "/tables.db", statement }))
  end

  it(
    "keeps all rows after another program's VACUUM, and says that they are not verified",
    function()
      rewrite "VACUUM"
      c:launch "n1"
      wait_until_lacking(c, "n1")
      c:stop "n1"
      assert.matches(
        "599 rows saved, not verified",
        run_uncertain("repair", "salvage", data, "--yes")
      )
      c:start()
      assert.same(rows, rows_of(c, "n1"))
      c:stop "n1"
    end
  )

  it("keeps all rows of a file that was loaded from an SQL dump", function()
    local script = 'rm "$1" && sqlite3 "file:$0?immutable=1" .dump | sqlite3 "$1"'
    expect.exit(
      0,
      cluster.execute("sh", { "-c", script, intact .. "/tables.db", data .. "/tables.db" })
    )
    run_uncertain("repair", "salvage", data, "--yes")
    assert.is_true(dump(intact .. "/tables.db") == dump(data .. "/tables.db"))
  end)

  it("prefers a recent backup to a file that another program has changed", function()
    rewrite "UPDATE entries SET text = 'changed'; VACUUM"
    assert.matches("none lost", (salvage("--from", c.folder .. "/latest.backup")))
  end)

  it("rejects a sound file with another page size, instead of dropping its rows", function()
    rewrite "PRAGMA journal_mode = DELETE; PRAGMA page_size = 8192; VACUUM"
    local text = expect.exit(1, moonclave("repair", "salvage", data, "--yes"))
    rewrite(text:match "nothing was changed.*`(PRAGMA.*VACUUM)`")
    assert.matches("599 rows saved", run_uncertain("repair", "salvage", data, "--yes"))
  end)

  it("removes the temporary folder of an interrupted run", function()
    local leftover = data .. "/tables.salvaged-Ab12Cd"
    assert(uv.fs_mkdir(leftover, tonumber("700", 8)))
    cluster.write_file(leftover .. "/tables.db", "rows")
    damage(c, "n1", leaf_with(100))
    salvage()
    assert.is_nil(uv.fs_stat(leftover))
  end)

  it(
    "does not replace intact tables",
    function()
      assert.matches(
        "not damaged",
        expect.exit(1, moonclave("repair", "salvage", data, "--yes"))
      )
    end
  )

  it("saves the data of an only voter whose log is damaged, as doctor advises", function()
    lose_vote(data)
    expect.exit(0, follow_doctor(c, "n1"))
    cluster.remove(data)
    c:start()
    run("restore", c.folder .. "/salvaged.backup", "--yes", "--addr", c:address "n1")
    assert.same(rows, rows_of(c, "n1"))
    assert.equal("3\n", call(c, "query.writes()"))
    c:stop "n1"
  end)
end)

describe("repair salvage after a restore", function()
  -- Restores the file, writes row 200, and stops the node. Returns its rows.
  local function restored(c, backup)
    retry("restore", backup, "--yes", "--addr", c:address "n1")
    write(c, "new", 200, 200)
    local rows = rows_of(c, "n1")
    c:stop "n1"
    return rows
  end
  -- With the default settings, the node keeps its whole log.
  local function backed_up(word)
    local c = new_cluster(1)
    c.flags = {}
    c:start()
    write(c, word, 1, ROWS)
    retry("backup", c.folder .. "/a.backup", "--addr", c:address "n1")
    return c, c.folder .. "/a.backup"
  end

  cluster.it(
    "takes rows from the restored backup, although the log continues it #extra",
    function()
      local c <close>, backup = backed_up "old"
      local data = c.nodes.n1.data
      write(c, "undone", 1, ROWS)
      local rows = restored(c, backup)
      damage(c, "n1", leaf_with(100))
      assert.matches(
        "600 rows saved, none lost",
        run("repair", "salvage", data, "--from", backup)
      )

      assert(os.remove(data .. "/tables.db"))
      local text =
        run_uncertain("repair", "salvage", data, "--from", backup, "--outdated", "--yes")
      assert.matches("600 rows saved", text)
      c:start()
      assert.same(rows, rows_of(c, "n1"))
    end
  )

  cluster.it(
    "uses a backup of another cluster only if the rows have come from there #extra",
    function()
      local _ <close>, backup = backed_up "old"
      local c <close> = new_cluster(1)
      c:start()
      local data, rows = c.nodes.n1.data, restored(c, backup)
      damage(c, "n1", leaf_with(100))

      -- This cluster has written other values with the same keys, usually also at the same index.
      local _ <close>, unrelated = backed_up "other"
      local text =
        expect.exit(1, moonclave("repair", "salvage", data, "--from", unrelated, "--yes"))
      assert.matches("is of cluster %x+, and not of", text)

      assert.matches(
        "600 rows saved, none lost",
        run("repair", "salvage", data, "--from", backup)
      )
      c:start()
      assert.same(rows, rows_of(c, "n1"))
    end
  )
end)

describe("a cluster whose nodes have different damaged pages", function()
  cluster.it("loses no row #extra", function()
    local c <close> = new_cluster(3)
    fill(c)
    local rows, nodes = rows_of(c, "n1"), c.nodes
    c:stop("n1", "n2", "n3")
    for i, name in ipairs(c.names) do
      damage(c, name, leaf_with(({ 100, 250, 450 })[i]))
    end
    c:launch()
    for _, name in ipairs(c.names) do
      wait_until_lacking(c, name)
    end
    local state = retry("export", "--without-rows", "--addr", c:address "n2")
    assert.matches('{"path":%["writes"%],"value":1}', state)
    c:kill("n1", "n2", "n3")

    local text = expect.exit(1, moonclave("repair", "salvage", nodes.n1.data, "--yes"))
    assert.matches("nothing was changed: n2, n3 may have the lost rows", text)
    text =
      run("repair", "salvage", nodes.n1.data, "--from", nodes.n2.data .. "," .. nodes.n3.data)
    assert.matches("600 rows saved, none lost", text)
    c:start()
    for _, name in ipairs(c.names) do
      assert.same(rows, rows_of(c, name))
    end
    retry("repair", "doctor", "--rows", "--addr", c:address "n1")
  end)
end)

describe("repair salvage --force", function()
  cluster.it("leaves different rows that health reports until they are repaired", function()
    local c <close> = new_cluster(2)
    local function health() return (select(2, moonclave("health", "--addr", c:address "n1"))) end
    fill(c)
    local data, rows = c.nodes.n1.data, rows_of(c, "n1")
    c:stop("n1", "n2")
    local lost = damage(c, "n1", leaf_with(100))
    run("repair", "salvage", data, "--force", "--yes")
    c:start()
    assert.is_nil(rows_of(c, "n1")[100])
    cluster.eventually("health reports the difference", function()
      local text = health()
      return text:find "n1:? +has other rows in the table entries than n2", text
    end)
    assert.matches("\nmoonclave_sql_differing_members 1", c:http("n1", "GET", "/metrics").body)
    local text =
      expect.exit(70, moonclave("repair", "doctor", "--rows", "--addr", c:address "n2"))
    local first = tonumber(text:match 'on n1: missing\n  on n2: {[^\n]*"n":(%d+)')
    assert.is_true(lost[first] and not lost[first - 1], text)

    c:stop "n1"
    assert(os.rename(data .. "/tables.db", c.folder .. "/wrong.db"))
    c:start "n1"
    cluster.eventually("the warning ends", function()
      text = health()
      return text:find "2 of 2 voters" and not text:find "other rows", text
    end)
    assert.same(rows, rows_of(c, "n1"))
  end)

  cluster.it("does not give up rows that a running member still has #extra", function()
    local c <close> = new_cluster(2)
    fill(c)
    local data = c.nodes.n1.data
    c:stop "n1"
    damage(c, "n1", leaf_with(100))
    local text = cluster.eventually("n2 answers in time", function()
      -- Without --yes and without input, the command changes nothing.
      local _, text = moonclave("repair", "salvage", data, "--force")
      return text:find "nothing was changed" and text, text
    end)
    assert.matches("n2 is running, and has its SQL tables", text)

    c:stop "n2"
    text = run("repair", "salvage", data, "--force", "--yes")
    assert.matches("move tables%.%* out of the folders of n2", text)
  end)
end)

describe("a node that has the only intact SQL tables, and a damaged log", function()
  cluster.it("is not given up by the advice of doctor #extra", function()
    local c <close> = new_cluster(3)
    fill(c)
    local rows, nodes = rows_of(c, "n1"), c.nodes
    c:stop("n1", "n2", "n3")
    for _, name in ipairs { "n1", "n2" } do
      assert(os.remove(nodes[name].data .. "/tables.db"))
    end
    lose_vote(nodes.n3.data)
    c:launch("n1", "n2")
    wait_until_lacking(c, "n1")
    wait_until_lacking(c, "n2")
    local advice = cluster.eventually("doctor finds a leader", function()
      local _, text = moonclave("repair", "doctor", nodes.n3.data)
      return text:find "the others have a leader" and text, text
    end)
    assert.matches(
      "this folder may have them.*1%. stop the other nodes, .*repair salvage",
      advice
    )
    c:kill("n1", "n2")
    run("repair", "salvage", nodes.n1.data, "--from", nodes.n3.data)
    c:start("n1", "n2")
    assert.same(rows, rows_of(c, "n2"))
  end)
end)

describe("a damaged node whose peer knows no leader", function()
  cluster.it("is not told by doctor that nothing is lost", function()
    local c <close> = cluster.started { nodes = 2 }
    c:catch_up "n1"
    c:catch_up "n2"
    c:stop("n1", "n2")
    lose_vote(c.nodes.n2.data)
    c:launch "n1"

    local advice = cluster.eventually("n1 answers", function()
      local _, text = moonclave("repair", "doctor", c.nodes.n2.data)
      return text:find ": runs, " and text, text
    end)
    assert.matches("there is no leader now.*knows no leader.*start the other members", advice)
    assert.not_matches("member remove", advice)
  end)
end)

describe("a cluster whose logs are damaged at different entries", function()
  cluster.it("has a backup of all its entries salvaged #extra", function()
    local c <close> = cluster.started { nodes = 2 }
    local backup, nodes = c.folder .. "/salvaged.backup", c.nodes
    for i = 1, 5 do
      retry(
        "repl",
        c:address "n1",
        "-e",
        ('put { key = "k%d", value = "value %d" }'):format(i, i)
      )
    end
    for _, name in ipairs(c.names) do
      c:catch_up(name)
    end
    local state = "hash " .. c:status("n1"):match '"state_hash":"(%x+)"'
    c:stop("n1", "n2")
    for name, value in pairs { n1 = "value 2", n2 = "value 4" } do
      for file in uv.fs_scandir_next, uv.fs_scandir(nodes[name].data) do
        if file:find "^journal" or file:find "^moonclave%.db" then
          local path = nodes[name].data .. "/" .. file
          cluster.write_file(path, (cluster.read_file(path):gsub(value, "damaged")))
        end
      end
    end
    local advice = expect.exit(70, moonclave("repair", "doctor", nodes.n1.data))
    assert.matches("if no folder is sound.* repair salvage .*%-%-output", advice)
    assert.matches(
      "lost: entries %d+ to %d+",
      run("repair", "salvage", nodes.n1.data, "--output", backup)
    )
    assert(os.remove(backup))
    local text =
      run("repair", "salvage", nodes.n1.data, "--from", nodes.n2.data, "--output", backup)
    assert.is_nil(text:find "lost:", text)
    assert.matches(state, run("restore", "--verify", backup), 1, true)
    local new <close> = cluster.started { nodes = 1 }
    run("restore", backup, "--yes", "--addr", new:address "n1")
    assert.matches("value 4", call(new, 'get { key = "k4" }'))
  end)
end)

describe("repair recover", function()
  cluster.it("rejects a survivor if one that is still running has more entries", function()
    local c <close> = cluster.started { flags = FLAGS }
    c:kill "n1"
    retry("repl", c:address "n2", "-e", 'put { key = "a", value = "1" }')
    c:kill "n3"
    local text = cluster.eventually("n2 answers in time", function()
      -- Without --yes and without input, the command changes nothing.
      local _, text = moonclave("repair", "recover", c.nodes.n1.data)
      return text:find "has more" and text, text
    end)
    assert.matches("n2, which runs at .* recover that one", text)
  end)
end)

describe("salvage after a table and a column were renamed #extra", function()
  local RENAMED = FSM:gsub("entries = {", 'lines = { renamed_from = "entries",')
    :gsub('text = "string"', 'body = { type = "string", renamed_from = "text" }')
    :gsub("function fsm.commands.write.*", "return fsm")

  local function rename(c)
    cluster.write_file(c.folder .. "/next.lua", RENAMED)
    run("deploy", c.folder .. "/next.lua", "--yes", "--addr", c:address "n1")
  end

  local function rename_and_drop_log(c)
    rename(c)
    local renamed_at = tonumber(c:status "n1":match '"first_index":(%d+)')
    retry("backup", c.folder .. "/other.backup", "--addr", c:address "n1")
    cluster.eventually(
      "the log is shortened",
      function() return tonumber(c:status "n1":match '"first_index":(%d+)') > renamed_at end
    )
  end

  cluster.it("takes outdated rows from a file with the old names and a lost write", function()
    local c <close> = new_cluster(1)
    local data = c.nodes.n1.data
    fill(c)
    c:stop "n1"
    local older = cluster.read_file(data .. "/tables.db")
    c:start()
    write(c, "new", 100, 100)
    rows_of(c, "n1")
    c:stop "n1"
    local bytes = cluster.read_file(data .. "/tables.db")
    local number = bytes:find "<new 100>" // PAGE_BYTES + 1
    c:start()
    rename_and_drop_log(c)
    c:stop "n1"
    cluster.write_file(data .. "/tables.db", with_stale(bytes, older, number))
    assert.matches(
      "600 rows saved",
      run_uncertain("repair", "salvage", data, "--outdated", "--yes")
    )
  end)

  cluster.it("takes rows from a backup that has the old names", function()
    local c <close> = new_cluster(1)
    fill(c)
    rename_and_drop_log(c)
    c:stop "n1"
    damage(c, "n1", leaf_with(100))
    local data = c.nodes.n1.data
    assert.matches(
      "none lost",
      run("repair", "salvage", data, "--yes", "--from", c.folder .. "/latest.backup")
    )
    local _, body = cluster.execute(
      "sqlite3",
      { data .. "/tables.db", "SELECT body FROM lines WHERE n = 100" }
    )
    assert.matches("^<old 100>", body)
  end)

  cluster.it("still reports that rows from before the rename may be lost", function()
    local c <close> = new_cluster(1)
    fill(c)
    rename(c)
    c:stop "n1"
    assert(os.remove(c.nodes.n1.data .. "/tables.db"))
    local _, text = moonclave("repair", "salvage", c.nodes.n1.data)
    assert.matches("lines.*further rows may be lost", text)
  end)
end)

describe("salvage of a table with a named index #extra", function()
  cluster.it("builds the index again from the rows of the file and of a backup", function()
    local c <close> = new_cluster(1)
    local index = 'by_text = { "text", ignore_case = true, where = { odd = true } },'
    cluster.write_file(c.app, (FSM:gsub("local indexes = {", "%0 " .. index)))
    fill(c)
    local rows, data = rows_of(c, "n1"), c.nodes.n1.data
    c:stop "n1"
    damage(c, "n1", function(page) return page:find "<old 101>" end)
    run("repair", "salvage", data, "--yes", "--from", c.folder .. "/latest.backup")
    run("repair", "doctor", data)
    c:start()
    assert.same(rows, rows_of(c, "n1"))
    local count =
      'SELECT count(*) AS n FROM entries INDEXED BY "entries.by_text:2" WHERE odd = 1'
    assert.matches('"n":300', retry("sql", count, "--json", "--addr", c:address "n1"))
  end)
end)
