-- A double-entry ledger. Each transfer changes two accounts, and adds a row with three indexes.
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"

fsm.sql.tables.accounts = {
  key = { "id" },
  columns = {
    id = "integer",
    owner = "string",
    currency = "string",
    debits = "integer",
    credits = "integer",
    overdraft = "integer",
    opened = "integer",
  },
}

fsm.sql.tables.transfers = {
  key = { "id" },
  columns = {
    id = "integer",
    from = "integer",
    to = "integer",
    cents = "integer",
    currency = "string",
    time = "integer",
  },
  indexes = { by_from = { "from" }, by_to = { "to" }, by_time = { "time" } },
}

function fsm.init() return {} end

fsm.declare.open = { arguments = { count = "integer", cents = "integer" } }

-- Opens the accounts from 1 to `count`.
function fsm.commands.open(_, args, ctx)
  for id = 1, args.count do
    ctx.sql.insert("accounts", {
      id = id,
      owner = "customer " .. id,
      currency = "EUR",
      debits = 0,
      credits = 0,
      overdraft = args.cents,
      opened = ctx.time,
    })
  end
end

local function apply(transfer, ctx)
  local from = ctx.sql.get("accounts", { id = transfer.from })
  local to = ctx.sql.get("accounts", { id = transfer.to })
  if not from or not to then return "no_account" end
  if from.id == to.id then return "same_account" end
  if from.currency ~= to.currency then return "other_currency" end
  local debits = from.debits + transfer.cents
  if debits > from.credits + from.overdraft then return "too_little" end

  ctx.sql.insert("transfers", {
    id = transfer.id,
    from = from.id,
    to = to.id,
    cents = transfer.cents,
    currency = from.currency,
    time = ctx.time,
  })
  ctx.sql.update("accounts", { id = from.id }, { debits = debits })
  ctx.sql.update("accounts", { id = to.id }, { credits = to.credits + transfer.cents })
  return "ok"
end

local TRANSFER = { id = "integer", from = "integer", to = "integer", cents = "integer" }
fsm.declare.post = { arguments = { transfers = types.list(TRANSFER) } }

-- Applies a list of transfers, and returns the outcome of each.
function fsm.commands.post(_, args, ctx)
  local outcomes = {}
  for i, transfer in ipairs(args.transfers) do
    outcomes[i] = apply(transfer, ctx)
  end
  return outcomes
end

function fsm.queries.balances(_, _, ctx)
  local list = {}
  for row in ctx.sql.range("accounts", "all") do
    list[row.id] = row.overdraft + row.credits - row.debits
  end
  return list
end

return fsm
