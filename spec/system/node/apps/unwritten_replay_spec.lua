-- `inspect replay` on a data folder whose log has entries that its SQL tables have not reached.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local APP = [[
local fsm = { commands = {}, queries = {} }
fsm.sql = { tables = { t = { columns = { id = "integer", text = "string" }, key = { "id" } } } }
function fsm.queries.get(_, _, ctx) return (ctx.sql.get("t", { id = 1 }) or { text = "row " }).text end
function fsm.commands.add(_, _, ctx)
  ctx.sql.put("t", { id = 1, text = fsm.queries.get(_, _, ctx) .. "x" })
  return ctx.index
end
return fsm]]

describe("a replay beyond the position of a data folder's tables", function()
  local c, data, recorded, unwritten

  local function run(...) return (expect.exit(0, cluster.moonclave(...))) end
  local function add() return tonumber(c:http("n1", "POST", "/v1/command/add", "{}").body) end
  local function replay(code, from, ...)
    return (
      expect.exit(code, cluster.moonclave("inspect", "replay", data, "--from=" .. from, ...))
    )
  end

  lazy_setup(function()
    cluster.run(function()
      c = cluster.new { nodes = 1 }
      c.app, data = c.folder .. "/fsm.lua", c.nodes.n1.data
      cluster.write_file(c.app, APP)
      c:start()
      add()
      run("snapshot", "--addr", c:address "n1")
      recorded = add()
      run("sql", "SELECT * FROM t", "--addr", c:address "n1") -- The WAL now has this entry.
      c:kill "n1"
      shell.must("cp '%s'/tables.db* '%s'", data, c.folder)
      c:start()
      unwritten = add()
      add()
      c:kill "n1"
    end)
  end)
  before_each(function() shell.must("cp '%s'/tables.db* '%s'", c.folder, data) end)
  lazy_teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("reads their rows, and does not change them", function()
    local function sums() return shell.must("sha256sum '%s'/tables*", data) end
    local before = sums()
    assert.matches('"row xx".*"row xxx".*"row xxxx"', replay(0, recorded))
    assert.equal(before, sums())
  end)

  cluster.it(
    "gives them to another app only if that begins at their position or later",
    function()
      local app = c.folder .. "/next.lua"
      cluster.write_file(app, (APP:gsub('"x"', '"y"')))
      assert.matches('"row xxyy"', replay(0, unwritten, "--app", app))
      assert.matches("app reads rows", replay(1, recorded, "--app", app))
    end
  )

  cluster.it("does not use tables that another program has changed", function()
    shell.must([[sqlite3 -init /dev/null '%s/tables.db' "UPDATE t SET text = 'wrong'"]], data)
    assert.matches("tables.db.* is damaged", replay(70, unwritten))
  end)
end)
