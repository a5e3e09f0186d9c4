-- Runs workflows that charge cards on three nodes, with regular deploys and kills of the leader.
-- The provider (workflows/provider.lua) keeps its connections open, and drops some responses after
-- it has charged. Half of the workflows catch a rejection (workflows/charges/fsm.lua). The checks:
--
--   - Every workflow ends.
--   - Each charge in the provider's books is finished (its workflow has returned its receipt), is
--     refunded once, or belongs to a workflow that `moonclave failures` lists.
--   - Only workflows that can leave a charge behind are listed.
--   - The provider receives at most one request from each attempt.
local cluster = require "support.cluster"
local harness = require "scripts.verify.cluster.harness"
local support = require "scripts.verify.cluster.workflows.support"

local options = harness.options {
  charges = 2000, -- orders are started until the provider has made this many charges
  per_second = 20, -- the rate at which orders are started
  dropped_percent = 15, -- of the executed requests: the connection closes without a response
  refused_percent = 15, -- of all requests: the response is 401, and nothing is executed
  fault_percent = 3, -- for each of a late execution, a late response, and a 503 after the execution
  period_s = 15, -- each period has one deploy and one kill of the leader
  patience_s = 300, -- how long to wait for the workflows after the last start
}

local CLIENTS = 16
local KINDS = {
  "plain",
  "uncompensated",
  "returned",
  "cancelled",
  "impatient",
  "unpaid",
  "second_card",
  "tomorrow",
  "careful",
  "parent",
}
-- The other kinds compensate every charge that they do not finish.
local MAY_BE_LISTED =
  { uncompensated = true, unpaid = true, second_card = true, tomorrow = true }

local t
local provider = require("scripts.verify.cluster.workflows.provider").start(options)
local kinds = {} -- by the id of the order, which is also the id of its workflow

-- ---- the load ----

local function place_order(number)
  local id, kind = "o" .. number, KINDS[number % #KINDS + 1]
  kinds[id] = kind
  t:call("command/flows.start", { id = id, name = kind, input = { id = id } })
  if kind == "cancelled" then
    cluster.sleep(math.random(0, 200))
    t:call("command/cancel", { id = id, force = math.random(2) == 1 })
  end
end

local function place_orders()
  local first_s, placed, clients = t:elapsed_s(), 0, {}
  local deadline_s = first_s + options.charges / options.per_second + options.patience_s
  for i = 1, CLIENTS do
    clients[i] = function()
      while #provider.charges < options.charges do
        assert(t:elapsed_s() < deadline_s, "the provider has made too few charges")
        placed = placed + 1
        local number = placed
        t:sleep_until(first_s + number / options.per_second)
        place_order(number)
      end
    end
  end
  cluster.all(clients)
  t:say("%d orders are placed", placed)
end

local function have_all_ended()
  local counts = t:call "query/flows.counts"
  local open = counts.running + counts.compensating + counts.suspended
  local left = ("%d workflows and %d calls are left"):format(open, counts.calls)
  return open + counts.calls + provider.busy == 0, left
end

-- ---- the checks ----

-- Returns the set of the results of the orders that are done, which includes their receipts.
local function read_results()
  local results = {}
  support.each_workflow(t, { status = "done" }, function(workflow)
    if kinds[workflow.id] then results[workflow.result] = true end
  end)
  return results
end

-- Returns the set of the workflows that `moonclave failures` lists.
local function read_listed()
  local listed, page = {}, {}
  repeat
    page = t:call("query/$failures", { kind = "flows", after = page.after })
    for _, item in ipairs(page.items) do
      listed[item.id] = true
    end
  until not page.after
  return listed
end

local function outcome_of(charge, results, listed)
  local refunds = provider.refunds[charge.key] or 0
  if refunds > 1 then return "refunded twice" end
  if results[charge.receipt] then
    return refunds == 0 and "finished" or "finished and refunded"
  end
  if refunds == 1 then return "refunded" end
  return listed[charge.order] and "listed" or "lost"
end

local function audit()
  local results, listed = read_results(), read_listed()
  local counts, wrong = { finished = 0, refunded = 0, listed = 0 }, 0
  for _, charge in ipairs(provider.charges) do
    local outcome = outcome_of(charge, results, listed)
    if counts[outcome] then
      counts[outcome] = counts[outcome] + 1
    else
      wrong = wrong + 1
      t:fail("a charge of %s (%s) is %s", charge.order, kinds[charge.order], outcome)
    end
  end

  for id in pairs(listed) do
    if not MAY_BE_LISTED[kinds[id]] then
      t:fail("%s (%s) is listed without a reason", id, kinds[id] or "a child")
    end
  end
  if provider.copies > 0 then t:fail "some attempts have sent their request again" end

  t:say(
    "%d charges: %d finished, %d refunded once, %d listed, %d lost or wrongly refunded",
    #provider.charges,
    counts.finished,
    counts.refunded,
    counts.listed,
    wrong
  )
  t:say(
    "%d responses dropped, %d requests repeated in an attempt",
    provider.dropped,
    provider.copies
  )
end

harness.run(support.SETTINGS, function(testbed)
  t = testbed
  support.start(t, "charges")
  support.with_faults(t, options.period_s, place_orders)
  t:try(t.await, t, "all workflows have ended", have_all_ended, options.patience_s)
  audit()
end)
