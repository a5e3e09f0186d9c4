-- pgbench's tables and its TPC-B-like transaction, as an app. An id is the key of its row. The app
-- also has the insert and the loops of peers.lua.
local fsm = require "moonclave.fsm" { version = 1 }

local ACCOUNTS, TELLERS = 100000, 10 -- of each branch
local FILLER = (" "):rep(84) -- pgbench fills this column only in the accounts
local IN_SQL = false -- whether the accounts and the history are in SQL tables
local LOADED_AT_ONCE = 20000

if IN_SQL then
  fsm.sql = {
    tables = {
      history = {
        key = { "id" },
        columns = {
          id = "integer",
          teller = "integer",
          branch = "integer",
          account = "integer",
          delta = "integer",
          time = "integer",
        },
      },
    },
  }
  fsm.sql.tables.accounts = {
    key = { "id" },
    columns = { id = "integer", branch = "integer", balance = "integer", filler = "string" },
  }
end

function fsm.init()
  return { loaded = 0, accounts = {}, tellers = {}, branches = {}, history = {}, records = {} }
end

fsm.declare.transact = {
  arguments = { account = "integer", teller = "integer", branch = "integer", delta = "integer" },
}

-- Adds some accounts, with their branch and its tellers. Returns the number of all accounts.
function fsm.commands.load(state, command, ctx)
  local count = command.count or LOADED_AT_ONCE
  local accounts, branch = state.accounts, state.loaded // ACCOUNTS + 1
  state.branches[branch] = { balance = 0 }
  for id = #state.tellers + 1, branch * TELLERS do
    state.tellers[id] = { branch = branch, balance = 0 }
  end
  for id = state.loaded + 1, state.loaded + count do
    if IN_SQL then
      ctx.sql.put("accounts", { id = id, branch = branch, balance = 0, filler = FILLER })
    else
      accounts[id] = { branch = branch, balance = 0, filler = FILLER }
    end
  end
  state.loaded = state.loaded + count
  return state.loaded
end

local function account_of(state, id, ctx)
  return IN_SQL and ctx.sql.get("accounts", { id = id }) or state.accounts[id]
end

function fsm.commands.transact(state, command, ctx)
  local account, delta = account_of(state, command.account, ctx), command.delta
  local teller, branch = state.tellers[command.teller], state.branches[command.branch]
  account.balance = account.balance + delta
  if IN_SQL then ctx.sql.put("accounts", account) end
  teller.balance = teller.balance + delta
  branch.balance = branch.balance + delta
  if not IN_SQL then
    table.insert(state.history, {
      teller = command.teller,
      branch = command.branch,
      account = command.account,
      delta = delta,
      time = ctx.time,
    })
  else
    ctx.sql.put("history", {
      id = ctx.new_id(),
      teller = command.teller,
      branch = command.branch,
      account = command.account,
      delta = delta,
      time = ctx.time,
    })
  end
  return account.balance
end

-- Sums a column over the next 100,000 rows after the id `after`. Returns the sum and the last id.
function fsm.queries.sum(state, query)
  local rows, sum = state[query.table], 0
  local last = math.min(#rows, query.after + 100000)
  for id = query.after + 1, last do
    sum = sum + rows[id][query.column]
  end
  return { sum, last }
end

function fsm.commands.insert(state, command, ctx)
  state.records[command.key] = {
    name = command.name,
    email = command.email,
    age = command.age,
    balance = command.balance,
    time = ctx.time,
  }
  return 1
end

function fsm.queries.sum_records(state, query)
  local sum = query.start
  for _, account in pairs(state.accounts) do
    sum = sum + account.balance
  end
  return sum
end

function fsm.queries.sum_fields(state, query)
  local sum = query.start
  for _, balance in range(state.accounts, { fields = { "balance" } }) do
    sum = sum + balance
  end
  return sum
end

return fsm
