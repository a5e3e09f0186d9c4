-- Sorts the rows of a large table by primary key if the file has them in no useful order. Otherwise
-- each write of a node would change pages all over the table.
--
-- The rows of a table pass through until a sample of their keys shows disorder. Its remaining rows
-- are held back, and sorted if they are many. Sorted rows get new, consecutive numbers, which are
-- called *positions* in messages. So the numbers still ascend, and --from works as ever. The
-- outcome depends only on the rows, and not on the pieces in which they arrive.
local fail = require "moonclave.base.errors".fail

-- The gaps between sampled rows vary up to this prime, so that they follow no cycle of the keys.
local GAP_MAX, GAP_FACTOR = 503, 97
-- A sampled key below the one before adds this much disorder, and any other takes 1 away.
local DESCENT, DISORDER_MAX = 8, 32

---@class ImportOrder
---@field private places ImportPlaces
---@field private emit fun(name: string, rows: string)
---@field private ranges { first: integer, count: integer, before: integer }[] of sorted rows
---@field private count integer of all sorted rows
---@field private lines file*? has the number that each sorted row has in the file
---@field private table table? the table whose rows are arriving
local M = { SORTED_BYTES_MIN = 32 << 20 } -- Less is about one write of a node, which sorts it.
M.__index = M

---@param schema table<string, table>
---@param from string
---@param to string
---@param visited table<string, boolean>
---@return boolean
local function refers(schema, from, to, visited)
  if visited[from] or not schema[from] then return false end
  visited[from] = true
  for _, column in ipairs(schema[from].columns) do
    local parent = column.references
    if parent and (parent == to or refers(schema, parent, to, visited)) then return true end
  end
  return false
end

--- Returns false if the order of a table's rows matters: to a feed, which needs the index on
--- `_index`, to a cycle of references, or to a unique value that one row releases for another.
---@param schema table<string, table>
---@param name string
---@param overwrites boolean whether the import may change existing rows
---@return boolean
function M.may_sort(schema, name, overwrites)
  for _, columns in ipairs(schema[name].indexes or {}) do
    if columns[1] == "_index" then return false end
  end
  for _, index in ipairs(schema[name].named_indexes or {}) do
    if index.unique and overwrites then return false end
  end
  return not refers(schema, name, name, {})
end

--- Creates an order, which must be closed.
---@param places ImportPlaces
---@param emit fun(name: string, rows: string) takes the rows in their new order
---@return ImportOrder
function M.new(places, emit)
  return setmetatable({ places = places, emit = emit, ranges = {}, count = 0 }, M)
end

function M:close()
  if self.lines then self.lines:close() end
end

-- ---- sorting ----

local function stored(result, second)
  if result then return result, second end
  fail("io_error", "a temporary file cannot be written, and nothing was imported: %s", second)
end

--- Samples the keys of some rows. Returns the offset after the rows that may pass through.
---@param open table
---@param rows string
---@return integer
local function sample(open, rows)
  local checker, at = open.checker, 1
  while open.disorder < DISORDER_MAX do
    local count, start = checker:cut(rows, at, open.unsampled, math.maxinteger)
    open.unsampled = open.unsampled - count
    if start > #rows then return start end

    at = select(2, checker:cut(rows, start, 1, math.maxinteger))
    local key = checker:rule_keys(rows:sub(start, at - 1))[2]
    open.disorder = math.max(open.disorder + (key < open.key and DESCENT or -1), 0)
    open.gap = open.gap * GAP_FACTOR % GAP_MAX
    open.key, open.unsampled = key, open.gap
  end
  return at
end

--- Adds valid rows of a table for which may_sort is true.
---@param name string
---@param checker userdata|table
---@param rows string
---@return nil
function M:add(name, checker, rows)
  if self.table and self.table.name ~= name then self:flush() end
  local open = self.table
    or {
      name = name,
      checker = checker,
      disorder = 0,
      key = "",
      gap = 1,
      unsampled = 0,
      bytes = 0,
    }
  self.table = open

  local at = sample(open, rows)
  if at > #rows then return self.emit(name, rows) end
  if at > 1 then self.emit(name, rows:sub(1, at - 1)) end
  rows = at > 1 and rows:sub(at) or rows

  open.first = open.first or select(3, checker:cut(rows, 1, 1, math.maxinteger))
  open.bytes, open[#open + 1] = open.bytes + #rows, rows
  for i = 1, open.bytes >= M.SORTED_BYTES_MIN and #open or 0 do
    checker:sort(open[i])
    open[i] = nil
  end
end

--- Emits the rows that are held back. Call it before other rows, and after the last ones.
function M:flush()
  local open = self.table
  if not open then return end
  self.table = nil
  for _, rows in ipairs(open) do
    self.emit(open.name, rows)
  end
  if open.bytes < M.SORTED_BYTES_MIN then return end

  local range = { first = open.first, count = 0, before = self.count }
  table.insert(self.ranges, range)
  self.lines = self.lines or stored(io.tmpfile())
  while true do
    local rows, numbers = stored(open.checker:sorted(range.first + range.count))
    if rows == "" then return end
    self.lines:seek "end"
    stored(self.lines:write(numbers))
    stored(self.lines:flush())
    range.count, self.count = range.count + #numbers // 8, self.count + #numbers // 8
    self.emit(open.name, rows)
  end
end

-- ---- numbers ----

--- Returns the number in the file of the row that was emitted with this one.
---@param number integer
---@return integer
function M:line_of(number)
  for _, range in ipairs(self.ranges) do
    if number >= range.first and number < range.first + range.count then
      self.lines:seek("set", 8 * (range.before + number - range.first))
      return (string.unpack("i8", self.lines:read(8)))
    end
  end
  return number
end

--- Names the place in the file of the row that was emitted with this number.
---@param number integer
---@return string
function M:name(number) return self.places:name(self:line_of(number)) end

--- Returns the places by which a finished plan counts its progress. Those of a sorted file have
--- another fingerprint, so --from never continues an import that had another order.
---@return ImportPlaces
function M:steps()
  if not self.ranges[1] then return self.places end
  local fingerprint = self.places.fingerprint
  for _, range in ipairs(self.ranges) do
    fingerprint = ("%s %d"):format(fingerprint, range.first)
  end
  return self.places.sorted(fingerprint)
end

return M
