-- Checks the `limits` of routes, which the node enforces (src/node/server/http/body.c, rate.c and
-- connection.c).
local BODY_BYTES_MAX, RATE_MIN, RATE_MAX = 1 << 30, 0.001, 1000000
local STREAM_MS_MIN, STREAM_MS_MAX = 100, 86400000 -- as for the setting user_stream_ms

local function is_between(value, min, max)
  return type(value) == "number" and value >= min and value <= max
end

local function read(pattern, limits)
  local function fail(format, ...)
    error(('api.lua: the route "%s": %s'):format(pattern, format:format(...)), 0)
  end
  if type(limits) ~= "table" then fail "`limits` is a table, as in { body_bytes = 1024 }" end

  local result = {}
  for name, value in pairs(limits) do
    if name == "body_bytes" then
      result.body_bytes = is_between(value, 0, BODY_BYTES_MAX) and math.tointeger(value)
        or fail("limits.body_bytes is an integer from 0 to %d", BODY_BYTES_MAX)
    elseif name == "rate_per_node" then
      result.interval_us = is_between(value, RATE_MIN, RATE_MAX) and math.floor(1e6 / value)
        or fail("limits.rate_per_node is from %g to %d requests a second", RATE_MIN, RATE_MAX)
    elseif name == "stream_ms" then
      result.stream_ms = is_between(value, STREAM_MS_MIN, STREAM_MS_MAX)
          and math.tointeger(value)
        or fail("limits.stream_ms is an integer from %d to %d", STREAM_MS_MIN, STREAM_MS_MAX)
    else
      fail("there is no limit `%s`: use body_bytes, rate_per_node or stream_ms", name)
    end
  end
  return result
end

-- Returns { body_bytes, interval_us, stream_ms } for each route with limits, by its pattern.
return function(routes)
  local report = {}
  for pattern, route in pairs(routes) do
    if route.limits ~= nil then report[pattern] = read(pattern, route.limits) end
  end
  return report
end
