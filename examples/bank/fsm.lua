-- Accounts and transfers, in whole cents. A command is atomic: if it is rejected halfway, nothing
-- has changed.
local fsm = require "moonclave.fsm" { version = 1 }

local TOTAL_MAX = 1 << 53 -- JSON clients read integers up to here exactly

function fsm.init() return { balances = {}, total = 0 } end

-- Commands decide by the balances, which are in memory. Only people read the ledger, so it is on
-- disk.
fsm.sql.tables.ledger = {
  columns = {
    account = "string",
    line = "integer",
    time = "integer",
    amount = "integer",
    other = "string?",
    balance = "integer",
  },
  key = { "account", "line" },
}

-- A page of the account's lines, newest first. For the next page, give the last line as `before`.
fsm.sql.queries.statement = [[SELECT line, time, amount, other, balance FROM ledger
  WHERE account = :account AND line < :before ORDER BY line DESC LIMIT 20]]

local ACCOUNT = { type = "string", max = 200 }
local DEPOSIT, AMOUNT =
  { type = "integer", default = 0, min = 0 }, { type = "integer", min = 1 }
local LINE = { type = "integer", default = TOTAL_MAX }
fsm.declare = {
  open = { arguments = { account = ACCOUNT, amount = DEPOSIT } },
  transfer = { arguments = { from = ACCOUNT, to = ACCOUNT, amount = AMOUNT } },
  balance = { arguments = { account = ACCOUNT } },
  statement = { arguments = { account = ACCOUNT, before = LINE } },
}

local function reject(code, message) error { code = code, message = message } end

local function balance(state, account)
  return state.balances[account]
    or reject("not_found", ("there is no account %s"):format(account))
end

local function book(state, account, amount, other, ctx)
  local after = balance(state, account) + amount
  if after < 0 then reject("insufficient_funds", ("%s is %d short"):format(account, -after)) end
  state.balances[account] = after
  ctx.sql.put("ledger", {
    account = account,
    line = ctx.new_id(),
    time = ctx.time,
    amount = amount,
    other = other,
    balance = after,
  })
  return after
end

-- Opens an account with a first deposit.
function fsm.commands.open(state, command, ctx)
  local account, amount = command.account, command.amount
  if state.balances[account] then reject("conflict", "this account exists") end
  if amount > TOTAL_MAX - state.total then
    reject("bad_request", "the amount is out of range")
  end
  state.balances[account], state.total = 0, state.total + amount
  return book(state, account, amount, nil, ctx)
end

-- Moves an amount. Returns the sender's new balance.
function fsm.commands.transfer(state, command, ctx)
  book(state, command.from, -command.amount, command.to, ctx)
  book(state, command.to, command.amount, command.from, ctx)
  return state.balances[command.from]
end

function fsm.queries.balance(state, query) return balance(state, query.account) end

return fsm
