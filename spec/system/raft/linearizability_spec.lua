-- Clients send requests to every node while nodes are killed and paused. Their history is then
-- checked for linearizability.
local cluster = require "support.cluster"
local depth = require "support.depth"
local generator = require "support.generator"
local history = require "support.workloads.history"

-- Injects one fault at a time, and ends each fault before the next begins.
local function faults(c, random, rounds, enough)
  for _ = 1, rounds do
    enough()
    local victim = random(2) == 1 and c:leader() or c.names[random(#c.names)]
    if random(3) == 1 then
      c:signal(victim, "sigstop")
      c.nodes[victim].stopped = true
      c:leader(victim)
      enough()
      c:signal(victim, "sigcont")
      c.nodes[victim].stopped = nil
    else
      c:kill(victim)
      c:leader(victim)
      enough()
      c:start(victim)
    end
  end
end

describe("the client history while nodes are killed and paused", function()
  for seed = 1, depth(1, 2) do
    cluster.it("is linearizable (seed " .. seed .. ")", function()
      local c <close> = cluster.started {
        flags = {
          "--election-timeout-ms=400",
          "--heartbeat-ms=60",
          "--request-timeout-ms=2000",
          "--log-level=warn",
        },
      }
      local load <close> = history.start(c, {
        clients = 5,
        seed = seed,
        limit_ms = 1000,
        weights = { read = 4, write = 3, append = 2, cas = 1 },
      })
      faults(c, generator(seed * 7919), 5, function() load:enough(40) end)
      load:finish()
      assert(load.acknowledged >= 400, "only " .. load.acknowledged .. " operations succeeded")
    end)
  end
end)
