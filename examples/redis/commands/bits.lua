-- Strings as arrays of bits. Bit 0 is the highest bit of the first byte. A write copies the whole
-- string.
local keyspace = require "keyspace"
local parse = require "parse"
local registry = require "registry"

local command, query, fail, text_of =
  registry.command, registry.query, parse.fail, keyspace.text

local ONES = { [0] = 0 } -- the number of bits that are set in each byte
for byte = 1, 255 do
  ONES[byte] = ONES[byte >> 1] + (byte & 1)
end

-- With a `width`, "#3" is the offset of the fourth field of that width.
local function offset_of(text, width)
  local fields = width and text:match "^#(.*)"
  local offset = parse.to_integer(fields or text)
  if offset and fields then offset = offset * width end
  if not offset or offset < 0 or offset >= 1 << 32 then
    fail "bit offset is not an integer or out of range"
  end
  return offset
end

local function padded(text, size)
  return #text >= size and text or text .. ("\0"):rep(size - #text)
end

local function read(text, offset, width)
  local number = 0
  for bit = offset, offset + width - 1 do
    number = number << 1 | (text:byte(bit // 8 + 1) or 0) >> 7 - bit % 8 & 1
  end
  return number
end

local function write(text, offset, width, number)
  local first, last = offset // 8 + 1, (offset + width - 1) // 8 + 1
  local bytes = { text:byte(first, last) }
  for bit = offset, offset + width - 1 do
    local i, shift = bit // 8 + 2 - first, 7 - bit % 8
    bytes[i] = bytes[i] & ~(1 << shift) | (number >> offset + width - 1 - bit & 1) << shift
  end
  return text:sub(1, first - 1) .. string.char(table.unpack(bytes)) .. text:sub(last + 1)
end

-- Returns how many bits one step of an index stands for.
local function unit_of(word)
  return not word and 8 or ({ BYTE = 8, BIT = 1 })[word:upper()] or parse.syntax()
end

-- Returns the offsets of the first and the last bit of a range.
local function bits_between(text, start, stop, unit)
  local length = #text * 8 // unit
  local first, size = parse.span(start, math.max(stop, -length), length)
  return (first - 1) * unit, (first - 1 + size) * unit - 1
end

-- ---- fields ----

local OVERFLOWS = { WRAP = true, SAT = true, FAIL = true }
local WORDS_AFTER = { GET = 2, SET = 3, INCRBY = 3, OVERFLOW = 1 }

-- Returns the operations of BITFIELD, and the number of bytes that their writes need.
local function operations_of(args)
  local operations, overflow, size, i = {}, "WRAP", 0, 2
  while args[i] do
    local word = args[i]:upper()
    if not args[i + (WORDS_AFTER[word] or parse.syntax())] then parse.syntax() end
    if word == "OVERFLOW" then
      overflow = args[i + 1]:upper()
      if not OVERFLOWS[overflow] then fail "Invalid OVERFLOW type specified" end
    else
      local sign, width = args[i + 1]:match "^([iu])([1-9]%d?)$"
      width = tonumber(width or 65)
      if width > (sign == "i" and 64 or 63) then
        fail(
          "Invalid bitfield type. Use something like i16 u8. Note that u64 is not "
            .. "supported but i64 is."
        )
      end
      local offset = offset_of(args[i + 2], width)
      local number = word ~= "GET" and parse.integer(args[i + 3])
      if number then size = math.max(size, (offset + width + 7) // 8) end
      operations[#operations + 1] = {
        adds = word == "INCRBY",
        signed = sign == "i",
        width = width,
        offset = offset,
        number = number,
        overflow = overflow,
      }
    end
    i = i + 1 + WORDS_AFTER[word]
  end
  return operations, size
end

local function wrapped(field, number)
  local sign = field.signed and 1 << field.width - 1 or 0
  return (number & (1 << field.width) - 1 ~ sign) - sign
end

-- Returns the new value of a field, or false if it overflows and must not.
local function value_after(field, old)
  local max = (1 << field.width - (field.signed and 1 or 0)) - 1
  local min, base = field.signed and -max - 1 or 0, field.adds and old or 0
  local sum, rises = base + field.number, field.number >= 0
  if sum >= min and sum <= max and (sum >= base) == rises then return sum end
  if field.overflow == "WRAP" then return wrapped(field, sum) end
  -- as Redis' 64 bits wrap around
  local seems_large = not field.adds and (not field.signed or max - sum < 0)
  return field.overflow == "SAT" and ((rises or seems_large) and max or min)
end

local function bitfield(state, args, database, writes)
  local operations, size = operations_of(args)
  if size > 0 and not writes then fail "BITFIELD_RO only supports the GET subcommand" end
  local before = text_of(state, database, args[1]) or ""
  local text, replies = padded(before, size), {}
  local changes = text ~= before
  for i, field in ipairs(operations) do
    local old = wrapped(field, read(text, field.offset, field.width))
    local new = field.number and value_after(field, old)
    if new and new ~= old then
      text, changes = write(text, field.offset, field.width, new), true
    end
    replies[i] = not field.number and old or new and (field.adds and new or old)
  end
  if changes then keyspace.update(state, database, args[1], text) end
  return replies
end

-- ---- the commands ----

query("BITCOUNT", -2, function(state, args, _, database)
  local text = text_of(state, database, args[1])
  if not text then return 0 end
  if #args == 2 or #args > 4 then parse.syntax() end
  local start, stop = parse.integer(args[2] or "0"), parse.integer(args[3] or "-1")
  if start < 0 and stop < 0 and start > stop then return 0 end
  local first, last = bits_between(text, start, stop, unit_of(args[4]))
  if first > last then return 0 end
  local ones = -ONES[read(text, first - first % 8, first % 8)]
    - ONES[read(text, last + 1, 7 - last % 8)]
  for i = first // 8 + 1, last // 8 + 1 do
    ones = ones + ONES[text:byte(i)]
  end
  return ones
end)

command(
  "BITFIELD",
  -2,
  function(state, args, _, database) return bitfield(state, args, database, true) end
)

query(
  "BITFIELD_RO",
  -2,
  function(state, args, _, database) return bitfield(state, args, database, false) end
)

local OPERATORS = {
  AND = function(a, b) return a & b end,
  OR = function(a, b) return a | b end,
  XOR = function(a, b) return a ~ b end,
  NOT = function(a) return ~a end,
}

command("BITOP", -4, function(state, args, _, database)
  local word, texts, size, words = args[1]:upper(), {}, 0, {}
  local operator = OPERATORS[word] or parse.syntax()
  if word == "NOT" and args[4] then
    fail "BITOP NOT must be called with a single source key."
  end
  for i = 3, #args do
    texts[i - 2] = text_of(state, database, args[i]) or ""
    size = math.max(size, #texts[i - 2])
  end
  for i, text in ipairs(texts) do
    texts[i] = padded(text, size + 7)
  end
  for position = 1, size, 8 do
    local number = string.unpack("i8", texts[1], position)
    if word == "NOT" then number = operator(number) end
    for i = 2, #texts do
      number = operator(number, (string.unpack("i8", texts[i], position)))
    end
    words[#words + 1] = string.pack("i8", number)
  end
  return keyspace.store(state, database, args[2], table.concat(words):sub(1, size), size)
end)

query("BITPOS", -3, function(state, args, _, database)
  local wanted = parse.integer(args[2])
  if wanted ~= 0 and wanted ~= 1 then fail "The bit argument must be 1 or 0." end
  local text = text_of(state, database, args[1])
  if not text then return -wanted end
  if #args > 5 then parse.syntax() end
  local start, unit = parse.integer(args[3] or "0"), unit_of(args[5])
  local bit, last = bits_between(text, start, parse.integer(args[4] or "-1"), unit)
  if bit > last then return -1 end
  local has_it = wanted == 1 and "[^\0]" or "[^\255]"
  while bit <= last do
    if bit % 8 == 0 then bit = ((text:find(has_it, bit // 8 + 1) or #text + 1) - 1) * 8 end
    if bit <= last and read(text, bit, 1) == wanted then return bit end
    bit = bit + 1
  end
  return wanted == 0 and not args[4] and last + 1 or -1
end)

query("GETBIT", 3, function(state, args, _, database)
  local offset = offset_of(args[2])
  return read(text_of(state, database, args[1]) or "", offset, 1)
end)

command("SETBIT", 4, function(state, args, _, database)
  local offset, bit =
    offset_of(args[2]), parse.between(args[3], 0, 1, "bit is not an integer or out of range")
  local before = text_of(state, database, args[1]) or ""
  local text = write(padded(before, offset // 8 + 1), offset, 1, bit)
  if text ~= before then keyspace.update(state, database, args[1], text) end
  return read(before, offset, 1)
end)
