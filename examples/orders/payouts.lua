-- Pays sellers what they have earned. A bank transfer cannot be undone, so a cancelled payout keeps
-- its debit if the money has left.
local types = require "moonclave.types"

local TEXT, COUNT = { type = "string", max = 128 }, { type = "integer", min = 1, max = 1 << 32 }
local AMOUNT = { seller = TEXT, cents = COUNT }

-- Adds the payouts to the app's state machine, and to its workflows.
return function(fsm, flows)
  fsm.declare.earn = { arguments = AMOUNT }
  fsm.declare.pay_sellers =
    { access = "operate", arguments = { id = TEXT, payouts = types.list(AMOUNT) } }
  fsm.declare.confirm_payout = { access = "operate", arguments = { id = "string" } }
  fsm.declare.debit = { access = "internal" }
  fsm.declare.credit = { access = "internal" }
  fsm.declare.record_transfer = { access = "internal" }

  -- Unlike init, this also runs in a cluster that began without payouts.
  function fsm.on_deploy(state)
    state.owed, state.transferred = state.owed or {}, state.transferred or {}
  end

  function flows.define.pay_sellers(flow, payouts) flow:map("payout", payouts) end

  -- Each child has its own debit, and each compensation stands on the step itself.
  function flows.define.payout(flow, payout)
    if flow:command("debit", payout, { compensation = "credit" }) then
      flow:call("transfer", payout, { compensation = "record_transfer" })
    end
  end

  function fsm.commands.earn(state, sale)
    state.owed[sale.seller] = (state.owed[sale.seller] or 0) + sale.cents
  end

  function fsm.commands.pay_sellers(_, batch)
    local payouts = {}
    for i, payout in ipairs(batch.payouts) do
      payouts[i] = { id = batch.id .. "/" .. i, seller = payout.seller, cents = payout.cents }
    end
    return flows.start { id = batch.id, name = "pay_sellers", input = payouts }
  end

  -- Returns false if the batch was started again by flows.rerun, and this seller has been paid.
  function fsm.commands.debit(state, payout)
    if state.transferred[payout.id] then return false end
    local left = (state.owed[payout.seller] or 0) - payout.cents
    if left < 0 then error { code = "not_owed", message = "the seller has earned less" } end
    state.owed[payout.seller] = left
    return true
  end

  -- Runs before `credit`. Its rejection suspends the workflow until an operator has asked the bank.
  function fsm.commands.record_transfer(state, transfer)
    local id = transfer.input.id
    if transfer.outcome_unknown and not state.transferred[id] then
      error { code = "ask_the_bank", message = "ask the bank about the key " .. transfer.key }
    end
    state.transferred[id] = true
  end

  function fsm.commands.credit(state, debit)
    local payout = debit.input
    if state.transferred[payout.id] then return end
    state.owed[payout.seller] = state.owed[payout.seller] + payout.cents
  end

  -- Records that the bank has made a transfer whose outcome was unknown.
  function fsm.commands.confirm_payout(state, payout) state.transferred[payout.id] = true end

  function fsm.queries.owed(state) return state.owed end
end
