-- Inputs, results, errors and signals are stored as JSON text. This keeps them small, prevents a
-- workflow from changing a recorded value, and gives it the same value in the first run as in each
-- replay. JSON has only strings as keys, so the key 5 of a map is stored as "$integer:5".
local json = require "moonclave.json"

local M = {}

---The failure of an only attempt that has ended without an outcome, through no fault of its own.
M.INTERRUPTED = "the attempt was interrupted, and may have had its effect"

local BYTES_MAX = 256 << 10
local MESSAGE_BYTES_MAX = 1000
local INTEGER_KEY = "%$integer:(%-?%d+)"
-- At level 5, each search and each string.byte costs steps for its whole text, so long texts are
-- divided. The pieces overlap by two bytes.
local PIECE_BYTES = 512
local MINUS, NINE = ("-9"):byte(1, 2)

-- Here and below, a search for one byte comes first, because it is many times faster.
local function has_tag(text, tag) return text:find("$", 1, true) and text:find(tag, 1, true) end

-- Returns true if the first key of a map in the JSON looks like an integer. Integer keys precede
-- all others, so without such a key there is none. This is many times faster than a pattern, or
-- than a walk over many tables.
local function has_numeric_key(text)
  for offset = 0, #text - 1, PIECE_BYTES do
    local piece = #text > PIECE_BYTES and text:sub(offset + 1, offset + PIECE_BYTES + 2) or text
    local has_brace = offset == 0 or piece:find("{", 1, true)
    local at = has_brace and piece:find('{"', 1, true)
    while at do
      local first = piece:byte(at + 2) or 0
      if first <= NINE and first >= MINUS and text:find('^%-?%d+":', offset + at + 2) then
        return true
      end
      at = piece:find('{"', at + 2, true)
    end
  end
  return false
end

-- Returns true if a table is or contains a map with an integer key. A table that has the key 1 is
-- taken for a list.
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
local function encode_nested(value, omits_tags)
  if type(value) ~= "table" then return json.encode(value) end
  local text = json.encode { { { { value } } } }:sub(5, -5)
  if not text:find('{"', 1, true) then return text end -- The rest concerns only keys.

  local has_escape = text:find("\\", 1, true)
  local is_doubtful = has_escape and text:find("\\u0000", 1, true)
    or has_tag(text, '"$integer:')
    or has_tag(text, '"$bytes:')
  -- A worker's JSON library would not see the escape, and could send the table back as a tag.
  local looks_like_tag = has_escape and text:find('"\\u0024', 1, true)
  if
    looks_like_tag
    or is_doubtful and text:find('[{,]"' .. INTEGER_KEY .. '":')
    or is_doubtful and (text:find '[{,]"%$bytes:[%w+/=]*":' or not json.decode(text))
  then
    error(
      "a key is not UTF-8, has a zero byte, or is $bytes, $float or $integer:N, "
        .. "which are reserved: pass JSON from outside as text",
      0
    )
  end

  local needs_tags = not omits_tags
    and has_numeric_key(text)
    and (text:find('"1":', 1, true) or has_integer_map(value))
  return needs_tags and json.encode(tag_keys(value, json.decode(text))) or text
end

---Returns the JSON of a value, or nil for nil and null. On failure, returns nil, the end of an
---error message, and an error code. A caller that only checks the value can pass `omits_tags`, and
---gets the JSON as a client would.
function M.encode(value, omits_tags)
  if value == nil or value == null then return nil end
  local fine, text = pcall(encode_nested, value, omits_tags)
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
  if type(value) == "table" and has_tag(text, '"$integer:') then untag_keys(value) end
  return value
end

---Returns true if decoding `text` gives an exact copy of the value from which it was encoded,
---provided that the value was an argument of a command. Maps with integer keys and NaN may differ.
function M.is_exact(text)
  return not has_tag(text, '"$integer:') and not has_tag(text, '"$float"')
end

---Returns true for an error with a code, whatever its kind (../failures.lua).
function M.has_code(err) return type(err) == "table" and type(err.code) == "string" end

---Returns the text of an error with a code.
function M.text_of(err)
  local name = type(err.from_module) == "string" and err.from_module .. "." .. err.code
    or err.code
  return err.message and ("%s: %s"):format(name, err.message) or name
end

---Returns the `retry_after_ms` of any error as a positive integer, or nil.
function M.retry_after_of(err)
  local ms = type(err) == "table" and tonumber(err.retry_after_ms)
  return ms and ms > 0 and math.ceil(math.min(ms, 1 << 48)) or nil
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
