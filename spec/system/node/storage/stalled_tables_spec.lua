-- A node whose tables.db is stalled, while its log is not. `scripts/verify/degraded/run
-- stalled-tables` measures the heartbeats of a cluster in that situation.
local cluster = require "support.cluster"
local shim = require "support.faults.shim"
local tables = require "support.faults.stalled_tables"

describe("a node with a stalled tables.db", function()
  local c
  before_each(function()
    cluster.run(function()
      local flags = { "--heartbeat-ms=20", "--election-timeout-ms=120" }
      c = cluster.new { nodes = 1, wrap = shim.wrap, flags = flags }
      tables.start(c)
    end)
  end)
  after_each(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it(
    "reports the stalled write, reads cached rows, and waits for other rows",
    function()
      tables.stall(c, "n1", true)
      for id = 100, 500, 100 do
        assert.is_true(tables.call(c, "n1", "read", id))
      end
      shim.set(c, "n1", { sql_write_ms = tables.STALLED_MS, sql_read_ms = tables.STALLED_MS })
      cluster.all {
        function() assert.is_true(tables.call(c, "n1", "read", 900)) end,
        function()
          tables.await_problem(c, "n1", "a read from tables.db does not return")
          shim.set(c, "n1", {})
        end,
      }
      tables.await_rows(c, "n1")
      cluster.eventually(
        "the stall ends",
        function() return c:status("n1"):find '"stalled":false' end
      )
    end
  )

  cluster.it("responds while it waits to close the connection of its SELECTs", function()
    shim.set(c, "n1", { sql_close_ms = tables.STALLED_MS })
    assert(os.remove(c.nodes.n1.data .. "/tables.db"))
    tables.call(c, "n1", "write", 1)
    tables.await_problem(c, "n1", "the disk does not respond")
    shim.set(c, "n1", {})
  end)
end)
