-- The options of the module and of outside calls, with their defaults.
local M = {}

local function is_count(value)
  return math.type(value) == "integer" and value >= 1 and value < 1 << 48
end

local COUNT = { is_count, "an integer from 1" }
local TEXT = {
  function(value) return type(value) == "string" and #value <= 255 end,
  "a string of at most 255 bytes",
}
local TABLE = { function(value) return type(value) == "table" end, "a table" }

local MODULE = {
  actions = TABLE,
  check_max = COUNT,
  ended = TEXT,
  instructions_max = COUNT,
  keep_ms = COUNT,
  steps_max = COUNT,
}
local ACTION = {
  concurrency = COUNT,
  lease_ms = COUNT,
  per_ms = COUNT,
  rate = COUNT,
  retry_ms = COUNT,
  tries = COUNT,
}
local CALL = { group = TEXT, lease_ms = COUNT, retry_ms = COUNT, tries = COUNT }

local NO_LIMIT = math.maxinteger
local MODULE_DEFAULTS =
  { check_max = 100000, instructions_max = 8000000, keep_ms = 86400000, steps_max = 1000 }
local ACTION_DEFAULTS =
  { concurrency = NO_LIMIT, lease_ms = 30000, per_ms = 1000, retry_ms = 500, tries = NO_LIMIT }

local function objection(given, known)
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

local function complete(place, given, known, defaults)
  local wrong = objection(given, known)
  if wrong then error(("%s: %s"):format(place, wrong), 0) end
  local all = copy(defaults)
  for name, value in pairs(given) do
    all[name] = value
  end
  return all
end

---Returns the options of fsm.use with their defaults. Raises an error if an option is invalid.
function M.of_module(name, given)
  local place = ('fsm.use("%s")'):format(name)
  local options = complete(place, given, MODULE, MODULE_DEFAULTS)
  options.actions = {}
  for action, own in pairs(given.actions or {}) do
    options.actions[action] =
      complete(("%s: actions.%s"):format(place, action), own, ACTION, ACTION_DEFAULTS)
  end
  return options
end

---Returns the options of an action with their defaults. `options` is the result of of_module.
function M.of_action(options, action) return options.actions[action] or ACTION_DEFAULTS end

---Returns the reason why the options of flow:call or flow:undo are invalid, or nil.
function M.call_objection(given) return objection(given, CALL) end

return M
