-- Describes the msgpack body of a request or reply in one short line of valid UTF-8, such as
-- `put key=a value=1`.
local M = {}

local LINE_MAX, STRING_MAX, DEPTH_MAX = 240, 80, 4 -- the first two are bytes
local DEFAULT_CALLER = "write.test"
local MORE = "\u{2026}"

-- Indexed by the first byte of a value: the string.unpack format of a number, or of the length of a
-- string, an array or a map.
local NUMBERS = {
  [0xca] = ">f",
  [0xcb] = ">d",
  [0xcc] = ">I1",
  [0xcd] = ">I2",
  [0xce] = ">I4",
  [0xcf] = ">I8",
  [0xd0] = ">i1",
  [0xd1] = ">i2",
  [0xd2] = ">i4",
  [0xd3] = ">i8",
}
local STRINGS = {
  [0xc4] = ">s1",
  [0xc5] = ">s2",
  [0xc6] = ">s4",
  [0xd9] = ">s1",
  [0xda] = ">s2",
  [0xdb] = ">s4",
}
local LISTS = { [0xdc] = ">I2", [0xdd] = ">I4", [0xde] = ">I2", [0xdf] = ">I4" }
local CONSTANTS = { [0xc0] = "nil", [0xc2] = "false", [0xc3] = "true" }

-- Returns the value at `at` and the position after it. An array or a map becomes a list, in which a
-- map's keys and values alternate, so that their order is kept. Raises if the bytes are malformed.
local function decode(bytes, at)
  local first = bytes:byte(at)
  at = at + 1

  if first < 0x80 or first >= 0xe0 then return string.unpack("i1", bytes, at - 1) end
  if first >= 0xa0 and first < 0xc0 then
    return string.unpack("c" .. first - 0xa0, bytes, at)
  end
  if NUMBERS[first] or STRINGS[first] then
    return string.unpack(NUMBERS[first] or STRINGS[first], bytes, at)
  end
  if CONSTANTS[first] then return { constant = CONSTANTS[first] }, at end

  local count = first & 15
  if first >= 0xa0 then
    count, at = string.unpack(LISTS[first], bytes, at)
  end

  local list = { map = first < 0x90 or first >= 0xde }
  for i = 1, list.map and 2 * count or count do
    list[i], at = decode(bytes, at)
  end
  return list, at
end

local function hex(char) return ("\\x%02x"):format(char:byte()) end

-- A string is quoted only where it would be ambiguous. Bytes that cannot be shown become \xNN.
local function show_string(text)
  local valid, shown = utf8.len(text), text:sub(1, STRING_MAX)
  if valid and #shown < #text then
    shown = text:sub(1, utf8.offset(text, 0, STRING_MAX + 1) - 1)
  end
  local rest = #shown < #text and ("%s(%d)"):format(MORE, #text) or ""
  shown = shown:gsub(valid and "[\0-\31\127]" or "[\0-\31\127-\255]", hex)
  if not valid or text == "" or text:find '[\0- "=\127]' then shown = '"' .. shown .. '"' end
  return shown .. rest
end

-- Returns `line` followed by the value. The outermost map has no braces.
local function append(line, value, depth)
  if type(value) == "string" then return line .. show_string(value) end
  if type(value) == "number" then
    return line .. (math.type(value) == "float" and "%.14g" or "%d"):format(value)
  end
  if value.constant then return line .. value.constant end
  local brackets = not value.map and "[]" or depth > 0 and "{}" or ""
  line = line .. brackets:sub(1, 1)
  for i = 1, #value, value.map and 2 or 1 do
    if depth >= DEPTH_MAX or #line >= LINE_MAX then return line .. MORE .. brackets:sub(2) end
    line = append(i > 1 and line .. " " or line, value[i], depth + 1)
    if value.map then line = append(line .. "=", value[i + 1], depth + 1) end
  end
  return line .. brackets:sub(2)
end

-- Returns true for a user, or for a caller, which is "ROLE.NAME".
local function is_sender(value)
  return type(value) == "table" and value.map or type(value) == "string" and value:find "^%l+%."
end

---Returns the description. An array [name, arguments] is shown as a call. Long text is truncated,
---and malformed bytes give "?".
---@param bytes string  msgpack, or empty
---@return string
function M.text(bytes)
  if bytes == "" then return "" end
  local ok, value = pcall(decode, bytes, 1)
  if not ok then return "?" end
  local is_call = type(value) == "table"
    and not value.map
    and type(value[1]) == "string"
    and (#value <= 2 or #value <= 4 and is_sender(value[3]))
  if not is_call then return append("", value, 0) end
  if #value == 1 then return show_string(value[1]) end
  if #value >= 3 and value[3] ~= DEFAULT_CALLER then
    return append(append(show_string(value[1]) .. " ", value[2], 0) .. " as ", value[3], 0)
  end
  return (append(show_string(value[1]) .. " ", value[2], 0):gsub(" $", ""))
end

return M
