-- Elections that do not wait for the election timeout. The timeout here is ten minutes, so a node
-- that waits for it fails the spec on any machine.
local cluster = require "support.cluster"

local function put(c, name, value)
  local answer =
    c:http(name, "PUT", "/kv/a", value, { headers = { ["Idempotency-Key"] = value } })
  assert.equal(200, answer and answer.status)
end

-- A new cluster waits for a timeout, so it is founded with a short one.
local function restart_without_timeout(c)
  put(c, "n1", "first")
  c:kill("n1", "n2", "n3")
  c.flags = { "--election-timeout-ms=600000", "--request-timeout-ms=30000" }
  c:start("n1", "n2")
  c:start "n3"
end

describe("without waiting for the election timeout", function()
  cluster.it(
    "restarted nodes elect a leader, and replace each leader that is killed",
    function()
      local c <close> = cluster.started { flags = { "--election-timeout-ms=400" } }
      restart_without_timeout(c)
      for round = 1, 3 do
        local leader = c:leader()
        put(c, leader, "before" .. round)
        c:kill(leader)
        put(c, c:others(leader)[1], "after" .. round)
        c:start(leader)
        assert.truthy(c:http(leader, "GET", "/kv/a").body:find("after" .. round))
      end
    end
  )
end)
