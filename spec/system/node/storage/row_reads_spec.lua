-- Commands and queries that read rows, on real nodes. Each counter is both in a row and in the
-- state, so the app itself notices a read that is stale, or that comes from the future.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shim = require "support.faults.shim"
local streams = require "support.clients.streams"

local FSM = [[
local fsm = { commands = {}, queries = {}, version = 1 }
fsm.sql = { tables = { counters = {
  columns = { id = "integer", value = "integer", text = "string?" }, key = { "id" },
} } }
fsm.declare = { add = { arguments = { id = "integer?" } }, get = { arguments = { id = "integer?" } } }
function fsm.init(_, ctx)
  for id = 1, 300 do
    ctx.sql.put("counters", { id = id, value = 0, text = ("row %d;"):format(id):rep(40) })
  end
  return { values = {}, wrong = 0 }
end
function fsm.commands.add(state, key, ctx)
  if key.id == 50 and state.values[50] == 2 then log("tries the third addition") end
  local value = ctx.sql.get("counters", key).value
  if value ~= (state.values[key.id] or 0) then state.wrong = state.wrong + 1 end
  state.values[key.id] = value + 1
  ctx.sql.update("counters", key, { value = value + 1 })
  return value + 1
end
function fsm.commands.delete(state, key, ctx)
  state.values[key.id] = nil
  ctx.sql.delete("counters", key)
end
function fsm.commands.delete_range(_, _, ctx)
  ctx.sql.delete("counters", "all", { from = 1000, to = 2000 })
end
function fsm.commands.write_megabyte(_, _, ctx)
  ctx.sql.put("counters", { id = 0, value = 0, text = ("x"):rep(1024):rep(1024) })
end
function fsm.queries.get(_, key, ctx) return ctx.sql.get("counters", key) end
function fsm.queries.last(_, _, ctx) return ctx.sql.range("counters", "all", { reverse = true })() end
function fsm.queries.wrong(state, _, ctx)
  local wrong = state.wrong
  for row in ctx.sql.range("counters", "all") do
    if row.value ~= (state.values[row.id] or 0) then wrong = wrong + 1 end
  end
  return wrong
end
fsm.commands.read_all = fsm.queries.wrong
return fsm
]]
local STALLED_MS = 600000

describe("reads of rows", function()
  local c, leader, follower
  local requests = 0

  local function post(name, path, body)
    requests = requests + 1
    local options = { headers = { ["idempotency-key"] = "key" .. requests } }
    return json.decode(cluster.eventually(path, function()
      local answer = c:http(name, "POST", "/v1/" .. path, body or "{}", options)
      return answer and answer.status == 200 and answer.body,
        (answer and answer.body or "") .. c:log(name)
    end))
  end
  local function add(id) return post(leader, "command/add", json.encode { id = id }) end
  local function status(name) return json.decode(c:status(name) or "{}") end
  local function file(name) return c.nodes[name].data .. "/tables.db" end
  local function run(verb, ...)
    local code, text = cluster.moonclave(verb, "--addr", c:address(leader), ...)
    assert.equal(0, code, text)
  end
  local function logged(name, text) return select(2, c:log(name):gsub(text, "")) end

  -- Waits until each node has applied all entries, and has written their rows.
  local function expect_agreement()
    assert.equal(0, post(leader, "query/wrong"))
    local index = status(c:leader()).commit_index
    for _, name in ipairs(c.names) do
      cluster.eventually(name .. " catches up", function()
        local now = status(name)
        return now.ready and now.applied_index >= index, c:log(name)
      end)
      post(name, "sql?consistency=stale", '{"sql":"SELECT max(id) FROM counters"}')
      assert.equal(0, post(name, "query/wrong?consistency=stale"))
      assert.is_nil(status(name).tables_wait)
      assert.equal(0, logged(name, "diverge") + logged(name, "rows are not those"), c:log(name))
    end
  end
  local function snapshot(names)
    add(1)
    expect_agreement()
    for _, name in ipairs(names) do
      post(name, "admin/snapshot")
    end
  end
  -- A write empties SQLite's cache. If it deletes a range, the next entry also makes the machine
  -- forget its loaded rows.
  local function empty_caches()
    for _ = 1, 2 do
      post(leader, "command/delete_range")
      add(1)
      post(leader, "sql", '{"sql":"SELECT max(id) FROM counters"}')
    end
  end
  local function under_load(body)
    cluster.with_clients(2, function(id, going)
      while going() do
        c:http(leader, "POST", "/v1/command/add", json.encode { id = id })
        cluster.sleep(5)
      end
    end, body)
  end
  local function expect_wait(name, cause, advice)
    for verb, wanted in pairs { status = "waits for the " .. cause, health = advice } do
      cluster.eventually(wanted, function()
        local _, text = cluster.moonclave(verb, "--addr", c:address(name))
        return text:find(wanted), text .. c:log(name)
      end)
    end
  end

  local function new_cluster(flags)
    if c then c:close() end
    c = cluster.new { wrap = shim.wrap, flags = flags }
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(c.app, FSM)
    c:start()
    leader = c:leader()
  end

  lazy_setup(function()
    cluster.run(function() new_cluster { "--trailing-entries=2", "--heartbeat-ms=40" } end)
  end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)
  before_each(function()
    cluster.run(function()
      for _, name in ipairs(c.names) do
        shim.set(c, name, {})
      end
      leader = c:leader()
      follower = c:others(leader)[1]
    end)
  end)

  cluster.it("are replayed without a copy after all nodes are killed", function()
    snapshot(c.names)
    assert.same({ 1, 2, 3 }, { add(10), add(10), add(10) })
    post(leader, "command/read_all") -- Its record is stored in pieces.
    under_load(function()
      expect_agreement() -- Each file is now ahead of its snapshot.
      c:kill(table.unpack(c.names))
    end)
    c:start()
    assert.equal(4, add(10))
    expect_agreement()
    for _, name in ipairs(c.names) do
      assert.equal(0, logged(name, "has a copy of the SQL") + logged(name, "newer snapshot"))
    end
  end)

  cluster.it("make a live query run again only when its row changes", function()
    local function runs()
      return tonumber(
        c:http(leader, "GET", "/metrics").body:match "\nmoonclave_live_query_runs_total (%d+)"
      )
    end
    streams.without_outage(c, function(attempt)
      local id = 18 + 2 * attempt
      local stream <close> = streams.open(c, leader, "/v1/query/get?live&id=" .. id)
      local other <close> = streams.open(c, leader, "/v1/query/get?live&id=" .. id + 1)
      stream:sees '"value":0'
      other:sees '"value":0'
      local before = runs()
      other:sees('"value":' .. add(id + 1))
      stream:sees('"value":' .. add(id))
      post(leader, "command/delete", json.encode { id = id })
      stream:sees "data: null"
      assert.equal(before + 3, runs())
    end)
    local range <close> = streams.open(c, follower, "/v1/query/last?live")
    range:sees '"id":300'
    post(leader, "command/delete", '{"id":300}')
    range:sees '"id":299'
  end)

  cluster.it("see the rows of earlier commands, also on a slow disk and in a replay", function()
    local term = status(leader).term
    shim.set(c, leader, { sql_read_ms = 30, sql_write_ms = 30 })
    local function add_ten_times(id)
      for value = 1, 10 do
        assert.equal(value, add(id))
      end
    end
    cluster.all {
      function() add_ten_times(30) end,
      function() add_ten_times(230) end,
      function()
        for _ = 1, 10 do
          assert.matches(
            "command_failed",
            c:http(leader, "POST", "/v1/command/add", '{"id":999}').body
          )
          assert.matches("row 180;", post(leader, "query/get", '{"id":180}').text)
        end
      end,
    }
    assert.equal(term, status(leader).term)
    shim.set(c, leader, {})
    expect_agreement()
    c:kill(leader)
    c:start(leader)
    expect_agreement()
    assert.equal(0, logged(leader, "newer snapshot"))
  end)

  cluster.it("cause no election while the leader's file is stalled #extra", function()
    local term = status(leader).term
    empty_caches()
    shim.set(c, leader, { sql_read_ms = STALLED_MS, sql_write_ms = STALLED_MS })
    cluster.all {
      function() assert.equal(1, add(140)) end,
      function()
        expect_wait(leader, "disk", "a read from tables.db does not return")
        cluster.sleep(1200) -- The stall has then lasted more than two election timeouts.
        shim.set(c, leader, {})
      end,
    }
    expect_agreement()
    assert.equal(term, status(follower).term)
  end)

  cluster.it("go on while an index is built, until too many rows are unwritten", function()
    local path = c.folder .. "/next.lua"
    local more =
      ', rank = { type = "integer", default = 7 } }, indexes = { { "value" } }, key ='
    cluster.write_file(path, (FSM:gsub(" }, key =", more)))
    shim.set(c, leader, { sql_write_ms = STALLED_MS })
    run("deploy", path, "--yes", "--force", "--skip-dry-run")
    assert.same({ 1, 2 }, { add(50), add(50) })
    assert.equal(7, post(leader, "query/get", '{"id":250}').rank)
    for _ = 1, 33 do
      post(leader, "command/write_megabyte")
    end
    post(leader, "command/delete", '{"id":0}')
    cluster.all {
      function() assert.equal(3, add(50)) end,
      function()
        expect_wait(leader, "writer", "has suspended entry %d+")
        cluster.sleep(200) -- five heartbeats
        local attempts = logged(leader, "tries the third addition")
        shim.set(c, leader, {})
        assert.is_true(attempts <= 2, attempts .. " attempts")
      end,
    }
    expect_agreement()
    assert.equal(7, post(leader, "query/get", '{"id":251}').rank)
  end)

  cluster.it(
    "leave no copy of a deleted row in a backup, or in a folder after a purge",
    function()
      local function has_row(name)
        return cluster.execute("grep", { "-rqa", "row 60;", c.nodes[name].data }) == 0
      end
      post(leader, "command/read_all")
      add(60)
      post(leader, "command/delete", '{"id":60}')
      expect_agreement()
      local statement =
        "SELECT count(*) > 0 FROM _reads WHERE instr(record, CAST('row 60;' AS BLOB))"
      assert.same(
        { 0, "1\n" },
        { cluster.execute("sqlite3", { "-readonly", file(leader), statement }) }
      )
      local backup = c:http(leader, "GET", "/v1/backup").body
      assert.same(
        { false, true },
        { backup:find "row 60;" ~= nil, backup:find "row 61;" ~= nil }
      )
      run "purge"
      assert.same({ false, false, false }, { has_row "n1", has_row "n2", has_row "n3" })
    end
  )

  cluster.it("by a SELECT may take only a part of the free disk space for sorting", function()
    local function sort(megabytes)
      local sql = "SELECT a.text || b.text AS both FROM counters a, counters b WHERE a.id <= ?"
      sql = ("SELECT max(length(both)) FROM (%s GROUP BY both)"):format(sql)
      local body = json.encode { sql = sql, arguments = { 6 * megabytes } }
      return c:http(follower, "POST", "/v1/sql?consistency=stale", body)
    end
    shim.set(c, follower, { free_mib = 30 })
    assert.matches("too_large.*a third of the node's free disk space", sort(40).body)
    assert.equal(200, sort(4).status)
  end)

  for kind, id in pairs { command = 170, query = 190 } do
    cluster.it("make a node fetch a copy if a " .. kind .. " meets a damaged page", function()
      expect_agreement()
      cluster.execute("sqlite3", { file(leader), "PRAGMA wal_checkpoint" })
      empty_caches()
      local copies = logged(leader, "has a copy of the SQL")
      local handle = assert(io.open(file(leader), "r+b"))
      handle:seek("set", (assert(handle:read("a"):find("row " .. id .. ";"))))
      handle:write("!"):close()
      if kind == "command" then assert.equal(1, add(id)) end
      assert.equal(
        ("row %d;"):format(id):rep(40),
        post(leader, "query/get", json.encode { id = id }).text
      )
      expect_agreement()
      assert.equal(copies + 1, logged(leader, "has a copy of the SQL"))
    end)
  end

  cluster.it("wait for the leader's snapshot if a copy lacks their records #extra", function()
    snapshot(c.names)
    add(80)
    local kept = "SELECT count(*) FROM _reads WHERE _index <= " .. status(leader).applied_index
    for _, name in ipairs(c:others(follower)) do
      cluster.eventually(name .. " deletes the record", function()
        snapshot(c:others(follower))
        return select(2, cluster.execute("sqlite3", { "-readonly", file(name), kept })) == "0\n"
      end)
    end
    c:kill(follower)
    assert(os.remove(file(follower)))
    shim.set(c, leader, { sql_read_ms = STALLED_MS })
    shim.set(c, c:others(leader)[2], { sql_read_ms = STALLED_MS })
    c:launch(follower)
    cluster.eventually("it waits for a copy", function()
      local now = status(follower)
      return now.tables == "lacking" and now.commit_index == now.last_index, c:log(follower)
    end)
    shim.set(c, follower, { sync_ms = STALLED_MS }) -- It cannot store the snapshot yet.
    for _, name in ipairs(c:others(follower)) do
      shim.set(c, name, {})
    end
    expect_wait(follower, "snapshot", "until a member has sent a snapshot")
    shim.set(c, follower, {})
    assert.equal(2, add(80))
    expect_agreement()
  end)

  cluster.it(
    "see the rows of a backup if all nodes are killed just after its restore #extra",
    function()
      local path = c.folder .. "/backup"
      add(90)
      under_load(function()
        run("backup", path)
        assert.equal(2, add(90))
        run("restore", path, "--yes")
        c:kill(table.unpack(c.names))
      end)
      c:start()
      assert.equal(2, add(90))
      expect_agreement()
    end
  )

  cluster.it("agree on a member that joins under load", function()
    snapshot(c.names)
    under_load(function()
      c:join("n4", leader)
      cluster.eventually("n4 is ready", function() return c:ready "n4", c:log "n4" end)
    end)
    expect_agreement()
  end)

  cluster.it(
    "do not keep the large records of small entries beyond trailing_bytes #extra",
    function()
      new_cluster { "--trailing-bytes=65536" }
      for _ = 1, 8 do
        post(leader, "command/read_all")
        post(leader, "admin/snapshot")
      end
      local statement = "SELECT count(*) <= 4 FROM _reads WHERE pieces NOT NULL"
      for _ = 1, 50 do -- Each write may delete records.
        empty_caches()
        local _, text = cluster.execute("sqlite3", { "-readonly", file(leader), statement })
        if text == "1\n" then return end
      end
      error "the old records are still there"
    end
  )

  cluster.it("make a leader transfer leadership if its file stays stalled #extra", function()
    new_cluster { "--heartbeat-ms=20", "--election-timeout-ms=120" }
    local stalled = leader
    empty_caches()
    shim.set(c, stalled, { sql_read_ms = STALLED_MS })
    leader = c:others(stalled)[1]
    assert.equal(1, add(140))
    cluster.eventually(
      "it declines",
      function() return logged(stalled, "declines leadership") > 0 end
    )
    shim.set(c, stalled, {})
    expect_agreement()
  end)
end)

describe("a range after a value in the middle of the key", function()
  local c
  after_each(function()
    cluster.run(function() c:close() end)
  end)

  -- For a comparison such as (a, b) > (1, 1), SQLite 3.40.1 visits every row that equals the bound.
  cluster.it("does not read the rows that have this value #extra", function()
    c = cluster.new { nodes = 1 }
    c.app = c.folder .. "/fsm.lua"
    cluster.write_file(
      c.app,
      [[
local fsm = { commands = { nothing = function() end }, queries = {} }
fsm.sql = { tables = { t = { key = { "a", "b", "c", "d" },
  columns = { a = "string", b = "integer", c = "string", d = "integer", text = "string" } } } }
function fsm.init(_, ctx)
  for b, count in ipairs { 20, 6000, 20 } do
    for i = 0, count do
      ctx.sql.put("t", { a = "a", b = b, c = "", d = math.mininteger + i, text = ("x"):rep(800) })
    end
  end
  return {}
end
function fsm.queries.next(_, options, ctx) return ctx.sql.range("t", { a = "a" }, options)().b end
return fsm]]
    )
    c:start()
    local function post(path, body)
      return cluster.eventually(path, function()
        local answer = c:http("n1", "POST", "/v1/" .. path, json.encode(body))
        return answer and answer.status == 200 and answer.body
      end)
    end
    local function bytes_read()
      return cluster.read_file("/proc/" .. c.nodes.n1.process.pid .. "/io"):match "rchar: (%d+)"
        + 0
    end
    post("sql", { sql = "SELECT max(a) FROM t" })
    post("command/nothing", {})
    for reverse, expected in pairs { [false] = 3, [true] = 1 } do
      -- The node also reads its file to verify it, so one attempt may count too much.
      cluster.eventually("the range reads few pages", function()
        local before = bytes_read()
        assert.equal(expected, tonumber((post("query/next", { after = 2, reverse = reverse }))))
        return bytes_read() - before < 500000
      end)
    end
  end)
end)
