-- Tab, suggestions for mistyped names, and previews, on one node.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local screens = require "support.clients.screen"
local shell = require "support.shell"

local FSM = [[
local fsm = { commands = {}, queries = {} }
fsm.sql = { tables = {
  plans = { key = { "name" }, columns = { name = "string", months = "integer" } },
  invoices = { key = { "id" }, columns = { id = "integer", cents = "integer" } },
} }
function fsm.init() return { seats = { [key(1, 10)] = "ann" } } end
function fsm.commands.book(state, args) state.seats[key(args.row, 1)] = "bob" end
return fsm]]

describe("the tools", function()
  local folder, c

  local function run(...)
    return cluster.moonclave(..., "--addr", c:address "n1", select(2, ...))
  end
  local function repl(text) return shell.moonclave { "repl", c:address "n1", "-e", text } end
  local function complaint(text) return (select(2, expect.exit(1, repl(text)))) end

  lazy_setup(function()
    folder = shell.folder()
    shell.write(folder.path .. "/fsm.lua", FSM)
    cluster.run(function() c = cluster.started { nodes = 1, app = folder.path } end)
  end)

  lazy_teardown(function()
    cluster.run(function() c:close() end)
    shell.remove(folder.path)
  end)

  cluster.it("suggest a near name for a table or a column in SQL", function()
    local backup = folder.path .. "/backup"
    expect.exit(0, run("backup", backup))
    for statement, ending in pairs {
      ["SELECT * FROM invoice"] = "invoice: did you mean invoices?",
      ["SELECT i.cnets FROM invoices i"] = "i.cnets: did you mean cents?",
      ['SELECT "cnets" FROM invoices'] = "did you mean cents?",
      ["SELECT month FROM invoices"] = "no such column: month",
      ["SELECT cents FROM (SELECT id FROM invoices)"] = "no such column: cents",
      ["SELECT * FROM things"] = "no such table: things",
    } do
      assert.equal(ending, complaint(statement):sub(-#ending - 1, -2))
    end
    for _, flag in ipairs { "--json", "--csv" } do
      assert.matches(
        "did you mean plans",
        expect.exit(1, run("sql", "SELECT * FROM plan", flag))
      )
      local _, text = cluster.moonclave("sql", "--backup", backup, "SELECT * FROM plan", flag)
      assert.matches("did you mean plans", text)
    end
    assert.matches("no table plnas: did you mean plans%?", complaint "\\d plnas")
    assert.matches("no table things: the app has invoices, plans", complaint "\\d things")
  end)

  it("suggest a near name for a table of the state, whose value stays nil", function()
    local note = "note: state.saets is nil: did you mean state.seats?\n"
    assert.same({ 0, "nil\n", note }, { repl "state.saets or state.saets" })
    assert.same({ 0, "nil\n", "" }, { repl "state.things" })
  end)

  cluster.it("print composite keys in a form that they accept", function()
    assert.same({ 0, '{ [key(1, 10)] = "ann" }\n', "" }, { repl "state.seats" })
    assert.same({ 0, "ann\n", "" }, { repl "state.seats[key(1, 10)]" })
    expect.exit(0, repl "book{ row = 2 }")
    local replay =
      { "inspect", "replay", "--addr", c:address "n1", "--key", "seats[key(2, 1)]" }
    assert.matches(" seats[key(2, 1)]: ", expect.exit(0, shell.moonclave(replay)), 1, true)
    table.insert(replay, "--json")
    assert.matches([["seats[\"a2!a1!\"]"]], expect.exit(0, shell.moonclave(replay)), 1, true)
  end)

  cluster.it("show the first and the last changes of a transaction", function()
    local code = [[for i = 1, %d do
      state.seats[key(9, i)] = i
      ctx.sql.put("invoices", { id = i, cents = i })
    end]]
    local function preview(count, ...)
      return (expect.exit(0, run("exec", "-e", code:format(count), "--dry-run", ...)))
    end
    local text = preview(100)
    assert.matches("invoices%[10%][^\n]*\n +%.%.%. 85 more\n +%+ invoices%[96%]", text)
    assert.matches("%(9, 10%)%]  10\n +%.%.%. 85 more\n.*seats%[key%(9, 100%)%]  100\n$", text)
    text = preview(12)
    assert.equal(24, select(2, text:gsub(" %+ ", "")))
    assert.not_matches("%.%.%.", text)
    assert.matches("%]  10\n +%.%.%. and more\n$", preview(10001))
    assert.equal(10, #json.decode(preview(100, "--json")).keys.first)
  end)

  cluster.it(
    "complete topics, files and settings in a terminal, also without a node",
    function()
      shell.write(folder.path .. "/my backup", "")
      local screen <close> = screens.open(
        { "env", "-C", folder.path, cluster.program, "repl", c:address "n1" },
        { environment = { MOONCLAVE_REPL_HISTORY = "" } }
      )
      local function tab(typed, completed)
        screen:type(typed)
        screen:keys "Tab"
        screen:expect("> " .. completed:gsub("%p", "%%%0") .. "$")
        screen:keys "C-u"
      end
      screen:expect "#%d+>$"
      tab("? boo", "? book")
      c:kill "n1"
      screen:expect "respond[s]?>$"
      tab('help "tutori', 'help "tutorial"')
      tab("\\help ctx.aft", "\\help ctx.after")
      tab("? http/json-e", "? http/json-encoding")
      tab('restore "my', 'restore "my backup"')
      tab("config{ command_st", "config{ command_steps_max =")
      tab("\\use n", "\\use n1")
    end
  )
end)
