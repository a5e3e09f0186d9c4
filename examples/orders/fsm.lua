-- An order holds stock, is charged outside, waits for approval if it is large, and is sold; or all
-- of that is undone.
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")

local TEXT, COUNT = { type = "string", max = 128 }, { type = "integer", min = 1, max = 1 << 32 }
fsm.declare = {
  stock = { arguments = { item = TEXT, count = COUNT } },
  order = { arguments = { id = TEXT, item = TEXT, cents = COUNT } },
  hold = { access = "internal" },
  release = { access = "internal" },
  sell = { access = "internal" },
}

function fsm.init() return { left = {}, held = {}, stocked = 0, sold = 0, cents = 0 } end

function flows.define.checkout(flow, order)
  flow:command("hold", order, { compensation = "release" })
  local payment = flow:call("charge", order, { compensation = "refund" })
  if order.cents > 100000 and not flow:wait("approved", 3 * 86400000) then
    error { code = "not_approved" }
  end
  flow:command("sell", order)
  return payment.receipt
end

function fsm.commands.order(_, order)
  return flows.start { id = order.id, name = "checkout", input = order }
end

function fsm.commands.stock(state, new)
  state.left[new.item], state.stocked =
    (state.left[new.item] or 0) + new.count, state.stocked + new.count
end

function fsm.commands.hold(state, order)
  if (state.left[order.item] or 0) == 0 then
    error { code = "sold_out", message = "none left" }
  end
  state.left[order.item], state.held[order.id] = state.left[order.item] - 1, true
end

function fsm.commands.release(state, hold)
  local order = hold.input
  state.left[order.item], state.held[order.id] = state.left[order.item] + 1, nil
end

function fsm.commands.sell(state, order)
  state.held[order.id], state.sold, state.cents = nil, state.sold + 1, state.cents + order.cents
end

function fsm.queries.totals(s)
  return { left = s.left, held = count(s.held), sold = s.sold, cents = s.cents }
end

require "payouts"(fsm, flows)

return fsm
