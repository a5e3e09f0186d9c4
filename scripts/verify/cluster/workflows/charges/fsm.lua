-- Each workflow is one way to take a payment. It returns the receipt of the charge that has paid
-- for its order, or "unpaid".
-- luacheck: read globals moonclave
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")

-- The provider repeats its first response to a key, so no attempt of a declined call has charged.
fsm.expected_errors = { "declined" }

function fsm.init() return {} end

-- A rejected charge may have ended the workflow before its cancel arrives.
function fsm.commands.cancel(_, args)
  local is_cancelled, err = moonclave.try(flows.cancel, args)
  if not is_cancelled and err.code ~= "ended" then error(err) end
end

local function charge(flow, order)
  return flow:call("charge", order, { compensation = "refund" })
end

-- ---- workflows that catch nothing ----

flows.define.plain = charge

function flows.define.uncompensated(flow, order)
  return flow:call("charge", order, { irreversible = true })
end

function flows.define.returned(flow, order)
  charge(flow, order)
  error { code = "returned" }
end

-- The client cancels this workflow, during or after its charge.
function flows.define.cancelled(flow, order)
  charge(flow, order)
  flow:wait "never"
end

function flows.define.impatient(flow, order)
  local winner, receipt = flow:first {
    function() return charge(flow, order) end,
    function() flow:sleep(700) end,
  }
  return winner == 1 and receipt or "unpaid"
end

-- ---- workflows that catch a rejection ----

function flows.define.unpaid(flow, order)
  local is_paid, receipt = moonclave.try(charge, flow, order)
  return is_paid and receipt or "unpaid"
end

function flows.define.second_card(flow, order)
  local is_paid, receipt = moonclave.try(charge, flow, order)
  return is_paid and receipt or charge(flow, order)
end

function flows.define.tomorrow(flow, order)
  local is_paid, receipt = moonclave.try(charge, flow, order)
  if is_paid then return receipt end
  flow:sleep(500)
  return flow:restart(order, { compensations = "drop" })
end

function flows.define.careful(flow, order)
  local is_paid, outcome = moonclave.try(charge, flow, order)
  if not is_paid and outcome.outcome_unknown then error(outcome) end
  return is_paid and outcome or "unpaid"
end

function flows.define.parent(flow, order)
  local is_paid, receipt = moonclave.try(flow.child, flow, "plain", order)
  return is_paid and receipt or "unpaid"
end

return fsm
