-- Runs workflows on three nodes with default settings. A few of them have an action that hangs,
-- blocks its process or fails, and there are regular deploys and kills of the leader. The checks:
--
--   - Every healthy workflow is done, which shows that none of its attempts has failed.
--   - A route of api.lua answers in time on every node that is running.
--   - `moonclave health` names each bad action, and no other; flows.list has the bad workflows.
local cluster = require "support.cluster"
local harness = require "scripts.verify.cluster.harness"
local support = require "scripts.verify.cluster.workflows.support"

local options = harness.options {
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

local t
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
  t:call("command/flows.start", { id = id, name = name, input = input })
end

local function start_all()
  local first_s, taken, clients = t:elapsed_s(), 0, {}
  for i = 1, CLIENTS do
    clients[i] = function()
      while taken < options.workflows do
        taken = taken + 1
        local number = taken
        t:sleep_until(first_s + options.seconds * number / options.workflows)
        start(number)
      end
    end
  end
  cluster.all(clients)
end

local function ping(c, name, going)
  while going() do
    local process, was_down, sent_s = c.nodes[name].process, t.down[name], t:elapsed_s()
    local answer, why = c:http(name, "GET", "/ping")
    local ms = (t:elapsed_s() - sent_s) * 1000 // 1
    if not was_down and not t.down[name] and process == c.nodes[name].process then
      counts.pings, counts.slowest_ms = counts.pings + 1, math.max(counts.slowest_ms, ms)
      if not answer or answer.status ~= 200 then
        t:fail("the route of %s has failed: %s", name, answer and answer.body or why)
      elseif ms > options.route_ms then
        t:fail("the route of %s has taken %d ms", name, ms)
      end
    end
    cluster.sleep(100)
  end
end

-- ---- the checks ----

local function check_healthy()
  t:try(t.await, t, "the healthy workflows have ended", function()
    local open = t:call("query/flows.counts").running - counts.bad
    return open <= 0, open .. " are left"
  end, options.patience_s)
  local done = 0
  support.each_workflow(t, {}, function(workflow)
    local id, status = workflow.id, workflow.status
    if status == "done" and not bad_ids[id] then
      done = done + 1
    elseif status ~= "running" then
      local err = t:call("query/flows.get", { id = id }).error
      t:fail("%s is %s: %s", id, status, err and err.message)
    end
  end)
  t:say("%d of %d healthy workflows are done", done, counts.healthy)
  if done ~= counts.healthy then t:fail("only %d healthy workflows are done", done) end
end

local function check_bad()
  local text
  local function names(action) return text:find("action " .. action .. "%f[^%w_]") end
  t:try(t.await, t, "`health` names each bad action", function()
    text = select(2, t:operate "health")
    for _, action in pairs(bad_ids) do
      if not names(action) then return false, "it lacks " .. action end
    end
    return true
  end, options.patience_s)
  t:say("moonclave health:\n%s", text)
  if options.shared == 0 and names "work" then t:fail "`health` names the healthy action" end
  local listed = 0
  support.each_workflow(t, { failing = true }, function(workflow)
    listed = listed + 1
    if not bad_ids[workflow.id] then t:fail("%s is listed as failing", workflow.id) end
  end)
  t:say("%d of %d bad workflows are listed as failing", listed, counts.bad)
  if listed == 0 and counts.bad > 0 then t:fail "no workflow is listed as failing" end
end

harness.run(support.SETTINGS, function(testbed)
  t = testbed
  local c = t.cluster
  support.start(t, "actions")
  cluster.with_clients(#c.names, function(i, going) ping(c, c.names[i], going) end, function()
    support.with_faults(t, options.period_s, function()
      start_all()
      t:say("%d healthy and %d bad workflows have started", counts.healthy, counts.bad)
      check_healthy()
    end)
    check_bad()
  end)
  t:say("%d requests to the route, the slowest in %d ms", counts.pings, counts.slowest_ms)
end)
