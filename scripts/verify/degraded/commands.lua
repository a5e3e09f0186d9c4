-- One token keeps hundreds of expensive commands in flight.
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
