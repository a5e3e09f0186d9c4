---@meta
-- luacheck: ignore 122 212 241
--[[
## JSON, base64, SHA-256 and dates

fsm.lua and api.lua have these functions under the same names. In a state machine they give the same
result on every node, and cost steps for each byte. Specs, sim.lua and the prompt can require the
three modules, too.

    local json, base64, sha256 = require "moonclave.json", require "moonclave.base64", require
    "moonclave.sha256"
]]
local json, base64, sha256 = {}, {}, {}

---The JSON that a client would get for a value: keys in order, no spaces, integers with all their
---digits. A string that is not UTF-8 becomes {"$bytes": base64}, and a float that JSON lacks
---{"$float": "inf"}. Raises if the value is not plain data.
---@param value any
---@return string
function json.encode(value) end

---The value of a JSON text, as json.encode would have written it. Integers of 64 bits are exact.
---null becomes `null`. A key that occurs twice is an error.
---@param text string
---@return any value  nil if the text is not JSON
---@return string? problem  with line and column, except in a state machine
function json.decode(text) end

---Base64 with padding (RFC 4648, section 4).
---@param bytes string
---@return string
function base64.encode(bytes) end

---The reverse of base64.encode. It accepts no white space and no missing padding.
---@param text string
---@return string? bytes
---@return string? problem
function base64.decode(text) end

---Base64 for URLs and tokens: with `-` and `_`, and without padding (RFC 4648, section 5).
---@param bytes string
---@return string
function base64.encode_url(bytes) end

---The reverse of base64.encode_url. It also accepts padding.
---@param text string
---@return string? bytes
---@return string? problem
function base64.decode_url(text) end

---The SHA-256 of a string, as 32 bytes.
---@param bytes string
---@return string
function sha256.digest(bytes) end

---The SHA-256 of a string, as 64 hexadecimal digits.
---@param bytes string
---@return string
function sha256.hex(bytes) end

---Lua's os.date, for the years 1000 to 9999. The time zone of an app is UTC, with or without `!`,
---whatever the node's is. For example, `os.date("!%FT%TZ", ctx.time // 1000)` is
---"2031-05-17T09:30:00Z". For other zones, see timezones.date.
---@param format? string  "*t" for a table; otherwise as for strftime, without `%E` and `%O`
---@param time? integer  seconds since 1970; required in a state machine
---@return string|table
function os.date(format, time) end

---Lua's os.time, in UTC. Fields may be out of their range: day 0 is the last day of the previous
---month. Like Lua, it brings the table's fields into their ranges, unless the table is in the state
---or was made while fsm.lua loaded.
---@param date? table  year, month, day, hour (12), min (0) and sec (0); required in a state machine
---@return integer time  seconds since 1970
function os.time(date) end
