-- One token keeps hundreds of expensive commands in flight. Its connections begin one after another
-- during the first seconds, because a node learns the cost of commands only by applying them.
local cluster = require "support.cluster"

local CONNECTIONS = 500

require "degraded.greedy".run {
  fsm = [[
    function fsm.commands.compute()
      local sum = 0
      for i = 1, 1000000 do sum = sum + i end
      return sum
    end
  ]],
  greedy = function(c, going)
    local leader, bodies, sent, succeeded = c:leader(), {}, 0, 0
    for i = 1, CONNECTIONS do
      bodies[i] = function()
        cluster.sleep(5 * i)
        while going() do
          local answer = c:http(leader, "POST", "/v1/command/compute", "{}")
          sent = sent + 1
          if answer and answer.status == 200 then succeeded = succeeded + 1 end
        end
      end
    end
    cluster.all(bodies)
    print(("greedy token: %d of %d commands succeeded"):format(succeeded, sent))
  end,
}
