-- Describes the msgpack body of a request or reply in one short line of valid UTF-8, such as
-- `put key=a value=1`.
local core = require "moonclave.simcore"
local values = require "moonclave.kit.linearizable.values"

local M = {}

local LINE_MAX, STRING_MAX, DEPTH_MAX = 240, 80, 4 -- the first two are bytes
local DEFAULT_CALLER = "write.test"
local MORE = "\u{2026}"
local OBJECT = getmetatable(core.object {})

-- A decoded map has the metatable if it could be taken for a list.
local function is_map(value)
  return getmetatable(value) == OBJECT
    or type(value) == "table" and #values.keys(value) > #value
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
  if type(value) ~= "table" then
    return line .. (value == core.null and "nil" or tostring(value))
  end

  local brackets = not is_map(value) and "[]" or depth > 0 and "{}" or ""
  line = line .. brackets:sub(1, 1)
  for i, key in ipairs(values.keys(value)) do
    if depth >= DEPTH_MAX or #line >= LINE_MAX then return line .. MORE .. brackets:sub(2) end
    if i > 1 then line = line .. " " end
    if is_map(value) then line = append(line, key, depth + 1) .. "=" end
    line = append(line, value[key], depth + 1)
  end
  return line .. brackets:sub(2)
end

-- Returns true for a user, or for a caller, which is "ROLE.NAME".
local function is_sender(value)
  return is_map(value) or type(value) == "string" and value:find "^%l+%."
end

---Returns the description. An array [name, arguments] is shown as a call. Long text is truncated,
---and malformed bytes give "?".
---@param bytes string  msgpack, or empty
---@return string
function M.text(bytes)
  if bytes == "" then return "" end
  local ok, value = pcall(core.unpack, bytes)
  if not ok then return "?" end
  local is_call = type(value) == "table"
    and not is_map(value)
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
