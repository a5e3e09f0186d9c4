-- Inputs, results, errors and signals are stored as JSON text. This keeps them small, prevents a
-- workflow from changing a recorded value, and gives it the same value in the first run as in each
-- replay.
local json = require "moonclave.json"

local M = {}

local BYTES_MAX = 256 << 10
local MESSAGE_BYTES_MAX = 1000

-- A reply nests a value inside up to four tables, so the depth is checked with that nesting.
-- Otherwise every `work` command that takes the value's call could fail.
local function encode_nested(value)
  if type(value) ~= "table" then return json.encode(value) end
  local text = json.encode { { { { value } } } }:sub(5, -5)
  local is_doubtful = text:find("\\u0000", 1, true) or text:find('"$', 1, true)
  local looks_like_tag = text:find('{"\\u0024', 1, true)
  if
    looks_like_tag
    or is_doubtful and (text:find '[{,]"%$bytes:[%w+/=]*":' or not json.decode(text))
  then
    error(
      "a key is not UTF-8, has a zero byte, or is $bytes or $float, which JSON reserves here",
      0
    )
  end
  return text
end

---Returns the JSON of a value, or nil for nil and null. On failure, returns nil, the end of an
---error message, and an error code.
function M.encode(value)
  if value == nil or value == null then return nil end
  local fine, text = pcall(encode_nested, value)
  if not fine then
    return nil,
      "is not plain data: " .. M.without_engine(text):gsub("^%[1]%[1]%[1]%[1]:? ?", ""),
      "bad_request"
  end
  if #text <= BYTES_MAX then return text end
  return nil,
    ("has %d bytes as JSON, and %d are allowed: store it elsewhere, and pass its name"):format(
      #text,
      BYTES_MAX
    ),
    "too_large"
end

---The reverse of encode.
function M.decode(text) return text and (json.decode(text)) end

---Returns true for an error with a code: a rejection, which a workflow may handle. Any other error
---is a bug.
function M.is_rejection(err) return type(err) == "table" and type(err.code) == "string" end

---Shortens a message, but never within a character.
function M.cut(text)
  if #text <= MESSAGE_BYTES_MAX then return text end
  return text:sub(1, MESSAGE_BYTES_MAX):gsub("[\xC0-\xFF][\x80-\xBF]*$", "") .. "..."
end

---Returns a message without its position if that is in Moonclave's own files, which would not help
---the app's author.
function M.without_engine(text) return (text:gsub("^%S*/moonclave/%S+:%d+: ", "")) end

return M
