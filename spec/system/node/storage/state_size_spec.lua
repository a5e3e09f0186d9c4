-- state_bytes_max on a running node: which commands are rejected, how that is reported, and the
-- remedy.
local cluster = require "support.cluster"
local expect = require "support.expect"
local moonclave = require "moonclave"

local function put(c, key, size) return c:http("n1", "PUT", "/kv/" .. key, ("v"):rep(size)) end

local function run(c, ...)
  local arguments = { ... }
  arguments[#arguments + 1] = "--addr=127.0.0.1:" .. c.nodes.n1.port
  return cluster.execute(cluster.program, arguments)
end

describe("a cluster whose state has reached its limit", function()
  cluster.it(
    "reports it over HTTP, RPC and health, allows deletes, and grows after the limit is raised",
    function()
      local c <close> = cluster.started { nodes = 1, flags = { "--state-bytes-max=100KiB" } }
      assert.equal(200, put(c, "a", 50000).status)
      assert.equal(200, put(c, "b", 40000).status)
      local full = put(c, "c", 20000)
      assert.equal(507, full.status)
      assert.matches('"code":"state_full"', full.body, 1, true)
      assert.matches(
        "state_bytes_max is 102400: nothing was changed. Delete what is not needed, "
          .. "or raise the limit",
        full.body,
        1,
        true
      )

      local client <close> =
        assert(moonclave.connect { addresses = { "127.0.0.1:" .. c.nodes.n1.port } })
      local result, err = client:command("put", { key = "c", value = ("v"):rep(20000) })
      assert.same({ nil, "state_full" }, { result, err.code })

      local text = expect.exit(1, run(c, "health"))
      assert.matches(
        "the cluster uses 8%d%% of the limit on the app's state %(8%d%.%d KiB of 100%.0 KiB%)",
        text
      )
      local metrics = c:http("n1", "GET", "/metrics").body
      assert.matches('\nmoonclave_limit_max{limit="state"} 102400\n', metrics, 1, true)
      assert.is_true(
        tonumber(metrics:match '\nmoonclave_limit_used{limit="state"} (%d+)\n') > 90000
      )

      assert.equal(200, c:http("n1", "DELETE", "/kv/b").status)
      assert.equal(200, put(c, "c", 20000).status)
      assert.equal(507, put(c, "d", 50000).status)
      assert.equal(0, (run(c, "config", "set", "state_bytes_max=1MiB")))
      assert.equal(200, put(c, "d", 50000).status)
    end
  )
end)

describe("a cluster without an explicit state_bytes_max", function()
  cluster.it("derives a limit from the node's memory", function()
    local c <close> = cluster.started { nodes = 1 }
    local status = c:http("n1", "GET", "/v1/status").body
    assert.is_true(tonumber(status:match '"state_bytes_max":(%d+)') > 1 << 20, status)
  end)
end)
