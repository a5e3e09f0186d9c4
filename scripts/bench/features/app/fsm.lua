-- The app of `make bench WHAT=features`, which uses each feature in the ordinary way.
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"

local PERSON = {
  id = "integer",
  name = "string",
  email = "string",
  team = "integer",
  cents = "integer",
  note = "string",
}

fsm.use("jobs", require "moonclave.queue")
fsm.use("locks", require "moonclave.locks")
fsm.use("leases", require "moonclave.leases")
fsm.use("limits", require "moonclave.limiter")
local mails = fsm.use("mails", require "moonclave.queue", { action = "measure" })
local flows = fsm.use("flows", require "moonclave.workflows")

---@return table
function fsm.init() return { values = {}, members = {}, cache = {}, fired = 0 } end

---@type table<string, fun(state: table, args: table, ctx: table): any>
local commands = fsm.commands
---@type table<string, fun(state: table, args: table, ctx: table): any>
local queries = fsm.queries

-- ---- the state ----

commands.put = function(state, args)
  state.values[args.key] = args.value
  return #args.value
end

fsm.declare.put_typed = { arguments = { key = "string", value = types.list(PERSON) } }
commands.put_typed = commands.put

queries.get = function(state, args) return state.values[args.key] end

fsm.declare.get_typed =
  { arguments = { key = "string", serial = "integer" }, result = types.list(PERSON) }
queries.get_typed = queries.get

commands.register = function(state, args)
  for _, person in ipairs(args.rows) do
    state.members[person.id] = person
  end
end

queries.sum = function(state, args)
  local sum = 0
  for _, person in range(state.members, { limit = args.count }) do
    sum = sum + person.cents
  end
  return sum
end

queries.spin = function(_, args)
  local sum = 0
  for i = 1, args.count do
    sum = sum + i % 2
  end
  return sum
end

commands.cache = function(state, args, ctx)
  for i = 1, args.count do
    state.cache["key " .. i] = i
    expire(state.cache, "key " .. i, ctx.time + 1)
  end
end

queries.cached = function(state) return count(state.cache) end

commands.remind = function(_, args, ctx)
  for _ = 1, args.count do
    ctx.after(1, "fire", {})
  end
end

commands.fire = function(state) state.fired = state.fired + 1 end

queries.fired = function(state) return state.fired end

-- ---- background work ----

commands.mail = function(_, args) return mails.push { body = args.body } end

---@param flow table
---@param input any
---@return integer
function flows.define.order(flow, input)
  local total = flow:call("measure", input) + flow:call("measure", input)
  flow:command("fire", {})
  return total
end

---@param flow table
---@param steps integer
function flows.define.long(flow, steps)
  for _ = 1, steps do
    flow:call("measure", "step")
  end
  flow:command("fire", {})
end

---@param _ table
---@param item integer
---@return integer
function flows.define.child(_, item) return item end

---@param flow table
---@param items integer[]
function flows.define.parent(flow, items)
  assert(#flow:map("child", items) == #items)
  flow:command("fire", {})
end

-- ---- SQL tables ----

fsm.sql.tables.people = {
  columns = PERSON,
  key = { "id" },
  indexes = { by_team = { "team" } },
  search = { "note" },
}
fsm.sql.tables.entries = { columns = PERSON, key = { "id" } }
fsm.sql.tables.pairs = { columns = { key = "string", value = "string" }, key = { "key" } }
fsm.sql.tables.documents = {
  columns = { id = "integer", body = types.list(types.map "any") },
  key = { "id" },
}
fsm.feed("arrivals", { table = "people" })

fsm.sql.queries.total = "SELECT count(*) AS count FROM people"
fsm.sql.queries.selected = "SELECT * FROM people WHERE id >= :from ORDER BY id LIMIT :count"
fsm.sql.queries.found = "SELECT id FROM people_search(words(:text)) ORDER BY rank, id LIMIT 20"
fsm.declare.selected = { arguments = { from = "integer", count = "integer" } }
fsm.declare.found = { arguments = { text = "string" } }

commands.insert = function(_, args, ctx)
  for _, row in ipairs(args.rows) do
    ctx.sql.put(args.table, row)
  end
  return #args.rows
end

commands.pay = function(_, args, ctx)
  for id = args.from, args.from + args.count - 1 do
    ctx.sql.update("people", { id = id }, { cents = args.cents })
  end
  return args.count
end

commands.scatter = function(_, args, ctx)
  for _ = 1, args.count do
    local name = ("%d/%d"):format(math.random(1 << 30), ctx.new_id())
    if not ctx.sql.get("pairs", { key = name }) then
      ctx.sql.put("pairs", { key = name, value = "" })
    end
  end
end

commands.edit = function(_, args, ctx)
  local document = ctx.sql.get("documents", { id = args.id })
  document.body[1].cents = args.cents
  ctx.sql.put("documents", document)
  return #document.body
end

queries.field = function(_, args, ctx)
  return ctx.sql.get("documents", { id = args.id }).body[1].id
end

---@param ... any an iterator
---@return table[]
local function collect(...)
  local rows = {}
  for row in ... do
    rows[#rows + 1] = row
  end
  return rows
end

queries.page = function(_, args, ctx)
  return collect(ctx.sql.range("people", "all", { from = args.from, limit = args.count }))
end

queries.team = function(_, args, ctx)
  return collect(ctx.sql.range("people.by_team", { team = args.team }, { limit = args.count }))
end

return fsm
