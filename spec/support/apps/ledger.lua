-- A double-entry ledger. Clients choose the ids, so a repeated command answers "exists" and writes
-- nothing. No reply shows an amount.
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"

local FEE_FROM, FEE = 10000, 25

fsm.sql.tables.accounts = {
  columns = { id = "string", balance = "integer", held = "integer" },
  key = { "id" },
}
fsm.sql.tables.transfers = {
  columns = { id = "string", payer = "string", payee = "string", cents = "integer" },
  key = { "id" },
}
fsm.sql.tables.holds = {
  columns = { id = "string", payer = "string", cents = "integer", status = "string" },
  key = { "id" },
}
fsm.sql.tables.journal = {
  columns = {
    line = "integer",
    transfer = "string",
    account = "string",
    amount = "integer",
    time = "integer",
  },
  key = { "line" },
}

local CENTS = { type = "integer", min = 1, max = 100000000 }
local TRANSFER = { id = "string", payer = "string", payee = "string", cents = CENTS }
fsm.declare = {
  open = { arguments = { id = "string" } },
  transfer = { arguments = TRANSFER },
  batch = { arguments = { transfers = types.list(TRANSFER) } },
  hold = { arguments = { id = "string", payer = "string", cents = CENTS } },
  capture = { arguments = { hold = "string", payee = "string", cents = CENTS } },
  void = { arguments = { hold = "string" } },
  refund = { arguments = { id = "string", transfer = "string" } },
}

function fsm.init(_, ctx)
  ctx.sql.put("accounts", { id = "bank", balance = 0, held = 0 })
  ctx.sql.put("accounts", { id = "fees", balance = 0, held = 0 })
  return { counts = { transfers = 0 } }
end

local function account_of(ctx, id)
  return ctx.sql.get("accounts", { id = id }) or error { code = "no_account" }
end

local function book(ctx, transfer, id, amount)
  local account = account_of(ctx, id)
  account.balance = account.balance + amount
  if account.balance < account.held and id ~= "bank" then error { code = "no_funds" } end
  ctx.sql.put("accounts", account)
  ctx.sql.insert(
    "journal",
    { line = ctx.new_id(), transfer = transfer, account = id, amount = amount, time = ctx.time }
  )
end

local function post(state, ctx, id, payer, payee, cents)
  if ctx.sql.get("transfers", { id = id }) then return "exists" end
  local fee = cents >= FEE_FROM and payer ~= "bank" and FEE or 0
  ctx.sql.insert("transfers", { id = id, payer = payer, payee = payee, cents = cents })
  book(ctx, id, payer, -cents)
  book(ctx, id, payee, cents - fee)
  if fee > 0 then book(ctx, id, "fees", fee) end
  state.counts.transfers = state.counts.transfers + 1
  return "created"
end

local function release(ctx, id, status)
  local hold = ctx.sql.get("holds", { id = id })
  if not hold or hold.status ~= "open" then error { code = "not_open" } end
  local payer = account_of(ctx, hold.payer)
  ctx.sql.update("accounts", { id = payer.id }, { held = payer.held - hold.cents })
  ctx.sql.update("holds", { id = id }, { status = status })
  return hold
end

function fsm.commands.open(_, args, ctx)
  if ctx.sql.get("accounts", { id = args.id }) then return "exists" end
  ctx.sql.insert("accounts", { id = args.id, balance = 0, held = 0 })
  return "created"
end

function fsm.commands.transfer(state, args, ctx)
  return post(state, ctx, args.id, args.payer, args.payee, args.cents)
end

function fsm.commands.batch(state, args, ctx)
  for i = 1, #args.transfers do
    local one = args.transfers[i]
    post(state, ctx, one.id, one.payer, one.payee, one.cents)
  end
  return "done"
end

function fsm.commands.hold(_, args, ctx)
  if ctx.sql.get("holds", { id = args.id }) then return "exists" end
  local payer = account_of(ctx, args.payer)
  if payer.balance - payer.held < args.cents then error { code = "no_funds" } end
  ctx.sql.update("accounts", { id = payer.id }, { held = payer.held + args.cents })
  ctx.sql.insert(
    "holds",
    { id = args.id, payer = payer.id, cents = args.cents, status = "open" }
  )
  return "created"
end

function fsm.commands.capture(state, args, ctx)
  local hold = release(ctx, args.hold, "captured")
  if args.cents > hold.cents then error { code = "too_much" } end
  return post(state, ctx, "hold/" .. hold.id, hold.payer, args.payee, args.cents)
end

function fsm.commands.void(_, args, ctx)
  release(ctx, args.hold, "voided")
  return "voided"
end

function fsm.commands.refund(state, args, ctx)
  local paid = ctx.sql.get("transfers", { id = args.transfer })
    or error { code = "no_transfer" }
  return post(state, ctx, args.id, paid.payee, paid.payer, paid.cents)
end

return fsm
