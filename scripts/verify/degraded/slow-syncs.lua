-- Every sync takes 700 ms longer on all nodes, or as many as the variable SYNC_MS says.
local cluster = require "support.cluster"
local shim = require "support.faults.shim"
local sick = require "support.faults.sick"
local uv = require "luv"

local seconds, sync_ms = tonumber(arg[1]), tonumber(os.getenv "SYNC_MS" or 700)

-- Returns the seconds until a command succeeds on this node.
local function outage_s(c, name)
  local began = uv.now()
  cluster.eventually("a command succeeds", function() return sick.add(c, name) end, 120000)
  return (uv.now() - began) / 1000
end

cluster.run(function()
  local c <close> = sick.new { wrap = shim.wrap }
  c:start()
  local term, sent, succeeded = sick.status(c, c:leader(), "term"), 0, 0
  for _, name in ipairs(c.names) do
    shim.set(c, name, { sync_ms = sync_ms })
  end
  local function write(_, going)
    while going() do
      sent = sent + 1
      if sick.add(c, c.names[sent % #c.names + 1]) then succeeded = succeeded + 1 end
    end
  end
  for _, clients in ipairs { 1, 8 } do
    cluster.with_clients(clients, write, function() cluster.sleep(seconds * 500) end)
  end
  local leader = c:leader()
  local terms = sick.status(c, leader, "term") - term + 1
  print(("%d of %d writes succeeded, in %d term(s)"):format(succeeded, sent, terms))

  c:kill(leader)
  local failover_s = outage_s(c, c:others(leader)[1])
  c:kill(table.unpack(c:others(leader)))
  c:launch()
  local report =
    "the first write took %.1f s after the leader's death, and %.1f s after a cold start"
  print(report:format(failover_s, outage_s(c, leader)))
  assert(succeeded == sent and terms == 1, "every write must succeed, in one term")
end)
