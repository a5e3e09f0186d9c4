-- A real redis-server and one node of examples/redis, side by side.
local cluster = require "support.cluster"
local resp = require "support.resp"

local M = {}

-- Returns { redis, ours }, a client of each, and their `redis_port` and `port`. Close it.
-- `hz` lets Redis end short waits soon.
function M.start()
  local c = cluster.new { nodes = 1, redis = true, app = "examples/redis" }
  local pair = setmetatable({ redis_port = cluster.free_port(c.claims), port = c.redis_port, folder = c.folder }, {})
  local server = cluster.process("env", { "LC_ALL=C", "redis-server", "--bind", "127.0.0.1", "--port",
    tostring(pair.redis_port), "--save", "", "--hz", "500", "--dir", c.folder }, { log = c.folder .. "/redis.log" })
  getmetatable(pair).__close = function()
    for _, client in ipairs { pair.redis, pair.ours } do client:close() end
    cluster.signal(server, "sigkill")
    cluster.wait(server)
    c:close()
  end
  local started, problem = pcall(function()
    c:start()
    pair.redis = cluster.eventually("Redis listens", function() return (resp.connect(pair.redis_port)) end)
    pair.ours = assert(resp.connect(c.redis_port))
  end)
  if started then return pair end
  local _ <close> = pair
  error(problem, 0)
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
