-- `moonclave import` on one real node: the choice of the format, plain rows in JSON, and SQLite.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
fsm.sql = { tables = {
  people = { key = { "id" }, columns = { id = "integer", name = "string?", active = "boolean?",
    seen = "integer?", score = "number?", photo = "bytes?", extra = types.optional(types.map "any"),
    boss = { type = "integer?", references = "people" } } },
  desks = { key = { "id" }, columns = {
    id = "integer", owner = { type = "integer", references = "people", on_delete = "cascade" } } },
  verses = { key = { "id" }, columns = { id = "integer", line_text = "string?" } },
  ticks = { key = { "id" }, columns = {
    id = "integer", line = { type = "integer", references = "verses" } } },
  words_content = { key = { "id" }, columns = { id = "integer" } },
  staff = { key = { "id" }, indexes = { by_mail = { "mail", unique = true } }, columns = {
    id = "integer", mail = "string?", boss = { type = "integer?", references = "staff" } } },
  seats = { key = { "table" }, columns = { table = "string", row = types.map "any" } },
} }
function fsm.commands.clear(_, _, ctx)
  for _, name in ipairs { "desks", "people", "seats", "ticks", "verses" } do
    ctx.sql.delete(name, "all")
  end
end
return fsm]]

-- A script for the REPL. It imports a file, and loses the connection at the second batch.
local INTERRUPTED = [[
local options = { %q, addr = %q, table = %q, yes = true, timeout = 60, from = 1 }
local command = require "moonclave.cli.command.import"
command.check(options)
local terminal, nth = require("moonclave.cli.shell.terminal").connect(options), 0
local rpc = terminal.client.rpc
function terminal.client.rpc(client, called, ...)
  if called == "state/import" then nth = nth + 1 end
  if nth == 3 then return nil, { code = "unavailable", message = "gone" } end
  return rpc(client, called, ...)
end
command.run(options, terminal)]]

-- A script for the REPL. It imports a file whose check takes longer than --timeout.
local LATE = [[
local options = { %q, addr = %q, table = "people", yes = true, timeout = 60, from = 1 }
local command = require "moonclave.cli.command.import"
command.check(options)
local terminal = require("moonclave.cli.shell.terminal").connect(options)
local send = terminal.client.command
function terminal.client.command(client, name, arguments, how)
  assert(how.timeout == 60, "a request lacks its time")
  return send(client, name, arguments, how)
end
terminal.deadline = 0
print((select(2, command.run(options, terminal))))]]

local EXPORTED = '{"table":"people","row":{"id":1}}\n'

local folder, c

local function path(name) return folder.path .. "/" .. name end

local function post(name, body)
  local answer = assert(c:http("n1", "POST", "/v1/" .. name, json.encode(body or {})))
  assert.equal(200, answer.status, answer.body)
  return json.decode(answer.body)
end

local function select_rows(sql) return post("sql", { sql = sql }) end

local function import(name, text, ...)
  if text then shell.write(path(name), text) end
  return cluster.moonclave("import", "--addr=" .. c:address "n1", path(name), "--yes", ...)
end

local function people(name, text, ...) return import(name, text, "--table=people", ...) end

local function says(code, wanted, ...) assert.matches(wanted, expect.exit(code, ...), 1, true) end

local function sqlite(name, sql)
  assert(
    os.execute(("sqlite3 %s %s >/dev/null"):format(shell.quote(path(name)), shell.quote(sql)))
  )
end

local function interrupt(name, only)
  local script = INTERRUPTED:format(path(name), c:address "n1", only)
  return cluster.moonclave("repl", c:address "n1", "-e", script)
end

it("an import that has stopped twice is described once, with its locks", function()
  local lines = require "moonclave.cli.import.unfinished".describe {
    { name = "a", line = 5, tables = { t = true } },
    { name = "a", line = 9 },
  }
  assert.same({ 'the import of "a", before line 9 (incomplete: t)' }, lines)
end)

describe("moonclave import", function()
  lazy_setup(function()
    folder = shell.folder()
    shell.write(path "app.lua", APP)
    cluster.run(function()
      c = cluster.started { nodes = 1, app = path "app.lua" }
      c:leader()
    end)
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster.run(function() c:close() end)
  end)
  before_each(function()
    cluster.run(function() post "command/clear" end)
  end)

  cluster.it("does not count the check of the file towards --timeout", function()
    shell.write(path "a.csv", "id\n1\n")
    local script = LATE:format(path "a.csv", c:address "n1")
    says(0, "imported 1 row", cluster.moonclave("repl", c:address "n1", "-e", script))
  end)

  cluster.it("says what to do with a file that it cannot read", function()
    for name, case in pairs {
      ["a.jsonl.gz"] = { "\x1f\x8b\8\0", "compressed with gzip" },
      ["sheet.csv"] = { "PK\3\4\20\0", "save the sheet as CSV" },
      ["a.sql"] = { "BEGIN TRANSACTION;\n", "is an SQL dump" },
      ["wide.json"] = { "\xff\xfe[\0]\0", "add --encoding UTF-16" },
      ["a.txt"] = { "id,name\n1,Ann\n", "import reads CSV" },
      ["text.db"] = { "id,name\n", "not a SQLite database" },
      ["rows"] = { '{"id":1}\n', "add --format json" },
      ["wrapped.json"] = { '{"people":[{"id":1}]}', "take it out with `jq .people`" },
      ["latin.json"] = { '{"id":1,"name":"\xc4nn"}', "--encoding windows-1252" },
      ["pretty.json"] = { '{\n  "people": []\n}\n', "a JSON object of several lines" },
    } do
      says(1, case[2], people(name, case[1]))
    end
  end)

  cluster.it(
    "rejects a missing table, and a flag that has no meaning for the format",
    function()
      says(1, "tables are: desks, people, seats", import("a.csv", "id\n1\n"))
      says(2, "--table People is not an SQL table", import("a.csv", nil, "--table=People"))
      says(2, "--zone has no meaning for the lines", import("a.jsonl", EXPORTED, "--zone=UTC"))
      says(2, "--apostrophes has no meaning", people("a.json", "[]", "--apostrophes=keep"))
    end
  )

  cluster.it("reads the lines of an export under any name, and never guesses", function()
    for _, name in ipairs { "a.jsonl", "a.csv", "a.db" } do
      says(0, "would write 1 line", people(name, "\xef\xbb\xbf" .. EXPORTED, "--dry-run"))
    end
    says(2, "--format json or --format export", import("a.jsonl", nil, "--table=seats"))
    says(0, "imported 1 row", import("a.jsonl", nil, "--table=seats", "--format=json"))
    assert.same(
      { { table = "people", row = { id = 1 } } },
      select_rows 'SELECT "table", row FROM seats'
    )
  end)

  cluster.it("takes Postgres' notation for bytes literally only in an export", function()
    local line = '{"table":"people","row":{"id":1,"photo":"\\\\x00ff"}}\n'
    local export = '{"export":{}}\n' .. line .. '{"end":true}\n'
    says(1, "line 4: people.photo is \\x00ff, which may be", import("a.jsonl", export .. line))
    says(0, "would write 1 line", import("a.jsonl", line, "--verbatim", "--dry-run"))
    says(0, "imported 1 line", import("a.jsonl", export))
    assert.same({ { n = 6 } }, select_rows "SELECT length(photo) AS n FROM people")
  end)

  cluster.it("gives equal rows for JSON and SQLite in their usual forms", function()
    local ann = '{"ID": 1, "name": "Änn", "active": 1, "seen": "2026-03-01T12:00:00Z", "boss": 2, '
      .. '"score": 0.30000000000000004, "photo": "\\\\x00ff", '
      .. '"extra": {"$bytes": "], {"}, "x": [1]}'
    local bob = '{"id": "2", "Name": 10115, "active": null, "seen": "", '
      .. '"photo": {"$bytes": "YQ=="}}'
    sqlite(
      "a.DB",
      [[PRAGMA journal_mode = WAL;
      CREATE TABLE People (ID integer PRIMARY KEY AUTOINCREMENT, name, active, seen, boss, score,
        photo, extra, x, doubled AS (2 * id));
      INSERT INTO people VALUES
        (1, 'Änn', 1, '2026-03-01 12:00:00Z', 2, 0.1 + 0.2, x'00ff', '{"$bytes":"], {"}', 1),
        (2, 10115, NULL, '', NULL, NULL, 'a', NULL, NULL)]]
    )
    local array = "[\r\n" .. ann:gsub(', "', ',\r\n  "') .. ",\r\n" .. bob .. "\r\n]\r\n"
    for _, case in ipairs {
      { "a.ndjson", "\xef\xbb\xbf" .. ann .. "\r\n\r\n" .. bob },
      { "a.JSON", array },
      { "latin.json", array:gsub("Ä", "\xc4"), "--encoding=windows-1252" },
      { "a.DB" },
    } do
      post "command/clear"
      says(
        0,
        "imported 2 rows",
        people(case[1], case[2], case[3] or "--yes", "--ignore-columns=X")
      )
      assert.same(
        {
          {
            name = "Änn",
            active = true,
            seen = 1772366400000,
            score = 0.1 + 0.2,
            photo = "00FF",
            extra = '{"$bytes":"], {"} ',
          },
          { name = "10115", photo = "61" },
        },
        select_rows [[SELECT name, active, seen, score, hex(photo) AS photo, extra || ' ' AS extra
        FROM people ORDER BY id]]
      )
    end
  end)

  cluster.it("names the row of a JSON array that is wrong", function()
    for second, why in pairs {
      ['{"id":1}]'] = "row 2: the key { 1 } of people is also in row 1",
      ['{"id":2,"a b":1}]'] = "add --ignore-columns 'a b'",
      ['{"id":2,"ID":3}]'] = 'row 2: "ID" is a key that the row has twice',
      ['{"id":2,"i-d":3}]'] = 'row 2: the keys "i-d" and "id" both name id',
      ['{"id":2,"a":1,"seen":"1 Mar 2026"},{"id":3,"b":1}]'] = "`--ignore-columns a,b --zone ZONE`",
      ['{"id":2,\n"name":"\xff"}]'] = "row 2: line 3 is not UTF-8. Either it is damaged",
      ['{"id":2,"extra":{"n":0.1234567890123456789}}]'] = "row 2: column extra: ",
      ['{"id":2,\n"name":x}]'] = "row 2: this is not JSON: line 3 column 8",
      ["2]"] = "row 2: a row must be an object",
      ['{"id":2}'] = "the file is cut short",
      ['{"id":2}] []'] = "other text follows the array",
    } do
      says(1, why, people("a.json", '[{"id":1},\n' .. second))
    end
    assert.same({}, select_rows "SELECT id FROM people")
  end)

  cluster.it("numbers rows only where the numbers can be taken for no other rows", function()
    local function verses(name, text, ...) return import(name, text, "--table=verses", ...) end
    local csv, rows = "Line Text\na\nb\n", '{"lineText":"c"}\n{"LINETEXT":"c"}\n'
    says(1, "--mode missing cannot tell", verses("a.csv", csv, "--mode=missing"))
    says(0, "numbers: the rows from 1 on as verses.id", verses("a.csv"))
    says(1, "only if the table is empty", verses("a.jsonl", rows))
    says(1, "--mode update cannot tell", verses("a.jsonl", nil, "--mode=update"))
    says(0, "imported 2 rows", verses("a.jsonl", nil, "--mode=mirror"))
    assert.same(
      { { id = 1, line_text = "c" }, { id = 2, line_text = "c" } },
      select_rows "SELECT id, line_text FROM verses ORDER BY id"
    )
    says(
      1,
      "line 3: this row has the key id",
      verses("b.jsonl", rows .. '{"id":9}', "--mode=mirror")
    )
    expect.exit(0, import("ticks.csv", "id,line\n1,2\n", "--table=ticks"))
    says(1, "give the rows of ticks other parents", verses("a.csv", nil, "--mode=mirror"))

    post "command/clear"
    shell.write(path "long.csv", "line_text\n" .. ("a\n"):rep(2499) .. "z\n")
    says(1, "add --from 2002", interrupt("long.csv", "verses"))
    says(0, "imported 500 rows", verses("long.csv", nil, "--from=2002"))
    assert.same({ { id = 2500 } }, select_rows "SELECT id FROM verses WHERE line_text = 'z'")
  end)

  cluster.it("rejects a huge row, or one with thousands of keys, in a few words", function()
    local keys = {}
    for i = 1, 30000 do
      keys[i] = ('"k%d":1'):format(i)
    end
    local text = expect.exit(1, people("a.jsonl", ("{%s}"):format(table.concat(keys, ","))))
    assert.matches("1000 or more different keys", text)
    assert.is_true(#text < 1000)

    local row = ('{"id":1,"name":"%s"}'):format(("x"):rep(19000000))
    says(1, "line 1: column name: it takes 19000000 bytes", people("a.jsonl", row))
    local line = ('{"table":"people","row":%s}'):format(row)
    assert.matches(
      "line 2: it takes 190000.*17 MiB",
      expect.exit(1, import("a.jsonl", EXPORTED .. line))
    )
  end)

  cluster.it("reads a JSON number with the care of a cell", function()
    for field, why in pairs {
      ['"score":0.1234567890123456789'] = "add --accept-rounded",
      ['"score":1e-400'] = "add --accept-rounded",
      ['"seen":1.77237E+12'] = "may have been rounded",
    } do
      says(1, why, people("a.json", ('[{"id":1,%s}]'):format(field)))
    end
    local text = '{"id":1.0,"score":1.500,"name":12.50}'
    says(0, "imported 1 row", people("a.json", text, "--decimal=comma"))
    assert.same(
      { { score = 1.5, name = "12.50" } },
      select_rows "SELECT score, name FROM people"
    )
  end)

  cluster.it("reads a filtered export whose first line is huge", function()
    local lists = "[" .. ("[],"):rep(150000) .. "[]]"
    local line = '{"row":{"extra":{"a":%s,"b":%s},"id":1},"table":"people"}\n'
    -- The lines of other tables are parsed, but not checked.
    local text = line:format(lists, lists) .. '{"table":"desks","rows":[]}\n'
    says(0, "would write 1 line", import("a.jsonl", text, "--table=desks", "--dry-run"))
  end)

  cluster.it("needs no flag for the tables that hold none of the user's data", function()
    sqlite(
      "rails.db",
      [[CREATE TABLE people (id, name); CREATE INDEX by_name ON people (name COLLATE uint);
      CREATE TABLE schema_migrations AS SELECT 1; CREATE TABLE drafts (a);
      INSERT INTO people VALUES (1, 'Ann');
      CREATE TABLE words_content AS SELECT 1 AS id;
      CREATE VIRTUAL TABLE words USING fts5(id, content = words_content)]]
    )
    local text = expect.exit(0, import "rails.db")
    assert.matches("does not have: drafts, schema_migrations, words\n.*imported 2 rows", text)
  end)

  cluster.it("writes parents first, and leaves out only what the user has named", function()
    sqlite(
      "shop.db",
      [[CREATE TABLE desks (id, owner, colour); CREATE TABLE people (id, boss); CREATE TABLE logs AS SELECT 1;
      CREATE VIRTUAL TABLE texts USING fts5(a); CREATE VIEW everyone AS SELECT * FROM people;
      INSERT INTO people SELECT value, min(value + 1, 20000) FROM generate_series(1, 20000);
      INSERT INTO desks VALUES (1, 20000, 'red'), (2, 'Ann', 'red')]]
    )
    says(1, "add --ignore-tables logs,texts.", import "shop.db")
    says(1, "add --ignore-columns desks.colour", import("shop.db", nil, "--ignore-tables=logs"))
    local flags = { "--ignore-tables=logs", "--ignore-columns=desks.colour" }
    says(1, "row 2 of desks: column owner: ", import("shop.db", nil, table.unpack(flags)))
    sqlite("shop.db", "DELETE FROM desks WHERE id = 2")
    says(0, "imported 20001 rows", import("shop.db", nil, table.unpack(flags)))
  end)

  cluster.it("adds a missing row whose parent comes in a later batch", function()
    local lines = {}
    for id = 1, 2500 do
      lines[id] = ('{"id":%d,"boss":2500}\n'):format(id)
    end
    says(0, "imported 2500 rows", people("a.jsonl", table.concat(lines), "--mode=missing"))
  end)

  cluster.it(
    "does not blame a row for its later parent when another row is rejected",
    function()
      local function staff(text, ...) return import("a.jsonl", text, "--table=staff", ...) end
      expect.exit(0, staff '{"id":9,"mail":"a"}')
      local rows = '{"id":1,"boss":3}\n{"id":2,"mail":"a"}\n{"id":3,"boss":4}\n{"id":4}\n'
      says(1, "lines 1 to 2: the row { id = 2 } of staff would be a duplicate", staff(rows))

      rows = rows .. '{"id":5,"boss":2}\n{"id":6,"boss":77}\n'
      local text = expect.exit(1, staff(rows, "--mode=missing"))
      assert.matches("\nskipped line 2: [^\n]*\nskipped line 5: [^\n]*\nskipped line 6: ", text)
      assert.matches("imported 3 of 6 rows", text)
    end
  )

  cluster.it("resumes a database exactly, and only while its rows have not moved", function()
    sqlite("big.db", "CREATE TABLE people AS SELECT value AS id FROM generate_series(1, 2500)")
    local stopped =
      "before row 2001 of people are imported, and no others. To continue, add --from 2001"
    says(1, stopped, interrupt("big.db", "people"))
    assert(
      os.execute(("cp %s %s"):format(shell.quote(path "big.db"), shell.quote(path "kept")))
    )
    sqlite("big.db", "DELETE FROM people WHERE id = 7")
    says(1, "the file has changed", people("big.db", nil, "--from=2001"))
    assert(os.rename(path "kept", path "big.db"))
    says(0, "imported 500 rows", people("big.db", nil, "--from=2001"))
    assert.same({ { n = 2500 } }, select_rows "SELECT count(*) AS n FROM people")
  end)

  cluster.it("names the columns with times, and rejects one that also has numbers", function()
    local time = '{"id":71,"seen":"2026-03-01 12:00Z"}\n'
    says(0, "since 1970: seen", people("times.jsonl", time, "--dry-run"))
    says(1, "this is a plain number", people("times.jsonl", time .. '{"id":72,"seen":5}'))
    sqlite("times.db", "CREATE TABLE people AS SELECT 71 id, '2026-03-01 12:00Z' seen")
    says(0, "since 1970: seen", import("times.db", nil, "--dry-run"))
    sqlite("times.db", "INSERT INTO people VALUES (72, 5)")
    says(1, "this is a plain number", import "times.db")
  end)

  cluster.it(
    "asks for CSV instead of a spreadsheet in XML",
    function() says(1, "save the sheet as CSV", people("a.fods", '<?xml version="1.0"?>\n')) end
  )
end)
