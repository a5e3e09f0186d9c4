-- An export has no timers. This check keeps an import from writing data that would wait for them.
local fail = require "moonclave.base.errors".fail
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

return M
