-- `sql --csv`, `export FILE.csv` and the REPL write CSV, and `sql` reads statements from files.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
fsm.sql.tables.notes = { key = { "n" }, search = { "text" }, columns = {
  n = "integer", text = "string?", hash = "bytes?", done = "boolean?", score = "number?",
  tags = types.optional(types.list "any") } }
fsm.sql.tables.staff = { key = { "id" }, columns = {
  id = "integer", boss = { type = "integer?", references = "staff" }, badge = "bytes?" } }
fsm.sql.tables.unused = { key = { "id" }, columns = { id = "integer" } }
function fsm.init() return { items = { a = 1 } } end
function fsm.commands.fill(_, _, ctx)
  ctx.sql.put("notes", { n = -1, text = "=1+1", hash = "abc", done = true, score = 2, tags = {} })
  ctx.sql.put("notes", { n = 2, text = "", hash = "", tags = { "a;=1", 0.5 } })
  ctx.sql.put("notes", { n = 3, text = 'red\27[31m, "x"' })
  ctx.sql.put("staff", { id = 2, badge = "x" })
  ctx.sql.put("staff", { id = 1, boss = 2 })
end
return fsm]]

local MARK = "\u{feff}"
local NOTES = [==[
n,done,hash,score,tags,text
-1,true,\x616263,2.0,"[]",'=1+1
2,,\x,,"[""a\u003b=1"",0.5]",""
]==] .. '3,,,,,"red\27[31m, ""x"""\n'
local SELECT_NOTES = "SELECT n, done, hash, score, tags, text FROM notes ORDER BY n"
-- This has one row more than a node returns.
local MANY =
  "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i <= 100000) "

local folder, c

local function path(name) return folder.path .. "/" .. name end

local function online(command, ...)
  return shell.moonclave { command, "--addr=" .. c:address "n1", ... }
end

local function offline(command, ...)
  return shell.moonclave { command, "--backup=" .. path "backup", ... }
end

local function complaint(code, ...)
  expect.exit(code, ...)
  return (select(3, ...))
end

local function in_shell(script)
  local program = ("%s sql --addr=%s"):format(shell.quote(shell.program), c:address "n1")
  local text = script:gsub("SQL", function() return program end)
  return shell.run_apart(("cd %s && %s"):format(shell.quote(folder.path), text))
end

describe("a cluster with SQL tables", function()
  lazy_setup(function()
    folder = shell.folder()
    shell.write(path "app.lua", APP)
    cluster.run(function() c = cluster.started { nodes = 1, app = path "app.lua" } end)
    expect.exit(0, online("repl", "-e", "fill{}"))
    expect.exit(0, online("backup", path "backup"))
  end)
  lazy_teardown(function()
    local _ <close> = folder
    cluster.run(function() c:close() end)
  end)

  it("gives the same CSV to every command, and each counts the apostrophes", function()
    for _, result in ipairs {
      { online("sql", "--csv", SELECT_NOTES) },
      { offline("sql", "--csv", SELECT_NOTES) },
      { online("export", "--format=csv", "--table=notes") },
      { offline("export", "--format=csv", "--table=notes") },
    } do
      assert.same({ 0, MARK .. NOTES }, { result[1], result[2] })
      assert.matches("1 cell got an apostrophe", result[3])
    end
    assert.equal(NOTES, select(2, online("repl", "-e", "\\format csv", "-e", SELECT_NOTES)))
    local statement = ("csv %q"):format(SELECT_NOTES)
    expect.exit(
      0,
      online("repl", "-e", "\\o " .. path "o.csv", "-e", statement, "-e", statement)
    )
    assert.equal(MARK .. NOTES .. NOTES, shell.read(path "o.csv"))
    local to_file = ("csv(%q, {}, { file = %q })"):format(SELECT_NOTES, path "repl.csv")
    expect.exit(0, online("repl", "-e", to_file))
    assert.equal(MARK .. NOTES, shell.read(path "repl.csv"))
    assert.matches("exists already", complaint(1, online("repl", "-e", to_file)))

    local exact =
      { online("sql", "--csv", "--verbatim", "SELECT text FROM notes WHERE n < ?", "0") }
    assert.same({ 0, "text\n=1+1\n", "" }, exact)
    assert.same({ 0, MARK .. "id\n", "" }, { online("sql", "--csv", "SELECT * FROM unused") })
  end)

  it("writes more rows than a reply holds, with values, bytes and a search", function()
    local statement = MANY
      .. "SELECT i, hash FROM s, notes WHERE n = ? AND EXISTS (SELECT 1 FROM notes_search('red'))"
    local lines = { MARK .. "i,hash" }
    for i = 1, 100001 do
      lines[i + 1] = i .. ",\\x616263"
    end
    local printed = expect.exit(0, online("sql", "--csv", statement, "--", "-1"))
    assert.is_true(printed == table.concat(lines, "\n") .. "\n")
  end)

  it("writes each row once if a collation makes the statement run again", function()
    local statement = MANY .. "SELECT i FROM s WHERE 'a ' = 'a' COLLATE RTRIM LIMIT 40000"
    assert.equal(40001, #shell.lines(expect.exit(0, offline("sql", "--csv", statement))))
  end)

  it("fails if a statement or stdout fails halfway", function()
    local statement = MANY .. "SELECT json(iif(i < 40000, i, 'x')) FROM s"
    local text = complaint(1, offline("sql", "--csv", statement))
    assert.matches("malformed JSON. The CSV output is incomplete", text)
    text =
      complaint(74, in_shell(("SQL --csv %q >/dev/full"):format(MANY .. "SELECT i FROM s")))
    assert.matches("stdout cannot be written", text)
  end)

  it("is silent if the reader of its pipe has left", function()
    local script = ("SQL --csv %q | head -1"):format(MANY .. "SELECT i FROM s")
    assert.same({ 0, MARK .. "i\n", "" }, { in_shell(script) })
  end)

  it("says what to type instead of a likely mistake", function()
    assert.matches("sql < report.sql", complaint(2, online("sql", "report.sql")))
    assert.matches("sql %-%-csv", complaint(1, online("sql", MANY .. "SELECT i FROM s")))
    local misplaced = ('csv("SELECT 1", { file = %q })'):format(path "r.csv")
    assert.matches("options follow the values", complaint(1, online("repl", "-e", misplaced)))
  end)

  it("exports a table that refers to itself with parents first", function()
    expect.exit(0, online("export", path "STAFF.TSV", "--table=staff"))
    assert.equal(
      MARK .. 'id\tbadge\tboss\n2\t"\\x78"\t\n1\t\t2\n',
      shell.read(path "STAFF.TSV")
    )
  end)

  it("replaces only a CSV file with the same header, and not by an empty table", function()
    for _, earlier in ipairs { "", NOTES .. "9,,,,,\n", MARK .. NOTES, '{"export":{}}\n' } do
      shell.write(path "t.csv", earlier)
      expect.exit(0, online("export", path "t.csv", "--table=notes"))
      assert.equal(MARK .. NOTES, shell.read(path "t.csv"))
    end
    for name, text in pairs { notes = "n,text\n1,a\n", unused = "id\n1\n" } do
      shell.write(path "t.csv", text)
      assert.matches(
        "remove the file",
        complaint(2, online("export", path "t.csv", "--table", name))
      )
      assert.equal(text, shell.read(path "t.csv"))
    end
  end)

  it("writes no file that is not what its name says", function()
    for _, case in ipairs {
      { 2, "no .xlsx files", "no.XLSX", "--table=notes" },
      { 2, "does not compress", "no.csv.gz", "--table=notes" },
      { 2, "add --table NAME", "no.csv" },
      { 1, "items is not an SQL table", "no.csv", "--table=items" },
      { 2, "--verbatim is for CSV", "no.jsonl", "--verbatim" },
    } do
      local text = complaint(case[1], online("export", path(case[3]), case[4]))
      assert.matches(case[2], text, 1, true)
      assert.is_nil((io.open(path(case[3]))))
    end
  end)

  it("runs a saved report however it is passed", function()
    local report =
      "-- a=b; it's\r\nSELECT 42 AS n; /* ; */\r\nSELECT ';' AS [s;];\r\n-- end\r\n"
    for _, mark in ipairs { "", "\u{FEFF}" } do
      shell.write(path "report", mark .. report)
      for _, script in ipairs {
        "SQL --json <report",
        "SQL --json - <report",
        'SQL --json "$(cat report)"',
      } do
        assert.same({ 0, '[{"n":42}]\n[{"s;":";"}]\n', "" }, { in_shell(script) })
      end
    end
    assert.same({ 0, MARK .. "n\n1\n", "" }, { in_shell "echo 'SELECT 1 n;' | SQL --csv" })
    assert.matches("one statement at a time", complaint(2, in_shell "SQL --csv <report"))
    assert.matches(
      "save the file as UTF%-8",
      complaint(2, in_shell "printf '\\377\\376' | SQL -")
    )
  end)

  it("lists the tables if stdin is empty, and waits for a statement that is late", function()
    assert.matches("notes", expect.exit(0, in_shell "SQL </dev/null"))
    local late =
      "mkfifo note && ( { head -1 note >&2; echo 'SELECT 1 n'; } | SQL --json 2>note )"
    local code, printed, note = in_shell(late)
    assert.same({ 0, '[{"n":1}]\n' }, { code, printed })
    assert.matches("waiting for a statement on stdin", note)
  end)

  it("writes an empty table so that an import accepts it", function()
    expect.exit(0, online("export", path "empty.csv", "--table=unused"))
    local printed =
      expect.exit(0, online("import", path "empty.csv", "--table=unused", "--yes"))
    assert.matches("has a header, but no rows", printed)
  end)

  it("leaves no copy of the tables behind if the terminal hangs up", function()
    local script = "mkdir tmp && mkfifo rows || exit; TMPDIR=tmp SQL --csv %q >rows & exec <rows; "
      .. "read header; kill -HUP $!; cat >/dev/null; wait; rmdir tmp"
    expect.exit(0, in_shell(script:format(MANY .. "SELECT i FROM s")))
  end)
end)
