-- Deploys and rolls back a correct app in turn on one node, while clients write. Version 2 converts
-- prices to cents, in the state and in an SQL table, and keeps their sum in the state. A round trip
-- therefore differs if it sees rows that are newer than its state. on_deploy writes a row.
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"

local M = {}

local CLIENTS, PAUSE_MS, ITEMS = 2, 5, 50

local APP = [[
local fsm = require "moonclave.fsm" { version = $version }
local UNIT = $version == 1 and 1 or 100
fsm.sql = { tables = {
  items = { columns = { id = "integer", price = "integer" }, key = { "id" } },
  deploys = { columns = { id = "integer" }, key = { "id" } },
} }
function fsm.init() return { prices = moonclave.object {}, deploys = 0, sum = 0 } end
function fsm.on_deploy(state, ctx)
  state.deploys = state.deploys + 1
  ctx.sql.insert("deploys", { id = state.deploys })
end
function fsm.commands.raise(state, args, ctx)
  local row = ctx.sql.get("items", { id = args.id }) or { price = 0 }
  ctx.sql.put("items", { id = args.id, price = row.price + UNIT })
  state.prices[args.id], state.sum = row.price + UNIT, state.sum + UNIT
end
function fsm.queries.sum(state) return state.sum // UNIT end
local function convert(state, ctx, times, by)
  state.sum = 0
  for row in ctx.sql.range("items", "all") do
    row.price = row.price * times // by
    ctx.sql.put("items", row)
    state.prices[row.id], state.sum = row.price, state.sum + row.price
  end
  return state
end
if $version == 2 then
  function fsm.migrate(state, _, ctx) return convert(state, ctx, 100, 1) end
  fsm.rollback = { [2] = function(state, ctx) return convert(state, ctx, 1, 100) end }
end
return fsm]]

local function write(client, going, found)
  while going() do
    local body = json.encode { id = math.random(ITEMS) }
    local answer = assert(client:request("POST", "/v1/command/raise", body))
    assert(answer.status == 200, answer.body)
    found.writes = found.writes + 1
    cluster.sleep(PAUSE_MS)
  end
end

-- A refused step is repeated without the dry run, so that the next step begins with its version.
local function step(c, found, ...)
  local words = { "--yes", "--json", "--addr=" .. c:address "n1" }
  words = table.move(words, 1, #words, select("#", ...) + 1, { ... })
  local code, text = cluster.execute(cluster.program, words)
  if code ~= 0 then
    table.insert(found.refused, text)
    table.insert(words, "--skip-dry-run")
    table.insert(words, "--force")
    code, text = cluster.execute(cluster.program, words)
    assert(code == 0, text)
  end
  table.insert(found.inexact, json.decode(text).round_trip_changes)
end

-- Makes `count` deploys and rollbacks, and checks that no write is lost or converted twice. Returns
-- { writes, refused, inexact }. The two lists have the output of each refused command, and the
-- differences that each round trip has reported. Call it within cluster.run.
function M.run(count)
  local folder <close> = shell.folder()
  local first, second = folder.path .. "/1.lua", folder.path .. "/2.lua"
  cluster.write_file(first, (APP:gsub("%$version", 1)))
  cluster.write_file(second, (APP:gsub("%$version", 2)))
  local c <close> = cluster.started { nodes = 1, app = first }
  local found = { writes = 0, refused = {}, inexact = {} }
  cluster.with_clients(
    CLIENTS,
    function(_, going) write(c:client "n1", going, found) end,
    function()
      for i = 1, count do
        if i % 2 == 1 then
          step(c, found, "deploy", second)
        else
          step(c, found, "rollback")
        end
      end
    end
  )
  local sum = json.decode(c:http("n1", "GET", "/v1/query/sum").body)
  assert(sum == found.writes, ("%d writes add up to %d"):format(found.writes, sum))
  return found
end

return M
