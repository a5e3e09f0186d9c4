-- The members of a cluster that is to get its first app, for `deploy --first` and `restore`.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local policy = require "moonclave.cli.check.bundle.policy"

local M = {}

local POLL_S = 0.2
local RESPONSE_S = 0.5
local LABELS_S = 10.0 -- how long to wait for labels, which a drain can hold up indefinitely

-- Returns a list of { id, address } with the nodes of --peers that a node still waits for, or the
-- voters to which it has no connection. --peers need not give the ids.
local function absent_peers(status)
  local peers = collections.append({}, status.awaited_peers or {})
  for _, server in ipairs(status.configuration) do
    if server.votes and server.id ~= status.id and not status.connected[server.id] then
      peers[#peers + 1] = { id = server.id, address = server.current_address }
    end
  end
  return peers
end

-- Returns what to do about the absent peers. A peer that responds to this program may have been
-- started with other --peers, or a firewall may separate the nodes.
local function advice_for(status, responding, absent)
  local parts = {}
  if responding < absent then
    parts[1] = "Start the nodes that are down, and check their addresses"
  end
  if responding > 0 then
    parts[#parts + 1] = status.role == "uninitialized"
        and "Check that all nodes were started with the same --peers, and can reach each other"
      or "Check that the nodes can reach each other"
  end
  return table.concat(parts, ". ")
end

-- Returns a text that names the absent peers, and the advice for them; or nil if there are none.
local function describe_absent(cluster, status)
  local peers, parts, responding = absent_peers(status), {}, 0
  local addresses = collections.pluck(peers, "address")
  for i, response in ipairs(cluster.client:ask_each(addresses, "status", RESPONSE_S)) do
    local what = response.result and "responds, but is not in contact with " .. status.id
      or "cannot be reached"
    parts[i] = ("%s at %s %s"):format(peers[i].id or "the node", peers[i].address, what)
    if response.result then responding = responding + 1 end
  end
  if not parts[1] then return nil end
  return table.concat(parts, ", and "), advice_for(status, responding, #peers)
end

-- Returns true if a node has no leader and no app, and is not merely asking to join a cluster.
local function needs_peers(status)
  if status.leader ~= "" or not status.app.hash:find "^0*$" then return false end
  return status.role ~= "uninitialized" or (status.awaited_peers or {})[1] ~= nil
end

---Waits until a new cluster has a leader, and meanwhile names the absent peers on standard error.
---Raises an error that names them if the command's time runs out.
function M.await_leader(cluster)
  local deadline, shown = channel.clock() + cluster:left(), nil
  local status = cluster:rpc "status"
  while needs_peers(status) do
    local absent, advice = describe_absent(cluster, status)
    if channel.clock() >= deadline then
      local details = absent and absent .. ". " .. advice or "see `moonclave health`"
      local text = "nothing was sent: the cluster has no leader: %s. The log of %s may say more"
      fail("unavailable", text, details, status.id)
    end

    if absent and absent ~= shown then
      io.stderr:write(format.printable("waiting for the cluster's nodes: " .. absent), "\n")
      shown = absent
    end
    cluster.sleep(POLL_S)
    status = cluster:rpc "status"
  end
end

---Waits until the leader has the founders' labels, which they send only after the first election.
---The app's `admit` may read them.
function M.await_labels(cluster)
  local addresses = collections.pluck(cluster:rpc "status".configuration, "current_address")
  local deadline = channel.clock() + LABELS_S
  while channel.clock() < deadline do
    local is_pending = false
    for _, response in ipairs(cluster.client:ask_each(addresses, "status", RESPONSE_S)) do
      is_pending = is_pending or response.result and response.result.labels_pending
    end
    if not is_pending then return end
    cluster.sleep(POLL_S)
  end
end

---Adds a warning to found.report for each member that the app's `admit` would not accept.
function M.check_members(cluster, found)
  if not found.contents["policy.lua"] then return end
  M.await_labels(cluster)
  local leader = cluster:ask_leader("policy/view", true)
  local warnings = leader.view and policy.unadmitted(found.bundle, leader)
    or { "the app's `admit` was not tried on the members: the leader cannot be reached" }
  collections.append(found.report.warnings, warnings)
end

return M
