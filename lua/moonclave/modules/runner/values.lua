-- Inputs, results, errors and signals are stored as JSON text. This keeps them small, prevents a
-- workflow from changing a recorded value, and gives it the same value in the first run as in each
-- replay. JSON has only strings as keys, so the key 5 of a map is stored as "$integer:5".
local json = require "moonclave.json"

local M = {}

local BYTES_MAX = 256 << 10
local MESSAGE_BYTES_MAX = 1000
local INTEGER_KEY = "%$integer:(%-?%d+)"

-- Returns true if a table is or contains a map with an integer key. A table that has the key 1 is
-- taken for a list. This costs much less than searching the JSON with a pattern.
local function has_integer_map(value)
  if value[1] ~= nil then
    for i = 1, #value do
      if type(value[i]) == "table" and has_integer_map(value[i]) then return true end
    end
    return false
  end
  for field, inner in pairs(value) do
    if type(field) == "number" then return true end
    if type(inner) == "table" and has_integer_map(inner) then return true end
  end
  return false
end

-- `decoded` is the result of encoding and decoding `value`. Tags the keys that this has turned into
-- strings, and returns `decoded`.
local function tag_keys(value, decoded)
  for field, inner in pairs(value) do
    if decoded[field] == nil then
      local text = tostring(field)
      field = "$integer:" .. text
      decoded[field], decoded[text] = decoded[text], nil
    end
    if type(decoded[field]) == "table" then tag_keys(inner, decoded[field]) end
  end
  return decoded
end

-- The reverse of tag_keys. The simulator's invariants have no global `moonclave`.
local function untag_keys(value)
  local integers = {}
  for field, inner in pairs(value) do
    if type(inner) == "table" then untag_keys(inner) end
    local digits = type(field) == "string" and field:match("^" .. INTEGER_KEY .. "$")
    if digits then integers[field] = tonumber(digits) end
  end
  for field, integer in pairs(integers) do
    value[integer], value[field] = value[field], nil
  end
  if next(integers) and moonclave then moonclave.object(value) end
end

-- A reply nests a value inside up to four tables, so the depth is checked with that nesting.
-- Otherwise every `work` command that takes the value's call could fail.
local function encode_nested(value)
  if type(value) ~= "table" then return json.encode(value) end
  local text = json.encode { { { { value } } } }:sub(5, -5)
  if not text:find('{"', 1, true) then return text end -- The rest concerns only keys.
  local is_doubtful = text:find("\\u0000", 1, true) or text:find('"$', 1, true)
  local looks_like_tag = text:find('{"\\u0024', 1, true)
  if
    looks_like_tag
    or is_doubtful and text:find('[{,]"' .. INTEGER_KEY .. '":')
    or is_doubtful and (text:find '[{,]"%$bytes:[%w+/=]*":' or not json.decode(text))
  then
    error(
      "a key is not UTF-8, has a zero byte, or is $bytes, $float or $integer:N, which are reserved",
      0
    )
  end
  local needs_tags = text:find('"1":', 1, true) or has_integer_map(value)
  return needs_tags and json.encode(tag_keys(value, json.decode(text))) or text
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
function M.decode(text)
  local value = text and json.decode(text)
  if type(value) == "table" and text:find('"$integer:', 1, true) then untag_keys(value) end
  return value
end

---Returns true for an error with a code: a rejection, which a workflow may handle. Any other error
---is a bug.
function M.is_rejection(err) return type(err) == "table" and type(err.code) == "string" end

---Returns true if the rejection of a command or query is only temporary, because its
---HTTP status means "try again". The program's rule is reply_is_final in src/protocol/request.c.
function M.is_refusal(err)
  local status = err.status
  if math.type(status) ~= "integer" or status < 400 or status > 599 then
    return err.code == "overloaded"
  end
  return status == 408 or status == 429 or status > 500
end

-- An app may use these codes for its own rejections, so the program's are recognized by their
-- texts, which are fixed within a compatibility level.
local BUG_TEXTS = {
  bad_request = {
    "^%S+: the argument '",
    "^%S+ has no argument '",
    "^%S+ takes named arguments",
    "^the arguments are malformed",
    "^the app defines no workflow ",
  },
  duplicate = { "^%S+ already has a row with this key" },
}
local CONSTRAINTS = { duplicate = true, has_children = true, missing_parent = true }

---Returns true if a rejection is not the app's own answer, but reports a Lua error, wrong
---arguments, a missing command or a broken constraint.
function M.is_bug(err)
  if err.code == "command_failed" or err.code == "no_such_command" then return true end
  if CONSTRAINTS[err.code] and err.table then return true end
  if err.select and (err.code == "bad_request" or err.code == "too_large") then return true end
  for _, pattern in ipairs(type(err.message) == "string" and BUG_TEXTS[err.code] or {}) do
    if err.message:find(pattern) then return true end
  end
  return false
end

---Returns the text of a rejection.
function M.text_of(err)
  return err.message and ("%s: %s"):format(err.code, err.message) or err.code
end

---Shortens a message, but never within a character.
function M.cut(text)
  if #text <= MESSAGE_BYTES_MAX then return text end
  return text:sub(1, MESSAGE_BYTES_MAX):gsub("[\xC0-\xFF][\x80-\xBF]*$", "") .. "..."
end

---Returns a message without its position if that is in Moonclave's own files, which would not help
---the app's author.
function M.without_engine(text) return (text:gsub("^%S*moonclave/%S+:%d+: ", "")) end

return M
