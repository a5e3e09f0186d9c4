-- Implements cluster.live for api.lua. cluster.lua passes the dependencies as arguments.
-- luacheck: read globals null
local cluster, iterator, native, ERROR, REJECTION, live_queries = ...

local INTERRUPTED = { interrupted = true }

local function typed(err)
  return setmetatable(err, err.code == "command_failed" and ERROR or REJECTION)
end

function cluster.live(name, arguments, options)
  if type(name) ~= "string" then
    error("cluster.live: the first argument is the name of a query", 2)
  end
  options = options or {}
  for option, value in pairs(options) do
    if option == "immediate" or option == "interruptible" then
      if type(value) ~= "boolean" then error(option .. " is true or false", 2) end
    elseif option ~= "timeout_ms" and option ~= "total_timeout_ms" then
      local known = "timeout_ms, total_timeout_ms, interruptible and immediate"
      error(("cluster.live has no option %s: it has %s"):format(option, known), 2)
    elseif type(value) ~= "number" or value <= 0 or value ~= value then
      error(option .. " is a positive number", 2)
    end
  end
  if arguments == nil then arguments = {} end
  local timeout = options.timeout_ms and options.timeout_ms / 1000
  local deadline_ms = options.total_timeout_ms and native.now_ms() + options.total_timeout_ms
  local is_timed = timeout ~= nil or deadline_ms ~= nil
  -- The first poll, which has no tag, is never cut short, so that a handler has a result to send.
  local function ask(tag, seconds)
    local wait_ms, interruptible = seconds * 1000, tag and options.interruptible
    if tag and deadline_ms then wait_ms = math.min(wait_ms, deadline_ms - native.now_ms()) end
    if wait_ms <= 0 then return INTERRUPTED end
    local answer, err = native.poll(
      name,
      arguments,
      tag or "",
      math.ceil(wait_ms),
      options.immediate,
      interruptible,
      is_timed
    )
    if interruptible and err and err.code == "shutting_down" then return INTERRUPTED end
    return answer, err
  end
  local results = iterator(ask, null, typed, timeout)
  live_queries[results] = { name = name, arguments = arguments, is_timed = is_timed }
  return results
end
