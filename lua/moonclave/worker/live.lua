-- Implements cluster.live for api.lua. cluster.lua passes the dependencies as arguments.
-- luacheck: read globals null
local cluster, iterator, poll, ERROR, REJECTION, live_queries = ...

local function typed(err)
  return setmetatable(err, err.code == "command_failed" and ERROR or REJECTION)
end

function cluster.live(name, arguments, options)
  if type(name) ~= "string" then
    error("cluster.live: the first argument is the name of a query", 2)
  end
  for option, value in pairs(options or {}) do
    if option == "immediate" then
      if type(value) ~= "boolean" then error("immediate is true or false", 2) end
    elseif option ~= "timeout_ms" then
      error(
        ("cluster.live has no option %s: it has timeout_ms and immediate"):format(option),
        2
      )
    elseif type(value) ~= "number" or value <= 0 then
      error("timeout_ms is a positive number", 2)
    end
  end
  if arguments == nil then arguments = {} end
  local timeout = options and options.timeout_ms and options.timeout_ms / 1000
  local function ask(tag, seconds)
    return poll(
      name,
      arguments,
      tag or "",
      math.ceil(seconds * 1000),
      options and options.immediate,
      timeout
    )
  end
  local results = iterator(ask, null, typed, timeout)
  live_queries[results] = { name = name, arguments = arguments, timeout = timeout }
  return results
end
