-- The app of the soak test: a ledger in which a lost or repeated command is detectable.
local fsm = { commands = {}, queries = {} }

fsm.declare = {
  balance = { arguments = { id = "integer?" } },
  page = { arguments = { limit = "integer?" } },
}

function fsm.init() return { accounts = {}, transfers = {} } end

function fsm.commands.open(state, args)
  for id = args.first, args.last do
    state.accounts[id] = { owner = "customer " .. id, balance = 1000 }
  end
end

-- Returns how many transfers this writer has made.
function fsm.commands.transfer(state, args)
  local from, to = state.accounts[args.from], state.accounts[args.to]
  from.balance = from.balance - 1
  to.balance = to.balance + 1
  state.transfers[args.writer] = (state.transfers[args.writer] or 0) + 1
  return state.transfers[args.writer]
end

function fsm.queries.balance(state, args) return state.accounts[args.id].balance end

function fsm.queries.page(state, args)
  local page = {}
  for _, account in range(state.accounts, { limit = args.limit }) do
    page[#page + 1] = account
  end
  return page
end

function fsm.queries.export() return ("0123456789"):rep(400000) end

-- Visits every account, and returns the sum of their balances.
function fsm.queries.audit(state)
  local sum = 0
  for _, account in pairs(state.accounts) do
    sum = sum + account.balance
  end
  return sum
end

function fsm.queries.transfers(state)
  local sum = 0
  for _, count in pairs(state.transfers) do
    sum = sum + count
  end
  return sum
end

return fsm
