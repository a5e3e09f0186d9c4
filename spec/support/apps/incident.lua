-- An app with twenty routes, and a version of it in which one route fails for a part of its
-- callers. The dashboard's spec and the README's screenshot use it. For use within cluster.run.
local cluster = require "support.cluster"
local shell = require "support.shell"

local M = {}

local FSM = [[
local fsm = { version = 1, commands = {}, queries = {} }
fsm.sql = { tables = {
  orders = { columns = { id = "integer", note = "string" }, key = { "id" } },
  customers = { columns = { name = "string" }, key = { "name" }, search = { "name" } },
} }
function fsm.init() return { carts = {} } end
function fsm.commands.fill(_, _, ctx)
  for id = 1, 1000 do
    ctx.sql.put("orders", { id = id, note = ("x"):rep(1900) })
    ctx.sql.put("customers", { name = "customer " .. id })
  end
end
function fsm.commands.save(state, args) state.carts[args.id] = { coupon = "none" } end
function fsm.queries.find(state, args) return state.carts[args.id] or false end
return fsm]]

local NOUNS = "carts coupons customers invoices orders payments prices products refunds reviews"
local API = [[
local cluster = require "moonclave.cluster"
local api = { routes = {} }
local function show(request) return 200, { found = cluster.query("find", request.params) } end
local function save(request) return 200, { saved = cluster.command("save", request.params) } end
for noun in ("NOUNS"):gmatch "%a+" do
  api.routes["GET /" .. noun .. "/:id"], api.routes["PUT /" .. noun .. "/:id"] = show, save
end
]]
local BUG = [[
api.routes["GET /refunds/:id"] = function(request)
  local customer = tonumber(request.params.id) % 3 > 0 and { currency = "EUR" } or nil
  return 200, { currency = customer.currency }
end
]]

-- Writes the two versions to `folder`/good and `folder`/bad. The bug is at api.lua:10.
function M.write_apps(folder)
  for name, extra in pairs { good = "", bad = BUG } do
    local app = folder .. "/" .. name
    shell.must("mkdir '%s'", app)
    cluster.write_file(app .. "/fsm.lua", FSM)
    cluster.write_file(app .. "/api.lua", API:gsub("NOUNS", NOUNS) .. extra .. "return api")
  end
end

-- Calls all routes on one node of the cluster `c`, as the customer with the number `id`.
function M.call_routes(c, node, id)
  for noun in NOUNS:gmatch "%a+" do
    c:http(node, "GET", ("/%s/%d"):format(noun, id))
    c:http(node, "PUT", ("/%s/%d"):format(noun, id), "{}")
  end
end

-- Runs a subcommand such as `deploy`, and raises an error if it fails.
function M.operate(c, subcommand, ...)
  local code, out, err = cluster.moonclave(subcommand, "--yes", "--addr", c:address "n1", ...)
  assert(code == 0, out .. (err or ""))
end

return M
