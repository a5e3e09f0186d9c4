-- An export has no timers. These checks keep an import from writing data that would wait for them,
-- or whose ids would cancel the cluster's timers.
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"
local printer = require "moonclave.base.printer"

local M = {}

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

-- Returns false if the app's own code cannot call ctx.cancel, because it lacks that word.
local function may_cancel(cluster)
  for path, source in pairs((fsm.files(cluster:rpc("app/bundles").running))) do
    local is_own = path:find "%.lua$" and not path:find "^moonclave/"
    if is_own and source:find "%f[%w_]cancel%f[^%w_]" then return true end
  end
  return false
end

-- Returns the number of the cluster's timers that an id in the data of a finished plan could
-- cancel. An id is an ordinary integer, so the data does not show whether it has any, and an id
-- stays in its record after the timer has run. Timers that are set after the import has begun are
-- safe, because their ids jump past the export's.
function M.count_endangered(plan)
  if not plan.has_foreign_ids or plan.lines == 0 then return 0 end
  if not next(plan.written_modules) and not may_cancel(plan.cluster) then return 0 end

  local status = plan.cluster:current_status()
  local count = status.timers.pending + plan.existing:count_failed_timers()
  for _, dormant in pairs(status.dormant and status.dormant.timers or {}) do
    count = count + dormant
  end
  return count
end

return M
