-- Divides the writes of an import into batches, and keeps those in a temporary file until the whole
-- import is checked. Rows stay in the form of formats.lua until their batch is sent.
local channel = require "moonclave.channel"
local fail = require "moonclave.base.errors".fail

local BATCH_BYTES, BATCH_LINES = 131072, 2000 -- a batch takes some milliseconds to apply
local PLAIN_BATCH_BYTES = 3 * BATCH_BYTES -- the same for rows that a node only copies
-- A node checks references at the end of a batch, which may grow this much to reach its parents.
local GROWTH_MAX = 8

--- The writes of one command. Each list has an element for each line, group or run.
---@class ImportBatch
---@field numbers integer[] the number of its first line
---@field ends integer[] the number of its last line
---@field writes string[] msgpack values, one after the other
---@field counts integer[] the number of those values
---@field sizes integer[] its share of the spool's `bytes`
---@field runs table<integer, table> for a run: the sizes of its records, or { table, rows }

---@class ImportSpool
---@field bytes integer measures the progress of the import
---@field private file file*
---@field private checkers table<string, userdata|table>
---@field private rules table
---@field private bytes_max integer of a grown batch, without its last line
---@field private growth integer the multiple of the usual size at which the batch is full
---@field private fields_of fun(name: string): table?
---@field private batch ImportBatch
---@field private batch_bytes integer
---@field private batch_lines integer a group counts as one line
---@field private group table? the group of the last line
local M = { BATCH_LINES_MAX = GROWTH_MAX * BATCH_LINES }
M.__index = M

local function spooled(done, why)
  return done
    or fail("io_error", "a temporary file cannot be written, and nothing was imported: %s", why)
end

---@return ImportBatch
local function new_batch()
  return { numbers = {}, ends = {}, writes = {}, counts = {}, sizes = {}, runs = {} }
end

local function append(batch, first, last, writes, count, size)
  local i = #batch.numbers + 1
  batch.numbers[i], batch.ends[i] = first, last
  batch.writes[i], batch.counts[i], batch.sizes[i] = writes, count, size
  return i
end

--- Creates a spool, which must be closed.
---@param checkers table<string, userdata|table> by SQL table (moonclave.lines)
---@param rules table checks the rows of each batch (rules.lua)
---@param entry_bytes_max integer
---@param fields_of fun(name: string): table? returns further fields for a table's writes
---@return ImportSpool
function M.new(checkers, rules, entry_bytes_max, fields_of)
  return setmetatable({
    file = spooled(io.tmpfile()),
    checkers = checkers,
    rules = rules,
    bytes_max = entry_bytes_max // 2,
    growth = 1,
    fields_of = fields_of,
    bytes = 0,
    batch = new_batch(),
    batch_bytes = 0,
    batch_lines = 0,
  }, M)
end

function M:close() self.file:close() end

-- ---- writing ----

local function end_batch(self)
  self.rules:end_batch()
  if self.batch.numbers[1] then
    local bytes = channel.pack(self.batch)
    spooled(self.file:write(string.pack("<I4", #bytes), bytes))
  end
  self.batch, self.batch_bytes, self.batch_lines, self.growth = new_batch(), 0, 0, 1
end

-- Ends the batch if it is full. Returns the number of lines and of bytes that will fill the batch.
local function make_space(self, batch_bytes)
  local free_lines = self.growth * BATCH_LINES - self.batch_lines
  local free_bytes = math.min(self.growth * batch_bytes, self.bytes_max) - self.batch_bytes
  if free_lines > 0 and free_bytes > 0 then return free_lines, free_bytes end

  local may_grow = self.growth < GROWTH_MAX and self.batch_bytes < self.bytes_max
  if may_grow and self.rules:awaits_parents() then
    self.growth = self.growth + 1
  else
    end_batch(self)
  end
  return make_space(self, batch_bytes)
end

--- Adds the `count` writes of one line. The lines of a group become one element of a batch.
---@param number integer
---@param writes string
---@param count integer
---@param group table?
function M:add(number, writes, count, group)
  if not group or group ~= self.group then
    make_space(self, BATCH_BYTES)
    append(self.batch, number, number, "", 0, 0)
    self.batch_lines = self.batch_lines + 1
  end
  self.group = group
  self.bytes, self.batch_bytes = self.bytes + #writes, self.batch_bytes + #writes

  local batch, i = self.batch, #self.batch.numbers
  batch.ends[i], batch.writes[i] = number, batch.writes[i] .. writes
  batch.counts[i], batch.sizes[i] = batch.counts[i] + count, batch.sizes[i] + #writes
end

--- Adds the elements `first` to `last` of the list `lines`, each of which is one write.
---@param number integer of the first of those lines
---@param lines string[]
---@param first integer
---@param last integer
---@return nil
function M:add_records(number, lines, first, last)
  if first > last then return end
  local free_lines, free_bytes = make_space(self, BATCH_BYTES)
  local sizes, count, bytes = {}, 0, 0
  while first + count <= last and count < free_lines and bytes < free_bytes do
    local size = #lines[first + count]
    count, bytes = count + 1, bytes + size
    sizes[count] = size
  end

  local writes = table.concat(lines, "", first, first + count - 1)
  self.batch.runs[append(self.batch, number, number + count - 1, writes, count, bytes)] = sizes
  self.bytes, self.batch_bytes = self.bytes + bytes, self.batch_bytes + bytes
  self.batch_lines = self.batch_lines + count
  return self:add_records(number + count, lines, first + count, last)
end

--- Adds valid rows of an SQL table, and returns their number.
---@param name string
---@param rows string
---@param group table? if `rows` is one row of a group
---@param is_plain boolean whether a node only copies the rows
---@return integer
function M:add_rows(name, rows, group, is_plain)
  local checker, at, total = self.checkers[name], 1, 0
  if group then
    local _, numbers = checker:split(rows)
    self:add(numbers[1], checker:writes(rows, self.fields_of(name)), 1, group)
    self.rules:add_rows(name, rows)
    return 1
  end

  local batch_bytes = is_plain and PLAIN_BATCH_BYTES or BATCH_BYTES
  while at <= #rows do
    local count, after, first, last, bytes =
      checker:cut(rows, at, make_space(self, batch_bytes))
    local run = { table = name, rows = after - at == #rows and rows or rows:sub(at, after - 1) }
    self.rules:add_rows(name, run.rows)
    self.batch.runs[append(self.batch, first, last, "", 0, #run.rows)] = run
    self.bytes, self.batch_bytes = self.bytes + #run.rows, self.batch_bytes + bytes
    self.batch_lines, at, total = self.batch_lines + count, after, total + count
  end
  return total
end

--- Ends the last batch.
function M:finish()
  end_batch(self)
  spooled(self.file:flush())
end

-- ---- reading ----

--- Iterates over the batches of a finished spool.
---@param attached table<integer, string[]> further writes by line, which count in `bytes` already
---@return fun(): ImportBatch?
function M:batches(attached)
  self.file:seek "set"
  return function()
    local size = self.file:read(4)
    if not size then return nil end
    local batch = channel.unpack(self.file:read((string.unpack("<I4", size))))[1]
    local writes, counts, sizes = batch.writes, batch.counts, batch.sizes
    for i, number in ipairs(batch.numbers) do
      local run, more = batch.runs[i], attached[number]
      if run and run.rows then
        writes[i], counts[i] =
          self.checkers[run.table]:writes(run.rows, self.fields_of(run.table))
      elseif more then
        writes[i], counts[i] = writes[i] .. table.concat(more), counts[i] + #more
        sizes[i] = #writes[i]
      end
    end
    return batch
  end
end

local function split_rows(self, split, run)
  local checker, fields = self.checkers[run.table], self.fields_of(run.table)
  local rows, numbers = checker:split(run.rows)
  for i, row in ipairs(rows) do
    append(split, numbers[i], numbers[i], checker:writes(row, fields), 1, #row)
  end
end

local function split_records(split, first, writes, sizes)
  local at = 1
  for i, size in ipairs(sizes) do
    append(split, first + i - 1, first + i - 1, writes:sub(at, at + size - 1), 1, size)
    at = at + size
  end
end

--- Returns a copy of a batch in which each line of a run is an element of its own.
---@param batch ImportBatch
---@return ImportBatch
function M:split_runs(batch)
  local split = new_batch()
  for i, first in ipairs(batch.numbers) do
    local run = batch.runs[i]
    if not run then
      append(split, first, batch.ends[i], batch.writes[i], batch.counts[i], batch.sizes[i])
    elseif run.rows then
      split_rows(self, split, run)
    else
      split_records(split, first, batch.writes[i], run)
    end
  end
  return split
end

return M
