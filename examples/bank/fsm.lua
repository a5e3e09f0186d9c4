-- Accounts and transfers, in whole cents. A command is atomic: if it is refused halfway, nothing has changed.
local fsm = { version = 1, commands = {}, queries = {} }

local TOTAL_MAX = 1 << 53 -- JSON clients read integers up to here exactly

function fsm.init() return { balances = {}, ledger = {}, lines = 0, total = 0 } end

fsm.arguments = {
  open = { account = "string", amount = "integer" },
  transfer = { from = "string", to = "string", amount = "integer" },
  balance = { account = "string" },
  statement = { account = "string" },
}

local function refuse(code, message) error { code = code, message = message } end

local function balance(state, account)
  return state.balances[account] or refuse("not_found", ("there is no account %s"):format(account))
end

-- The ledger's keys sort by account, and then by line.
local function book(state, account, amount, other, ctx)
  local after = balance(state, account) + amount
  if after < 0 then refuse("insufficient_funds", ("%s is %d short"):format(account, -after)) end
  state.balances[account], state.lines = after, state.lines + 1
  state.ledger[key(account, state.lines)] = { time = ctx.time, amount = amount, other = other, balance = after }
  return after
end

-- Opens an account with a first deposit.
function fsm.commands.open(state, command, ctx)
  local account, amount = command.account or refuse("bad_request", "name the account"), command.amount or 0
  if state.balances[account] then refuse("conflict", "this account exists") end
  if amount < 0 or amount > TOTAL_MAX - state.total then refuse("bad_request", "the amount is out of range") end
  state.balances[account], state.total = 0, state.total + amount
  return book(state, account, amount, nil, ctx)
end

-- Moves an amount. Returns the sender's new balance.
function fsm.commands.transfer(state, command, ctx)
  if (command.amount or 0) <= 0 then refuse("bad_request", "the amount must be above 0") end
  book(state, command.from, -command.amount, command.to, ctx)
  book(state, command.to, command.amount, command.from, ctx)
  return state.balances[command.from]
end

function fsm.queries.balance(state, query) return balance(state, query.account) end

-- The account's last 20 lines, newest first.
function fsm.queries.statement(state, query)
  balance(state, query.account)
  local lines = {}
  for _, line in range(state.ledger, { prefix = key(query.account), reverse = true, limit = 20 }) do
    lines[#lines + 1] = line
  end
  return lines
end

return fsm
