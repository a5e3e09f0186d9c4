-- Starts workflows through a route, and follows each one to its end. Their actions call the payment
-- service of spec/support/workloads/shop.lua, which counts the idempotency keys of each order, and
-- gives some first attempts an error after it has charged. Each order also sets one timer.
local cluster = require "support.cluster"

local PAUSE_S, SLEEP_S_MAX = 6, 20

local M = {}

local function outcome_of(number)
  if number % 20 == 3 then return "payment_rejected" end -- by the payment service
  return number % 7 == 0 and "returned" or "sold"
end

local function follow(t, number)
  local id, expected = "o" .. number, outcome_of(number)
  local sleep_s = math.random(SLEEP_S_MAX)
  local order =
    { id = id, cents = 1, sleep_ms = sleep_s * 1000, is_returned = expected == "returned" }
  t:call("/orders", order, nil, id)
  t:sleep(sleep_s + 1)
  local outcome = t:await(id .. " has ended", function()
    local flow = t:call("query/flows.get", { id = id })
    return flow.status == "done" and "sold" or flow.status == "failed" and flow.error.code,
      flow.status
  end)
  t:count("workflows: " .. outcome)
  if outcome ~= expected then t:fail("%s has ended as %s, not as %s", id, outcome, expected) end
end

local function audit(t, payments, orders)
  local sold = 0
  for number = 1, orders do
    local outcome = outcome_of(number)
    local charges = payments.keys["/charges"][number] or 0
    local refunds = payments.keys["/refunds"][number] or 0
    if charges ~= 1 or refunds ~= (outcome == "returned" and 1 or 0) then
      t:fail("o%d (%s) has %d charges and %d refunds", number, outcome, charges, refunds)
    end
    sold = sold + (outcome == "sold" and 1 or 0)
  end
  local totals = t:await("all timers have run", function()
    local totals = t:call "query/totals"
    return totals.alarms == 0 and totals, totals.alarms .. " are left"
  end)
  for name, expected in pairs { rung = orders, held = 0, sold = sold, released = orders - sold } do
    if totals[name] ~= expected then
      t:fail("%s is %d, not %d", name, totals[name], expected)
    end
  end
  t:count("timers", totals.rung)
  t:count("actions repeated with the same key", payments.repeated)
end

---Starts orders until the time is over, waits for their ends, and checks their effects.
function M.run(t, payments)
  local started, ended = 0, 0
  t:every(PAUSE_S, function(number)
    started = number
    cluster.spawn(function()
      t:try(follow, t, number)
      ended = ended + 1
    end)
  end)
  while ended < started do
    t:sleep(1)
  end
  audit(t, payments, started)
end

return M
