-- `moonclave import` on one real node: the declaration that it prints, and what it must not lose or
-- change of a SQLite database.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql.tables.events = { columns = { id = "integer", at = "integer?" }, key = { "id" } }
fsm.sql.tables.docs = { columns = { id = "integer", body = "string?" }, key = { "id" } }
function fsm.commands.new_id(_, _, ctx) return ctx.new_id() end
]]
local NOON_MS = 1772366400000

local folder, c

local function path(name) return folder.path .. "/" .. name end

local function post(name, body)
  local answer = assert(c:http("n1", "POST", "/v1/" .. name, json.encode(body or {})))
  assert.equal(200, answer.status, answer.body)
  return json.decode(answer.body)
end

local function rows(sql) return post("sql", { sql = sql }) end

local function online(...)
  return cluster.moonclave(..., "--addr=" .. c:address "n1", "--yes", select(2, ...))
end

local function import(name, text, ...)
  if text then shell.write(path(name), text) end
  return online("import", path(name), ...)
end

local function import_database(sql, ...)
  os.remove(path "a.db")
  assert(os.execute(("sqlite3 %s %s"):format(shell.quote(path "a.db"), shell.quote(sql))))
  return import("a.db", nil, ...)
end

local function has(text, ...)
  for _, wanted in ipairs { ... } do
    assert.matches(wanted, text, 1, true)
  end
end

local function says(code, wanted, ...) has(expect.exit(code, ...), wanted) end

-- Does what the messages say: pastes their declarations, deploys, and runs their commands.
local app = APP
local function follow(...)
  for _, message in ipairs { ... } do
    for paragraph in (message .. "\n\n"):gmatch "(.-)\n\n" do
      if paragraph:find "%f[^\n\0]fsm%.sql%.tables" then app = app .. paragraph .. "\n" end
    end
  end
  shell.write(path "app.lua", app .. "return fsm\n")
  expect.exit(0, cluster.moonclave("check", path "app.lua"))
  expect.exit(0, online("deploy", path "app.lua"))
  for _, message in ipairs { ... } do
    local words = io.popen("printf '%s\\0' " .. message:match "\n  moonclave (import .*%S)")
    local list = require "moonclave.base.collections".matches(words:read "a", "([^\0]*)\0")
    words:close()
    says(0, "imported", cluster.moonclave(table.unpack(list)))
  end
end

describe("moonclave import", function()
  lazy_setup(function()
    folder = shell.folder()
    shell.write(path "app.lua", APP .. "return fsm\n")
    cluster.run(function()
      c = cluster.started { nodes = 1, app = path "app.lua" }
      c:leader()
    end)
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster.run(function() c:close() end)
  end)

  local function events(values, ...)
    local sql = "CREATE TABLE events (id INTEGER PRIMARY KEY, at DATETIME); "
      .. "INSERT INTO events (at) VALUES "
    return import_database(sql .. values, "--zone=UTC", "--mode=mirror", ...)
  end

  cluster.it("stores every form of SQLite's times as milliseconds", function()
    for _, form in ipairs { "julianday(%s)", "unixepoch(%s)", "unixepoch(%s) * 1000" } do
      local values = "(%s), (%s), ('2026-03-01 12:00:00'), (0)"
      says(
        0,
        "since 1970: at",
        events(values:format(form:format "'2026-03-01 12:00'", form:format "'1960-01-01'"))
      )
      assert.same(
        { { at = NOON_MS }, { at = -315619200000 }, { at = NOON_MS }, { at = 0 } },
        rows "SELECT at FROM events ORDER BY id"
      )
    end
  end)

  cluster.it("counts the times of Core Data from 2001", function()
    says(0, "since 1970: at", events "(794059200.5); CREATE TABLE Z_METADATA (Z_VERSION)")
    assert.same({ { at = NOON_MS + 500 } }, rows "SELECT at FROM events")
  end)

  cluster.it("rejects a time in SQLite whose unit is unclear", function()
    says(1, "row 1 of events: column at: the unit of the time 20260301 is", events "(20260301)")
    says(1, "as earlier rows have milliseconds", events "(1772366400000), (1772366400)")
  end)

  cluster.it("names all flags that a database needs in one run", function()
    local sql = [[CREATE TABLE docs AS SELECT '1.000,0' AS id, 1 AS x;
      CREATE TABLE events AS SELECT 1 AS id, '2026-03-01' AS at]]
    local flags = "`--ignore-columns docs.x --decimal comma --zone ZONE`"
    says(1, flags, import_database(sql, "--dry-run"))
  end)

  cluster.it("skips a virtual table only if other tables have its data", function()
    local docs = "CREATE TABLE docs AS SELECT 1 AS id; "
    for name, sql in pairs {
      notes = "CREATE VIRTUAL TABLE notes USING fts5(body); INSERT INTO notes VALUES ('a')",
      old = "CREATE VIRTUAL TABLE old USING fts3(content); INSERT INTO old VALUES ('a')",
      areas = "CREATE VIRTUAL TABLE areas USING rtree(n, x, y); INSERT INTO areas VALUES (1, 2, 3)",
      pages_content = "CREATE TABLE pages_content AS SELECT 'a' AS body; "
        .. "CREATE VIRTUAL TABLE pages USING fts5(body, content = 'pages_content')",
    } do
      says(1, "fsm.sql.tables." .. name .. " = {", import_database(docs .. sql, "--dry-run"))
    end
    local foreign = "PRAGMA writable_schema = ON; INSERT INTO sqlite_master VALUES "
      .. "('table', 'near', 'near', 0, 'CREATE VIRTUAL TABLE near USING vec0(a)')"
    says(1, "add --ignore-tables near", import_database(docs .. foreign, "--dry-run"))

    local derived = [[CREATE VIRTUAL TABLE words USING fts5(id, content = docs);
      CREATE VIRTUAL TABLE terms USING fts5vocab(words, row);
      INSERT INTO words (words) VALUES ('rebuild')]]
    says(0, "does not have: terms, words\n", import_database(docs .. derived, "--dry-run"))
  end)

  cluster.it("continues above the ids that AUTOINCREMENT has used", function()
    for last, name in pairs { [5000] = "docs", [7000] = "old" } do
      local sql = [[CREATE TABLE @ (id INTEGER PRIMARY KEY AUTOINCREMENT);
        INSERT INTO @ VALUES (1), (%d); DELETE FROM @ WHERE id > 1;
        CREATE VIEW IF NOT EXISTS docs AS SELECT id FROM old]]
      last = last + post "command/new_id"
      expect.exit(
        0,
        import_database(sql:gsub("@", name):format(last), "--table=docs", "--mode=mirror")
      )
      assert.is_true(post "command/new_id" > last)
    end
  end)

  cluster.it("reads a database that uses JSON in an index, a column and a view", function()
    local sql = [[CREATE TABLE old (doc, city AS (json_extract(doc, '$.city')));
      CREATE INDEX by_a ON old (doc ->> '$.a'); INSERT INTO old VALUES ('{"a": ["x"]}');
      CREATE VIEW docs AS SELECT key AS id, value AS body FROM old, json_each(doc -> '$.a')]]
    expect.exit(0, import_database(sql, "--table=docs", "--mode=mirror"))
    assert.same({ { id = 0, body = "x" } }, rows "SELECT * FROM docs")
  end)

  cluster.it("rejects names that collide, and a row that is too large", function()
    local sql = 'CREATE TABLE docs AS SELECT 1 AS "I D", 2 AS "I-D"'
    says(1, '"I D" and "I-D" have the same name', import_database(sql, "--dry-run"))
    sql = 'CREATE TABLE "Do cs" AS SELECT 1 AS id; CREATE TABLE "Doc s" AS SELECT 2 AS id'
    says(1, '"Do cs" and "Doc s" have the same name', import_database(sql, "--dry-run"))
    sql = "CREATE TABLE docs AS SELECT 1 AS id, zeroblob(19 << 20) AS body"
    says(1, "row 1 of docs: the row has more than 18 MiB", import_database(sql, "--dry-run"))
  end)

  cluster.it("declares the types, keys, indexes and references of a database", function()
    local message = expect.exit(
      1,
      import_database [[
      CREATE TABLE Authors (AuthorId INTEGER PRIMARY KEY, "E-Mail" TEXT COLLATE NOCASE NOT NULL
        UNIQUE, Born DATE, Seen DATETIME, Active BOOLEAN,
        Boss INT REFERENCES Authors ON DELETE SET NULL);
      CREATE TABLE "Order Lines" (Author INT NOT NULL REFERENCES Authors (AuthorId)
        ON DELETE CASCADE, "end" INT, Price NUMERIC, Pages INT, Code, Cover BLOB,
        Editor INT REFERENCES Authors, PRIMARY KEY ("end", Author));
      CREATE INDEX priced ON "Order Lines" (Price, Pages);
      CREATE INDEX "cheap
        os.exit()" ON "Order Lines" (Price) WHERE Price < 5;
      CREATE TABLE rates (rate REAL PRIMARY KEY);
      CREATE VIRTUAL TABLE notes USING fts5(body);
      INSERT INTO Authors VALUES (1, 'a@b.c', '1970-02-03', '2026-03-01 12:00', 1, 2),
        (2, 'd', NULL, '', 0, NULL);
      INSERT INTO "Order Lines" VALUES (1, 1, 5, 1.5, '007', x'00', 9),
        (1, 2, 6, 9e999, 7, 1, NULL);
      INSERT INTO rates VALUES (0.5);
      INSERT INTO notes (rowid, body) VALUES (42, 'the only copy')]]
    )
    has(
      message,
      'by_e_mail = { "e_mail", unique = true, ignore_case = true },',
      'boss = { type = "integer?", references = "authors", on_delete = "set_null" },',
      'author = { type = "integer", references = "authors", on_delete = "cascade" },',
      'price = "number?"',
      'key = { "end", "author" },',
      'by_price_pages = { "price", "pages" },',
      'by_rate = { "rate", unique = true },',
      '-- The reference from "Editor" to "Authors" is left out, because some rows have no parent.',
      "--zone UTC"
    )
    follow(message)
    assert.same(
      { { born = "1970-02-03", seen = NOON_MS, active = true, boss = 2 }, { active = false } },
      rows "SELECT born, seen, active, boss FROM authors ORDER BY author_id"
    )
    assert.same({
      { pages = "1.5", code = "007", cover = "00" },
      { pages = "Inf", code = "7", cover = "31" },
    }, rows "SELECT pages, code, hex(cover) AS cover FROM order_lines ORDER BY price")
    assert.same({ { id = 42, body = "the only copy" } }, rows "SELECT * FROM notes")
  end)

  cluster.it("declares a table from all cells of a file, and names the flags", function()
    local lines = { 'Zip,Count,"\27[2J"" } os.exit() --\nx",2019,Open,Sex,Seen,Day,end,Phone' }
    for i = 1, 3000 do
      lines[i + 1] = "10115,1,1,1.00,yes,F,2026-03-01T12:00Z,2026-03-01,1,+4930123456"
    end
    table.insert(
      lines,
      '01067,NA,"\27]0;\nos.exit()",2.00,no,F,,2026-03-02,"1,234.5",+4930123457\n'
    )
    local sheet = expect.exit(1, import("My Sheet's.csv", table.concat(lines, "\n")))
    assert.is_nil(sheet:find "\27")
    has(sheet, 'x2019 = "number",', "--table my_sheet_s --decimal point")

    local latin = expect.exit(1, import("latin.tsv", "id\tname\tprice\n7\t\xc4nn\t1,5\n"))
    local objects = expect.exit(
      1,
      import(
        "pragma_x.jsonl",
        [[
      {"userId": "12", "n": 1, "tags": [], "big": 1, "at": "2026-03-01T12:00Z"}
      {"userId": "13", "n": 1.5, "tags": null, "big": 123456789012345678901, "More": {"a": true}}]]
      )
    )
    has(objects, 'key = { "user_id" }')

    follow(sheet, latin, objects)
    assert.same({
      {
        id = 1,
        zip = "10115",
        count = 1,
        x2j_os_exit_x = "1",
        x2019 = 1,
        open = true,
        sex = "F",
        seen = NOON_MS,
        day = "2026-03-01",
        ["end"] = 1,
        phone = "+4930123456",
      },
      {
        id = 3001,
        zip = "01067",
        x2j_os_exit_x = "\27]0;\nos.exit()",
        x2019 = 2,
        open = false,
        sex = "F",
        day = "2026-03-02",
        ["end"] = 1234.5,
        phone = "+4930123457",
      },
    }, rows "SELECT * FROM my_sheet_s WHERE id IN (1, 3001) ORDER BY id")
    assert.same({ { id = 7, name = "Änn", price = 1.5 } }, rows "SELECT * FROM latin")
    assert.same({
      { user_id = "12", n = 1, tags = {}, big = "1", at = NOON_MS },
      { user_id = "13", n = 1.5, big = "123456789012345678901", more = { a = true } },
    }, rows "SELECT * FROM pragmax ORDER BY user_id")
  end)

  cluster.it("fills the same columns whatever order the keys of JSON have", function()
    local keys =
      { '"\\u540d":"name"', '"住":"town"', '"$n":"dollar"', '"€n":"euro"', '"n":"n"' }
    local message = expect.exit(1, import("keys.jsonl", "{" .. table.concat(keys, ",") .. "}"))
    has(message, 'column_108143 = "string", -- "住"')
    follow(message)
    local first = rows "SELECT * FROM keys"
    local reversed = ("{%s,%s,%s,%s,%s}"):format(keys[5], keys[4], keys[3], keys[2], keys[1])
    expect.exit(0, import("keys.jsonl", reversed, "--table=keys", "--mode=mirror"))
    assert.same(first, rows "SELECT * FROM keys")
    message = expect.exit(1, import_database "CREATE TABLE 住 AS SELECT 1 AS 住")
    has(
      message,
      '-- "住"\nfsm.sql.tables.column_108143',
      'column_108143 = "integer?", -- "住"'
    )
  end)

  cluster.it("proposes all columns if a text between tabs begins with a quote", function()
    local text = 'sku\ttitle\tstock\n007\t"Bond" poster\t3\nA1\t12" pipe\t\nB2\tplain\t0\n'
    local message = expect.exit(1, import("goods.tsv", text, "--quotes=keep"))
    has(message, 'use key = { "sku" }')
    follow(message)
    assert.same({ { title = '"Bond" poster' } }, rows "SELECT title FROM goods WHERE stock = 3")
  end)

  cluster.it("keeps the empty values of a file with one column", function()
    follow(expect.exit(1, import("single.csv", 'n\n7\n""\n\n9\n')))
    assert.same({ { n = 7 }, {}, { n = 9 } }, rows "SELECT n FROM single ORDER BY id")
  end)

  cluster.it("proposes no unique index that is stricter than SQLite's", function()
    local sql = [[CREATE TABLE pairs (a TEXT, b TEXT, UNIQUE (a COLLATE nocase, b));
      INSERT INTO pairs VALUES ('a', 'x'), ('a', 'X')]]
    says(1, 'pairs_1" is left out', import_database(sql))
  end)

  cluster.it("proposes nothing that would lose or change a cell", function()
    says(1, 'n = "string", -- As "number": "1,234" is', import("a.csv", 'n,b\n"1,234",1\n'))
    says(1, 'key = { "row_number" }', import("a.csv", "id,b\n1,1\n1,2\n"))
    says(1, "--escapes KEEP_OR_DECODE", import("a.csv", "a,b\n\\N,x\nx,y\n"))
    local bare = expect.exit(1, import("bare.csv", "Ann,5,1.5\nBob,6,2.5\n"))
    has(bare, "the file has no header", "--header column_1,column_2,column_3")
    follow(bare)
    assert.same({ { n = 11 } }, rows "SELECT sum(column_2) AS n FROM bare")
    says(
      1,
      "one name for each cell",
      import("bare.csv", nil, "--table=docs", "--header=id,body")
    )
    says(
      0,
      "imported 2 rows",
      import("bare.csv", "801;a\n802;b\n", "--table=docs", "--header=id, body")
    )
    says(1, "No column holds both", import("a.jsonl", '{"a": 1}\n{"a": [1]}\n'))
    says(1, "take the rows out", import("a.json", '{"people": [{"a": 1}]}'))
    says(
      1,
      'n = "string"',
      import("a.csv", "n,b\n9007199254740992,1\n9007199254740993,1\n1.5,1\n")
    )
    local damaged = expect.exit(1, import("a.csv", "a,b\nÄnn,1\nB\xf6b,2\n"))
    assert.is_nil(damaged:find "fsm.sql", damaged)
    says(2, "add --table docs", import("docs.csv", "id\n1\n"))
  end)
end)
