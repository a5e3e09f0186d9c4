-- A warehouse. All data is in SQL tables, whose indexes and references keep the rules.
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows", { selects = { "packing_list" } })
local types = require "moonclave.types"

local SKU = { type = "string", references = "products" }
fsm.sql.tables.customers = {
  columns = { id = "integer", email = "string" },
  key = { "id" },
  indexes = { by_email = { "email", unique = true, ignore_case = true } },
}
fsm.sql.tables.products = {
  columns = { sku = "string", name = "string" },
  key = { "sku" },
  search = { "name", ignore_accents = true },
}
fsm.sql.tables.stock = { -- `count` is the number of items that no order has reserved.
  columns = { sku = SKU, location = "string", count = "integer" },
  key = { "sku", "location" },
  indexes = { by_location = { "location" } },
}
fsm.sql.tables.orders = {
  columns = {
    id = "integer",
    customer = { type = "integer", references = "customers" },
    ref = "string",
    status = "string", -- "new", "picked" or "shipped"
    due = "integer",
  },
  key = { "id" },
  indexes = {
    by_ref = { "customer", "ref", unique = true },
    to_pick = { "due", where = { status = { "new" } } },
  },
}
fsm.sql.tables.lines = {
  columns = {
    order_id = { type = "integer", references = "orders", on_delete = "cascade" },
    sku = SKU,
    location = "string",
    count = "integer",
  },
  key = { "order_id", "sku", "location" },
}
fsm.sql.queries.shelf = "SELECT sku, count FROM stock WHERE location = :location ORDER BY sku"
fsm.sql.queries.packing_list = [[SELECT location, sku, name, count
  FROM lines JOIN products USING (sku) WHERE order_id = :id ORDER BY location, sku]]
fsm.sql.queries.search = [[SELECT p.sku, p.name FROM products_search(prefixes(:text)) AS hit
  JOIN products p USING (sku) ORDER BY hit.rank, p.sku LIMIT 20]]

local TEXT = { type = "string", min = 1, max = 100 }
local COUNT = { type = "integer", min = 1, max = 1000000 }
local ITEMS = types.list({ sku = TEXT, count = COUNT }, { min = 1, max = 50 })
local REF = { email = TEXT, ref = TEXT }
local STATUS = { type = "string", one_of = { "new", "picked", "shipped" } }
local ORDER =
  { id = "integer", customer = "integer", ref = TEXT, status = STATUS, due = "integer" }

-- `moonclave types` turns the arguments and results into types for clients.
fsm.declare = {
  register = { arguments = { email = TEXT } },
  describe = { arguments = { sku = TEXT, name = TEXT } },
  receive = { arguments = { sku = TEXT, location = TEXT, count = COUNT } },
  place = {
    arguments = { email = TEXT, ref = TEXT, items = ITEMS, due = "integer?" },
    result = ORDER,
  },
  cancel = { arguments = REF },
  pick = { arguments = {}, result = types.optional(ORDER) },
  shipped = { access = "internal" },
  order = { arguments = REF, result = ORDER },
  shelf = {
    arguments = { location = TEXT },
    result = types.list { sku = TEXT, count = "integer" },
  },
  packing_list = {
    arguments = { id = "integer" },
    result = types.list { location = TEXT, sku = TEXT, name = TEXT, count = COUNT },
  },
  search = { arguments = { text = TEXT }, result = types.list { sku = TEXT, name = TEXT } },
}

local function customer_of(args, ctx)
  return ctx.sql.get("customers.by_email", { email = args.email })
    or error { code = "not_found", message = "no such customer" }
end

local function order_of(args, ctx)
  return ctx.sql.get("orders.by_ref", { customer = customer_of(args, ctx).id, ref = args.ref })
    or error { code = "not_found", message = "no such order" }
end

local function add_stock(item, change, ctx)
  local row = { sku = item.sku, location = item.location }
  row.count = (ctx.sql.get("stock", row) or { count = 0 }).count + change
  ctx.sql.put("stock", row)
end

-- Takes an item from as many locations as it needs. A rejection undoes the whole order.
local function reserve(order, item, ctx)
  local missing = item.count
  for line in ctx.sql.range("stock", { sku = item.sku }) do
    line.order_id, line.count = order.id, math.min(line.count, missing)
    if line.count > 0 then
      ctx.sql.insert("lines", line)
      add_stock(line, -line.count, ctx)
      missing = missing - line.count
    end
    if missing == 0 then return end
  end
  error { code = "sold_out", message = "not enough of " .. item.sku }
end

function fsm.commands.register(_, args, ctx)
  ctx.sql.insert("customers", { id = ctx.new_id(), email = args.email })
end

function fsm.commands.describe(_, product, ctx) ctx.sql.put("products", product) end

function fsm.commands.receive(_, item, ctx) add_stock(item, item.count, ctx) end

-- Places an order, and reserves its items. Each product may be listed once.
function fsm.commands.place(_, args, ctx)
  local order = { id = ctx.new_id(), ref = args.ref, status = "new" }
  order.customer, order.due = customer_of(args, ctx).id, args.due or ctx.time
  ctx.sql.insert("orders", order)
  for _, item in ipairs(args.items) do
    reserve(order, item, ctx)
  end
  return order
end

-- Deletes an order that has not been picked, and returns its items to the stock.
function fsm.commands.cancel(_, args, ctx)
  local order = order_of(args, ctx)
  if order.status ~= "new" then error { code = "conflict", message = "already picked" } end
  for line in ctx.sql.range("lines", { order_id = order.id }) do
    add_stock(line, line.count, ctx)
  end
  ctx.sql.delete("orders", { id = order.id }) -- This also deletes its lines.
end

-- Takes the order that is due first, and starts its shipping. Returns null if no order waits.
function fsm.commands.pick(_, _, ctx)
  local order = ctx.sql.range("orders.to_pick", "all", { limit = 1 })()
  if not order then return nil end
  order.status = "picked"
  ctx.sql.put("orders", order)
  flows.start { id = "ship-" .. order.id, name = "ship", input = { id = order.id } }
  return order
end

function flows.define.ship(flow, order)
  local parcel = { order = order.id, lines = flow:select("packing_list", order) }
  flow:call("book_parcel", parcel, { irreversible = true })
  flow:command("shipped", order)
end

function fsm.commands.shipped(_, key, ctx) ctx.sql.update("orders", key, { status = "shipped" }) end

function fsm.queries.order(_, args, ctx) return order_of(args, ctx) end

return fsm
