-- Freezes the node that the client libraries use, or its disk, and prints how long each of their
-- methods stalls. The cases take turns, each on a new cluster, until the time is over.
local cluster = require "support.cluster"
local sick_nodes = require "system.clients.sick_nodes_support"
local support = require "system.clients.conformance_support"
local uv = require "luv"

local TTL_S = 5
local CASES = {
  { title = "follower", fault = "frozen", limit_s = 2.5 },
  { title = "follower, one name", fault = "frozen", one_name = true, limit_s = 2.5 },
  { title = "leader", fault = "frozen", leads = true, limit_s = 4 }, -- includes an election
  { title = "stalled disk", disk = { sync_ms = 600000 }, limit_s = 4 },
  { title = "full disk", disk = { full = true }, limit_s = 4 },
}

-- Prints the figures of one case, and returns true if they keep the promise.
local function report(case, stalls, kept)
  local parts, longest = {}, 0
  for i, client in ipairs(sick_nodes.CLIENTS) do
    parts[i] = client
    for _, method in ipairs(sick_nodes.METHODS) do
      parts[i] = ("%s %.1f"):format(parts[i], stalls[client][method])
      longest = math.max(longest, stalls[client][method])
    end
  end
  print(
    ("%-19s %s; locks %s"):format(
      case.title .. ":",
      table.concat(parts, "; "),
      kept and "kept" or "LOST"
    )
  )
  return kept and longest <= case.limit_s
end

local folder, deadline, is_kept = support.install(), os.time() + tonumber(arg[1]), true
uv.new_signal():start("sigpipe", function() end)
print("seconds of stall for: " .. table.concat(sick_nodes.METHODS, " "))
cluster.run(function()
  repeat
    for _, case in ipairs(CASES) do
      is_kept = report(case, sick_nodes.run(folder, case, TTL_S)) and is_kept
    end
  until os.time() >= deadline
end)
cluster.remove(folder)
os.exit(is_kept)
