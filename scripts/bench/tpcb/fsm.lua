-- pgbench's tables and its TPC-B-like transaction, as an app. An id is the key of its row.
local fsm = { version = 1, commands = {}, queries = {} }

local ACCOUNTS, TELLERS = 100000, 10 -- of each branch
local FILLER = (" "):rep(84) -- pgbench fills this column only in the accounts
local HISTORY = "state" -- where the history is: "state", "sql" or "none"

if HISTORY == "sql" then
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
end

function fsm.init() return { accounts = {}, tellers = {}, branches = {}, history = {} } end

fsm.arguments = {
  transact = { account = "integer", teller = "integer", branch = "integer", delta = "integer" },
}

function fsm.commands.add_branch(state)
  local accounts, tellers, branch = state.accounts, state.tellers, #state.branches + 1
  state.branches[branch] = { balance = 0 }
  for _ = 1, TELLERS do
    tellers[#tellers + 1] = { branch = branch, balance = 0 }
  end
  for _ = 1, ACCOUNTS do
    accounts[#accounts + 1] = { branch = branch, balance = 0, filler = FILLER }
  end
  return branch
end

function fsm.commands.transact(state, command, ctx)
  local account, delta = state.accounts[command.account], command.delta
  local teller, branch = state.tellers[command.teller], state.branches[command.branch]
  account.balance = account.balance + delta
  teller.balance = teller.balance + delta
  branch.balance = branch.balance + delta
  if HISTORY == "state" then
    table.insert(state.history, {
      teller = command.teller,
      branch = command.branch,
      account = command.account,
      delta = delta,
      time = ctx.time,
    })
  elseif HISTORY == "sql" then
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

return fsm
