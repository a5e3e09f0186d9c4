-- Finds the actions that a new api.lua no longer has, although workflows still wait for them. This
-- is only a warning, because the action may have moved to a worker outside the cluster.
local fsm = require "moonclave.fsm"
local sorted_keys = require "moonclave.cli.printer".sorted_keys
local source = require "moonclave.cli.check.source"

local M = {}

-- Returns the value of a key in a table of the machine's state, as machine:scan gives it.
local function field(machine, table, wanted)
  for key, value in machine:scan(table) do
    if key == wanted then return value end
  end
end

-- Returns the set of the actions that have open calls (lua/moonclave/runner/calls.lua).
local function awaited(machine)
  local actions = {}
  for _, module in ipairs((machine:names().modules or {}).list or {}) do
    if module.api == "moonclave.workflows.api" then
      for _, call in machine:scan(field(machine, field(machine, nil, module.name), "calls")) do
        actions[fsm.ranges.unkey(field(machine, call, "lane"))] = true
      end
    end
  end
  return actions
end

-- Adds a warning for each such action. `machine` has the new version; `before` and `after` are the
-- files of both versions by path.
function M.check(machine, before, after, warnings)
  local removed = source.actions(before)
  for name in pairs(source.actions(after)) do
    removed[name] = nil
  end
  for _, name in ipairs(sorted_keys(next(removed) and awaited(machine) or {})) do
    if removed[name] then
      warnings[#warnings + 1] = (
        "workflows wait for the action %s, which api.actions no longer has: keep it until they "
        .. "have ended, unless another worker runs it"
      ):format(name)
    end
  end
end

return M
