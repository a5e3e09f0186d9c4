-- Reads the rows on the intact pages of a file of SQL tables (src/node/tables/tables.h), and
-- changes nothing. SQLite cannot do that: it stops at the first damaged page, and cannot reach the
-- pages below it. The format is described at https://www.sqlite.org/fileformat2.html.
--
-- Only pages whose checksum matches are used, unless another program has written the file. An open
-- file has these fields:
--   is_rewritten true if its first page has a wrong checksum, but SQLite finds the file sound, as
--                after VACUUM or ANALYZE. All its pages are then used
--   is_stale     true if `verify` has found a lost write, so that any page may be outdated
--   is_suspect   set by `verify`: true if the file is rewritten or stale
--   unverified   how often a page with a wrong checksum has been used
--   index, hash  its position, or nil if that is unreadable
--   schema       as in src/replicated/rows/schema.h, or nil if that is unreadable
--   unfinished   true if it has a part of the write after that position
--   has_pointer_map  true if it records the parent of each page, as auto-vacuum requires
--   roots        the root pages of its b-trees; `has_all_roots` is false if some are unreadable
--   tables       by name: { root, index_root, columns, types, defaults, key_count, has_rowid,
--                has_large_rows, key_root }. With `has_large_rows`, the rowid is not the key, and
--                `key_root` is the root of the index on the key
local archive = require "moonclave.archive"
local btrees = require "moonclave.cli.rows.btrees"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local record_sets = require "moonclave.cli.rows.records"
local row_formats = require "moonclave.rows"

local PAGE_BYTES, USABLE_BYTES = 4096, 4096 - 32
local WAL_HEAD_BYTES, FRAME_HEAD_BYTES = 32, 24
local LOCK_PAGE = (1 << 30) // PAGE_BYTES + 1 -- SQLite never writes it
local EMPTY = ("\0"):rep(USABLE_BYTES)
local CORRECTIONS_MAX = 100 -- each attempt to correct a page takes about a tenth of a second
local MISPLACED_MAX = 4 -- finding the place of a damaged page takes as long as hashing the file

local M = { LOCK_PAGE = LOCK_PAGE }
M.__index = M

function M:__close()
  self.file:close()
  if self.wal then self.wal:close() end
end

local function read_at(file, offset, size)
  local bytes = file:seek("set", offset) and file:read(size)
  return bytes and #bytes == size and bytes or nil
end

-- ---- pages ----

-- src/node/tables/integrity/checksums.c describes the stamp and the hash that follow the usable
-- bytes.
local function is_intact(page, number)
  return archive.checksum(page:sub(1, USABLE_BYTES + 16), number)
    == ("<i8"):unpack(page, USABLE_BYTES + 17)
end

-- Returns the original page if exactly one of its bits has flipped, and otherwise nil.
local function correct(page, number)
  for at = 1, PAGE_BYTES do
    local before, byte, after = page:sub(1, at - 1), page:byte(at), page:sub(at + 1)
    for bit = 0, 7 do
      local candidate = before .. string.char(byte ~ 1 << bit) .. after
      if is_intact(candidate, number) then return candidate end
    end
  end
end

local function read_unchecked(self, number)
  local frame = self.frames[number]
  return read_at(
    frame and self.wal or self.file,
    frame or (number - 1) * PAGE_BYTES,
    PAGE_BYTES
  )
end

local function read_intact(self, number)
  if self.damaged[number] ~= nil then return self.damaged[number] or nil end
  local page = read_unchecked(self, number)
  if not page or is_intact(page, number) then return page end
  self.attempts = self.attempts + 1
  self.damaged[number] = self.attempts <= CORRECTIONS_MAX and correct(page, number) or false
  return self.damaged[number] or nil
end

local function read_rewritten(self, number)
  local page = read_unchecked(self, number)
  if page and not is_intact(page, number) then self.unverified = self.unverified + 1 end
  return page
end

-- Returns a page, or nil if it is damaged, missing, or of a commit that the WAL has lost.
function M:page(number)
  if number == LOCK_PAGE then return EMPTY end
  if self.is_rewritten then return read_rewritten(self, number) end
  local page = read_intact(self, number)
  local stamp = page and ("<i8"):unpack(page, USABLE_BYTES + 9)
  return page and stamp <= self.stamp_max and page or nil
end

-- Returns true if a damaged page is a write that was meant for another page, which lacks it.
local function is_misplaced(self, page, count)
  for number = 1, count do
    if is_intact(page, number) then return read_unchecked(self, number) ~= page end
  end
  return false
end

-- src/node/tables/integrity/file_sum.c describes the file's checksum. It cannot be computed if a
-- page is lost.
local function has_lost_write(self)
  local first, sum, lost = self:page(1), 0, 0
  if not first then return false end
  local count = (">I4"):unpack(first, 29)
  local high, low = (">I4xxxxI4"):unpack(first, 61)
  for number = 2, count do
    local page = self:page(number)
    local usable = page and page:sub(1, USABLE_BYTES)
    if not page then
      page, lost = read_unchecked(self, number), lost + 1
      if page and is_misplaced(self, page, count) then return true end
      if lost == MISPLACED_MAX then break end
    elseif usable ~= EMPTY then
      sum = sum + archive.checksum(usable, number)
    end
  end
  return lost == 0 and sum ~= high << 32 | low
end

-- Reads the whole file, and sets `is_stale` and `is_suspect`.
function M:verify()
  self.is_stale = not self.is_rewritten and has_lost_write(self)
  self.is_suspect = self.is_stale or self.is_rewritten
end

-- Calls write(bytes) with each page of an equivalent file that needs no WAL. Damaged pages become
-- zeros, which a reader rejects. Returns false and writes nothing if the whole file is suspect.
function M:copy(write)
  self:verify()
  if self.is_suspect then return false end
  for number = 1, (">I4"):unpack(self:page(1), 29) do
    write(number ~= LOCK_PAGE and self:page(number) or ("\0"):rep(PAGE_BYTES))
  end
  return true
end

-- ---- the WAL ----

local function add_to_sums(order, bytes, first, second)
  local format = order .. "I4I4"
  for at = 1, #bytes, 8 do
    local one, other = format:unpack(bytes, at)
    first = first + one + second & 0xffffffff
    second = second + other + first & 0xffffffff
  end
  return first, second
end

-- Returns the offset of each page in the committed frames of the WAL. Like SQLite, this stops at
-- the first frame that is not valid.
local function read_frames(wal)
  local head, frames, open = wal and read_at(wal, 0, WAL_HEAD_BYTES), {}, {}
  if not head then return frames end

  local order, salts = head:byte(4) & 1 == 1 and ">" or "<", head:sub(17, 24)
  local first, second = add_to_sums(order, head:sub(1, 24), 0, 0)
  for offset = WAL_HEAD_BYTES, math.maxinteger, FRAME_HEAD_BYTES + PAGE_BYTES do
    local frame = read_at(wal, offset, FRAME_HEAD_BYTES + PAGE_BYTES)
    if not frame or frame:sub(9, 16) ~= salts then break end
    first, second =
      add_to_sums(order, frame:sub(1, 8) .. frame:sub(FRAME_HEAD_BYTES + 1), first, second)
    if frame:sub(17, 24) ~= (">I4I4"):pack(first, second) then break end

    local number, pages_after_commit = (">I4I4"):unpack(frame)
    open[number] = offset + FRAME_HEAD_BYTES
    if pages_after_commit > 0 then
      collections.merge(frames, open)
      open = {}
    end
  end
  return frames
end

-- ---- rows: tables of values by column, with `_index` and `_number` ----

-- A record lacks the columns that were added after it was written.
local function row_of(columns, record, defaults)
  local row = {}
  for i, column in ipairs(columns) do
    row[column] = i > record.n and defaults and defaults[column] or record[i]
  end
  return row
end

-- Returns the row, or nil if it is from a stale page that belonged to another table or index.
local function if_fitting(self, layout, row)
  if not self.is_stale then return row end
  for i, column in ipairs(layout.columns) do
    local value, declared = row[column], layout.types[column]
    if value == nil and (i <= layout.key_count or column:find "^_") then return nil end
    -- layout_of keeps only the first word of a document's type, JSON TEXT.
    local is_string = declared == "TEXT" or declared == "BLOB" or declared == "JSON"
    if value ~= nil and is_string ~= (type(value) == "string") then return nil end
  end
  return row
end

-- Calls take(row) for each row of a table in the order of its key, and take(nil, after, last) where
-- rows are unreadable, with the bounds of btrees.walk. If `top` is given, this reads the subtree at
-- that page as if it belonged to the table. A table with large rows is instead read in the order of
-- its rowids, with take(row, rowid) and take(nil).
function M:rows(name, take, top)
  local layout = self.tables[name]
  if not layout then return take(nil) end
  local is_keyed = layout.has_rowid and not layout.has_large_rows
  local function take_record(record, rowid)
    if is_keyed then record[1] = rowid end -- The record has NULL in its place.
    local row = if_fitting(self, layout, row_of(layout.columns, record, layout.defaults))
    if not layout.has_large_rows then return take(row) end
    if row and rowid then return take(row, rowid) end
    take(nil)
  end
  local function lose(after, last)
    take(nil, is_keyed and after or nil, is_keyed and last or nil)
  end
  btrees.walk(self, top or layout.root, take_record, lose)
end

-- Calls take(key, rowid) for each row of a table with large rows in the order of its key, which is
-- a list of values, and take(nil) where the index on the key is unreadable.
function M:rowids(name, take)
  local layout = self.tables[name]
  if not layout.key_root then return take(nil) end
  local count = layout.key_count
  local key_only = { columns = { table.unpack(layout.columns, 1, count) } }
  setmetatable(key_only, { __index = layout })
  local function take_record(record)
    local rowid = record.n == count + 1 and record[record.n]
    local fits = math.type(rowid) == "integer"
      and if_fitting(self, key_only, row_of(key_only.columns, record))
    take(fits and { table.unpack(record, 1, count) } or nil, rowid)
  end
  btrees.walk(self, layout.key_root, take_record, function() take(nil) end)
end

-- Like `rows`, but reads the table's index on `_index` and `_number`, which is on other pages than
-- the table. Each row has only these two columns and its key. A missing index counts as unreadable.
function M:keys(name, take)
  local layout = self.tables[name]
  if not layout or not layout.index_root then return take(nil) end
  local columns = { "_index", "_number", table.unpack(layout.columns, 1, layout.key_count) }
  local count = #columns + (layout.has_large_rows and 1 or 0) -- with the rowid
  local function take_record(record)
    take(record.n == count and if_fitting(self, layout, row_of(columns, record)) or nil)
  end
  btrees.walk(self, layout.index_root, take_record, function() take(nil) end)
end

-- Returns the result of btrees.orphans. The first call reads the whole file.
function M:orphans()
  self.found_orphans = self.found_orphans or btrees.orphans(self)
  return self.found_orphans
end

-- Adds the intact read records (src/replicated/rows/record.h) to a table by log index.
function M:records(records)
  local entries, pieces = self.tables[row_formats.RECORDS], self.tables[row_formats.PIECES]
  if not (entries and pieces) then return end
  local stored = record_sets.new()
  btrees.walk(self, pieces.root, function(row, id)
    if id then stored.pieces[id] = row[3] end
  end)
  btrees.walk(self, entries.root, function(row, index)
    if not index then return end
    stored.whole[index], stored.lists[index] = row[2], row[3]
    records[index] = stored:get(index) or records[index]
  end)
end

-- ---- opening ----

local function byte_of(digits) return string.char(tonumber(digits, 16)) end

-- Returns a statement without the defaults of its columns, and those by name.
local function take_defaults(statement)
  local defaults = {}
  while true do
    local column, from, at = statement:match '"([%l%d_]+)" %u+() DEFAULT ()'
    if not column then return statement, defaults end
    local literal = statement:match("^%-?%d+", at) or statement:match("^x?%b''", at) or ""
    while statement:find("^'", at + #literal) do
      literal = literal .. statement:match("^%b''", at + #literal)
    end
    defaults[column] = tonumber(literal)
      or literal:find "^x" and literal:sub(3, -2):gsub("..", byte_of)
      or literal:sub(2, -2):gsub("''", "'")
    statement = statement:sub(1, from - 1) .. statement:sub(at + #literal)
  end
end

-- The columns of the key come first, in the statement and in each record
-- (src/node/tables/writing/migrate.c).
local function layout_of(root, statement)
  local plain, defaults = take_defaults(statement)
  local columns, key = plain:match "%(.*", plain:match "PRIMARY KEY (%b())"
  local layout = { root = root, columns = {}, types = {}, defaults = defaults }
  for column, type in (columns or ""):gmatch '([%l_][%l%d_]*)"? (%u+)' do
    layout.columns[#layout.columns + 1], layout.types[column] = column, type
  end
  layout.key_count = key and select(2, key:gsub(",", "")) + 1 or 1
  layout.has_rowid = not plain:find "WITHOUT ROWID$"
  local has_integer_key = layout.key_count == 1 and layout.types[layout.columns[1]] == "INTEGER"
  layout.has_large_rows = key ~= nil and layout.has_rowid and not has_integer_key
  return layout
end

-- Reads the list of tables.
local function read_tables(self)
  local indexes, key_indexes = {}, {}
  self.tables, self.roots, self.has_all_roots, self.damaged = {}, { 1 }, true, {}
  btrees.walk(self, 1, function(record)
    local kind, name, of_table, root, statement = table.unpack(record, 1, 5)
    if root == 0 then return end -- Views, triggers and virtual tables have no pages.
    self.roots[#self.roots + 1] = root
    if kind == "table" then self.tables[name] = layout_of(root, statement) end
    if kind ~= "index" then return end
    if (statement or ""):find '%("_index","_number"[,)]' then indexes[of_table] = root end
    if name == "sqlite_autoindex_" .. of_table .. "_1" then key_indexes[of_table] = root end
  end, function() self.has_all_roots = false end)
  for name, layout in pairs(self.tables) do
    layout.index_root, layout.key_root = indexes[name], key_indexes[name]
  end
end

-- Reads the list of tables and the position. Returns the number of commits, if that is readable.
local function read_schema(self)
  local commits
  self.index, self.hash = nil, nil
  read_tables(self)
  self.unfinished = self.tables._unfinished ~= nil
  if not self.tables._moonclave then return nil end
  btrees.walk(self, self.tables._moonclave.root, function(record)
    self.index, self.hash, commits = record[1], ("%016x"):format(record[2]), record[3]
    self.schema = channel.unpack(record[4])[1]
  end)
  return commits
end

-- Opens a file with its WAL. The caller must close it. Returns nil and the reason if the file is
-- missing, or if its list of tables is unreadable.
function M.open(path)
  local file, why = io.open(path, "rb")
  if not file then return nil, why end
  local self =
    setmetatable({ file = file, wal = io.open(path .. "-wal", "rb"), frames = {} }, M)
  self.attempts, self.stamp_max = 0, math.maxinteger
  self.usable_bytes, self.unverified = USABLE_BYTES, 0

  local checkpointed = read_schema(self)
  self.frames = read_frames(self.wal)
  local committed = read_schema(self)

  -- After another program's VACUUM, every page has a wrong checksum, although the file is sound.
  if not self:page(1) and file:seek "end" > 0 and row_formats.is_well_formed(path) then
    local page_bytes, reserved = (">I2xxB"):unpack(read_at(file, 16, 5))
    if page_bytes ~= PAGE_BYTES then
      self:__close()
      fail(
        "conflict",
        "nothing was changed: %s has another page size. Run `PRAGMA journal_mode = DELETE; "
          .. "PRAGMA page_size = 4096; VACUUM` on it with sqlite3, and try again",
        path
      )
    end
    self.is_rewritten, self.usable_bytes = true, PAGE_BYTES - reserved
    committed = read_schema(self)
  end

  if checkpointed and committed and checkpointed > committed then
    -- The WAL is damaged, but a checkpoint had already copied it to the database file.
    self.frames = {}
    committed = read_schema(self)
  end

  if committed then self.stamp_max = committed + (self.unfinished and 1 or 0) end
  self.has_pointer_map = (">I4"):unpack(self:page(1) or EMPTY, 53) ~= 0
  if self.roots[2] then return self end
  self:__close()
  return nil, "its first page, which lists the tables, is damaged"
end

return M
