-- The options of the module, with their defaults. ../runner/options.lua has those of calls.
local runner = require "moonclave.runner.options"

local M = {}

local COUNT, TABLE, TEXT = runner.COUNT, runner.TABLE, runner.TEXT
local ID = {
  function(value) return type(value) == "string" and #value >= 1 and #value <= 255 end,
  "a string of 1 to 255 bytes",
}
local MODULE = {
  actions = TABLE,
  check_max = COUNT,
  ended = TEXT,
  instructions_max = COUNT,
  keep_ms = COUNT,
  steps_max = COUNT,
}
local CHILDREN = { child = { id = ID }, map = { concurrency = COUNT } }
local RESTART = {
  compensations = {
    function(value) return value == "keep" or value == "drop" end,
    '"keep" or "drop"',
  },
}
local MODULE_DEFAULTS =
  { check_max = 100000, instructions_max = 8000000, keep_ms = 86400000, steps_max = 1000 }

---Returns the options of fsm.use with their defaults. Raises an error if an option is invalid.
function M.of_module(name, given)
  local place = ('fsm.use("%s")'):format(name)
  local options = runner.complete(place, given, MODULE, MODULE_DEFAULTS)
  options.actions = {}
  for action, own in pairs(given.actions or {}) do
    options.actions[action] =
      runner.complete_action(("%s: actions.%s"):format(place, action), own)
  end
  return options
end

---Returns the reason why the options of flow:call are invalid, or nil.
M.call_objection = runner.call_objection

---Returns the reason why the options of flow:restart are invalid, or nil.
function M.restart_objection(given) return runner.objection(given, RESTART) end

---Returns the reason why the options of flow:add_compensation are invalid, or nil.
function M.compensation_objection(given)
  if type(given) ~= "table" or given.compensates == nil then return M.call_objection(given) end
  if type(given.compensates) ~= "string" then
    return "the option compensates must be the name of a step"
  end
  local of_call = copy(given)
  of_call.compensates = nil
  return M.call_objection(of_call)
end

---Returns the reason why the options of flow:child or flow:map are invalid, or nil. `kind` is the
---name of the method.
function M.children_objection(kind, given) return runner.objection(given, CHILDREN[kind]) end

return M
