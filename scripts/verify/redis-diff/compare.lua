-- Sends the same requests to a real Redis and to a node that runs examples/redis, and compares what
-- they answer. `pair` is from spec/system/redis/pair_support.lua.
local first_difference = require "redis-diff.judge"
local generate = require "redis-diff.generate"
local resp = require "support.resp"
local waiting = require "redis-diff.waiting"

local ROUND = 500
local READERS = {
  string = { "GET" },
  hash = { "HGETALL" },
  list = { "LRANGE", 0, -1 },
  set = { "SMEMBERS" },
  zset = { "ZRANGE", 0, -1, "WITHSCORES" },
  stream = { "XINFO", "FULL", "COUNT", 0 },
}

local M = {}

-- Sends the requests as one pipeline. Returns Redis' replies and the node's, each with its `value`
-- and `bytes`.
function M.ask(pair, requests)
  local encoded, replies = {}, { {}, {} }
  for i, request in ipairs(requests) do
    encoded[i] = resp.encode(request)
  end
  for _, client in ipairs { pair.redis, pair.ours } do
    client:write(table.concat(encoded))
  end
  for side, client in ipairs { pair.redis, pair.ours } do
    for i = 1, #requests do
      local value, bytes = client:receive()
      if value == nil then
        error(("%s: %s at %q"):format(side == 1 and "Redis" or "the node", bytes, encoded[i]))
      end
      replies[side][i] = { value = value, bytes = bytes }
    end
  end
  return replies[1], replies[2]
end

local function quoted(text)
  if text:find "^[!-~]+$" then return text end
  return '"'
    .. text
      :gsub("[^ -~]", function(byte) return byte == "\r" and "" or "\\" .. byte:byte() end)
      :gsub("\\10", " ")
    .. '"'
end

local function line_of(request)
  local words = {}
  for i, word in ipairs(request) do
    words[i] = quoted(tostring(word))
  end
  return table.concat(words, " ")
end

-- Returns Redis' replies; and, if the node's differ, a text with the request and those just before
-- it.
function M.replies(pair, requests)
  local theirs, ours = M.ask(pair, requests)
  local request, position, their_bytes, our_bytes = first_difference(requests, theirs, ours)
  if not request then return theirs end
  local lines = {
    line_of(request),
    "Redis: " .. quoted(their_bytes),
    "node:  " .. quoted(our_bytes),
    "after:",
  }
  for i = math.max(position - 8, 1), position - 1 do
    lines[#lines + 1] = "  " .. line_of(requests[i])
  end
  return theirs, table.concat(lines, "\n  ")
end

-- Compares all keys of a database, with their values and times to live. Returns a text if they
-- differ.
local function data(pair, database)
  local listed, difference = M.replies(pair, { { "SELECT", database }, { "KEYS", "*" } })
  if difference then return difference end
  local names, asked, reads = listed[2].value, {}, {}
  for i, name in ipairs(names) do
    asked[i] = { "TYPE", name }
  end
  for i, reply in ipairs((M.ask(pair, asked))) do
    local reader = READERS[reply.value.ok]
    reads[2 * i - 1], reads[2 * i] =
      { reader[1], names[i], table.unpack(reader, 2) }, { "PEXPIRETIME", names[i] }
    if reply.value.ok == "stream" then table.insert(reads[2 * i - 1], 2, "STREAM") end
  end
  return (select(2, M.replies(pair, reads)))
end

local function blocked_clients(client)
  return tonumber(client:call("INFO", "clients"):match "blocked_clients:(%d+)")
end

-- Opens a second pair of connections, which sends the request. Returns it when both servers have
-- blocked it, or have confirmed it if it is a SUBSCRIBE. Close it.
function M.second_client(pair, request)
  local second = setmetatable({}, {
    __close = function(self)
      self.redis:close()
      self.ours:close()
    end,
  })
  for side, port in pairs { redis = pair.redis_port, ours = pair.port } do
    local client = assert(resp.connect(port))
    local before = blocked_clients(client)
    second[side] = client
    client:send(request)
    if request[1] == "SUBSCRIBE" then
      assert(client:receive())
    else
      local watcher <close>, limit = assert(resp.connect(port)), os.time() + 60
      while blocked_clients(watcher) <= before do
        assert(os.time() < limit, line_of(request) .. " does not block")
      end
    end
  end
  return second
end

-- Returns a text if the next replies of a second client differ.
function M.next_replies(second, request)
  local theirs, ours = select(2, second.redis:receive()), select(2, second.ours:receive())
  if theirs == ours then return nil end
  return ("the waiting %s\n  Redis: %s\n  node:  %s"):format(
    line_of(request),
    quoted(theirs),
    quoted(ours)
  )
end

-- Plays a scene of waiting.lua. Returns a text if a reply to any client, or the data, differ.
function M.scene(pair, scene)
  local seconds <close> = setmetatable({}, {
    __close = function(list)
      for _, second in ipairs(list) do
        local _ <close> = second
      end
    end,
  })
  M.ask(pair, scene.before)
  for i, request in ipairs(scene.waiters) do
    seconds[i] = M.second_client(pair, request)
  end
  local difference = select(2, M.replies(pair, scene.requests)) or data(pair, 0)
  local last = select(2, M.replies(pair, scene.after))
  for i, second in ipairs(seconds) do
    local own = M.next_replies(second, scene.waiters[i])
    difference = difference or own
  end
  difference = difference or last
  if not difference then return nil end
  local lines = { difference, "while these waited:" }
  for _, request in ipairs(scene.waiters) do
    lines[#lines + 1] = "  " .. line_of(request)
  end
  lines[#lines + 1] = "and another client sent:"
  for _, request in ipairs(scene.requests) do
    lines[#lines + 1] = "  " .. line_of(request)
  end
  return table.concat(lines, "\n  ")
end

-- Runs the round of this seed, in RESP2 or RESP3, and counts its requests by their names in
-- `counts`. Returns how many they are; and a text if a reply or the data differ.
function M.round(pair, seed, counts)
  local requests = generate.round(seed, ROUND)
  M.ask(pair, { { "HELLO", math.random(2, 3) } })
  local _, difference = M.replies(pair, requests)
  local scene = waiting()
  difference = difference or data(pair, 0) or data(pair, 1) or M.scene(pair, scene)
  for _, more in ipairs { scene.waiters, scene.requests } do
    table.move(more, 1, #more, #requests + 1, requests)
  end
  for _, request in ipairs(requests) do
    counts[request[1]] = (counts[request[1]] or 0) + 1
  end
  return #requests, difference and ("seed %d: %s"):format(seed, difference)
end

return M
