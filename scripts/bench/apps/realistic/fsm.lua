-- The app of realistic.lua.
local fsm = { commands = {}, queries = {} }
local commands, queries = fsm.commands, fsm.queries

function fsm.init()
  return { documents = {}, flat = {}, nested = {}, wide = {}, orders = {}, visits = 0 }
end

function commands.visit(state)
  state.visits = state.visits + 1
  return state.visits
end

-- ---- documents ----

function commands.store(state, document)
  state.documents[document.slot] = document
  return document.serial
end

function queries.document(state, args) return state.documents[args.slot] end

-- ---- orders and articles, in SQL tables ----

local function keyed(columns, ...) return { columns = columns, key = { ... } } end

local INTEGER, STRING = "integer", "string"
fsm.sql = {
  tables = {
    districts = keyed({ id = INTEGER, name = STRING, next_order = INTEGER }, "id"),
    items = keyed({ id = INTEGER, name = STRING, price = INTEGER, data = STRING }, "id"),
    stock = keyed({ id = INTEGER, quantity = INTEGER, sold = INTEGER, info = STRING }, "id"),
    lines = keyed({
      district = INTEGER,
      order_id = INTEGER,
      number = INTEGER,
      item = INTEGER,
      quantity = INTEGER,
      amount = INTEGER,
      info = STRING,
    }, "district", "order_id", "number"),
    authors = keyed({ id = INTEGER, name = STRING, bio = STRING }, "id"),
    articles = keyed({
      id = INTEGER,
      author = INTEGER,
      title = STRING,
      summary = STRING,
      tags = STRING,
      created = INTEGER,
      updated = INTEGER,
    }, "id"),
  },
}

local ROWS = {}

function ROWS.districts(id) return { id = id, name = "District " .. id, next_order = 1 } end

function ROWS.items(id)
  return { id = id, name = "Item " .. id, price = 100 + id, data = ("d"):rep(40) }
end

function ROWS.stock(id) return { id = id, quantity = 100, sold = 0, info = ("i"):rep(24) } end

function ROWS.authors(id) return { id = id, name = "Author " .. id, bio = ("b"):rep(60) } end

function ROWS.articles(id)
  return {
    id = id,
    author = id % 50 + 1,
    title = "The title of article " .. id,
    summary = ("s"):rep(120),
    tags = "lua raft topic" .. id % 20,
    created = 1700000000 + id * 3601,
    updated = 1700000000 + id * 7207,
  }
end

function commands.add_rows(_, args, ctx)
  for id = args.from, args.to do
    ctx.sql.insert(args.kind, ROWS[args.kind](id))
  end
end

function commands.order(_, order, ctx)
  local sql, total = ctx.sql, 0
  local id = sql.get("districts", { id = order.district }).next_order
  sql.update("districts", { id = order.district }, { next_order = id + 1 })
  for number, line in ipairs(order.lines) do
    local item, stock =
      sql.get("items", { id = line.item }), sql.get("stock", { id = line.stock })
    local left, amount = stock.quantity - line.quantity, item.price * line.quantity
    sql.update("stock", { id = line.stock }, {
      quantity = left < 10 and left + 91 or left,
      sold = stock.sold + line.quantity,
    })
    sql.insert("lines", {
      district = order.district,
      order_id = id,
      number = number,
      item = line.item,
      quantity = line.quantity,
      amount = amount,
      info = stock.info,
    })
    total = total + amount
  end
  return total
end

function queries.articles(_, args, ctx)
  local articles = {}
  for article in ctx.sql.range("articles", "all", { from = args.from, limit = 20 }) do
    local tags = {}
    for tag in article.tags:gmatch "%S+" do
      tags[#tags + 1] = tag
    end
    articles[#articles + 1] = {
      id = article.id,
      title = article.title,
      summary = article.summary,
      author = ctx.sql.get("authors", { id = article.author }),
      tags = tags,
      created = article.created,
      updated = article.updated,
    }
  end
  return articles
end

-- ---- mixed records, in the state ----

local RECORDS = {}

function RECORDS.flat(id)
  return {
    email = id .. "@example.com",
    name = "User " .. id,
    created = 1700000000 + id,
    n = id,
  }
end

function RECORDS.nested(id)
  local user = RECORDS.flat(id)
  user.roles, user.settings = { "read", "write" }, {}
  return user
end

function RECORDS.wide(id)
  local record = RECORDS.flat(id)
  for i = 1, 16 do
    record["field" .. i] = i % 2 == 0 and id + i or "value " .. i
  end
  return record
end

function RECORDS.orders(id)
  local lines = {}
  for i = 1, 3 do
    lines[i] = { sku = "sku" .. (id + i) % 2000, quantity = i, price = 100 * i }
  end
  local address = { street = id .. " Main Street", city = "Springfield", zip = 10000 + id }
  return { customer = "user" .. id, status = "open", n = id, address = address, lines = lines }
end

local function key_of(id) return ("r%07d"):format(id) end

function commands.add_records(state, args)
  local records, new = state[args.kind], RECORDS[args.kind]
  for id = args.from, args.to do
    records[key_of(id)] = new(id)
  end
end

function queries.record(state, args) return state[args.kind][key_of(args.id)] end

function commands.edit(state, args)
  local record = state[args.kind][key_of(args.id)]
  record.n = record.n + 1
  return record.n
end

function queries.sum_outer(state, args)
  local sum = 0
  for _, order in range(state.orders, { from = key_of(args.from), limit = args.limit }) do
    sum = sum + order.n
  end
  return sum
end

function queries.sum_nested(state, args)
  local sum = 0
  for _, order in range(state.orders, { from = key_of(args.from), limit = args.limit }) do
    sum = sum + order.address.zip
  end
  return sum
end

return fsm
