-- Examines the keys in the lines of an import that do not come from an export. It rejects a key
-- that occurs twice, and finds the integers that ctx.new_id() must not return. An export needs
-- neither check: its keys are unique, and its first line says how far its ids go.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local printer = require "moonclave.base.printer"

local PASSED_MAX = 1 << 51 -- passing a higher key would leave too few ids
local ID_LIMIT = 1 << 53 -- no id ever reaches this value

local M = {}
M.__index = M

-- The result has `largest`, the largest integer that the ids must pass, and `too_large`, the
-- smallest integer that they cannot pass but might reach, if there is one.
function M.new() return setmetatable({ largest = 0, seen = archive.seen_keys() }, M) end

-- A string of digits counts too, because JSON objects and URLs turn ids into strings.
local function note_key(self, key)
  if type(key) == "string" then key = key:find "^%d+$" and tonumber(key) end
  if not key or key <= self.largest or key >= ID_LIMIT then return end
  if key <= PASSED_MAX then
    self.largest = key
  else
    self.too_large = math.min(key, self.too_large or key)
  end
end

local function note_inner_keys(self, value)
  if type(value) ~= "table" then return end
  for key, inner in pairs(value) do
    note_key(self, key)
    note_inner_keys(self, inner)
  end
end

-- Remembers the id of a line. Returns the number of an earlier line with that id, or nil.
local function find_earlier(self, id, number)
  local earlier, _, why = self.seen:add(id, number)
  if not earlier then error(why, 0) end
  return earlier > 0 and earlier or nil
end

local function reject_duplicate(what, earlier)
  error(("%s is also in line %d: remove one of the two lines"):format(what, earlier), 0)
end

-- Adds the line with this number, which assigns a value. Raises an error message if an earlier line
-- has the same path, unless the path `may_repeat`.
function M:add_value(number, line, may_repeat)
  for _, key in ipairs(line.path) do
    note_key(self, key)
  end
  local earlier = not may_repeat and find_earlier(self, channel.pack(line.path), number)
  if earlier then reject_duplicate(printer.state_path(line.path), earlier) end
  note_inner_keys(self, line.value)
end

-- Adds the line with this number, which has a valid row with this id. `columns` lists the columns
-- of the primary key. Raises an error message if an earlier line has the same key.
function M:add_row(number, line, id, columns)
  local key = {}
  for i, column in ipairs(columns) do
    local value = line.row[column]
    key[i] = math.type(value) and math.tointeger(value) or value
    note_key(self, key[i])
  end
  local earlier = find_earlier(self, id, number)
  if earlier then
    reject_duplicate(("the key %s of %s"):format(printer.line(key), line.table), earlier)
  end
end

-- Adds a run (moonclave.lines) that begins at the line `first`, up to its first duplicate. Returns
-- the number of lines that were added.
function M:add_run(first, ids, numbers)
  for i = #numbers, 1, -1 do
    note_key(self, numbers[i])
  end
  for i = 1, #ids do
    local earlier = find_earlier(self, ids[i], first + i - 1)
    if earlier then
      find_earlier(self, ids[i], earlier) -- restores the number for the error message
      return i - 1
    end
  end
  return #ids
end

return M
