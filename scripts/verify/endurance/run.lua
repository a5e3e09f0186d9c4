-- The endurance test, which README.md describes: scripts/verify/endurance/run [MINUTES]
local cluster = require "support.cluster"
local deploys = require "scripts.verify.endurance.deploys"
local faults = require "scripts.verify.endurance.faults"
local history = require "scripts.verify.endurance.history"
local orders = require "scripts.verify.endurance.orders"
local resources = require "scripts.verify.endurance.resources"
local shop = require "support.workloads.shop"
local testbed = require "scripts.verify.endurance.testbed"
local uv = require "luv"

local MINUTES = assert(tonumber(arg[1] or 120), "usage: scripts/verify/endurance/run [MINUTES]")
local PACE = math.max(0.15, math.min(1, MINUTES / 30))

-- With the default limits, this load would need many hours to fill the log and the space for keys,
-- and their growth would hide a leak.
local FLAGS = {
  "--snapshot-log-bytes=1048576",
  "--history-bytes=1048576",
  "--log-cache-bytes-max=1048576",
  "--trailing-entries=1000",
  "--idempotency-max-ms=600000",
  ("--policy-dead-ms=%.0f"):format(120000 * PACE),
  ("--policy-stable-ms=%.0f"):format(10000 * PACE),
}

local function print_counts(counts)
  local names = {}
  for name in pairs(counts) do
    table.insert(names, name)
  end
  table.sort(names)
  for _, name in ipairs(names) do
    print(("%8d  %s"):format(counts[name], name))
  end
end

local function check_health(t)
  faults.settle(t)
  local text = t:await("the cluster is healthy", function()
    local is_healthy, text = t:operate "health"
    return is_healthy and text, text
  end)
  t:say("moonclave health:\n%s", text)
end

-- An error in a log is a failure. The faults cause warnings, so those are only listed, with one
-- line for all that differ only in numbers.
local function read_logs(t)
  local warnings = {}
  for _, name in ipairs(t.c.names) do
    for line in io.lines(t.c.nodes[name].process.log) do
      local level, text = line:match "^%S+ (%u+) +(.*)"
      if level == "ERROR" then t:fail("%s has logged: %s", name, line) end
      if level == "WARN" then
        local shape = text:gsub("%x*%d%x*", "#")
        warnings[shape] = (warnings[shape] or 0) + 1
      end
    end
  end
  print "warnings in the logs:"
  print_counts(warnings)
end

local function run(t)
  local payments <close> = shop.open(t.c)
  t.c.app, t.c.flags = deploys.write_app(t, 1, 0), { t.secret_flag, table.unpack(FLAGS) }
  t:say("%g minutes in %s, with %s", MINUTES, t.c.folder, table.concat(FLAGS, " "))
  t.c:launch()
  faults.settle(t)
  resources.warm_up(t)
  t.began = uv.hrtime() -- The warm-up does not count towards the minutes.
  local samples
  cluster.all {
    function() t:try(history.run, t) end,
    function() t:try(orders.run, t, payments) end,
    function() deploys.run(t) end,
    function() faults.run(t) end,
    function() samples = resources.run(t) end,
  }
  t:try(check_health, t)
  print_counts(t.counts)
  resources.report(t, samples)
  read_logs(t)
end

io.stdout:setvbuf "line"
local t
cluster.run(function()
  t = testbed.new(MINUTES * 60, PACE)
  t:try(run, t)
  if t.failures > 0 then uv.os_setenv("MOONCLAVE_KEEP", "1") end
  t.c:close()
end)
local FAILED = "FAILED: %d failures; the logs and the data are in %s"
print(t.failures == 0 and "passed" or FAILED:format(t.failures, t.c.folder))
os.exit(t.failures == 0)
