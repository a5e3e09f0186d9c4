-- Routes that write streams. The parameter `ending` chooses what follows the data.
-- luacheck: read globals moonclave sleep
local cluster = require "moonclave.cluster"

local api = { routes = {}, access = { ["GET /*"] = "public" } }

local is_released = false
api.routes["GET /release"] = function()
  is_released = true
  return 204
end

local endings = {
  bug = function() error "private words" end,
  rejection = function() error { code = "sold_out" } end,
  table = function(write) write {} end,
  never = function() sleep(1e9) end,
  released = function(write)
    repeat
      sleep(10)
    until is_released
    write "rest"
  end,
}

api.routes["GET /raw"] = function(request)
  local query = request.query
  local body = moonclave.raw_stream(function(write)
    write "\0\r\n\255"
    write(("~"):rep(query.bytes or 0))
    if query.ending then endings[query.ending](write) end
  end)
  return tonumber(query.status or 206), body, { ["x-own"] = query.header or { "a", "b" } }
end

api.routes["GET /download"] =
  { limits = { stream_ms = 3600000 }, handler = api.routes["GET /raw"] }
api.routes["GET /brief"] = { limits = { stream_ms = 100 }, handler = api.routes["GET /raw"] }

api.routes["GET /events"] = function(request)
  local function produce(send)
    send "one"
    if request.query.ending then endings[request.query.ending]() end
  end
  return 201, produce, { ["Cache-Control"] = "no-cache" }
end

api.routes["GET /live"] = function(request) return 200, cluster.live "one", request.query end

local megabytes = 0
api.routes["GET /megabytes"] = function() return 200, tostring(megabytes) end
api.routes["GET /flood"] = function()
  local function produce(write)
    while true do
      write(("~"):rep(1 << 20))
      megabytes = megabytes + 1
    end
  end
  return 200, moonclave.raw_stream(produce)
end

return api
