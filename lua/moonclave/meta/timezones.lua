---@meta
-- luacheck: ignore 122 212 241
--[[
## Time zones

fsm.lua and api.lua convert between times and local dates with this module. Its rules are
[deployed with the app](apps.md#time-zones). A zone is a name of tzdata, such as "Europe/Berlin",
and a time is in seconds since 1970. Except for `check`, the functions raise an error for an unknown
zone.

    local timezones = require "moonclave.timezones"
]]
local timezones = {}

---Returns true if the zone exists. In a command, `assert(timezones.check(name))` rejects an unknown
---zone with `bad_request`.
---@param zone any
---@return true? exists
---@return table? err  with `code` and `message`
function timezones.check(zone) end

---Like os.date, in a zone. `%z` is the offset, such as "+0200", and `%Z` the abbreviation. For
---example, `timezones.date("Asia/Tokyo", "%F %R %Z", 0)` is "1970-01-01 09:00 JST".
---@param zone string
---@param format string  "*t" for a table; otherwise as for os.date, but without `!`
---@param time integer
---@return string|table
function timezones.date(zone, format, time) end

---Like os.time, in a zone: returns the first time at which the zone's clocks show the date, or a
---later one. That is the first of two occurrences if the clocks were set back, and the time of the
---change if they skipped the date. Fields may be out of their range: month 13 is January of the
---next year. The table is not changed, and its `isdst` is ignored.
---@param zone string
---@param date table  year, month, day, hour (12), min (0) and sec (0)
---@return integer time
function timezones.time(zone, date) end

---Returns the zone's offset from UTC at a time.
---@param zone string
---@param time integer
---@return integer offset  seconds; positive east of Greenwich
---@return integer? ends  the time of the zone's next transition; nil if there is none
function timezones.offset(zone, time) end

---Returns the names of all zones, sorted.
---@return string[]
function timezones.names() end

---The release of tzdata that was deployed, such as "2025b".
---@type string
timezones.version = ""
