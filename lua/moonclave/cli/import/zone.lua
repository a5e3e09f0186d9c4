-- Turns the value of --zone into the table with which the cells of an import are read
-- (src/tools/bindings/cells/times.c).
local iso8601 = require "moonclave.base.iso8601"
local rules = require "moonclave.timezones.rules"
local tzdata = require "moonclave.node.tzdata"

local M = {}

local PERIOD = "=i8 i8" -- struct zone_period
local END_S = 253402387200 -- a day after the year 9999 has ended

--- Returns the periods of a zone such as UTC, +02:00 or Europe/Berlin, or nil if this machine does
--- not know it.
---@param name string
---@return string?
function M.periods(name)
  local midnight_ms, is_offset = iso8601.parse("1970-01-01T00:00:00 " .. name)
  if is_offset then return PERIOD:pack(math.maxinteger, -midnight_ms // 1000) end

  local source = tzdata.zone(name)
  if not source then return nil end
  local zone, periods, time = tzdata.evaluate(source), {}, rules.EPOCH_S
  repeat
    local local_type, ends = rules.type_at(zone, time)
    time = ends and ends < END_S and ends or math.maxinteger
    periods[#periods + 1] = PERIOD:pack(time, local_type[1])
  until time == math.maxinteger
  return table.concat(periods)
end

return M
