-- A real redis-server and one node of examples/redis, side by side.
local cluster = require "support.cluster"
local resp = require "support.resp"

local M = {}

-- Returns { redis, ours }, a client of each, their `redis_port` and `port`, the node's `address`
-- and its `cluster`. Close it. `hz` lets Redis end short waits soon.
function M.start()
  local c = cluster.new {
    nodes = 1,
    redis = true,
    app = "examples/redis",
    flags = { "--request-timeout-ms=60000" },
  }
  local pair = setmetatable(
    { redis_port = cluster.free_port(c.claims), port = c.redis_port, folder = c.folder },
    {}
  )
  pair.cluster, pair.address = c, c:address "n1"
  local server = cluster.process("env", {
    "LC_ALL=C",
    "redis-server",
    "--bind",
    "127.0.0.1",
    "--port",
    tostring(pair.redis_port),
    "--save",
    "",
    "--hz",
    "500",
    "--dir",
    c.folder,
  }, { log = c.folder .. "/redis.log" })
  getmetatable(pair).__close = function()
    for _, client in ipairs { pair.redis, pair.ours } do
      client:close()
    end
    cluster.signal(server, "sigkill")
    cluster.wait(server)
    c:close()
  end
  local started, problem = pcall(function()
    c:start()
    pair.redis = cluster.eventually(
      "Redis listens",
      function() return (resp.connect(pair.redis_port)) end
    )
    pair.ours = assert(resp.connect(c.redis_port))
  end)
  if started then return pair end
  local _ <close> = pair
  error(problem, 0)
end

-- Returns the position after the JSON string that begins at `at`.
local function string_end(text, at)
  repeat
    at = text:find('["\\]', at + 1)
    local escapes = at and text:sub(at, at) == "\\"
    if escapes then at = at + 1 end
  until not escapes
  return at and at + 1
end

-- Returns the JSON object that begins at `at`, with its members sorted at every depth, and the
-- position after it. Returns nothing if the text ends first.
local function sorted_object(text, at)
  local members, member, depth = {}, "", 0
  at = at + 1
  while at and at <= #text do
    local part, after = text:sub(at, at), at + 1
    if part == "}" or part == "," and depth == 0 then
      members[#members + 1], member = member, ""
      table.sort(members)
      if part == "}" then return "{" .. table.concat(members, ",") .. "}", after end
      part = ""
    elseif part == "{" then
      part, after = sorted_object(text, at)
    elseif part == '"' then
      after = string_end(text, at)
      part = after and text:sub(at, after - 1)
    elseif part == "[" or part == "]" then
      depth = depth + (part == "[" and 1 or -1)
    end
    member, at = member .. (part or ""), after
  end
end

-- Sorts the members of every JSON object within the bytes, and changes nothing else. Redis' cjson
-- writes members in the order of a hash table, and ours in sorted order, so two replies that mean
-- the same are equal after this.
function M.with_sorted_json(bytes)
  local parts, at = {}, 1
  while true do
    local first = bytes:find('{"', at, true)
    if not first then return table.concat(parts) .. bytes:sub(at) end
    local object, after = sorted_object(bytes, first)
    parts[#parts + 1] = bytes:sub(at, first - 1) .. (object or "{")
    at = after or first + 1
  end
end

-- Sends the command to both. Returns the bytes of Redis' reply and of ours, then both as values.
function M.ask(pair, command)
  pair.redis:send(command)
  pair.ours:send(command)
  local theirs, their_bytes = assert(pair.redis:receive())
  local ours, our_bytes = assert(pair.ours:receive())
  return their_bytes, our_bytes, theirs, ours
end

return M
