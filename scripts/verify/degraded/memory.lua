-- Nodes in containers of 256 MiB have a full state. One token keeps repeating Lua queries and
-- SELECTs that need more memory than that, several of each kind at once.
local cluster = require "support.cluster"
local container = require "support.faults.container"

local LIMIT_MIB, CLIENTS_PER_QUERY = 256, 3

assert(container.is_available(), "this machine has no mount namespaces for users")
require "degraded.greedy".run {
  fsm = container.FSM,
  wrap = container.wrap(LIMIT_MIB),
  prepare = container.fill,
  greedy = function(c, going)
    local leader, clients, sent, peak_mib = c:leader(), {}, 0, 0
    for query in container.QUERIES:gmatch "%S+" do
      for _ = 1, CLIENTS_PER_QUERY do
        clients[#clients + 1] = function()
          while going() do
            local answer = container.ask(c, leader, query)
            assert(
              not answer or answer.status == 200 or answer.status >= 413,
              query .. " has not run"
            )
            sent = sent + 1
          end
        end
      end
    end
    cluster.all(clients)
    for _, name in ipairs(c.names) do
      peak_mib = math.max(peak_mib, container.peak_mib(c, name))
    end
    print(
      ("%d queries; the highest peak of a node was %d of %d MiB"):format(
        sent,
        peak_mib,
        LIMIT_MIB
      )
    )
    assert(peak_mib < LIMIT_MIB, "a node has exceeded its container's memory")
  end,
}
