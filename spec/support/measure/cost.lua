-- Measures the cost of a put or a linearizable get of examples/kv on a cluster from callgrind.lua.
-- The requests are those of `moonclave bench`. They arrive in batches at the leader, except that
-- the method "forwarded" sends puts to a follower.
local uv = require "luv"
local callgrind = require "support.measure.callgrind"
local channel = require "moonclave.channel"
local cluster = require "support.cluster"

local M = {}
local BATCH, ROUNDS, KEYS = 32, 48, 500
local VALUE = ("0123456789abcdef"):rep(16)
local ANSWER = "\x94\1\7\xc0" -- a response to request 7 without an error

local function connect(node)
  local socket = uv.new_tcp()
  local problem = cluster.await(
    function(resume) socket:connect("127.0.0.1", node.port, resume) end
  )
  assert(not problem, problem)
  return socket
end

-- Sends a batch in one write, and waits until all of it has succeeded. Returns the responses.
local function exchange(socket, requests)
  local answers, limit = "", uv.new_timer()
  local done = cluster.await(function(resume)
    limit:start(60000, 0, resume)
    socket:read_start(function(_, bytes)
      if not bytes then return resume() end
      answers = answers .. bytes
      if select(2, answers:gsub(ANSWER .. ".\xa8revision", "")) == #requests then
        resume(true)
      end
    end)
    socket:write(table.concat(requests))
  end)
  limit:close()
  socket:read_stop()
  assert(done, "not all requests succeeded: " .. answers)
  return answers
end

local function key_of(round, i) return ("k%08x"):format((round * BATCH + i) * 7919 % KEYS) end

-- Each batch waits for all nodes. Otherwise a follower could lag on a busy machine, and the leader
-- would allocate memory for each entry that it keeps for that follower.
local function send(c, receiver, method, rounds)
  local socket = connect(c.nodes[receiver])
  for round = 1, rounds do
    local requests = {}
    for i = 1, BATCH do
      local arguments = {
        key = key_of(round, i),
        value = method == "put" and VALUE or nil,
      }
      requests[i] = channel.pack { 0, 7, method, { arguments } }
    end
    exchange(socket, requests)
    callgrind.await_idle(c)
  end
  socket:close()
end

-- Returns a node's response for the key that the last put has written, with its revision.
local function last_put(node, consistency)
  local socket = connect(node)
  local params = { { key = key_of(ROUNDS, BATCH) }, { consistency = consistency } }
  local answer = exchange(socket, { channel.pack { 0, 7, "get", params } })
  socket:close()
  return answer:sub(1, 32) -- The rest of the value need not have arrived.
end

-- A majority answers the requests, so one follower can still be behind. Only a stale get is
-- certain to be answered from that follower's own state.
local function await_followers(c, leader)
  local wanted = assert(last_put(c.nodes[leader], "stale"))
  for _, name in ipairs(c.names) do
    if name ~= leader then
      last_put(c.nodes[name], "linearizable") -- This usually waits, and so saves the polling.
      cluster.eventually(
        name .. " has caught up",
        function() return last_put(c.nodes[name], "stale") == wanted end
      )
    end
  end
end

-- Returns the cost of one request as { leader =, follower = }, each { instructions =,
-- allocations = }. The follower's figures are the average of all followers.
function M.count(c, leader, method)
  local receiver = leader
  if method == "forwarded" then
    receiver, method = c:others(leader)[1], "put"
  end
  -- This creates the keys, and fills pools, buffers and the 1,024 entries that the log keeps in
  -- memory. Gets make little garbage, so their pools fill slowly.
  send(c, receiver, method, method == "get" and 3 * ROUNDS or ROUNDS)
  await_followers(c, leader)
  local _, _, nodes = callgrind.count(c, function()
    send(c, receiver, method, ROUNDS)
    await_followers(c, leader)
  end)
  local roles = { leader = {}, follower = {} }
  for name, node in pairs(nodes) do
    local role = name == leader and roles.leader or roles.follower
    local requests = ROUNDS * BATCH * (name == leader and 1 or #c.names - 1)
    for figure, total in pairs(node) do
      role[figure] = (role[figure] or 0) + total / requests
    end
  end
  return roles
end

-- Starts a cluster of `program`, and returns M.count of each of the methods, by method.
--
-- Counts on one cluster differ by about 0.1%, but clusters of the same program differ by up to 1%,
-- mainly because Lua seeds its string hashes with the time and with addresses. A precise figure is
-- therefore the mean of several calls, and not of a longer count.
function M.of_program(program, methods)
  local c <close> = callgrind.cluster(program)
  local leader, costs = callgrind.start(c), {}
  for _, method in ipairs(methods) do
    costs[method] = M.count(c, leader, method)
  end
  return costs
end

return M
