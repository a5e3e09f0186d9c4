-- An export has no timers. These checks keep an import from writing data that would wait for them.
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"
local modules = require "moonclave.cli.stored.modules"
local printer = require "moonclave.base.printer"

local M = {}

local TIMED_KINDS = { "leases", "locks", "queue", "scheduler", "workflows" }

-- Returns a table whose keys are the names under which the app of `node` uses the shipped modules
-- that set timers. `level` is the cluster's. All modules count if the app does not load within
-- the default limits.
function M.timed_modules(node, level)
  local machine, timed = fsm.new(nil, level), {}
  if machine:restore_begin(node:rpc "app/bundles".running) ~= "ok" then
    return node:rpc "app".modules or {}
  end
  for _, kind in ipairs(TIMED_KINDS) do
    for _, name in ipairs(modules.named(machine, kind)) do
      timed[name] = true
    end
  end
  return timed
end

-- Takes the value in the last line of an export, after the plan has seen its other lines. Raises
-- an error if the plan writes the data of a module that had timers. Otherwise returns the number of
-- the app's own timers, and how many of those are known to belong to the imported data.
function M.count_lost(plan, ending)
  if type(ending) ~= "table" then return 0, 0 end
  local own, related = ending.timers or 0, 0
  for _, name in ipairs(printer.sorted_keys(ending.modules or {})) do
    local count = ending.modules[name]
    if plan.written_modules[name] then
      fail(
        "bad_request",
        "the export lacks the pending timers (%d) of the module %s, so its work would wait for "
          .. "ever, also with --without-timers. Restore a backup instead, or import the other data "
          .. "with --without-modules. Nothing was imported",
        count,
        name
      )
    elseif plan:has_module(name) then
      own = own - count
    elseif plan.top_keys[name] then -- The command of these timers is named after a table.
      related = related + count
    end
  end
  if not plan.is_whole then return own, related end
  return own, plan.mode == "missing" and 0 or own
end

return M
