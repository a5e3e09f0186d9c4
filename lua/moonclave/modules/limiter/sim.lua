-- The rate limiter in the simulator: no window lets more requests pass than the limit.
local LIMIT = 3

local NAMES = { "sim a", "sim b" }

return function(_, options)
  local function take(random)
    return {
      name = random:choice(NAMES),
      limit = not options.limit and LIMIT or nil,
      window_ms = not options.window_ms and random(500) or nil,
    }
  end

  -- Without the option, the app's own calls may have any limit.
  local function limited(state)
    for name, window in pairs(state.windows) do
      local limit = options.limit or (name == NAMES[1] or name == NAMES[2]) and LIMIT
      if limit and window.used > limit then
        return false, window.used .. " requests have passed"
      end
    end
    return true
  end

  return {
    commands = { take = take },
    queries = { used = function(random) return { name = random:choice(NAMES) } end },
    invariants = { limited = limited },
  }
end
