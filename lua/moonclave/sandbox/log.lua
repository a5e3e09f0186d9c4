-- Returns the function that turns the arguments of log(...) and print(...) into one line, for
-- fsm.lua, policy.lua and api.lua. Its steps count against a command's budget, so it keeps no
-- state, and does the same on every node. Each VM runs this file before the app, which may replace
-- globals.
local pairs, pcall, select, tostring, type = pairs, pcall, select, tostring, type
local concat, sort, utf8_len = table.concat, table.sort, utf8.len
local byte, find, format, gsub, sub =
  string.byte, string.find, string.format, string.gsub, string.sub

local ENTRIES, DEPTH = 50, 5 -- limits for one argument, including its nested tables
local STRING_BYTES = 100 -- the limit for a string inside a table
local ESCAPES = { ["\n"] = "\\n", ["\t"] = "\\t", ['"'] = '\\"', ["\\"] = "\\\\" }

local function escape(char) return ESCAPES[char] or format("\\x%02x", byte(char)) end

local function quote(text)
  local is_cut = #text > STRING_BYTES
  -- Do not cut within a UTF-8 character.
  if is_cut then text = gsub(sub(text, 1, STRING_BYTES), "[\194-\244][\128-\191]*$", "") end
  return '"'
    .. gsub(text, utf8_len(text) and '[%c"\\]' or '[%c"\\\128-\255]', escape)
    .. (is_cut and '"...' or '"')
end

-- Compares two entries: { key, value, position }. In api.lua, pairs has no order.
local function key_before(a, b)
  local x, y = a[1], b[1]
  if type(x) ~= type(y) then return type(x) < type(y) end
  if type(x) == "number" or type(x) == "string" then return x < y end
  return a[3] < b[3]
end

-- Appends the first `max` pairs of a table to `entries`, and returns whether the table has more.
local function take_entries(t, entries, max)
  for key, value in pairs(t) do
    if #entries >= max then return true end
    entries[#entries + 1] = { key, value, #entries }
  end
end

-- `walk` holds the number of entries still allowed (`left`), and the set of enclosing tables.
local function show(value, walk, depth)
  if type(value) == "string" then return quote(value) end
  local text = tostring(value)
  -- A table with __tostring is shown as that text.
  if type(value) ~= "table" or text ~= "table" and not find(text, ": 0x%x+$") then
    return text
  end
  if walk[value] then return "{ a cycle }" end
  local entries, parts, length = {}, {}, 0
  local has_order, has_more =
    pcall(take_entries, value, entries, depth > DEPTH and 0 or walk.left)
  sort(entries, key_before)
  walk[value] = true
  for i = 1, #entries do
    if walk.left == 0 then
      has_more = true
      break
    end
    local key, prefix = entries[i][1], ""
    walk.left = walk.left - 1
    if key == length + 1 then
      length = key
    else
      local is_name = type(key) == "string"
        and #key <= STRING_BYTES
        and find(key, "^[%a_][%w_]*$")
      prefix = (is_name and key or "[" .. show(key, walk, depth + 1) .. "]") .. " = "
    end
    parts[i] = prefix .. show(entries[i][2], walk, depth + 1)
  end
  walk[value] = nil
  if has_more or not has_order then parts[#parts + 1] = "..." end
  return parts[1] and "{ " .. concat(parts, ", ") .. " }" or "{}"
end

return function(...)
  local parts = { ... }
  for i = 1, select("#", ...) do
    parts[i] = type(parts[i]) == "table" and show(parts[i], { left = ENTRIES }, 1)
      or tostring(parts[i])
  end
  return concat(parts, " ", 1, select("#", ...))
end
