-- Every kind of long-lived connection goes silent in both ways of support/faults/proxy.lua, while
-- it is idle and in the middle of a transfer. The work must go on, or a tool must end with a clear
-- error. All options have their defaults, so the four cases of a row run at the same time.
local cluster = require "support.cluster"
local nodes = require "system.node.silence.nodes"
local proxy = require "support.faults.proxy"
local services = require "system.node.silence.services"

-- Each row has a claim, and a scenario that is called as scenario(silence, moment). `silence` is
-- "dropped" or "swallowed", and `moment` is "idle" or "transfer".
local CONNECTIONS = {
  -- services
  { "jobs that call a service go on, and none becomes a dead letter", services.jobs },
  { "a node fetches the new key of an identity provider", services.new_key },

  -- nodes
  { "a leader reaches its follower again", nodes.leader_to_follower },
  { "two followers elect a leader after the leader's death", nodes.follower_to_follower },

  -- clients and tools
  {
    "the client libraries keep their locks, and their live queries, feeds and workers go on",
    require "system.node.silence.clients".libraries,
  },
  {
    "the dashboard and the JavaScript client go on in a browser, and the client keeps its lock",
    require "system.node.silence.clients".browser,
  },
  {
    "the tools go on, or end with a clear error",
    require "system.node.silence.tools".commands,
  },
}

describe("when a connection goes silent #extra", function()
  for _, row in ipairs(CONNECTIONS) do
    local claim, scenario = table.unpack(row)
    cluster.it(claim, function()
      local cases = {}
      for _, silence in ipairs(proxy.SILENCES) do
        for _, moment in ipairs { "idle", "transfer" } do
          cases[#cases + 1] = function()
            local ok, problem = xpcall(scenario, debug.traceback, silence, moment)
            if not ok then error(("%s, %s: %s"):format(silence, moment, problem), 0) end
          end
        end
      end
      cluster.all(cases)
    end)
  end
end)
