-- The REPL as an operator's console for an app with SQL tables, in scripts and in a terminal.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.app" {}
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
end)
