-- A reference with on_delete keeps acting while its column or table is dormant.
local cluster = require "support.cluster"
local expect = require "support.expect"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"

local APP = [[
local function new_table() return { key = { "id" }, columns = { id = "integer" } } end
local tables = { users = new_table(), orders = new_table() }
%s
return { commands = {}, sql = { tables = tables } }]]
local REFERENCES = [[
local user = { type = "integer?", references = "users", on_delete = "cascade" }
tables.cards = new_table()
tables.cards.columns.user, tables.orders.columns.user = user, user]]
local ADD_ROWS = [[for id = 1, 2 do
  ctx.sql.put("users", { id = id })
  ctx.sql.put("cards", { id = id, user = id })
  ctx.sql.put("orders", { id = id, user = id })
end]]
local COUNT = "SELECT (SELECT count(*) FROM cards) || ' and ' || count(user) AS n FROM orders"
local WARNING = "was not enforced while it was dormant"

local function run(service, ...) return (expect.exit(0, service:run(cluster.program, ...))) end

local function write_app(service, text)
  service.cluster.app = service.cluster.folder .. "/fsm.lua"
  shell.write(service.cluster.app, APP:format(text))
  return service.cluster.app
end

local function deploy(service, text, flag)
  return run(service, "deploy", write_app(service, text), "--yes", flag)
end

local function start_dormant()
  local service = services.new(cluster.program, { nodes = 1 })
  write_app(service, REFERENCES)
  service.cluster:start()
  run(service, "exec", "--yes", "-e", ADD_ROWS)
  deploy(service, "", "--keep-data")
  return service
end

describe("a dormant cascade #extra", function()
  cluster.it("deletes the children of a deleted parent, also after a restore", function()
    local service <close> = start_dormant()
    local backup = service.cluster.folder .. "/backup"
    local function delete_parent_and_return()
      run(service, "exec", "--yes", "-e", 'ctx.sql.delete("users", { id = 1 })')
      assert.not_matches(WARNING, deploy(service, REFERENCES))
      assert.matches("1 and 1", run(service, "sql", COUNT))
    end
    run(service, "backup", backup)
    delete_parent_and_return()
    run(service, "restore", backup, "--yes")
    delete_parent_and_return()
  end)

  cluster.it("is named by an import that would replace its parents", function()
    local service <close> = start_dormant()
    local file = service.cluster.folder .. "/export"
    local function plan(mode, ...)
      return run(service, "import", file, "--dry-run", "--mode", mode, ...)
    end
    run(service, "export", file)
    assert.not_matches("dormant %-%-drop", plan "missing")
    -- Replacing `orders` deletes the values of its dormant column.
    assert.not_matches("dormant %-%-drop orders", plan "replace")
    shell.write(file, '{"table":"users","rows":[]}\n{"table":"users","row":{"id":1}}\n')
    assert.matches("dormant %-%-drop cards`.*dormant %-%-drop orders%.user`", plan "replace")
    local refusal = expect.exit(1, service:run(cluster.program, "import", file, "--yes"))
    assert.matches("dormant %-%-drop cards`", refusal)
    run(service, "dormant", "--drop", "cards", "orders.user", "--yes")
    assert.not_matches("dormant", plan "replace")
  end)

  cluster.it("returns with a warning if its parents could expire meanwhile", function()
    local service <close> = start_dormant()
    local output = deploy(service, "tables.users.keep_ms = 1000", "--shorten-retention")
    assert.matches("rollback  possible, but the dropped data would not return", output)
    assert.matches(WARNING, deploy(service, REFERENCES))
  end)
end)
