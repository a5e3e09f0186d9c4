-- The REPL as an operator's console for an app with SQL tables, in scripts and in a terminal.
local cluster = require "support.cluster"
local expect = require "support.expect"
local screens = require "support.clients.screen"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" {}
fsm.sql = { tables = {
  plans = { key = { "name" }, columns = { name = "string", monthly = "boolean" } },
  invoices = {
    key = { "id" },
    columns = {
      id = "integer", month = "string", cents = { type = "integer", default = 5 },
      plan = { type = "string?", references = "plans" },
    },
    indexes = { by_month = { "month", unique = true } },
  },
} }
fsm.sql.queries = { report = [=[
  WITH t AS (SELECT cents, month FROM invoices)
  SELECT t.month, max(1, count(*)) AS invoices, sum(cents), 0 "a b" FROM t GROUP BY month]=] }
function fsm.commands.fill(_, _, ctx)
  for id = 1, 2 do ctx.sql.put("invoices", { id = id, month = "m" .. id }) end
end
function fsm.queries.explain(_, args) return args.what end
function fsm.health()
  return { { code = "late", message = "it is late" }, { code = "odd", message = "it is odd" } }
end
return fsm]]

describe("the REPL", function()
  local folder, c

  local function run(...) return shell.moonclave { "repl", c:address "n1", ... } end
  local function printed(...) return (expect.exit(0, run(...))) end
  local function complaint(...) return (select(2, expect.exit(1, run(...)))) end

  local function open(environment)
    environment.MOONCLAVE_REPL_HISTORY = ""
    local screen = screens.open(
      { cluster.program, "repl", c:address "n1" },
      { environment = environment }
    )
    screen:expect "#%d+>$"
    return screen
  end

  lazy_setup(function()
    folder = shell.folder()
    shell.write(folder.path .. "/fsm.lua", FSM)
    cluster.run(function() c = cluster.started { nodes = 1, app = folder.path } end)
    printed("-e", "fill{}")
  end)

  lazy_teardown(function()
    cluster.run(function() c:close() end)
    shell.remove(folder.path)
  end)

  it("prints nothing for a command without a result, except in JSON", function()
    assert.equal("", printed("-e", "fill{}"))
    assert.equal("nil\n", printed("-e", "fill{}", "-e", "explain{}"))
    assert.equal("null\n", printed("--json", "-e", "fill{}"))
  end)

  it("compiles a command of the program only when it is called", function()
    local loaded = 'package.loaded["moonclave.cli.command.%s"] ~= nil'
    local checks = { "-e", loaded:format "deploy", "-e", loaded:format "member" }
    assert.equal("false\nfalse\n", printed(table.unpack(checks)))
    assert.matches("n1", printed("-e", "shell.member.list()"))
  end)

  it("prints a summary of the status, and keeps the whole value", function()
    assert.matches("^cluster %S+ leader n1 .*\nid  address", printed("-e", "status()"))
    assert.matches('"applied_index":', printed("--json", "-e", "status()"))
  end)

  cluster.it("shows the remedy of each health problem", function()
    cluster.eventually("both problems are listed", function()
      local text = printed("-e", "health()")
      return text:find "%[fix_app%][^\n]*late\n.*%[fix_app%][^\n]*odd\nremedy: %S+ .+ See", text
    end)
  end)

  it("runs SQL, and shows the columns in the order of the SELECT", function()
    local statement = "SELECT month, id, cents FROM invoices WHERE id = 1"
    local rows = "month  id  cents\nm1      1      5\n"
    assert.equal(rows, printed("-e", statement))
    assert.equal(
      rows .. "1 row\n",
      (expect.exit(0, shell.moonclave { "sql", statement, "--addr", c:address "n1" }))
    )
    assert.equal(
      "-[ row 1 ]-\nmonth  m1\nid     1\ncents  5\n",
      printed("-e", "\\x", "-e", statement)
    )
    assert.equal("a\n;\n0 rows\n", printed("-e", "select ';' a; select 1 where 0; -- two"))
    assert.equal(
      '[{"n":1}]\n',
      printed("--json", "-e", "with t as (select 1 n) select * from t;")
    )
    assert.matches("SEARCH invoices", printed("-e", "explain query plan " .. statement))
    assert.matches("no such column: nope", complaint("-e", "SELECT nope FROM invoices"))
  end)

  it(
    "still runs Lua that begins with a keyword of SQL",
    function()
      assert.equal(
        "1\n2\n3\n",
        printed(
          "-e",
          "select ('#', 5)",
          "-e",
          "explain{ what = 2 }",
          "-e",
          "with = 2",
          "-e",
          "with + 1"
        )
      )
    end
  )

  it("shows the transaction to write instead of UPDATE, INSERT and DELETE", function()
    for statement, call in pairs {
      ["UPDATE invoices SET cents = 1 WHERE month = 'm1';"] = 'update("invoices", { id = ... }, { cents = ... })',
      ["insert into plans values (1, 'a')"] = 'insert("plans", { monthly = ..., name = ... })',
      ["DELETE FROM plans"] = 'delete("plans", { name = ... })',
    } do
      assert.matches(
        "transaction\n  ctx.sql." .. call .. "\nend",
        complaint("-e", statement),
        1,
        true
      )
    end
  end)

  it("shows the columns of a declared SELECT in the order of its statement", function()
    local text = printed("-e", "report{}")
    assert.matches("^month  invoices  sum%(cents%)  a b\nm1 ", text)
  end)

  it("applies a transaction only if it is confirmed and has no error", function()
    local block = "transaction\n  state.n = 1\nend"
    assert.matches("add %-y to confirm", complaint("-e", block))
    assert.matches(":3: no", complaint("-y", "-e", "transaction\nstate.n = 2\nerror 'no'\nend"))
    assert.equal("1\n", printed("-e", "exec('state.n = 3', { dry_run = true }).total_keys"))
    assert.equal("nil\n", printed("-e", "state.n"))
    assert.matches("^keys +1 added\n.*\napplied at index", printed("-y", "-e", block))
    local code = "exec('state.n = state.n + 1 return state.n').result"
    assert.equal("2\n2\n", printed("-y", "--json", "-e", code, "-e", "state.n"))
  end)

  it("lists and describes tables", function()
    assert.matches("\ninvoices +id .*\nplans +name ", printed("-e", "\\dt"))
    assert.not_matches("invoices", printed("-e", "\\dt pl*"))
    assert.matches(
      "\ncents +integer +no +5\n.*\nkey: %(id%)\n.*by_month: unique %(month%)",
      printed("-e", "\\d invoices")
    )
    assert.matches("invoices.plan %-> plans", printed("-e", "\\d+ plans;"))
    assert.matches("no table plan: did you mean plans", complaint("-e", "\\d plan"))
    assert.matches("\\dt ", printed("-e", "\\?"))
  end)

  cluster.it("completes tables, and the columns of the tables in a statement", function()
    local screen <close> = open {}
    screen:type "SELECT ce\t FROM i\t i\nWHERE mo\t = 'm2' AND i.p\t IS NULL;\n"
    screen:expect(
      "cents FROM invoices i\n>> WHERE month = 'm2' AND i.plan IS NULL;\ncents\n +5\n1 row\n"
    )
  end)

  cluster.it(
    "runs or discards an unfinished statement as psql does, and explains BEGIN",
    function()
      local screen <close> = open {}
      screen:type "SELECT nothing\n"
      screen:expect "End the statement with ;"
      screen:type "\\r\n"
      screen:expect "\\r\n[^\n]*>$"
      screen:type "SELECT 6 * 7 AS n\n\\g\n"
      screen:expect "\n42\n1 row\n.*>$"
      assert.matches("transaction ... end", complaint("-e", "BEGIN;"), 1, true)
    end
  )

  cluster.it("opens the unfinished or the last input in the editor", function()
    local screen <close> = open { EDITOR = "sed -i s/1/11/" }
    screen:type "SELECT 1 AS n\n\\e\n"
    screen:expect "> SELECT 11 AS n$"
    screen:type ";\n"
    screen:expect "\n11\n1 row\n.*>$"
    screen:type "\\e\n"
    screen:expect "> SELECT 111 AS n;$"
  end)

  cluster.it(
    "sends only long results to the pager, which need not read them to the end",
    function()
      local screen <close> = open { PAGER = "sed 's/^/paged /;q'" }
      screen:type "t = {} for i = 1, 3000 do t[i] = { a = ('x'):rep(50) } end return t\n"
      screen:expect "\npaged a\n.*>$"
      screen:type "6 * 7\n"
      screen:expect "\n42 "
    end
  )
end)
