-- The checks between the faults of an upgrade: readiness, live queries, hashes and snapshots.
local assert = require "luassert"
local cluster = require "support.cluster"
local selects = require "scripts.verify.cluster.upgrades.selects"
local streams = require "support.clients.streams"

local M = {}

-- Waits until a live query shows a count of at least `wanted`. The count must never fall. A stream
-- stays open during the faults, and is replaced only if its node has ended it.
local function await_live(t, name, query, field, wanted)
  local title = ("the live query %s on %s"):format(query, name)
  local header = "authorization: " .. t.cluster.headers.authorization
  cluster.eventually(title .. " reaches " .. wanted, function()
    local stream = t.streams[title]
      or streams.open(t.cluster, name, "/v1/query/" .. query .. "?live", header)
    local newest = 0
    for digits in stream.text:gmatch('data:[^\n]*"' .. field .. '":(%d+)%p') do
      assert(tonumber(digits) >= newest, title .. " has gone back")
      newest = tonumber(digits) --[[@as integer]]
    end

    t.streams[title] = stream
    if stream.text:find("<end>", 1, true) or stream.text:find("\r\n0\r\n", 1, true) then
      stream.socket:close()
      t.streams[title] = nil
    end
    return t.streams[title] and newest >= wanted, stream.text:sub(-300)
  end)
end

---Waits until the clients are served, all nodes are ready, and their live queries are current. It
---also notes whether a leader has handed a long query to another node.
---@param t table the testbed
function M.nodes(t)
  t.load:progress()
  selects.progress(t)
  if t.features then t.features:progress() end
  local changes = t:call("query/state").counts.changes
  for _, name in ipairs(t.cluster.names) do
    cluster.eventually(name .. " is ready", function() return t.cluster:ready(name) end)
    await_live(t, name, "rows", "count", changes)
    await_live(t, name, "state", "changes", changes)
    local handoffs = t:status(name).counters.handoffs or 0 -- 1.1.0 lacks this counter.
    t.has_handed = t.has_handed or handoffs > 0
  end
end

---Waits until each node has compared its hash with the others', at or after the present index.
---@param t table the testbed
function M.hashes(t)
  local index = t:status(t.cluster:leader()).commit_index
  for _, name in ipairs(t.cluster.names) do
    cluster.eventually(name .. " agrees with the others at index " .. index, function()
      local log = t.cluster:log(name)
      assert(not log:find "diverged", log)
      local status = t:status(name)
      assert.same({}, status.tables_comparison.differing)
      return status.divergence.agreed_index >= index
    end)
  end
end

---Makes `receiver` install a snapshot that `sender` has written. An attempt counts only if the
---sender has led throughout, because the snapshot could otherwise be another node's.
---@param t table the testbed
---@param sender string
---@param receiver string
---@param are_mixed boolean whether the two must run different releases
function M.snapshot(t, sender, receiver, are_mixed)
  cluster.eventually(receiver .. " installs a snapshot of " .. sender, function()
    t.cluster:kill(receiver)
    t:lead(sender)
    local before = t:status(sender)
    cluster.eventually(sender .. " has dropped its log", function()
      t.load:progress()
      t:snapshot(sender)
      return t:status(sender).first_index > before.last_index + 1
    end)

    t.cluster:start(receiver)
    t.cluster:catch_up(receiver)
    local after = t:status(receiver)
    if before.role ~= "leader" or after.term ~= before.term then return false end
    assert(after.node_counters.snapshots_installed > 0, "no snapshot was installed")
    assert.equal(are_mixed, before.version ~= after.version)
    t:say(
      "%s (%s) has installed a snapshot of %s (%s)",
      receiver,
      after.version,
      sender,
      before.version
    )
    return true
  end)
end

return M
