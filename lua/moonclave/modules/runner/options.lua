-- The options of actions and of single calls, which have the same names in all modules.
local M = {}

-- A longer duration is probably a time. ctx.after has the same limit.
M.DURATION_MS_MAX = 40 * 365 * 86400000

local function is_count(value)
  return math.type(value) == "integer" and value >= 1 and value < 1 << 48
end

-- The kinds of options. Each has a test, and a description for error messages.
M.COUNT = { is_count, "an integer from 1" }
M.DURATION = {
  function(value) return is_count(value) and value <= M.DURATION_MS_MAX end,
  "an integer from 1, and a duration of at most 40 years instead of a time since 1970",
}
M.TEXT = {
  function(value) return type(value) == "string" and #value <= 255 end,
  "a string of at most 255 bytes",
}
M.TABLE = { function(value) return type(value) == "table" end, "a table" }

local COUNT, DURATION = M.COUNT, M.DURATION
local ACTION = {
  attempts = COUNT,
  concurrency = COUNT,
  lease_ms = DURATION,
  per_ms = DURATION,
  rate = COUNT,
  retry_ms = DURATION,
  timeout_ms = DURATION,
}

-- The kinds of the options of a single call.
M.CALL = {
  attempts = COUNT,
  group = M.TEXT,
  lease_ms = DURATION,
  retry_ms = DURATION,
  timeout_ms = DURATION,
}

local NO_LIMIT = math.maxinteger
local DEFAULTS = {
  attempts = NO_LIMIT,
  concurrency = NO_LIMIT,
  lease_ms = 30000,
  per_ms = 1000,
  retry_ms = 500,
  timeout_ms = 600000,
}

---Returns the reason why the options `given` are invalid, or nil. `known` has the type of each.
function M.objection(given, known)
  if type(given) ~= "table" then
    return ("the options must be a table, not a %s"):format(type(given))
  end
  for name, value in pairs(given) do
    if not known[name] then
      local names = {}
      for one in pairs(known) do
        names[#names + 1] = one
      end
      return ("there is no option %s, only %s"):format(name, table.concat(names, ", "))
    end
    if not known[name][1](value) then
      return ("the option %s must be %s"):format(name, known[name][2])
    end
  end
end

---Returns a new table with the fields of `first` and of `second`, which may be nil.
function M.merged(first, second)
  local all = copy(first)
  for name, value in pairs(second or {}) do
    all[name] = value
  end
  return all
end

---Returns the options `given` with their `defaults`. `known` has the kind of each option. Raises an
---error that begins with `place` if an option is invalid.
function M.complete(place, given, known, defaults)
  local wrong = M.objection(given, known)
  if wrong then error(("%s: %s"):format(place, wrong), 0) end
  return M.merged(defaults, given)
end

---Like M.complete, for the options of an action. A module may have its own `defaults`, and the
---kinds of `more` options.
function M.complete_action(place, given, defaults, more)
  local all = M.complete(place, given, M.merged(ACTION, more), M.merged(DEFAULTS, defaults))
  if given.per_ms and not all.rate then
    error(place .. ": the option per_ms has no effect without the option rate", 0)
  end
  return all
end

---Returns the options of an action. options.actions has results of M.complete_action by name.
function M.of_action(options, action) return options.actions[action] or DEFAULTS end

return M
