-- Runs workflows on three nodes with default settings. A few of them have an action that hangs,
-- blocks its process or fails, and there are regular deploys and kills of the leader. The checks:
--
--   - Every healthy workflow is done, although its calls have only one attempt each (app/fsm.lua).
--   - A route of api.lua answers in time on every node that is running.
--   - `moonclave health` names each bad action, and no other; flows.list has the bad workflows.
--
-- Usage: scripts/verify/workflows/run [NAME=VALUE ...], with the names in `options`.
local cluster = require "support.cluster"
local testbed = require "scripts.verify.workflows.testbed"

local ask, complain, say = testbed.ask, testbed.complain, testbed.say

local options = {
  workflows = 10000,
  bad_percent = 5,
  seconds = 100, -- the starts are spread over this time
  period_s = 20, -- each period has one deploy and one kill of the leader
  slow_ms = 11000, -- the duration of 1% of the healthy calls, which is longer than a lease
  shared = 0, -- 1: the bad calls go to the same action as the healthy ones
  route_ms = 2000, -- the longest time that the route may take
  patience_s = 300, -- how long to wait for the workflows after the last start, and then for health
}

local BAD_KINDS, CLIENTS = { "hang", "block", "fail" }, 16

local bad_ids = {}
local counts = { healthy = 0, bad = 0, pings = 0, slowest_ms = 0 }

-- ---- the load ----

local function start(number)
  local id, name, input = "w" .. number, "healthy", { ms = number % 100 * 3 }
  if number % 100 == 1 then input.ms = options.slow_ms end
  if number * options.bad_percent % 100 < options.bad_percent then
    local kind = BAD_KINDS[counts.bad % #BAD_KINDS + 1]
    name, input = "bad", { kind = kind, action = options.shared == 1 and "work" or kind }
    bad_ids[id] = input.action
  end
  counts[name] = counts[name] + 1
  ask("command/flows.start", { id = id, name = name, input = input }, id)
end

local function start_all()
  local first_s, taken, clients = testbed.elapsed_s(), 0, {}
  for i = 1, CLIENTS do
    clients[i] = function()
      while taken < options.workflows do
        taken = taken + 1
        local number = taken
        testbed.sleep_until(first_s + options.seconds * number / options.workflows)
        start(number)
      end
    end
  end
  cluster.all(clients)
end

local function ping(c, name, going)
  while going() do
    local life, sent_s = testbed.lives[name], testbed.elapsed_s()
    local answer, why = c:http(name, "GET", "/ping")
    local ms = (testbed.elapsed_s() - sent_s) * 1000 // 1
    if life and life == testbed.lives[name] then
      counts.pings, counts.slowest_ms = counts.pings + 1, math.max(counts.slowest_ms, ms)
      if not answer or answer.status ~= 200 then
        complain("the route of %s has failed: %s", name, answer and answer.body or why)
      elseif ms > options.route_ms then
        complain("the route of %s has taken %d ms", name, ms)
      end
    end
    cluster.sleep(100)
  end
end

-- ---- the checks ----

local function check_healthy()
  testbed.wait_until_none(function()
    local open = ask("query/flows.counts", {}).running - counts.bad
    return open > 0 and open .. " healthy workflows have not ended" or nil
  end)
  local done = 0
  testbed.each_workflow({}, function(workflow)
    local id, status = workflow.id, workflow.status
    if status == "done" and not bad_ids[id] then
      done = done + 1
    elseif status ~= "running" then
      local err = ask("query/flows.get", { id = id }).error
      complain("%s is %s: %s", id, status, err and err.message)
    end
  end)
  say("%d of %d healthy workflows are done", done, counts.healthy)
  if done ~= counts.healthy then complain("only %d healthy workflows are done", done) end
end

local function check_bad()
  local text
  local function names(action) return text:find("action " .. action .. "%f[^%w_]") end
  testbed.wait_until_none(function()
    text = select(2, cluster.moonclave("health", testbed.addresses()))
    for _, action in pairs(bad_ids) do
      if not names(action) then return "`health` does not name the action " .. action end
    end
  end)
  say("moonclave health:\n%s", text)
  if options.shared == 0 and names "work" then complain "`health` names the healthy action" end
  local listed = 0
  testbed.each_workflow({ failing = true }, function(workflow)
    listed = listed + 1
    if not bad_ids[workflow.id] then complain("%s is listed as failing", workflow.id) end
  end)
  say("%d of %d bad workflows are listed as failing", listed, counts.bad)
  if listed == 0 and counts.bad > 0 then complain "no workflow is listed as failing" end
end

testbed.main("scripts/verify/workflows/app", options, function(c)
  cluster.with_clients(#c.names, function(i, going) ping(c, c.names[i], going) end, function()
    testbed.with_faults(function()
      start_all()
      say("%d healthy and %d bad workflows have started", counts.healthy, counts.bad)
      check_healthy()
    end)
    check_bad()
  end)
  say("%d requests to the route, the slowest in %d ms", counts.pings, counts.slowest_ms)
end)
