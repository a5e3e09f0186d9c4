-- Counts the instructions of a single node under callgrind, in apps with few and many SQL tables.
local callgrind = require "support.measure.callgrind"
local cluster = require "support.cluster"
local shell = require "support.shell"

if (os.getenv "SANITIZE" or "") ~= "" then
  return pending "the cost of many tables (valgrind cannot run a program with sanitizers)"
end

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local columns = { id = "integer", text = "string" }
for i = 1, %d do
  fsm.sql.tables["extra" .. i] = { columns = columns, key = { "id" } }
end
fsm.sql.tables.notes = { columns = columns, key = { "id" }, search = { "text" } }
fsm.sql.queries.count = "SELECT count(*) AS count FROM notes"
function fsm.commands.add(_, _, ctx)
  ctx.sql.insert("notes", { id = ctx.new_id(), text = "green tea" })
end
return fsm
]]
local ROWS = 20

-- Returns the instructions for one row. The SELECT makes the node write each row separately.
local function cost_of_a_row(extra_tables)
  local c <close> = callgrind.attach(cluster.new { nodes = 1 })
  c.app = c.folder .. "/app"
  shell.write_files(c.app, { ["fsm.lua"] = APP:format(extra_tables) })
  local client, count = c:client(callgrind.start(c)), 0
  local function add_rows()
    for _ = 1, ROWS do
      assert.equal(200, client:request("POST", "/v1/command/add", "{}").status)
      count = count + 1
      assert.matches('"count":' .. count .. "}", client:request("GET", "/v1/query/count").body)
    end
  end
  add_rows() -- This prepares the statements.
  local instructions = callgrind.count(c, add_rows)
  client:close()
  return instructions / ROWS
end

describe("an app with many SQL tables and a search index #deep", function()
  cluster.it("writes a row for about as many instructions as an app with one table", function()
    local few, many = cost_of_a_row(0), cost_of_a_row(90)
    assert(many < 1.3 * few, ("%.0f instructions instead of %.0f"):format(many, few))
  end)
end)
