-- The console (src/script/console) runs on the event loop, and only Lua's hook can interrupt it.
-- This file replaces the functions that could run for long without the hook: by loops in Lua, which
-- call Lua's own functions for small pieces.
-- luacheck: globals table string coroutine setmetatable xpcall load
local concat, move, unpack, rep = table.concat, table.move, table.unpack, string.rep
local create, wrap, set_metatable, load_any =
  coroutine.create, coroutine.wrap, setmetatable, load
local error, pcall, rawget, select, type, tointeger =
  error, pcall, rawget, select, type, math.tointeger

local PIECE = 1000 -- One call of a C function handles so many elements.
local SOURCE_MAX = 256 * 1024 -- Lua compiles a text in one piece.

local function integer(value)
  return tointeger(value) or error("bad argument (integer expected)", 3)
end

local function length(list)
  if type(list) ~= "table" and type(list) ~= "userdata" then
    error("bad argument #1 (table expected, got " .. type(list) .. ")", 3)
  end
  return integer(#list)
end

-- ---- long loops ----

function string.rep(text, count, separator)
  if integer(count) <= PIECE then return rep(text, count, separator) end
  local unit, units = text .. (separator or ""), integer(count) - 1
  if unit == "" then return "" end
  return rep(rep(unit, PIECE), units // PIECE) .. rep(unit, units % PIECE) .. text
end

local function move_slowly(from, first, last, at, to)
  first, last, at, to = integer(first), integer(last), integer(at), to or from
  if last < first or last - first < PIECE then return move(from, first, last, at, to) end
  local shift = at - first
  if at > first and at <= last then
    for i = last, first, -1 do
      to[i + shift] = from[i]
    end
  else
    for i = first, last do
      to[i + shift] = from[i]
    end
  end
  return to
end
table.move = move_slowly

function table.insert(list, ...)
  local last, count, at, value = length(list), select("#", ...), ...
  if count == 1 then
    at, value = last + 1, at
  elseif count ~= 2 then
    error("wrong number of arguments to 'insert'", 2)
  end
  at = integer(at)
  if at < 1 or at > last + 1 then
    error("bad argument #2 to 'insert' (position out of bounds)", 2)
  end
  for i = last, at, -1 do
    list[i + 1] = list[i]
  end
  list[at] = value
end

function table.remove(list, at)
  local last = length(list)
  at = integer(at or last)
  if at ~= last and (at < 1 or at > last + 1) then
    error("bad argument #2 to 'remove' (position out of bounds)", 2)
  end
  local value = list[at]
  for i = at, last - 1 do
    list[i] = list[i + 1]
  end
  list[at > last and at or last] = nil
  return value
end

function table.concat(list, separator, first, last)
  local pieces = {}
  first, last = integer(first or 1), integer(last or length(list))
  for i = first, last, PIECE do
    pieces[#pieces + 1] = concat(list, separator, i, last - PIECE < i and last or i + PIECE - 1)
  end
  return concat(pieces, separator)
end

-- A long list is copied first, because each element may come through a long chain of __index
-- tables.
function table.unpack(list, first, last)
  first, last = integer(first or 1), integer(last or length(list))
  if last < first or last - first < PIECE then return unpack(list, first, last) end
  return unpack(move_slowly(list, first, last, 1, {}), 1, last - first + 1)
end

local function less(a, b) return a < b end

local function merge_sort(list, first, last, before, spare)
  if first >= last then return end
  local middle = first + (last - first) // 2
  merge_sort(list, first, middle, before, spare)
  merge_sort(list, middle + 1, last, before, spare)
  move_slowly(list, first, middle, 1, spare)
  local right, to = middle + 1, first
  for left = 1, middle - first + 1 do
    local value = spare[left]
    while right <= last and before(list[right], value) do
      list[to], right, to = list[right], right + 1, to + 1
    end
    list[to], to = value, to + 1
  end
end

-- A copy is sorted, so that an error in a comparison loses no element.
function table.sort(list, before)
  local count = length(list)
  local copy = move_slowly(list, 1, count, 1, {})
  merge_sort(copy, 1, count, before or less, {})
  move_slowly(copy, 1, count, 1, list)
end

function load(source, ...)
  if type(source) == "function" then
    local read, pieces, size = source, {}, 0
    repeat
      local ok, piece = pcall(read)
      if not ok then return nil, piece end
      piece = (piece or "") .. ""
      pieces[#pieces + 1], size = piece, size + #piece
    until piece == "" or size > SOURCE_MAX
    source = concat(pieces)
  end
  if type(source) == "string" and #source > SOURCE_MAX then
    return nil,
      "the text is too long: the console compiles at most " .. SOURCE_MAX .. " bytes at once"
  end
  return load_any(source, ...)
end

-- ---- code that Lua would run with the hook turned off ----

function setmetatable(value, metatable)
  if type(metatable) == "table" and rawget(metatable, "__gc") ~= nil then
    error("__gc is not available in the console, because a finalizer cannot be interrupted", 2)
  end
  return set_metatable(value, metatable)
end

-- After an error from the hook, the hook stays off until a pcall has caught the error. So a message
-- handler runs after the pcall, and a coroutine closes its variables within one.
local function handled(handler, ok, ...)
  if ok then return true, ... end
  return false, (select(2, pcall(handler, (...))))
end

function xpcall(body, handler, ...) return handled(handler, pcall(body, ...)) end

local function raised(ok, ...)
  if ok then return ... end
  error((...), 0)
end

local function protected(body)
  if type(body) ~= "function" then return body end
  return function(...) return raised(pcall(body, ...)) end
end

function coroutine.create(body) return create(protected(body)) end

function coroutine.wrap(body) return wrap(protected(body)) end
