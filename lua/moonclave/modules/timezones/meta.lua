---@meta
-- luacheck: ignore 122 212 241
--[[
## Time zones

The module `moonclave.timezones` converts between times and local dates in `fsm.lua` and `api.lua`.
Its rules are [deployed with the app](timers.md#dates-and-time-zones). All functions except `check`
raise an error if the zone is unknown. The rules add about 270 KB to an app that requires the
module. They are read from `/usr/share/zoneinfo`, or from the folder in the environment variable
`TZDIR`.

    local timezones = require "moonclave.timezones"
]]

---@class moonclave.timezones
local timezones = {}

---Checks whether a time zone exists. In a command, write `assert(timezones.check(name))` to reject
---an unknown zone with `bad_request`.
---@param zone any The value to check, typically an argument from a client.
---@return true? exists True if the zone exists, and nil otherwise.
---@return table? err An error with a `code` and a `message` if the zone is unknown.
function timezones.check(zone) end

---Formats a time as a local date in a time zone. For example,
---`timezones.date("Asia/Tokyo", "%F %R %Z", 0)` returns "1970-01-01 09:00 JST".
---@param zone string The name of the time zone, such as "Europe/Berlin".
---@param format string A format as for `os.date` but without `!`, or "*t" to get a table. `%z` is
---  the zone's offset, such as "+0200", and `%Z` is its abbreviation.
---@param time integer The time in seconds since 1970.
---@return string|table
function timezones.date(zone, format, time) end

---Converts a local date in a time zone to a time. If the date occurs twice because the clocks were
---set back, the result is its first occurrence. If the clocks skipped the date, the result is the
---moment at which they changed. Fields can be outside their normal range, so month 13 is January of
---the next year.
---@param zone string The name of the time zone, such as "Europe/Berlin".
---@param date table A table with `year`, `month` and `day`, and optionally `hour` (12 by default),
---  `min` and `sec`. The table is not modified, and `isdst` is ignored.
---@return integer time The time in seconds since 1970.
function timezones.time(zone, date) end

---Unstable. Returns the offset of a time zone from UTC at a given time.
---@param zone string The name of the time zone, such as "Europe/Berlin".
---@param time integer The time in seconds since 1970.
---@return integer offset The offset in seconds, which is positive east of Greenwich.
---@return integer? ends The time of the zone's next clock change, or nil if there is none.
function timezones.offset(zone, time) end

---Unstable. Returns a sorted list of the names of all time zones.
---@return string[]
function timezones.names() end

---Unstable. The release of the time zone database (tzdata) that was deployed with the app, such as
---"2025b".
---@type string
timezones.version = ""
