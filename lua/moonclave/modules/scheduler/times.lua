-- When a schedule runs. These functions set two of its fields:
--
--   time        the oldest time for which it has not run yet, in milliseconds since 1970
--   local_time  the date and time of day in its zone for which `time` stands, in seconds, as if the
--               zone were UTC. It is nil without a zone, and for a line that runs every hour
--
-- A schedule advances from one local time to the next. So if a deploy brings other rules for its
-- zone, no local time is left out, and none runs twice.
local next_time = require "moonclave.scheduler.cron"

local M = {}

local ON_TIME_MS = 60000 -- A run is not missed until it is later than this.
local DAY_MS, RARE_RUNS_MAX = 86400000, 24

local ENDS_WITH_YEAR = "%q has `?` outside the day and the weekday: the first of six fields is "
  .. "the second. If this is a line of Amazon's, whose sixth field is the year, leave out the "
  .. "year. Otherwise write `*`"
local NUMBERS_WEEKDAYS = "%q looks like a line of Quartz's or Amazon's, where the weekday 1 is "
  .. "Sunday, but here it is Monday: write the weekdays as names, such as MON-FRI"

---Returns why a cron line probably does not mean what its author has intended, or nil. The lines of
---Quartz and Amazon always have `?` as the day or the weekday, and count weekdays from Sunday as 1.
---Amazon's have six fields, of which the last is the year. The parser accepts them all, because
---schedules that were stored with such a line must keep running.
function M.ambiguity_of(line)
  if not line:find("?", 1, true) then return nil end
  local fields, is_misplaced = {}, false
  for field in line:gmatch "%S+" do
    fields[#fields + 1] = field
    is_misplaced = is_misplaced or field == "?" and #fields ~= 4 and #fields ~= 6
  end
  if #fields == 6 and is_misplaced then return ENDS_WITH_YEAR:format(line) end
  if #fields ~= 5 and #fields ~= 6 then return nil end

  local day, weekdays = fields[#fields - 2], fields[#fields]:gsub("/%d+", "")
  return day == "?" and weekdays:find "%d" and NUMBERS_WEEKDAYS:format(line) or nil
end

---Returns a time in milliseconds as text.
function M.date(time_ms) return os.date("!%FT%TZ", time_ms // 1000) end

---Returns true if a cron line names at most 24 times of the day, as `@hourly` does.
function M.is_rare(line)
  local time = next_time(line, DAY_MS - 1)
  local day = time // DAY_MS
  for _ = 1, RARE_RUNS_MAX do
    time = next_time(line, time)
    if time // DAY_MS > day then return true end
  end
  return false
end

---Makes the first time after `time_ms` the schedule's next time.
function M.set_after(schedule, time_ms, ctx)
  local timezones, zone = ctx.options.timezones, schedule.timezone
  schedule.time, schedule.local_time = next_time(
    schedule.cron,
    time_ms,
    zone and function(time) return timezones.offset(zone, time) end
  )
end

---Returns a schedule's times from `first` until before `before`, but at most `limit`. The second
---result is true if there are more.
function M.between(schedule, first, before, limit, ctx)
  local timezones, zone = ctx.options.timezones, schedule.timezone
  -- A rollback may have taken the rules of the zone, and then only the first time is known.
  if zone and not (timezones and timezones.check(zone)) then return { first }, true end
  local list, trial = {}, { cron = schedule.cron, timezone = zone, time = first }
  while trial.time < before and #list < limit do
    list[#list + 1] = trial.time
    M.set_after(trial, trial.time, ctx)
  end
  return list, trial.time < before
end

-- Returns the schedule's time under the current rules of its zone.
local function current_time(schedule, ctx)
  if not schedule.local_time then return schedule.time end
  local date = os.date("!*t", schedule.local_time)
  return ctx.options.timezones.time(schedule.timezone, date) * 1000
end

---Goes on to the time that follows the schedule's time. That time may have passed already.
function M.advance(schedule, ctx)
  local was_set_back = schedule.time > ctx.time -- by `moonclave repair time`, during the run
  M.set_after(schedule, was_set_back and ctx.time or current_time(schedule, ctx), ctx)
end

---Applies the current rules of the zone to a schedule that is not due yet. Its time may then have
---passed. Returns true if the time has changed.
function M.follow_rules(schedule, ctx)
  local before = schedule.time
  if not schedule.timezone or before <= ctx.time then return false end
  if schedule.local_time then
    schedule.time = current_time(schedule, ctx)
  else
    M.set_after(schedule, ctx.time, ctx)
  end
  return schedule.time ~= before
end

-- Goes on to the last time that has passed. A binary search finds it, because millions may have.
local function skip_to_latest(schedule, ctx)
  local trial = { cron = schedule.cron, timezone = schedule.timezone }
  local lower, upper = current_time(schedule, ctx), ctx.time
  local after = lower
  while upper - lower >= 1000 do
    M.set_after(trial, after, ctx)
    if trial.time <= ctx.time then
      lower, schedule.time, schedule.local_time = trial.time, trial.time, trial.local_time
    else
      upper = after
    end
    after = (lower + upper) // 2
  end
end

---Applies the rule `missed` to a schedule whose timer has run. Returns true if the schedule is to
---run now. Otherwise its time is in the future.
function M.catch_up(schedule, ctx)
  -- After `moonclave repair time` has set the clock back, timers keep their distance from it.
  if schedule.time > ctx.time then
    schedule.time, schedule.local_time = ctx.time - ctx.time % 1000, nil
  end
  if schedule.missed == "all" then return true end
  skip_to_latest(schedule, ctx)
  if schedule.missed ~= "skip" or ctx.time - schedule.time <= ON_TIME_MS then return true end
  M.advance(schedule, ctx)
  return false
end

return M
