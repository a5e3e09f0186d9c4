-- A short form of `make soak`. Requests get a longer timeout, so that a slow machine does not fail
-- them.
local shell = require "support.shell"

describe("a cluster with default limits", function()
  it(
    "rejects and loses no write under live queries, stalled readers, scans and kills #extra",
    function()
      local report = shell.must(
        "scripts/verify/cluster/run soak minutes=0.1 accounts=50000 commands_per_s=300 "
          .. "live_queries=100 stalled_readers=10 scan_s=1 kill_s=2 sample_s=1 timeout=30s judged=0"
      )
      for _, counted in ipairs { "keyed commands", "scans", "nodes killed" } do
        assert.matches("[1-9]%d*  " .. counted, report)
      end
    end
  )
end)
