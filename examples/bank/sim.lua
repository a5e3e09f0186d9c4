-- For `moonclave sim examples/bank`: no amount is ever lost or made up, and no account is
-- overdrawn.
local function account(random) return { account = random:key() } end

return {
  commands = {
    open = function(random) return { account = random:key(), amount = random(100) } end,
    transfer = function(random)
      return { from = random:key(), to = random:key(), amount = random(100) }
    end,
  },
  queries = { balance = account, statement = account },
  weights = { open = 1, transfer = 5, balance = 3, statement = 1 },
  settings = { clients = 4, state_every = 100 }, -- a lost amount stays lost

  invariants = {
    conserved = function(state)
      local held = 0
      for name, balance in pairs(state.balances) do
        if balance < 0 then return false, name .. " is overdrawn" end
        held = held + balance
      end
      return held == state.total,
        ("%d was deposited, but the accounts have %d"):format(state.total, held)
    end,
  },
}
