-- Reading SQL tables (guide/sql.md), with the app in spec/support/apps/notes. The tests
-- share one cluster and depend on their order.
local cluster = require "support.cluster"
local expect = require "support.expect"
local fsm = require "native.machine"
local json = require "moonclave_client.json"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local streams = require "support.clients.streams"
local uv = require "luv"

local APP = uv.cwd() .. "/spec/support/apps/notes"
local FOREVER = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM c) "
local c, folder, secret_file, leader, follower

local function encode(value) return json.encode(value, "body") end
local function token(role) return assert(secret.token(secret_file, role, role, 4102444800)) end
local function bearer(text) return { headers = { authorization = "Bearer " .. text } } end

local function must(name, method, path, body, options)
  local answer = assert(c:http(name, method, path, body, options))
  assert.equal(200, answer.status, answer.body)
  return answer.body
end

local function rejected(status, text, answer)
  assert.equal(status, answer.status, answer.body)
  assert.matches(text, answer.body, 1, true)
end

local function get(query, options)
  return c:http(follower, "GET", "/v1/query/" .. query, nil, options)
end
local function note(row) must(leader, "POST", "/v1/command/note", encode(row)) end
local function emit(arguments)
  return must(leader, "POST", "/v1/command/emit", encode(arguments))
end

-- Under the sanitizers, the large statements can take longer than the default timeout.
local function sql(statement, arguments, query)
  return c:http(
    follower,
    "POST",
    "/v1/sql" .. (query or "?timeout=60"),
    encode { sql = statement, arguments = arguments }
  )
end

local function metric(name)
  return tonumber(must(follower, "GET", "/metrics"):match("\nmoonclave_" .. name .. " (%d+)"))
end

-- Returns the sum of a query's metric over all nodes.
local function figure(name, query)
  local pattern, total = ('app_%s{kind="query",name="%s"} (%%S+)'):format(name, query), 0
  for _, node in ipairs(c.names) do
    total = total + tonumber(must(node, "GET", "/metrics"):match(pattern) or 0)
  end
  return total
end

local function open(path, as)
  return streams.open(c, follower, path, "authorization: Bearer " .. (as or token "read"))
end

local function run(...)
  local words = { ... }
  words[#words + 1] = "--secret-file=" .. secret_file
  words[#words + 1] = (... == "repl" and "" or "--addr=") .. c:address(follower)
  return cluster.execute(cluster.program, words)
end

setup(function()
  cluster.run(function()
    folder = cluster.folder()
    secret_file = folder .. "/secret"
    cluster.write_file(secret_file, secret.make() .. "\n")
    shell.must("chmod 600 '%s'", secret_file)
    c = cluster.new { app = APP, flags = { "--secret-file=" .. secret_file } }
    c.headers = bearer(token "admin").headers
    c:start()
    leader = c:leader()
    follower = c:others(leader)[1]
  end)
end)

teardown(function()
  cluster.run(function() c:close() end)
  cluster.remove(folder)
end)

describe("a named SELECT", function()
  cluster.it("returns values as they were written", function()
    note { owner = "ann", n = 1, text = "", done = true, share = 0.5, raw = "\255\0" }
    note { owner = "ann", n = 2, done = false }
    note { owner = "", n = 3 }
    assert.equal(
      '[{"done":true,"n":1,"raw":{"$bytes":"/wA="},"share":0.5,"text":""},{"done":false,"n":2}]',
      get "notes?owner=ann&after=0".body
    )
    assert.equal(
      '[{"n":3}]',
      must(leader, "GET", "/v1/query/notes?owner=&after=0&consistency=stale")
    )
    assert.equal("[]", get "notes?owner=x'%20OR%20''='&after=0".body)
  end)

  cluster.it("sees every previously acknowledged write, on every node", function()
    for i = 1, 60 do
      local count = emit { count = 1 }
      local wanted, name = ('[{"count":%s}]'):format(count), c.names[i % 3 + 1]
      assert.equal(
        wanted,
        i % 2 == 0 and must(name, "GET", "/v1/query/events")
          or must(name, "POST", "/v1/sql", '{"sql":"SELECT count(*) AS count FROM events"}')
      )
    end
  end)

  cluster.it("finds no row on any node from a command that wrote an invalid row", function()
    for row, text in pairs {
      ['{"owner":"eve","n":"1"}'] = "notes.n must be an integer, but it is a string",
      ['{"owner":"eve","n":1,"txet":""}'] = "no column 'txet'",
      ['{"owner":"eve"}'] = "it is missing",
    } do
      rejected(500, text, c:http(leader, "POST", "/v1/command/note", row))
    end
    for _, name in ipairs(c.names) do
      assert.equal(
        "[]",
        must(
          name,
          "POST",
          "/v1/sql",
          encode { sql = "SELECT n FROM notes WHERE owner = 'eve'" }
        )
      )
    end
  end)

  cluster.it("rejects a caller's zero byte without an error in the log", function()
    local logged, row = #c:log(follower), '{"owner":"a\\u0000","n":1}'
    rejected(
      400,
      "zero byte",
      c:http(follower, "POST", "/v1/command/note", row, bearer(token "write"))
    )
    rejected(400, "zero byte", c:http(follower, "GET", "/count?owner=a%00", nil, bearer "bob"))
    assert.not_matches("zero byte", c:log(follower):sub(logged + 1))
  end)

  cluster.it("validates its arguments, and explains why it failed", function()
    note { owner = "ann", n = 3 }
    assert.equal('[{"n":1},{"n":2}]', get "page?owner=ann".body)
    assert.equal('[{"n":3}]', get "page?owner=ann&from=2".body)
    rejected(400, "at most 50", get "page?owner=ann&limit=51")
    rejected(400, "first: the argument limit is missing", get "first?owner=ann")
    rejected(
      400,
      "owner is missing",
      c:http(follower, "POST", "/v1/query/first", '{"limit":1,"owner":null}')
    )
    rejected(400, "first: LIMIT and OFFSET take only integers", get "first?owner=ann&limit=abc")
    rejected(400, "must be an integer", get "notes?owner=ann&after=abc")
    rejected(
      400,
      ":owner must be a number, a string",
      c:http(follower, "POST", "/v1/query/first", '{"owner":[1]}')
    )
    rejected(500, "overflows: integer overflow", c:http(leader, "GET", "/v1/query/overflows"))
    rejected(404, "no command", c:http(follower, "POST", "/v1/command/notes", "{}"))
  end)

  cluster.it("checks roles, and has a :user parameter that no client can set", function()
    assert.equal('[{"n":1},{"n":2},{"n":3}]', get("mine", bearer "ann").body)
    assert.equal("[]", get("mine", bearer "bob").body)
    assert.equal("[]", get "mine".body)
    rejected(400, "cannot be an argument", get("mine?user=ann", bearer "bob"))
    rejected(403, "not open to users", get("notes?owner=ann&after=0", bearer "bob"))
    rejected(403, "role admin", get("secret", bearer(token "operate")))
    for _, path in ipairs {
      "/v1/sql",
      "/v1/query/$sql",
      "/v1/query/%24sql",
      "/v1/query/$sql?live",
    } do
      for _, as in ipairs { token "write", "ann" } do
        local status = c:http(follower, "POST", path, '{"sql":"SELECT 1"}', bearer(as)).status
        assert.is_true(status == 401 or status == 403, path)
      end
    end
    assert.equal("[]", must(follower, "GET", "/query/mine", nil, bearer "bob"))
    for _, route in ipairs { "/query", "/live" } do
      assert.equal(
        500,
        c:http(follower, "GET", route .. "/$sql?sql=SELECT%201", nil, bearer "bob").status
      )
    end
    assert.equal(
      '[{"count":3,"user":"bob"}]',
      must(follower, "GET", "/count?owner=ann", nil, bearer "bob")
    )
  end)

  cluster.it("is described in /v1/app and the OpenAPI document like any query", function()
    local app = json.decode(must(follower, "GET", "/v1/app"))
    assert.same(
      { { "owner", "limit" }, {} },
      { app.arguments.query.first, app.arguments.query.mine }
    )
    local described =
      json.decode(must(follower, "GET", "/v1/openapi.json")).paths["/v1/query/notes"].post
    assert.matches("^SELECT n, text", described.description)
    assert.equal("array", described.responses["200"].content["application/json"].schema.type)
  end)

  cluster.it(
    "can be live per user, and runs again only after a write to a table that it reads",
    function()
      local ann <close>, events =
        open("/v1/query/mine?live", "ann"), open "/v1/query/events?live"
      local bob <close> = open("/v1/query/mine?live", "bob")
      ann:sees '{"n":3}%]\n'
      bob:sees "data: %[%]\n"
      events:sees '"count":60}'
      streams.without_outage(c, function(attempt)
        local runs = metric "live_query_runs_total"
        emit { count = 1 }
        events:sees(('"count":%d}'):format(60 + attempt))
        assert.equal(runs + 1, metric "live_query_runs_total")
      end)
      events.socket:close()
      note { owner = "bob", n = 9 }
      bob:sees 'data: %[{"n":9}%]\n'
      assert.not_matches('"n":9', ann.text)
    end
  )

  cluster.it("is updated live when a table changes that it uses only in a join", function()
    local joined <close> = open "/v1/query/joined?live"
    joined:sees '"count":5}'
    note { owner = "dee", n = 10 }
    joined:sees '"count":6}'
  end)

  cluster.it("adds its time and errors to the metrics of its query", function()
    assert.same(
      { 1, 1 },
      { figure("calls_total", "overflows"), figure("errors_total", "overflows") }
    )
    assert.equal(200, get "slowly?timeout=30".status)
    -- No processor makes 300,000 rows faster.
    assert.is_true(figure("call_seconds_total", "slowly") > 0.005)
    assert.is_true(figure("call_longest_seconds", "slowly") > 0.005)
  end)

  cluster.it(
    "stops on the leader when the client of a follower or a handler disconnects #extra",
    function()
      local function sum(name) return figure(name, "endless") end
      must(follower, "POST", "/v1/admin/config", '{"experimental":true,"follower_reads":false}')
      for _, path in ipairs { "/v1/query/endless?timeout=600", "/query/endless" } do
        for _, leave in ipairs { "shutdown", "close_reset" } do
          local calls, ended = sum "calls_total", sum "errors_total"
          local report = open(path)
          cluster.eventually("it runs", function() return sum "calls_total" > calls end)
          report.socket[leave](report.socket)
          cluster.eventually("it has ended", function() return sum "errors_total" > ended end)
          if leave == "shutdown" then report.socket:close() end
        end
      end
      must(follower, "POST", "/v1/admin/config", '{"experimental":true,"follower_reads":true}')
    end
  )

  cluster.it(
    "shows acknowledged writes to a new live request while an older SELECT is running #extra",
    function()
      for _ = 1, 3 do
        emit { count = 1 }
        local runs = metric "live_query_runs_total"
        local _ <close> = open "/v1/query/slowly?wait=1s&timeout=30"
        cluster.eventually(
          "it runs",
          function() return metric "live_query_runs_total" > runs end
        )
        local count = tonumber(emit { count = 1 })
        assert.equal(count, json.decode(get "slowly?wait=1s&timeout=30".body).result[1].count)
      end
    end
  )

  cluster.it(
    "is rejected by deploy and start if it is invalid, and follows a schema change",
    function()
      local source = cluster.read_file(APP .. "/fsm.lua")
      cluster.write_file(
        folder .. "/bad.lua",
        (source:gsub("SELECT n, text,", "SELECT n, txet,"))
      )
      for _, flag in ipairs { "--force", "--skip-dry-run" } do
        local code, text = run("deploy", folder .. "/bad.lua", "-y", flag)
        assert.equal(1, code)
        assert.matches(
          "nothing was sent: fsm.lua:%d+: sql.queries.notes: no such column: txet",
          text
        )
      end
      cluster.write_file(folder .. "/bad.bundle", (assert(fsm.bundle(folder .. "/bad.lua"))))
      local bytes = shell.must("base64 -w0 '%s/bad.bundle'", folder):match "%S+"
      assert.matches(
        "cannot load it: fsm.lua: sql.queries.notes: no such column: txet",
        c:http(
          follower,
          "POST",
          "/v1/admin/deploy?timeout=30",
          ('{"bundle":{"$bytes":"%s"}}'):format(bytes)
        ).body
      )
      assert.matches(
        "bad.lua: fsm.lua: sql.queries.notes: no such column: txet",
        expect.exit(
          1,
          cluster.execute(cluster.program, {
            "start",
            folder .. "/bad.lua",
            "--id=n1",
            "--data=" .. folder .. "/data",
            "--addr=" .. c:address(follower),
          })
        )
      )
      for _ = 1, 8 do
        assert.not_matches("tag", sql "SELECT * FROM notes".body)
      end
      shell.must("cp -r '%s' '%s/next'", APP, folder)
      cluster.write_file(
        folder .. "/next/fsm.lua",
        (source:gsub('raw = "bytes%?"', '%0, tag = "string?"'))
      )
      local code, text = run("deploy", folder .. "/next", "-y")
      assert.equal(0, code, text)
      assert.not_matches("it reads all of", text) -- The running app has the same scans.
      note { owner = "cy", n = 1, tag = "new" }
      assert.matches('"tag":"new"', sql "SELECT * FROM notes".body)
    end
  )
end)

describe("an ad hoc SQL statement", function()
  cluster.it("binds its parameters, and may use JSON and recursion", function()
    assert.equal('[{"a":1,"b":"x"}]', sql("SELECT ? AS a, ? AS b", { true, "x" }).body)
    assert.equal(
      '[{"s":3}]',
      sql("SELECT sum(value) AS s FROM json_each(:list);", { list = "[1,2]" }).body
    )
    assert.equal('[{"x":1},{"x":2}]', sql(FOREVER .. "SELECT x FROM c LIMIT 2").body)
    assert.equal(
      '{"columns":["b","a","a"],"rows":[[1,null,2]]}',
      must(
        follower,
        "POST",
        "/v1/sql",
        '{"sql":"SELECT 1 AS b, NULL AS a, 2 AS a","columns":true}'
      )
    )
    for _, body in ipairs {
      "{}",
      '{"sql":1}',
      '{"sql":"SELECT 1","user":"ann"}',
      '{"sql":"SELECT 1","columns":1}',
    } do
      rejected(400, "a SELECT}, with", c:http(follower, "POST", "/v1/sql", body))
    end
    rejected(400, "no value for ?2", sql("SELECT ?, ?", { 1 }))
    rejected(400, "no such column", sql 'SELECT "nope" FROM notes')
    for _, body in ipairs {
      "{}",
      "1",
      '{"sql":1}',
      '{"sql":"SELECT :user","user":"ann"}',
      '{"sql":""}',
    } do
      assert.equal(400, c:http(follower, "POST", "/v1/sql", body).status, body)
    end
  end)

  cluster.it(
    "cannot write, attach a database, change a setting or read SQLite's internals",
    function()
      local before = sql "SELECT * FROM notes".body
      for _, statement in ipairs {
        "DELETE FROM notes",
        "UPDATE notes SET n = 7 RETURNING n",
        "INSERT INTO events (n) VALUES (0)",
        "WITH x AS (SELECT 1) DELETE FROM notes",
        "DROP TABLE notes",
        "CREATE TEMP TABLE t (x)",
        "BEGIN",
        "SAVEPOINT s",
        "ATTACH '" .. folder .. "/other' AS other",
        "VACUUM INTO '" .. folder .. "/other'",
        "VACUUM",
        "REINDEX",
        "PRAGMA query_only = 0",
        "PRAGMA hard_heap_limit = 1",
        "PRAGMA wal_checkpoint",
        "SELECT * FROM pragma_database_list",
        "ANALYZE",
        "-- nothing",
      } do
        rejected(400, "only SELECT is allowed", sql(statement))
      end
      rejected(
        400,
        "load_extension is unknown or not allowed",
        sql "SELECT load_extension('x')"
      )
      rejected(400, "one statement", sql "SELECT 1; PRAGMA hard_heap_limit = 1")
      for _, name in ipairs { "dbstat", "sqlite_dbpage", "sqlite_stmt" } do
        rejected(400, "no such table", sql("SELECT * FROM " .. name))
      end
      assert.equal(before, sql "SELECT * FROM notes".body)
      assert.is_nil(uv.fs_stat(folder .. "/other"))
    end
  )

  cluster.it("may read the schema and the _moonclave table", function()
    assert.equal(
      '[{"name":"notes"}]',
      sql "SELECT name FROM sqlite_schema WHERE name = 'notes'".body
    )
    assert.equal('[{"n":1}]', sql "SELECT count(*) AS n FROM _moonclave".body)
  end)

  cluster.it("cannot call a slow string function that SQLite is unable to interrupt", function()
    local long, half = "hex(zeroblob(2000000))", "hex(zeroblob(1000000)) || 1"
    for _, call in ipairs {
      "instr(%s, %s)",
      "REPLACE(%s, %s, '')",
      "trim(%s, %s)",
      "ltrim(%s, %s)",
      "rtrim(%s, %s)",
    } do
      rejected(400, "too long a text", sql("SELECT length(" .. call:format(long, half) .. ")"))
    end
    rejected(
      400,
      "pattern too complex",
      sql(("SELECT %s LIKE '%%' || hex(zeroblob(20000)) || 1"):format(long))
    )
    rejected(400, "use json_set", sql "SELECT json_patch('{}', '{}')")
    assert.equal(
      '[{"a":2,"b":"1x3","c":"b","e":4000001}]',
      sql(
        (
          "SELECT instr('äb', 'b') AS a, "
          .. "replace(123, 2, 'x') AS b, trim(' aba', 'a ') AS c, instr(NULL, 1) AS d, "
          .. "instr(%s || 1, 1) AS e"
        ):format(long)
      ).body
    )
  end)

  cluster.it("cannot give printf a huge precision or width", function()
    for _, call in ipairs {
      "printf('%.20000000c', 'x')",
      "FORMAT('%%%*d%-.*c', 1, 2, -20000000, 'x')",
      "printf('%.9000000g%.9000000g')",
    } do
      rejected(400, "precisions", sql("SELECT " .. call))
    end
    rejected(
      413,
      "larger than value_bytes_max",
      sql "SELECT length(printf('%20000000d', 1)) AS n"
    )
    assert.equal(
      '[{"a":"1798295405000 ###  1.50%","b":"0"}]',
      sql(
        "SELECT printf('%d %.*c %5.2f%%', 1798295405000, 3, '#', 1.5) AS a, "
          .. "format('%d%s') AS b, printf() AS c"
      ).body
    )
  end)

  cluster.it("cannot return a gigabyte", function()
    rejected(413, "larger than value_bytes_max", sql "SELECT zeroblob(1000000000)")
    rejected(413, "read it in pages", sql(FOREVER .. "SELECT zeroblob(100000) FROM c"))
    rejected(413, "more than 100000 rows", sql(FOREVER .. "SELECT x FROM c"))
  end)

  cluster.it("cannot hold many large values at once", function()
    local large = "length(zeroblob(16000000) || n)"
    assert.equal(
      '[{"n":1}]',
      sql(("SELECT %s IS NOT NULL AS n FROM notes LIMIT 1"):format(large)).body
    )
    local values = ("zeroblob(16000000) || n"):rep(20, ", ")
    rejected(413, "too much memory", sql(("SELECT %s FROM notes"):format(values)))
    rejected(413, "too much memory", sql(("SELECT length(max(%s)) FROM notes"):format(values)))
  end)

  cluster.it("can have eight sorts that each fill as much memory as the cache", function()
    local rows = FOREVER .. "SELECT x, hex(zeroblob(50000 + x)) AS text FROM c LIMIT 200"
    local sorted = ("SELECT max(text) > '' AS ok FROM (%s) GROUP BY x %% 2"):format(rows)
    local answer = sql(("SELECT sum(ok) AS n FROM (%s)"):format(sorted:rep(8, " UNION ALL ")))
    assert.equal('[{"n":16}]', answer.body)
  end)

  cluster.it("is cancelled when its client closes the connection", function()
    local report <close> = streams.open(
      c,
      follower,
      "/v1/sql?timeout=60",
      "authorization: Bearer " .. token "operate",
      encode { sql = FOREVER .. "SELECT count(*) FROM c" }
    )
    -- The node cannot tell a shutdown from a close, but the spec can still read the response.
    report.socket:shutdown()
    report:sees "had shut down its side"
  end)

  cluster.it(
    "stops at its timeout or on disconnect, and blocks neither short statements nor writes",
    function()
      local endless = FOREVER .. "SELECT count(*) FROM c"
      rejected(
        504,
        "did not end within the request's timeout",
        sql(endless, nil, "?timeout=0.2")
      )
      local reports = {}
      for i = 1, 6 do
        reports[i] = streams.open(
          c,
          follower,
          "/v1/sql?timeout=60",
          "authorization: Bearer " .. token "operate",
          encode { sql = endless }
        )
      end
      cluster.eventually("all wait", function() return metric "waiting_requests" >= 6 end)
      local count = emit { count = 1 }
      assert.equal(
        ('[{"count":%s}]'):format(count),
        sql("SELECT count(*) AS count FROM events", nil, "?timeout=30").body
      )
      for _, report in ipairs(reports) do
        assert.equal("", report.text)
        report.socket:close_reset()
      end
      assert.equal(
        '[{"n":1000000}]',
        sql(
          FOREVER .. "SELECT count(*) AS n FROM (SELECT x FROM c LIMIT 1000000)",
          nil,
          "?timeout=30"
        ).body
      )
    end
  )

  cluster.it("can be run with `moonclave sql` and in the REPL", function()
    local statement = "SELECT owner, n, done FROM notes WHERE owner = ? AND n > 1 ORDER BY n"
    assert.same(
      { 0, "owner  n  done\nann    2  false\nann    3  -\n2 rows\n" },
      { run("sql", statement, "ann") }
    )
    assert.same(
      { 0, '[{"n":1,"n:2":2},{}]\n' },
      { run("sql", "SELECT 1 AS n, 2 AS n UNION ALL SELECT NULL, NULL", "--json") }
    )
    assert.same(
      { 0, '[{"n":2}]\n' },
      { run("sql", "SELECT n FROM notes WHERE n + 0 = ? AND done = ?", "2", "false", "--json") }
    )
    assert.same({ 0, '[{"a":0.5,"b":"007","c":"0x10","d":"1.2.3"}]\n' }, {
      run(
        "sql",
        "SELECT ? AS a, ? AS b, ? AS c, ? AS d",
        "0.5",
        "'007'",
        "0x10",
        "1.2.3",
        "--json"
      ),
    })
    for _, word in ipairs { "007", "1.10", "1e3", "99999999999999999999" } do
      assert.matches("may be a number or text", expect.exit(2, run("sql", "SELECT ?", word)))
    end
    assert.matches("\nevents +n +n integer, padding string%?", (select(2, run "sql")))
    assert.matches("only SELECT is allowed", expect.exit(1, run("sql", "DELETE FROM notes")))
    assert.same(
      { 0, "3\n" },
      { run("repl", "-e", ('sql(%q, { "ann" })[2].n'):format(statement)) }
    )
    assert.matches(
      "values in a table",
      (select(2, run("repl", "-e", ('sql(%q, "ann")'):format(statement))))
    )
  end)
end)

describe("a node whose SQL database file is deleted", function()
  local function assert_event_by_key()
    local n = tonumber(emit { count = 1 })
    assert.equal(('[{"n":%d}]'):format(n), get("event?timeout=30&n=" .. n).body)
    assert.equal('[{"n":1}]', get("event?timeout=30&n=1").body)
    assert.equal("[]", get("event?timeout=30&n=" .. n + 1).body)
  end

  cluster.it("gives no wrong answer to a SELECT by key", function()
    assert_event_by_key()
    assert.is_true(json.decode(c:status(follower)).counters.selects_by_key > 0)
    assert(os.remove(c.nodes[follower].data .. "/tables.db"))
    assert_event_by_key()
    must(
      follower,
      "POST",
      "/v1/sql?timeout=30",
      encode { sql = "SELECT 1 FROM events LIMIT 1" }
    )
    assert_event_by_key()
    cluster.eventually("it has a copy", function()
      assert_event_by_key()
      return sql("SELECT 1", nil, "?consistency=stale").status == 200
    end)
  end)

  cluster.it(
    "notices at the next SELECT, and gives no wrong answer while it fetches a copy",
    function()
      local statement = "SELECT count(*) AS count FROM events"
      local before = sql(statement).body
      for _, file in ipairs { "tables.db-wal", "tables.db" } do
        local _, noticed = c:log(follower):gsub("was deleted or moved", "")
        assert(os.remove(c.nodes[follower].data .. "/" .. file))
        assert.equal(before, sql(statement, nil, "?timeout=30").body)
        assert.equal(noticed + 1, select(2, c:log(follower):gsub("was deleted or moved", "")))
        cluster.eventually("it has a copy", function()
          local answer = sql(statement, nil, "?consistency=stale")
          assert.equal(
            answer.status == 200 and before or 503,
            answer.status == 200 and answer.body or answer.status
          )
          return answer.status == 200
        end)
      end
    end
  )
end)

describe("a consumer of a SQL table", function()
  cluster.it("gets every row once, and in order, while leaders are killed #deep", function()
    local seen, written, cursor, tag =
      0, tonumber(emit { count = 1 }), { _index = 0, _number = 0 }, ""
    local function ask_any(attempt, method, path, body, headers)
      headers.authorization = c.headers.authorization
      local answer = c:http(c.names[attempt % 3 + 1], method, path, body, { headers = headers })
      if answer and answer.status == 200 then return json.decode(answer.body) end
      cluster.sleep(10)
    end
    local function consume(attempt)
      local answer = ask_any(
        attempt,
        "GET",
        ("/v1/query/feed?index=%d&number=%d&wait=200ms&after=%s"):format(
          cursor._index,
          cursor._number,
          tag
        ),
        nil,
        {}
      )
      tag = answer and answer.tag or tag
      for _, row in ipairs(answer and answer.result or {}) do
        assert.equal(seen + 1, row.n)
        seen, cursor = row.n, row
      end
    end
    cluster.with_clients(2, function(number, going)
      for attempt = 1, math.maxinteger do
        if not going() then return end
        if number == 1 then consume(attempt) end
        if number == 2 and seen > written - 50 then
          written = ask_any(attempt, "POST", "/v1/command/emit", '{"count":5}', {}) or written
        elseif number == 2 then
          cluster.sleep(5)
        end
      end
    end, function()
      for round = 1, 3 do
        local from = written
        cluster.eventually("rows arrive", function() return seen > from + 60 end)
        if round < 3 then
          leader = c:leader()
          c:kill(leader)
          c:leader(leader)
          c:start(leader)
        end
      end
    end)
    leader = c:leader()
    follower = c:others(leader)[1]
    written = tonumber(emit { count = 1 })
    cluster.eventually("the last row arrives", function()
      consume(seen)
      return seen == written
    end)
  end)
end)

describe("the WAL of the SQL database #extra", function()
  cluster.it(
    "is reset although a client does not read its result and long SELECTs always overlap #deep",
    function()
      local alone <close> = cluster.started { nodes = 1, app = APP }
      local admin = bearer "mct1.admin.dev"
      local function post(path, body)
        return assert(alone:http("n1", "POST", path, encode(body), admin))
      end
      local function wal() -- returns how often the WAL was reset, and its size
        local file <close> = assert(io.open(alone.nodes.n1.data .. "/tables.db-wal", "rb"))
        local header = file:read(16) -- A WAL that was truncated has none until the next write.
        return header and (">I4"):unpack(header, 13) or 0, file:seek "end"
      end
      assert.equal(200, post("/v1/command/note", { owner = "ann", n = 1 }).status)
      local stalled <close> = streams.open(
        alone,
        "n1",
        "/v1/sql",
        "authorization: " .. admin.headers.authorization,
        encode { sql = FOREVER .. "SELECT zeroblob(100000) FROM c, notes LIMIT 100" }
      )
      stalled.socket:read_stop()
      cluster.with_clients(3, function(number, going)
        while going() do
          post(
            "/v1/sql?timeout=" .. 0.8 + number / 7,
            { sql = FOREVER .. "SELECT count(*) FROM notes, c" }
          )
        end
      end, function()
        local began, padding = wal(), 100000
        repeat
          padding = padding + 1 -- SQLite does not write the pages of a row that stay the same.
          post("/v1/command/emit", { count = 20, padding = padding })
          -- This SELECT waits until the rows have reached the database file.
          assert.equal(200, post("/v1/sql?timeout=30", { sql = "SELECT 1" }).status)
          local count, size = wal()
          assert.is_true(size < 1 << 30, "the WAL grows without end")
        until count > began and size > 32 << 20
      end)
    end
  )
end)
