-- Helpers for plain Lua values in the model checker: copying, a canonical string for
-- use as a table key, and a readable string.
local collections = require "moonclave.base.collections"

local M = {}

local KINDS =
  { ["nil"] = true, boolean = true, number = true, string = true, table = true, null = true }

-- The only userdata in plain data is null.
local function kind_of(value) return type(value) == "userdata" and "null" or type(value) end

-- Sorts booleans first, then numbers, then strings.
local function before(a, b)
  local kind, other = type(a), type(b)
  if kind ~= other then return kind < other end
  if kind == "boolean" then return not a and b end
  return a < b
end

---Returns the table's keys, sorted.
---@param t table
function M.keys(t) return collections.keys(t, before) end

---Returns a deep copy.
function M.copy(value)
  if type(value) ~= "table" then return value end
  local copy = {}
  for key, inner in pairs(value) do
    copy[key] = M.copy(inner)
  end
  return copy
end

local function write(value, out, depth)
  local kind = kind_of(value)
  if not KINDS[kind] then
    error("a model's state must be plain data, but it has a " .. kind, 0)
  end

  if kind ~= "table" then
    out[#out + 1] = kind == "string" and #value .. ":" .. value
      or kind == "null" and kind
      or ("%q"):format(value) -- Unlike tostring, this keeps all digits of a float.
    return
  end

  if depth > 128 then error("a model's state must not be nested deeper than 128 tables", 0) end
  out[#out + 1] = "{"
  for _, key in ipairs(M.keys(value)) do
    write(key, out, depth + 1)
    out[#out + 1] = "="
    write(value[key], out, depth + 1)
    out[#out + 1] = ","
  end
  out[#out + 1] = "}"
end

---Returns a text that is the same only for equal values. Raises if the value is not plain data.
function M.text(value)
  if type(value) == "string" then return #value .. ":" .. value end
  local out = {}
  write(value, out, 0)
  return table.concat(out)
end

local function show(value, left)
  local kind = kind_of(value)
  if kind == "string" then
    local text = #value > left and value:sub(1, left) .. "..." or value
    return ('"%s"'):format((text:gsub('[%c"\\\127-\255]', function(c)
      if c == '"' or c == "\\" then return "\\" .. c end
      return ("\\x%02x"):format(c:byte())
    end)))
  end
  if kind ~= "table" then return kind == "null" and kind or tostring(value) end

  local parts, used, count = {}, 0, #value
  for _, key in ipairs(M.keys(value)) do
    if used > left then
      parts[#parts + 1] = "..."
      break
    end

    local inner = show(value[key], math.max(8, left - used))
    if math.type(key) == "integer" and key >= 1 and key <= count then
      parts[#parts + 1] = inner
    elseif type(key) == "string" and key:find "^[%a_][%w_]*$" then
      parts[#parts + 1] = key .. "=" .. inner
    else
      parts[#parts + 1] = "[" .. show(key, 20) .. "]=" .. inner
    end
    used = used + #parts[#parts]
  end
  return "{" .. table.concat(parts, ", ") .. "}"
end

---Returns a value as a Lua literal, shortened to about `length` characters (default 80).
---@param value any
---@param length? integer
function M.show(value, length) return show(value, length or 80) end

---A message handler for xpcall, which returns the error as a text. If that names no line, as after
---`assert`, it begins with the line of a sim.lua that was running.
---@param problem any
---@return string
function M.error_text(problem)
  local text = type(problem) == "string" and problem or show(problem, 200)
  for level = 2, math.maxinteger do
    local frame = debug.getinfo(level, "Slf")
    if not frame or frame.func == xpcall or text:find "^[^\n]*sim%.lua:%d+:" then break end
    if frame.source:find "sim%.lua$" then
      return ("%s:%d: %s"):format(frame.source:sub(2), frame.currentline, text)
    end
  end
  return text
end

---Returns " as NAME" for the user or the caller of an operation. Returns "" for the simulator's
---default caller, whose name would only lengthen every line of a report.
function M.sender(op)
  if op.user then return (" as %s"):format(op.user.id) end
  local caller = op.caller
  if not caller or caller.role == "write" and caller.name == "test" then return "" end
  return " as " .. (caller.name ~= "" and caller.name or caller.role)
end

return M
