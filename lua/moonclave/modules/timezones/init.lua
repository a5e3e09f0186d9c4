-- Dates in time zones, for fsm.lua and api.lua. meta/timezones.lua documents the functions. This
-- module and its rules (data.lua) are deployed with the apps that name it, so no node reads its own
-- tzdata.
local data = require "moonclave.timezones.data"
local dates = require "moonclave.dates"
local rules = require "moonclave.timezones.rules"

local M = { version = data.version }

local zones = data.zones
local OFFSET_MAX_S = 26 * 3600 -- RFC 9636, section 3.2
local END_S = 253402300800 -- the beginning of the year 10000
local FIELDS = { "year", "month", "day", "hour", "min", "sec" }

local function describe_unknown(name)
  if type(name) ~= "string" then
    return ('a time zone is a name such as "Europe/Berlin", not a %s'):format(type(name))
  end
  return ('tzdata %s has no time zone %q: use a name such as "America/New_York" or "UTC"'):format(
    data.version,
    name:sub(1, 64)
  )
end

-- Errors are raised for the caller of the public function.
local function find(name)
  local zone = zones[name] or error(describe_unknown(name), 3)
  return type(zone) == "string" and zones[zone] or zone
end

local function check_time(time)
  local seconds = type(time) == "number" and math.tointeger(time)
  if seconds and seconds >= rules.EPOCH_S and seconds < END_S then return seconds end
  error("the time must be an integer within the years 1000 to 9999, in seconds and not ms", 3)
end

function M.check(name)
  if zones[name] then return true end
  return nil, { code = "bad_request", message = describe_unknown(name) }
end

function M.names()
  local names = {}
  for name in pairs(zones) do
    names[#names + 1] = name
  end
  table.sort(names)
  return names
end

function M.offset(name, time)
  local local_type, ends = rules.type_at(find(name), check_time(time))
  return local_type[1], ends
end

function M.date(name, format, time)
  time = check_time(time)
  local offset, abbreviation, is_dst = table.unpack((rules.type_at(find(name), time)))
  if type(format) ~= "string" or format:sub(1, 1) == "!" then
    error("the format must be a string that does not begin with !, which means UTC", 2)
  end
  local minutes = math.abs(offset) // 60
  local in_zone = format:gsub("%%(.)", {
    z = ("%s%02d%02d"):format(offset < 0 and "-" or "+", minutes // 60, minutes % 60),
    Z = abbreviation,
  })
  local is_valid, date = pcall(dates.date, in_zone, time + offset)
  if not is_valid then error(date, 2) end
  if format == "*t" then date.isdst = is_dst end
  return date
end

-- The result is the first time at which the zone's clocks show the date, or a later one.
function M.time(name, date)
  local zone = find(name)
  if type(date) ~= "table" then error("the date for os.time must be a table", 2) end
  local copied = {} -- os.time changes its argument.
  for _, field in ipairs(FIELDS) do
    copied[field] = date[field]
  end
  local is_valid, shown = pcall(dates.time, copied)
  if not is_valid then error(shown, 2) end
  local begins = shown - OFFSET_MAX_S
  while true do
    local local_type, ends = rules.type_at(zone, begins)
    local time = math.max(shown - local_type[1], begins)
    if not ends or time < ends then return time end
    begins = ends
  end
end

return M
