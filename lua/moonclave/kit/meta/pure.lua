---@meta
-- luacheck: ignore 122 212 241
--[[
## JSON, base64, SHA-256 and dates

The functions for JSON, base64, SHA-256 and dates are available in both `fsm.lua` and `api.lua`. In
the state machine, they return the same result on every node, and count towards a command's
instruction limit in proportion to the size of their input. Tests, `sim.lua` and the REPL can also
require the three modules, but their `os.date` and `os.time` use the local time zone.

    local base64 = require "moonclave.base64"
    local json = require "moonclave.json"
    local sha256 = require "moonclave.sha256"
]]

---@class moonclave.json
local json = {}

---@class moonclave.base64
local base64 = {}

---@class moonclave.sha256
local sha256 = {}

---Encodes a value as JSON in the form that clients receive, with sorted keys, no whitespace and
---exact integers. A string that is not valid UTF-8 becomes `{"$bytes": BASE64}`, and a float that
---JSON cannot represent becomes an object such as `{"$float": "inf"}`.
---@param value any The value to encode. Anything other than plain data raises an error.
---@return string
function json.encode(value) end

---Parses JSON, including the `$bytes` and `$float` objects that `json.encode` writes. Integers of
---up to 64 bits are exact. A larger one becomes a float, or is invalid if it would lose digits.
---JSON's null becomes `null`. Keys and nesting have the same
---[restrictions as in a request](http.md#json-encoding), so a key in UTF-8 that has a zero byte
---cannot be read back from the output of `json.encode`.
---
---The result can hold NaN, so use `json.decode_plain` for
---[text from outside](routes.md#json-from-outside).
---@param text string The JSON text to parse.
---@return any value The decoded value, or nil if the text is invalid.
---@return string? problem In the state machine, this is always "the text is not JSON". Elsewhere,
---  the line, the column and the reason follow.
function json.decode(text) end

---Unstable. Encodes a value like `json.encode`, for clients that do not know `$bytes` and `$float`.
---In `fsm.lua`, it needs compatibility level 6.
---@param value any The value to encode. A string that is not valid UTF-8, an infinity or NaN raises
---  an error.
---@return string
function json.encode_plain(value) end

---Parses JSON like `json.decode`, but treats `$bytes` and `$float` as ordinary keys. Use it for
---text from outside. In `fsm.lua`, it needs compatibility level 6.
---@param text string The JSON text to parse.
---@return any value The decoded value, or nil if the text is invalid.
---@return string? problem The reason why the text is invalid.
function json.decode_plain(text) end

---Encodes a string in standard base64 with padding (RFC 4648, section 4).
---@param bytes string The data to encode.
---@return string
function base64.encode(bytes) end

---Decodes standard base64.
---@param text string The text to decode. It must be padded, and must not contain whitespace.
---@return string? bytes The decoded data, or nil if the text is invalid.
---@return string? problem The reason why the text is invalid.
function base64.decode(text) end

---Encodes a string in URL-safe base64, which uses `-` and `_` and has no padding (RFC 4648, section
---5).
---@param bytes string The data to encode.
---@return string
function base64.encode_url(bytes) end

---Decodes URL-safe base64.
---@param text string The text to decode, with or without padding.
---@return string? bytes The decoded data, or nil if the text is invalid.
---@return string? problem The reason why the text is invalid.
function base64.decode_url(text) end

---Returns the SHA-256 hash of a string as 32 raw bytes.
---@param bytes string The data to hash.
---@return string
function sha256.digest(bytes) end

---Returns the SHA-256 hash of a string as 64 hexadecimal digits.
---@param bytes string The data to hash.
---@return string
function sha256.hex(bytes) end

---Formats a time like Lua's standard `os.date`, but always in UTC, and only for the years
---1000 to 9999. For example, `os.date("!%FT%TZ", ctx.time // 1000)` returns a string such as
---"2031-05-17T09:30:00Z". For other time zones, use `timezones.date`.
---@param format? string A `strftime` format without the `%E` and `%O` modifiers, or "*t" to get a
---  table.
---@param time? integer The time in seconds since 1970. It is required in the state machine.
---@return string|table
function os.date(format, time) end

---Converts a date to a time like Lua's standard `os.time`, but always in UTC. Fields can be outside
---their normal range, so day 0 is the last day of the previous month. The function normalises the
---fields of the table in place. It adds no fields to a table that is in the state or was created
---while `fsm.lua` was loading, and fails if it must correct a read-only table, so pass `copy(date)`
---in that case.
---@param date? table A table with `year`, `month` and `day`, and optionally `hour` (12 by default),
---  `min` and `sec`. It is required in the state machine.
---@return integer time The time in seconds since 1970.
function os.time(date) end
