-- Balances in the state, the same in an SQL table, and values by key: for ../nodejs/program.mjs.
local fsm = require "moonclave.fsm" { version = 1 }

fsm.sql.tables.accounts = { key = { "id" }, columns = { id = "integer", cents = "integer" } }

function fsm.init() return { cents = {}, items = {} } end

local OPEN = { arguments = { count = "integer", cents = "integer" } }
local TRANSFER = { arguments = { from = "integer", to = "integer", cents = "integer" } }
local BALANCE = { arguments = { id = "integer" } }
fsm.declare = {
  open = OPEN,
  open_rows = OPEN,
  transfer = TRANSFER,
  transfer_rows = TRANSFER,
  balance = BALANCE,
  balance_rows = BALANCE,
  put = { arguments = { key = "string", value = "string" } },
  get = { arguments = { key = "string" } },
}

-- ---- in the state ----

function fsm.commands.open(state, args)
  for id = 1, args.count do
    state.cents[id] = args.cents
  end
end

function fsm.commands.transfer(state, args)
  local cents = state.cents
  local left = cents[args.from] - args.cents
  if left < 0 then error { code = "too_little" } end
  cents[args.from] = left
  cents[args.to] = cents[args.to] + args.cents
  return left
end

function fsm.queries.balance(state, args) return state.cents[args.id] end

function fsm.queries.balances(state) return table.move(state.cents, 1, #state.cents, 1, {}) end

function fsm.commands.put(state, args) state.items[args.key] = args.value end

function fsm.queries.get(state, args) return state.items[args.key] end

-- ---- in an SQL table ----

function fsm.commands.open_rows(_, args, ctx)
  for id = 1, args.count do
    ctx.sql.put("accounts", { id = id, cents = args.cents })
  end
end

function fsm.commands.transfer_rows(_, args, ctx)
  local from = assert(ctx.sql.get("accounts", { id = args.from }))
  from.cents = from.cents - args.cents
  if from.cents < 0 then error { code = "too_little" } end
  ctx.sql.put("accounts", from)
  local to = assert(ctx.sql.get("accounts", { id = args.to }))
  to.cents = to.cents + args.cents
  ctx.sql.put("accounts", to)
  return from.cents
end

function fsm.queries.balance_rows(_, args, ctx) return ctx.sql.get("accounts", args).cents end

function fsm.queries.balances_rows(_, _, ctx)
  local list = {}
  for row in ctx.sql.range("accounts", "all") do
    list[row.id] = row.cents
  end
  return list
end

return fsm
