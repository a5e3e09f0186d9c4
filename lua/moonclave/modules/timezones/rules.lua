-- Finds the local time type of a zone at a given time. compile.lua makes the zones, which are
-- tables with these fields:
--
--   types        a list of { offset, abbreviation, is_dst }. The offset is in seconds east of UTC.
--                The first type applies before the first transition
--   transitions  a string with one record for each transition, oldest first: nine hexadecimal
--                digits for its time, in seconds since EPOCH_S, and a letter for the type that
--                begins then ("A" is the first)
--   yearly       nil, or the two transitions that occur in each year after the last record. Each is
--                { type, month, day, seconds, weekday }. It occurs `seconds` after midnight UTC of
--                that day, or with `weekday` (0 is Sunday) of the first such weekday from that day
--
-- A lookup is a binary search in the string. It needs no cache, which a state machine could not
-- keep, and costs a few hundred steps. All times are seconds since 1970.
local M = {}

local DAY_S, AVERAGE_YEAR_S = 86400, 31556952
local RECORD_BYTES, BEFORE_A = 10, 64

---Returns the days from 1970 to the first of a month. The formula's year begins in March.
local function days_until(year, month)
  local y, m = year + (month - 3) // 12, (month - 3) % 12
  return 365 * y + y // 4 - y // 100 + y // 400 + (153 * m + 2) // 5 - 719468
end

M.EPOCH_S = days_until(1000, 1) * DAY_S
M.END_S, M.TYPES_MAX = M.EPOCH_S + (1 << 36), 26 -- what a record can hold

---Returns the record of a transition to the type with this index.
function M.record(time, index) return ("%09x%c"):format(time - M.EPOCH_S, BEFORE_A + index) end

local function time_of(transitions, number)
  local last = number * RECORD_BYTES
  return tonumber(transitions:sub(last - RECORD_BYTES + 1, last - 1), 16) + M.EPOCH_S
end

---Returns the first yearly transition after `time`: its time, and its position in `yearly`.
function M.next_yearly(yearly, time)
  local first, position, about = math.maxinteger, nil, 1970 + time // AVERAGE_YEAR_S
  for year = about - 1, about + 1 do
    for i = 1, 2 do
      local rule = yearly[i]
      local day = days_until(year, rule[2]) + rule[3] - 1
      if rule[5] then day = day + (rule[5] - day - 4) % 7 end -- 1 January 1970 was a Thursday.
      local found = day * DAY_S + rule[4]
      if found > time and found < first then
        first, position = found, i
      end
    end
  end
  return first, position
end

---Returns the type that applies at `time`, and the time of the next transition, or nil if there is
---none.
function M.type_at(zone, time)
  local transitions, yearly = zone.transitions, zone.yearly
  local total = #transitions // RECORD_BYTES

  local passed, upper = 0, total
  while passed < upper do
    local middle = (passed + upper + 1) // 2
    if time_of(transitions, middle) <= time then
      passed = middle
    else
      upper = middle - 1
    end
  end

  local index = passed > 0 and transitions:byte(passed * RECORD_BYTES) - BEFORE_A or 1
  if passed < total then return zone.types[index], time_of(transitions, passed + 1) end
  if not yearly then return zone.types[index], nil end

  local ends, position = M.next_yearly(yearly, time)
  if total == 0 or M.next_yearly(yearly, time_of(transitions, total)) <= time then
    index = yearly[3 - position][1]
  end
  return zone.types[index], ends
end

return M
