-- Accounts in the state, and their entries in an SQL table, for tables.lua.
local fsm = require "moonclave.app" { version = 1 }

local ACCOUNTS = 10000

function fsm.init()
  local counts = {}
  for account = 1, ACCOUNTS do
    counts[account] = 0
  end
  return { counts = counts }
end

fsm.sql = {
  tables = {
    entries = {
      columns = {
        account = "integer",
        n = "integer",
        cents = "integer",
        memo = "string",
        time = "integer",
      },
      key = { "account", "n" },
    },
  },
  queries = {
    page = "SELECT n, cents, memo, time FROM entries WHERE account = :account AND n <= :last "
      .. "ORDER BY n DESC LIMIT 50",
  },
}

fsm.arguments = {
  pay = { account = "integer", cents = "integer", times = { type = "integer", default = 1 } },
  page = { account = "integer", last = "integer" },
}

function fsm.commands.pay(state, command, ctx)
  local account, count = command.account, state.counts[command.account]
  for n = count + 1, count + command.times do
    ctx.sql.put("entries", {
      account = account,
      n = n,
      cents = command.cents,
      memo = "invoice " .. n,
      time = ctx.time,
    })
  end
  state.counts[account] = count + command.times
end

-- The number of rows that the table must have.
function fsm.queries.rows(state)
  local sum = 0
  for _, count in ipairs(state.counts) do
    sum = sum + count
  end
  return sum
end

fsm.sql.tables.events =
  { columns = { tenant = "integer", id = "string" }, key = { "tenant", "id" } }

-- Records numbered events of 100 tenants, and returns how many were duplicates. The ids of a tenant
-- grow with time, like ULIDs.
function fsm.commands.record(_, batch, ctx)
  local duplicates = 0
  for number = batch.first, batch.first + batch.count - 1 do
    local key = {
      tenant = number % 100,
      id = ("%010x%016x"):format(number // 1000, number * 0x9e3779b97f4a7c15),
    }
    if ctx.sql.get("events", key) then
      duplicates = duplicates + 1
    else
      ctx.sql.put("events", key)
    end
  end
  return duplicates
end

return fsm
