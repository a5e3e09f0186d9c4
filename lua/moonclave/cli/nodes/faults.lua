-- The faults that the REPL can inject into a local cluster (children.lua). Each action receives the
-- cluster and the named nodes. It returns a message for the user, or nil and the reason for
-- failure.
--
-- The nodes are ordinary nodes, and have no code for faults. `kill` and `pause` are signals. For
-- `partition`, each node listens on 127.0.0.2 and advertises the same port of 127.0.0.1, where its
-- relay listens (relay.lua). Without a REPL there are no relays.
local collections = require "moonclave.base.collections"
local relay = require "moonclave.cli.nodes.relay"

local M = {}

local function ids_of(nodes) return table.concat(collections.pluck(nodes, "id"), ", ") end

local function resume(node)
  if node.is_paused and not node.over then node.child:signal "CONT" end
  node.is_paused = false
end

-- Writes the partition for the relays, as relay.lua describes it.
local function publish(cluster)
  local lines, path = {}, cluster.partition_file
  for _, node in ipairs(cluster.nodes) do
    if node.side and (node.is_starting or not node.over) then
      lines[#lines + 1] = ("%d %d %d\n"):format(
        node.port,
        node.side,
        node.is_starting and 0 or node.child:pid()
      )
    end
  end
  if not lines[1] then return os.remove(path) end
  assert(assert(assert(io.open(path .. ".new", "w")):write(table.concat(lines))):close())
  assert(os.rename(path .. ".new", path))
end

local function reject_ended(nodes)
  for _, node in ipairs(nodes) do
    if node.over then
      return ('%s is not running: start "%s" starts it'):format(node.id, node.id)
    end
  end
end

function M.kill(cluster, nodes)
  if reject_ended(nodes) then return nil, reject_ended(nodes) end
  for _, node in ipairs(nodes) do
    node.child:signal "KILL"
  end
  for _, node in ipairs(nodes) do
    cluster:await_end(node)
  end
  return ""
end

-- Returns ID=ADDRESS for each node instead of a message, so that the REPL can wait for them.
function M.start(cluster, nodes)
  for _, node in ipairs(nodes) do
    if not node.over and not node.is_paused then
      return nil, node.id .. " is running already"
    end
  end

  local started = {}
  for i, node in ipairs(nodes) do
    started[i] = node.id .. "=" .. node.address
    resume(node)
    if node.over then
      -- The relays accept no connection until they know the new process, which may be the caller.
      node.is_starting, node.replays = true, true
      publish(cluster)
      cluster:launch(node)
      node.is_starting = false
      publish(cluster)
    end
  end
  return table.concat(started, " ")
end

function M.pause(_, nodes)
  if reject_ended(nodes) then return nil, reject_ended(nodes) end
  for _, node in ipairs(nodes) do
    node.child:signal "STOP"
    node.is_paused = true
  end
  return ("paused %s; heal() resumes %s"):format(ids_of(nodes), nodes[2] and "them" or "it")
end

-- The named nodes become a side of their own, also if there is a partition already.
function M.partition(cluster, nodes)
  if #nodes == #cluster.nodes then
    return nil, "these are all nodes: name those to cut off from the others"
  end

  -- A relay learns from /proc which node has opened a connection.
  local can_tell, sides, texts = false, {}, {}
  for _, node in ipairs(cluster.nodes) do
    can_tell = can_tell or node.over or next(relay.inodes_of(node.child:pid(), {})) ~= nil
  end
  if not can_tell then return nil, "a partition needs /proc, and Linux 5.14 or later" end

  cluster.sides = (cluster.sides or 0) + 1
  for _, node in ipairs(nodes) do
    node.side = cluster.sides
  end
  for _, node in ipairs(cluster.nodes) do
    node.side = node.side or 0
    if not sides[node.side] then
      sides[node.side] = {}
      texts[#texts + 1] = sides[node.side]
    end
    table.insert(sides[node.side], node)
  end
  publish(cluster)

  for i, side in ipairs(texts) do
    texts[i] = ids_of(side)
  end
  return ("the sides are %s; clients reach all of them; heal() joins them"):format(
    table.concat(texts, " | ")
  )
end

function M.heal(cluster)
  local ended = {}
  for _, node in ipairs(cluster.nodes) do
    resume(node)
    node.side, ended[#ended + 1] = nil, node.over and node or nil
  end
  publish(cluster)
  return "no node is paused or cut off"
    .. (ended[1] and "; not running: " .. ids_of(ended) or "")
end

return M
