-- Runs workflows that charge cards on three nodes, with regular deploys and kills of the leader.
-- The provider (provider.lua) keeps its connections open, and drops some responses after it has
-- charged. Half of the workflows catch a rejection (charges/fsm.lua). The checks:
--
--   - Every workflow ends.
--   - Each charge in the provider's books is finished (its workflow has returned its receipt), is
--     refunded once, or belongs to a workflow that `moonclave failures` lists.
--   - Only workflows that can leave a charge behind are listed.
--   - The provider receives at most one request from each attempt.
--
-- Usage: scripts/verify/workflows/run charges [NAME=VALUE ...], with the names in `options`.
local cluster = require "support.cluster"
local testbed = require "scripts.verify.workflows.testbed"

local ask, complain, say = testbed.ask, testbed.complain, testbed.say

local options = {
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

local provider = require("scripts.verify.workflows.provider").start(options)
local kinds = {} -- by the id of the order, which is also the id of its workflow

-- ---- the load ----

local function place_order(number)
  local id, kind = "o" .. number, KINDS[number % #KINDS + 1]
  kinds[id] = kind
  ask("command/flows.start", { id = id, name = kind, input = { id = id } }, id)
  if kind == "cancelled" then
    cluster.sleep(math.random(0, 200))
    ask("command/cancel", { id = id, force = math.random(2) == 1 }, "cancel-" .. id)
  end
end

local function place_orders()
  local first_s, placed, clients = testbed.elapsed_s(), 0, {}
  local deadline_s = first_s + options.charges / options.per_second + options.patience_s
  for i = 1, CLIENTS do
    clients[i] = function()
      while #provider.charges < options.charges do
        assert(testbed.elapsed_s() < deadline_s, "the provider has made too few charges")
        placed = placed + 1
        local number = placed
        testbed.sleep_until(first_s + number / options.per_second)
        place_order(number)
      end
    end
  end
  cluster.all(clients)
  say("%d orders are placed", placed)
end

local function unfinished_work()
  local counts = ask("query/flows.counts", {})
  local open = counts.running + counts.compensating + counts.suspended
  if open + counts.calls + provider.busy == 0 then return nil end
  return ("%d workflows and %d calls have not ended"):format(open, counts.calls)
end

-- ---- the checks ----

-- Returns the set of the results of the orders that are done, which includes their receipts.
local function read_results()
  local results = {}
  testbed.each_workflow({ status = "done" }, function(workflow)
    if kinds[workflow.id] then results[workflow.result] = true end
  end)
  return results
end

-- Returns the set of the workflows that `moonclave failures` lists.
local function read_listed()
  local listed, page = {}, {}
  repeat
    page = ask("query/$failures", { kind = "flows", after = page.after })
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
      complain("a charge of %s (%s) is %s", charge.order, kinds[charge.order], outcome)
    end
  end

  for id in pairs(listed) do
    if not MAY_BE_LISTED[kinds[id]] then
      complain("%s (%s) is listed without a reason", id, kinds[id] or "a child")
    end
  end
  if provider.copies > 0 then complain "some attempts have sent their request again" end

  say(
    "%d charges: %d finished, %d refunded once, %d listed, %d lost or wrongly refunded",
    #provider.charges,
    counts.finished,
    counts.refunded,
    counts.listed,
    wrong
  )
  say(
    "%d responses dropped, %d requests repeated in an attempt",
    provider.dropped,
    provider.copies
  )
end

testbed.main("scripts/verify/workflows/charges", options, function()
  testbed.with_faults(place_orders)
  testbed.wait_until_none(unfinished_work)
  audit()
end)
