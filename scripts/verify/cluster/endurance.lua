-- The endurance test, which README.md describes.
local cluster = require "support.cluster"
local deploys = require "scripts.verify.cluster.endurance.deploys"
local faults = require "scripts.verify.cluster.endurance.faults"
local harness = require "scripts.verify.cluster.harness"
local history = require "scripts.verify.cluster.endurance.history"
local orders = require "scripts.verify.cluster.endurance.orders"
local resources = require "scripts.verify.cluster.endurance.resources"
local shop = require "support.workloads.shop"

local options = harness.options { minutes = 120 }
local PACE = math.max(0.15, math.min(1, options.minutes / 30))

local SETTINGS = {
  nodes = 5,
  zones = { n1 = "a", n2 = "a", n3 = "b", n4 = "b", n5 = "c" },
  role = "write",
  patient = true,
  patience_s = 280,
  retried = { 429, 502 },
  -- With the default limits, this load would need many hours to fill the log and the space for
  -- keys, and their growth would hide a leak.
  flags = {
    "--snapshot-log-bytes=1048576",
    "--history-bytes=1048576",
    "--log-cache-bytes-max=1048576",
    "--trailing-entries=1000",
    "--idempotency-max-ms=600000",
    ("--policy-dead-ms=%.0f"):format(120000 * PACE),
    ("--policy-stable-ms=%.0f"):format(10000 * PACE),
  },
}

local function check_health(t)
  faults.settle(t)
  t:say("moonclave health:\n%s", t:must(cluster.program, "health"))
end

-- The activities share three more fields of the testbed. `survivor` is never killed, `pace`
-- multiplies the intervals of a full run, and while `is_hurried` is set, clients make no pauses.
harness.run(SETTINGS, function(t)
  local payments <close> = shop.open(t.cluster)
  t.survivor, t.pace, t.cluster.app = "n1", PACE, deploys.write_app(t, 1, 0)
  t:say("%g minutes, with %s", options.minutes, table.concat(SETTINGS.flags, " "))
  t.cluster:launch()
  faults.settle(t)
  resources.warm_up(t)

  t:begin(options.minutes * 60)
  local samples
  cluster.all {
    function() t:try(history.run, t) end,
    function() t:try(orders.run, t, payments) end,
    function() deploys.run(t) end,
    function() faults.run(t) end,
    function() samples = resources.run(t) end,
  }
  t:try(check_health, t)
  resources.report(t, samples)
  harness.read_logs(t)
end)
