-- For `moonclave sim examples/orders`: stock and money add up, however the calls of api.lua are
-- repeated and lost.
-- the payment service: by idempotency key, by receipt, by order
local replies, charges, paid = {}, {}, {}

local function serve(path, body)
  if path == "/refunds" then
    -- A refund by key also declines that charge, in case it has yet to arrive.
    if body.key then replies[body.key] = replies[body.key] or { status = 402 } end
    local payment = body.key and replies[body.key].json or body
    local order = charges[payment.receipt]
    if order then paid[order.id] = paid[order.id] - 1 end
    return { status = 204 }
  end
  if body.cents % 10 == 0 then return { status = 402 } end
  charges[#charges + 1], paid[body.id] = body, (paid[body.id] or 0) + 1
  return { status = 201, json = { receipt = #charges } }
end

-- Real services and their proxies send such responses, also for a request that has had its effect.
local MISHAPS = {
  { status = 409 }, -- an earlier request with this key is still running
  { status = 429, headers = { ["retry-after"] = "1" } },
  { status = 502, body = "<html>Bad Gateway</html>" },
  { status = 303, headers = { location = "/charges/1" } },
}

local function payment_service(call)
  local once = call.headers["idempotency-key"] or {}
  replies[once] = replies[once] or serve(call.url:match "/%a+$", call:json())
  return MISHAPS[math.random(5 * #MISHAPS)] or replies[once]
end

return {
  commands = {
    stock = function(random) return { item = random:key(), count = random(6) } end,
    order = function(random)
      return { id = random:unique(), item = random:key(), cents = random(150000) }
    end,
  },
  queries = { totals = function() return {} end },
  weights = { order = 2, totals = 0.2 },
  settings = { clients = 4, state_every = 100 },

  modules = {
    flows = {
      http = payment_service,
      signals = { approved = function(random) return random:boolean(0.8) end },
      ended = function(workflow, state)
        if state.held[workflow.id] then return false, "it still holds stock" end
        local times = paid[workflow.id] or 0
        return times == (workflow.status == "done" and 1 or 0),
          ("it was paid %d times"):format(times)
      end,
    },
  },

  invariants = {
    stock_adds_up = function(state)
      local items = state.sold + count(state.held)
      for _, left in pairs(state.left) do
        items = items + left
      end
      return items == state.stocked,
        ("%d items were stocked, and there are %d"):format(state.stocked, items)
    end,
  },
}
