-- Turns the data of a backup into JSON lines. The data is three trees in msgpack
-- (src/node/host/snapshot/restore.c), of which the last is the state. Only a window of it is in
-- memory.
local system_root = require "moonclave.cli.stored.system_root"
local to_json = require "moonclave.archive".to_json
local fail = require "moonclave.base.errors".fail
local pack = require "moonclave.channel".pack

local byte, concat, find, sub, unpack =
  string.byte, table.concat, string.find, string.sub, string.unpack

local M = {}

local LINE_BYTES = 65536 -- a table with more bytes of msgpack gets a line for each key
-- So does a table that needs tags and has more levels than this, because one level can take three
-- of the 24 levels of JSON that the tools of release 1.0 read.
local LINE_LEVELS = 6
local HEAD_BYTES = 9 -- the longest head of a msgpack value
local LINES_HELD = 1024

local QUOTE, DOLLAR = byte('"$', 1, 2)
local UNDECIDED = '{"$table":"undecided"}'

-- ---- msgpack ----

-- By its first byte, a value has a kind, and either a number or the format of the number that
-- follows.
local KINDS, NUMBERS, FORMATS = {}, {}, {}
for first = 0, 255 do
  if first < 0x80 or first >= 0xe0 then
    KINDS[first], NUMBERS[first] = "integer", first < 0x80 and first or first - 256
  elseif first < 0xc0 then
    KINDS[first] = first < 0x90 and "map" or first < 0xa0 and "array" or "string"
    NUMBERS[first] = first & (first < 0xa0 and 15 or 31)
  end
end
for first, word in pairs { [0xc0] = "null", [0xc2] = "false", [0xc3] = "true" } do
  KINDS[first], NUMBERS[first] = "word", word
end
for first, row in pairs {
  [0xc4] = { "string", "I1", "I2", "I4" },
  [0xcb] = { "float", "d" },
  [0xd9] = { "string", "I1", "I2", "I4" },
  [0xcc] = { "integer", "I1", "I2", "I4", "i8", "i1", "i2", "i4", "i8" },
  [0xdc] = { "array", "I2", "I4" },
  [0xde] = { "map", "I2", "I4" },
} do
  for i = 2, #row do
    KINDS[first + i - 2], FORMATS[first + i - 2] = row[1], ">" .. row[i]
  end
end

-- Returns the kind of the value at `at`, its number (the size of a string or a table), and the
-- position after its head. An undecided table is an empty map with a long head
-- (src/replicated/state/state.h).
local function head(bytes, at)
  local first = byte(bytes, at)
  local number = NUMBERS[first]
  if number then return KINDS[first], number, at + 1 end
  number, at = unpack(FORMATS[first], bytes, at + 1)
  return first == 0xde and number == 0 and "undecided" or KINDS[first], number, at
end

-- ---- JSON ----

-- Returns true if a node's JSON (src/replicated/codecs/json.h) might be inexact. That encoder
-- writes integer keys as strings, an undecided table as {}, and a map with the key $bytes as if it
-- were bytes. Parsers also reject NUL in a key. Integer keys come first in a map. Only plain
-- searches are used, because a pattern search would take longer than the exact conversion.
local function may_be_inexact(text)
  local at = find(text, "{", 1, true)
  if not at then return false end
  repeat
    if find(text, '^{"?[-%d}\\]', at) then return true end
    at = find(text, "{", at + 1, true)
  until not at
  return find(text, '"$', 1, true) or find(text, "\\u0000", 1, true)
end

-- Returns the value at `at` as exact JSON, and the position after it. Returns nil if the value is
-- nested more than `levels` deep.
local function convert(bytes, at, levels)
  local kind, count, after = head(bytes, at)
  if kind == "undecided" then return UNDECIDED, after end
  if kind ~= "map" and kind ~= "array" then return to_json(bytes, at, math.maxinteger) end
  if levels == 0 then return nil end

  local parts, is_plain = {}, true
  for i = 1, kind == "map" and 2 * count or count do
    parts[i], after = convert(bytes, after, levels - 1)
    if not after then return nil end
  end
  if kind == "array" then return "[" .. concat(parts, ",") .. "]", after end

  -- A map is written as pairs if a key would not be read back from a JSON object unchanged.
  for i = 1, 2 * count, 2 do
    if byte(parts[i]) ~= QUOTE or find(parts[i], "\\u0000", 1, true) then is_plain = false end
    if find(parts[i], '^"%$bytes:') then is_plain = false end
  end
  if count == 1 and byte(parts[1], 2) == DOLLAR then is_plain = false end

  local between = is_plain and ":" or ","
  for i = 1, count do
    parts[i] = parts[2 * i - 1] .. between .. parts[2 * i]
  end
  if is_plain then return "{" .. concat(parts, ",", 1, count) .. "}", after end
  return '{"$pairs":[[' .. concat(parts, "],[", 1, count) .. "]]}", after
end

-- ---- the stream: these methods run in a coroutine, which yields for more data ----

local writer = {}
writer.__index = writer

-- Makes `count` bytes available from self.at on, or all remaining bytes.
function writer:need(count)
  local have = #self.bytes - self.at + 1
  if have >= count or self.ended then return end
  local pieces = { sub(self.bytes, self.at) }
  while have < count and not self.ended do
    local piece = coroutine.yield()
    pieces[#pieces + 1], have, self.ended = piece, have + #(piece or ""), not piece
  end
  self.bytes, self.at = concat(pieces), 1
end

-- Reads the head of the next value. Returns its number, or the bytes of a string, and its kind.
function writer:next()
  self:need(HEAD_BYTES)
  local kind, number, at = head(self.bytes, self.at)
  self.at = at
  if kind ~= "string" then return number, kind end
  self:need(number)
  self.at = self.at + number
  return sub(self.bytes, self.at - number, self.at - 1), kind
end

function writer:skip(count)
  while count > 0 do
    local number, kind = self:next()
    count = count - 1 + (kind == "map" and 2 * number or kind == "array" and number or 0)
  end
end

-- Reads the next value, which is not a table, and returns it as JSON.
function writer:scalar()
  self:need(HEAD_BYTES)
  local kind, size = head(self.bytes, self.at)
  if kind == "string" then self:need(HEAD_BYTES + size) end
  local text
  text, self.at = convert(self.bytes, self.at, 0)
  return text
end

-- Returns key number `i` of a table as JSON.
function writer:key(kind, i)
  if kind == "array" then return tostring(i) end
  self:need(HEAD_BYTES)
  local text, after = to_json(self.bytes, self.at, math.maxinteger)
  if not text then return self:scalar() end -- the key has not arrived completely
  self.at = after
  return text
end

function writer:flush()
  self.write(concat(self.lines))
  self.lines = {}
end

function writer:line(path, name, text)
  self.lines[#self.lines + 1] = '{"path":[' .. path .. '],"' .. name .. '":' .. text .. "}\n"
  self.counts[name] = self.counts[name] + 1
  if #self.lines == LINES_HELD or #text > LINE_BYTES // 16 then self:flush() end
end

local function joined(path, key) return path == "" and key or path .. "," .. key end

-- Writes the next value. `path` has its keys as JSON, separated by commas. Tables in the top
-- `split_levels` levels get a line for each key, however small they are.
function writer:value(path, split_levels)
  self:need(LINE_BYTES)
  if split_levels <= 0 then
    local text, after = to_json(self.bytes, self.at, LINE_BYTES)
    if text and may_be_inexact(text) then
      text, after = convert(self.bytes, self.at, LINE_LEVELS)
    end
    if text then
      self.at = after
      return self:line(path, "value", text)
    end
  end

  local kind, count, after = head(self.bytes, self.at)
  if kind ~= "map" and kind ~= "array" then
    local text = self:scalar()
    return path ~= "" and self:line(path, "value", text)
  end

  self.at = after
  if path ~= "" then self:line(path, "value", kind == "map" and "{}" or "[]") end
  for i = 1, count do
    self:value(joined(path, self:key(kind, i)), split_levels - 1)
  end
end

-- Writes the wanted table, which is `depth` levels below the next value, and skips everything else.
function writer:find(path, depth)
  if depth > #self.wanted then return self:value(path, path == "" and 2 or 1) end
  local number, kind = self:next()
  for i = 1, (kind == "map" or kind == "array") and number or 0 do
    local key = self:key(kind, i)
    if key == self.wanted[depth] then
      self:find(joined(path, key), depth + 1)
    else
      self:skip(1)
    end
  end
end

-- The expiry times depend on the shift, which comes after them in the data, so they are spooled to
-- a temporary file.
function writer:system_root()
  local function check(done, why)
    return done or fail("io_error", "a temporary file cannot be written: %s", why)
  end
  local held <close>, counts = check(io.tmpfile()), self.counts
  local prefix = concat(self.wanted, ",") .. (self.wanted[1] and "," or "")

  local function count_timers(command, count)
    local module, by_module = command:match "^([%w_]+)%.", counts.module_timers
    counts.timers = counts.timers + count
    if module then by_module[module] = (by_module[module] or 0) + count end
  end

  local function hold_expiry(keys, time)
    local path, at = "", 1
    while at <= #keys do
      local key, after = to_json(keys, at, #keys)
      path, at = path .. key .. ",", after
    end
    if sub(path, 1, #prefix) == prefix then
      check(held:write(time, " ", sub(path, 1, -2), "\n"))
    end
  end

  local shift, imports = system_root.read(self, count_timers, hold_expiry)
  counts.imports = imports

  check(held:flush())
  held:seek "set"
  for line in held:lines() do
    local time, path = line:match "^(%d+) (.*)"
    self:line(path, "expires", tostring(math.max(tonumber(time) - shift, 0)))
  end
end

-- Reads the first tree (src/replicated/replica/system.h), and keeps only its fence offset.
function writer:system_tree()
  for _ = 1, self:next() do
    if self:next() == "fence_offset" then
      self.counts.fence_offset = self:next()
    else
      self:skip(1)
    end
  end
end

function writer:run()
  self:system_tree()
  self:skip(1) -- the sessions
  self:need(1)
  if self.at > #self.bytes then
    fail("script_error", "the cluster has no state, because its app did not load")
  end
  local has_system_root = byte(self.bytes, self.at) == 0xc3
  if has_system_root then self:skip(1) end
  self:find("", 1)
  if has_system_root then self:system_root() end
  self:flush()
end

-- Returns bytes that stand in for the first two trees, for a caller that has only the state.
function M.before_state(fence_offset) return pack { fence_offset = fence_offset } .. pack(false) end

-- Creates a writer for the table at the path `keys`, which passes its lines to write(text). Returns
-- a function that takes the data piece by piece, and nil at the end. The second result has these
-- counts, which are complete after the last call:
--   value, expires  the number of lines of each kind
--   timers          the number of timers
--   module_timers   the number of timers of each module, by name
--   imports         the number of unfinished imports, or nil
--   fence_offset    ctx.index minus the log's index; this is known before the first line
function M.new(keys, write)
  local self = setmetatable({
    bytes = "",
    at = 1,
    wanted = {},
    lines = {},
    write = write,
    counts = { value = 0, expires = 0, timers = 0, module_timers = {} },
  }, writer)
  for i, key in ipairs(keys) do
    self.wanted[i] = to_json(pack(key), 1, math.maxinteger)
  end

  local thread = coroutine.create(writer.run)
  local function feed(piece)
    if coroutine.status(thread) == "dead" then return end
    local fine, err = coroutine.resume(thread, piece)
    if not fine then error(err, 0) end
  end
  feed(self)
  return feed, self.counts
end

return M
