-- The ids of stream entries. An id is two unsigned 64-bit numbers in 16 bytes, so that ids compare
-- as strings.
local parse = require "parse"

local ids = { MIN = ("\0"):rep(16), MAX = ("\255"):rep(16) }

local pack, unpack = string.pack, string.unpack

function ids.of(ms, sequence) return pack(">i8i8", ms, sequence) end

-- Returns the time and the sequence number of an id. Those from 2^63 on are negative in Lua.
function ids.parts(id) return unpack(">i8i8", id) end

local function digits_of(number)
  if number >= 0 then return number end
  local tens = (number >> 1) // 5
  return tens .. number - tens * 10
end

function ids.join(ms, sequence)
  if ms | sequence >= 0 then return ms .. "-" .. sequence end
  return digits_of(ms) .. "-" .. digits_of(sequence)
end

function ids.text(id) return ids.join(unpack(">i8i8", id)) end

local function after(id)
  local ms, sequence = unpack(">i8i8", id)
  return id ~= ids.MAX and ids.of(sequence == -1 and ms + 1 or ms, sequence + 1) or nil
end

local function before(id)
  local ms, sequence = unpack(">i8i8", id)
  return id ~= ids.MIN and ids.of(sequence == 0 and ms - 1 or ms, sequence - 1) or nil
end

local function unsigned(text)
  local digits = text:match "^%s*%+?0*(%d+)$"
  if not digits or #digits > 20 or #digits == 20 and digits > "18446744073709551615" then
    return nil
  end
  return (tonumber(digits:sub(1, -2)) or 0) * 10 + tonumber(digits:sub(-1))
end

-- Returns the id in a text, or nil. `sequence` (default 0) is used if the text has only a time.
function ids.read(text, sequence)
  local first, dash, second = text:match "^([^-\0]*)(%-?)([^\0]*)"
  local ms = #text < 128 and unsigned(first)
  if dash ~= "" then
    sequence = unsigned(second)
  else
    sequence = sequence or 0
  end
  return ms and sequence and ids.of(ms, sequence) or nil
end

function ids.parse(text, sequence)
  return ids.read(text, sequence)
    or parse.fail "Invalid stream ID specified as stream command argument"
end

-- Reads an id, or "-" and "+" for the least and the greatest id.
function ids.bound(text, sequence)
  return text == "-" and ids.MIN or text == "+" and ids.MAX or ids.parse(text, sequence)
end

-- Reads the first id of a range. "(" excludes the id that follows it.
function ids.start(text)
  if not text:find "^%(." then return ids.bound(text, 0) end
  return after(ids.parse(text:sub(2), 0)) or parse.fail "invalid start ID for the interval"
end

-- Reads the last id of a range.
function ids.stop(text)
  if not text:find "^%(." then return ids.bound(text, -1) end
  return before(ids.parse(text:sub(2), -1)) or parse.fail "invalid end ID for the interval"
end

return ids
