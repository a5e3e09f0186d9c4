-- A rate limiter: each name may make `limit` requests in a window of `window_ms` milliseconds. If
-- these are given as options of the module, they apply to all names. Otherwise each call gives
-- them.
local DAY_MS = 24 * 60 * 60 * 1000
local NAME = { type = "bytes", max = 1024 } -- It may be the result of key().

---The options of the limiter, for `fsm.use`.
---@class limiter.options
---@field limit? integer The number of requests in each window, for all names. It replaces the
---  argument of `take`.
---@field window_ms? integer The length of a window, for all names. It replaces the argument of
---  `take`.
---@field refund? boolean If true, a request counts only if the calling command succeeds. By
---  default, it also counts if that command is rejected, fails or exceeds a limit. The unstable
---  `moonclave.on_rollback` does the same for a counter of your own.

local commands, queries = {}, {}

local function init() return { windows = {} } end

local function store(state, name, used, ends)
  state.windows[name] = { used = used, ends = ends }
  expire(state.windows, name, ends)
end

-- Counts one request, and returns the number that is `left` and the time at which the window
-- `ends`. A window begins with its first request. At the limit, rejects with `exhausted` and
-- `retry_after_ms`, which HTTP clients receive with the status 429 and the header Retry-After.
--
-- A name has only one window, so give each rule its own prefix, such as "minute:" and "hour:". A
-- deploy stops if the app uses one name with two windows, but cannot see the names that clients
-- pass.
function commands.take(state, command, ctx)
  local limit, window_ms =
    ctx.options.limit or command.limit, ctx.options.window_ms or command.window_ms
  local window = state.windows[command.name] or { used = 0, ends = ctx.time + window_ms }
  if window.used >= limit then
    error {
      code = "exhausted",
      status = 429,
      message = "the quota is used up",
      retry_after_ms = window.ends - ctx.time,
    }
  end
  local name, used, ends = command.name, window.used + 1, window.ends
  store(state, name, used, ends)
  if not ctx.options.refund then
    moonclave.on_rollback(function(root) store(root[ctx.name], name, used, ends) end)
  end
  return { left = limit - used, ends = ends }
end

-- Returns the number of requests in the name's current window.
function queries.used(state, query)
  local window = state.windows[query.name]
  return window and window.used or 0
end

return function(name, options)
  local take = {
    name = NAME,
    limit = { type = "integer", min = 1 },
    window_ms = { type = "integer", default = 60000, min = 1, max = DAY_MS },
  }

  for _, option in ipairs { "limit", "window_ms" } do
    local value = options[option]
    if value ~= nil and (math.type(value) ~= "integer" or value < 1) then
      error(
        ("the module %s: the option `%s` must be an integer from 1"):format(name, option),
        3
      )
    end
    if value then take[option] = nil end
  end

  if options.refund ~= nil and type(options.refund) ~= "boolean" then
    error(("the module %s: the option `refund` must be true or false"):format(name), 3)
  end

  return {
    kind = "limiter",
    version = 1,
    init = init,
    commands = commands,
    queries = queries,
    options = { "limit", "window_ms", "refund" },
    declare = { take = { arguments = take }, used = { arguments = { name = NAME } } },
    sim = "moonclave.modules.limiter.sim",
  }
end
