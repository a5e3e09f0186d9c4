-- Finds out how a new version affects the open workflows: those that do not fit it, and those that
-- wait for an action that its api.lua no longer has. The latter is only a warning, because the
-- action may have moved to a worker outside the cluster.
local fsm = require "moonclave.fsm"
local sorted_keys = require "moonclave.cli.printer".sorted_keys
local source = require "moonclave.cli.check.source"

local M = {}

local NAMED_MAX = 10

-- Returns the value of a key in a table of the machine's state, as machine:scan gives it.
local function field(machine, table, wanted)
  for key, value in machine:scan(table) do
    if key == wanted then return value end
  end
end

-- Returns the list of the tables `name` in the states of all modules that are moonclave.workflows.
local function tables_of(machine, name)
  local tables = {}
  for _, module in ipairs((machine:names().modules or {}).list or {}) do
    if module.api == "moonclave.workflows.api" then
      tables[#tables + 1] = field(machine, field(machine, nil, module.name), name)
    end
  end
  return tables
end

-- Returns the set of the actions that have open calls (lua/moonclave/modules/runner/calls.lua).
local function awaited(machine)
  local actions = {}
  for _, calls in ipairs(tables_of(machine, "calls")) do
    for _, call in machine:scan(calls) do
      actions[fsm.ranges.unkey(field(machine, call, "lane"))] = true
    end
  end
  return actions
end

-- Returns the workflows that do not fit the version that `machine` has just switched to
-- (lua/moonclave/modules/workflows/deploy.lua), as { count, first = { { id, problem }, ... } }, or
-- nil.
function M.unfit(machine)
  local found = { count = 0, first = {} }
  for _, unfit in ipairs(tables_of(machine, "unfit")) do
    for id, problem in machine:scan(unfit) do
      found.count = found.count + 1
      if found.count <= NAMED_MAX then
        found.first[found.count] = { id = id, problem = problem }
      end
    end
  end
  return found.count > 0 and found or nil
end

-- Adds a warning for each awaited action that is gone. `machine` has the new version; `before` and
-- `after` are the files of both versions by path.
function M.check_actions(machine, before, after, warnings)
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
