-- Implements cluster.live for api.lua. cluster.lua passes the dependencies as arguments.
-- luacheck: read globals null
local cluster, iterator, native, ERROR, REJECTION, live_queries = ...
local surplus = require "moonclave.worker.surplus"

local INTERRUPTED = { interrupted = true }
local TIMEOUTS = { timeout_ms = true, total_timeout_ms = true, leader_timeout_ms = true }
local OPTIONS =
  "timeout_ms, total_timeout_ms, leader_timeout_ms, consistency, interruptible and immediate"

local function raise(err)
  error(setmetatable(err, err.code == "command_failed" and ERROR or REJECTION))
end

local function check_options(options)
  for option, value in pairs(options) do
    if option == "immediate" or option == "interruptible" then
      if type(value) ~= "boolean" then error(option .. " is true or false", 3) end
    elseif option == "consistency" then
      if value ~= "linearizable" and value ~= "stale" then
        error('the consistency of cluster.live is "linearizable" or "stale"', 3)
      end
    elseif not TIMEOUTS[option] then
      error(("cluster.live has no option %s: it has %s"):format(option, OPTIONS), 3)
    elseif type(value) ~= "number" or value <= 0 or value ~= value then
      error(option .. " is a positive number", 3)
    end
  end
  if options.consistency == "stale" and options.leader_timeout_ms then
    error("a stale live query needs no leader: leave out leader_timeout_ms", 3)
  end
end

function cluster.live(name, arguments, options, extra)
  surplus.check("cluster.live", extra)
  if type(name) ~= "string" then
    error("cluster.live: the first argument is the name of a query", 2)
  end
  options = options or {}
  check_options(options)
  if arguments == nil then arguments = {} end

  local timeout = options.timeout_ms and options.timeout_ms / 1000
  local deadline_ms = options.total_timeout_ms and native.now_ms() + options.total_timeout_ms
  local is_timed = timeout ~= nil or deadline_ms ~= nil
  local leader_timeout = options.leader_timeout_ms and options.leader_timeout_ms / 1000
  local reading = { consistency = options.consistency, timeout_ms = options.leader_timeout_ms }

  -- The first poll, which has no tag, is never cut short, so that a handler has a result to send.
  local function ask(tag, seconds)
    local wait_ms, interruptible = seconds * 1000, tag and options.interruptible
    if tag and deadline_ms then wait_ms = math.min(wait_ms, deadline_ms - native.now_ms()) end
    if wait_ms <= 0 then return INTERRUPTED end

    if tag then native.set_operation("", true) end -- Waiting for a change is not latency.
    local is_answered, reply = pcall(
      native.poll,
      name,
      arguments,
      reading,
      tag or "",
      math.ceil(wait_ms),
      options.immediate,
      interruptible,
      is_timed
    )
    if is_answered then return reply end

    if type(reply) ~= "table" then error(reply, 3) end
    if interruptible and reply.code == "shutting_down" then return INTERRUPTED end
    return nil, reply
  end

  local results = iterator(ask, null, raise, timeout, leader_timeout)
  local needs_loop = is_timed or leader_timeout ~= nil or options.consistency == "stale"
  live_queries[results] = { name = name, arguments = arguments, needs_loop = needs_loop }
  return results
end
