-- integers: wrap
-- Runs a part of a program, and returns its trace: a line for each value that the program has
-- observed. The line of an error message begins with "!". This file is the fsm.lua of the sandbox,
-- and plain Lua runs it too.
local LINES_MAX = 300 -- Every loop writes to the trace, so this limit ends an endless loop.
local type, math_type = type, math.type

local function rank(value)
  if type(value) == "table" then value = rawget(value, "x") end
  return type(value) == "number" and value or 0
end

local lib = {} -- Programs use these functions.

function lib.ascending(x, y) return rank(x) < rank(y) end
function lib.descending(x, y) return rank(x) > rank(y) end

function lib.numbers(count)
  local t = {}
  for i = 1, count do
    t[i] = i * 7 % 11
  end
  return t
end

local List = { __index = {}, __concat = rank }
function lib.list(t) return setmetatable(t, List) end

local function describe(value)
  local kind = type(value)
  if kind == "string" then return "'" .. value end
  return (kind == "table" or kind == "function") and kind or tostring(value)
end

-- Returns a checksum of a value that depends on neither addresses nor the order of keys. It removes
-- the metatables that it meets.
local function checksum(value, depth)
  local sum = 1000
  if type(value) ~= "table" or depth == 0 then
    if math_type(value) == "float" then return sum + ("j"):unpack(("d"):pack(value)) end
    local text = describe(value)
    for i = 1, #text do
      sum = sum * 257 + text:byte(i)
    end
    return sum
  end
  if getmetatable(value) then pcall(setmetatable, value, nil) end
  for k, v in pairs(value) do
    local field = (math_type(k) == "integer" and k or checksum(k, 0)) * 0x9e3779b97f4a7c15
      + (math_type(v) == "integer" and v or checksum(v, depth - 1))
    sum = sum + (field ~ field >> 29) * 0x5851f42d4c957f2d + 1
  end
  return sum
end

local function trace(chunk, root, is_last)
  local lines, count, ids = {}, 0, {}
  local function write(line)
    count = count + 1
    lines[count] = line
  end
  local function out(...)
    if count > LINES_MAX then error(LINES_MAX) end
    local values = { ... }
    for i = 1, select("#", ...) do
      local value = values[i]
      if type(value) == "table" then ids[value] = ids[value] or "table " .. count end
      write(ids[value] or describe(value))
    end
  end
  local function report(ok, ...)
    if ok or type(...) ~= "string" then return out(ok, ...) end
    write("!" .. ...)
  end
  local function try(...) report(pcall(...)) end
  -- Gives `t` these metamethods, which record their arguments and return `result`.
  local function object(t, result, ...)
    local metatable = {}
    for _, event in ipairs { ... } do
      metatable[event] = function(...)
        out(event, ...)
        if event == "__pairs" then return ipairs { result, 1 } end
        if event ~= "__index" or select(2, ...) ~= 6 then return result end -- ipairs must end
      end
    end
    return setmetatable(t, metatable)
  end

  local ok, a, b, c, o = pcall(chunk, root, out, try, object, lib)
  if ok then
    write(is_last and "contents " .. checksum({ a, b, c, o }, 5) or "end")
  else
    write(type(a) == "string" and "!" .. a or "raised")
  end
  return table.concat(lines, "\n") .. "\n"
end

local function compile(text) return assert(load(text, "=program")) end

local commands = {}

function commands.in_command(_, texts)
  local root = {}
  return trace(compile(texts[1]), root) .. trace(compile(texts[2]), root, true)
end

function commands.in_state(state, part) return trace(compile(part.text), state, part.is_last) end

return { commands = commands }, trace
