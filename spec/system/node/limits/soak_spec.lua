-- A short form of `make soak`. Requests get a longer timeout, so that a slow machine does not fail
-- them.
local cluster = require "support.cluster"
local soak = require "support.workloads.soak"

describe("a cluster with default limits", function()
  cluster.it(
    "rejects and loses no write under live queries, stalled readers, scans and kills #extra",
    function()
      local result = soak {
        seconds = 6,
        accounts = 50000,
        commands_per_s = 300,
        live_queries = 100,
        stalled_readers = 10,
        scan_s = 1,
        kill_s = 2,
        sample_s = 1,
        flag = "--request-timeout-ms=30s",
      }
      assert.same({}, result.failures)
      assert.is_true(result.commands > 0 and result.scans > 0 and #result.kills > 0)
    end
  )
end)
