-- Turns the data of a backup into JSON lines. The data is three trees in msgpack
-- (src/node/host/snapshot/restore.c), of which the last is the state. Only a window of it is in
-- memory.
--
-- An export reads a backup, so it shows one moment. The JSON itself is made in C
-- (src/tools/bindings/output.c).
local system_root = require "moonclave.cli.stored.system_root"
local fail = require "moonclave.base.errors".fail
local output = require "moonclave.output"
local pack = require "moonclave.channel".pack

local byte, concat, sub, unpack = string.byte, table.concat, string.sub, string.unpack

local M = {}

local LINE_BYTES = 65536 -- a table with more bytes of msgpack gets a line for each key
local HEAD_BYTES = 9 -- the longest head of a msgpack value
local HELD_BYTES = 65536 -- lines are written once they have this size together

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
  count, self.at = output.skip(self.bytes, self.at, count)
  while count > 0 do
    local number, kind = self:next() -- This waits for more bytes.
    count = count - 1 + (kind == "map" and 2 * number or kind == "array" and number or 0)
    count, self.at = output.skip(self.bytes, self.at, count)
  end
end

-- Reads the next value, which is not a table, and returns it as JSON.
function writer:scalar()
  self:need(HEAD_BYTES)
  local kind, size = head(self.bytes, self.at)
  if kind == "string" then self:need(HEAD_BYTES + size) end
  local text
  text, self.at = output.value(self.bytes, self.at, math.maxinteger)
  return text
end

-- Returns key number `i` of a table as JSON.
function writer:key(kind, i) return kind == "array" and tostring(i) or self:scalar() end

function writer:flush()
  self.write(concat(self.lines))
  self.lines, self.held_bytes = {}, 0
end

function writer:add(text)
  self.lines[#self.lines + 1], self.held_bytes = text, self.held_bytes + #text
  if self.held_bytes >= HELD_BYTES then self:flush() end
end

function writer:line(path, name, text)
  self:add('{"path":[' .. path .. '],"' .. name .. '":' .. text .. "}\n")
  self.counts[name] = self.counts[name] + 1
end

local function joined(path, key) return path == "" and key or path .. "," .. key end

-- Writes the entries of a table from number `first` on, as far as each is one line and has arrived.
-- Returns how many it has written.
function writer:entries(path, kind, first, last)
  local text, count
  text, count, self.at = output.entries(
    self.bytes,
    self.at,
    LINE_BYTES,
    joined(path, ""),
    kind == "map",
    first,
    last
  )
  self:add(text)
  self.counts.value = self.counts.value + count
  return count
end

-- Writes the next value. `path` has its keys as JSON, separated by commas. Tables in the top
-- `split_levels` levels get a line for each key, however small they are.
function writer:value(path, split_levels)
  self:need(LINE_BYTES)
  if split_levels <= 0 then
    local text, after = output.value(self.bytes, self.at, LINE_BYTES)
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
  local i = 1
  while i <= count do
    local written = split_levels <= 1 and self:entries(path, kind, i, count) or 0
    if written == 0 then self:value(joined(path, self:key(kind, i)), split_levels - 1) end
    i = i + math.max(written, 1)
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
      local key, after = output.value(keys, at, #keys)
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
    held_bytes = 0,
    write = write,
    counts = { value = 0, expires = 0, timers = 0, module_timers = {} },
  }, writer)
  for i, key in ipairs(keys) do
    self.wanted[i] = output.json(key)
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
