-- Reads the rows of SQL tables for an export. The backup's database file is copied to a
-- temporary folder, and read in pages.
-- `restore --verify` also checks the file in such a folder.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local output = require "moonclave.output"
local program = require "moonclave.program"
local replicas = require "moonclave.replica"
local schema = require "moonclave.sandbox.schema"

local M = {}

-- A page has as many rows as would have fitted into PAGE_BYTES on the page before it.
local FIRST_PAGE_ROWS, PAGE_ROWS_MAX, PAGE_BYTES = 16, 1000, 1 << 19
local PIECE_BYTES = 1 << 20

local rows = {}
rows.__index = rows

local function written(self, done, why)
  return done
    or fail(
      "io_error",
      "the SQL tables cannot be written to a temporary file in %s: %s",
      self.prefix,
      why
    )
end

-- Makes a signal that ends the program remove the temporary files.
function rows:protect()
  local paths = collections.append({ self.output }, self.others)
  program.protect_output(table.unpack(collections.append(paths, self.paths)))
end

-- A reader treats a missing WAL as damage.
local function create_wal(self)
  written(self, program.open_private(self.folder .. "/tables.db-wal", "a")):close()
end

-- Appends a piece of the file.
function rows:feed(bytes)
  if not self.file then
    self.folder = written(self, program.temporary_folder(self.prefix .. "-XXXXXX"))
    local path = self.folder .. "/tables.db"
    self.paths = { path, path .. "-wal", path .. "-shm", self.folder }
    self:protect()
    create_wal(self)
    self.file = written(self, program.open_private(path, "w"))
    self.file:setvbuf "no"
  end
  written(self, self.file:write(bytes))
end

-- Builds the search indexes, which are empty in a backup. With `options.portable`, also drops or
-- replaces the indexes that other programs cannot use. All bytes of the file must be written.
function rows:complete(options)
  local done, code, why = archive.complete_tables(self.folder, options.portable)
  if not done then fail(code, "%s", why) end
  create_wal(self)
end

-- Calls target:write(bytes) with each piece of the file.
function rows:copy_to(target)
  local file <close> = written(self, io.open(self.paths[1], "rb"))
  for bytes in file:lines(PIECE_BYTES) do
    target:write(bytes)
  end
end

-- Makes the file from that of `other`, if it has one, and from changes of rows
-- (src/replicated/rows/changes.h).
function rows:derive(other, changes)
  self:feed ""
  if other.folder then other:copy_to { write = function(_, bytes) self:feed(bytes) end } end
  replicas.new():write_rows(self.folder, changes)
  create_wal(self)
end

function rows:__close()
  if self.reader then self.reader:close() end
  if self.file then self.file:close() end
  for _, path in ipairs(self.paths) do
    os.remove(path)
  end
end

-- Returns the columns by which a table is read. The order of the writes has precedence over the
-- primary key, so that a feed has the same order after an import.
function M.order_of(declared)
  return schema.has_write_order(declared) and { "_index", "_number" } or declared.key
end

-- The file stays open between the SELECTs, so that SQLite keeps its schema and its cache.
-- If the caller has set self.hex_blobs, bytes are returned as CSV has them. self.steps_max is
-- nil, or the limit of each SELECT.
local function run_select(self, request, as_msgpack)
  self.reader, request.hex_blobs = self.reader or archive.reader(self.folder), self.hex_blobs
  request.steps_max = self.steps_max
  return self.reader:select(request, as_msgpack)
end

-- Runs a user's statement. Returns { columns, rows }, or nil, a code and a text. With `take`, it
-- calls take(msgpack) for each page of a result for CSV instead, and returns true.
function rows:select(statement, arguments, take)
  local request = { sql = statement, arguments = arguments, columns = true }
  if statement:lower():find "_search" and not self.can_search then
    if self.reader then self.reader:close() end
    self.reader, self.can_search = nil, true
    self:complete { portable = false }
  end
  if not take then return run_select(self, request) end
  self.reader, request.hex_blobs = self.reader or archive.reader(self.folder), true
  return self.reader:stream(request, take)
end

-- Returns the msgpack of a list of rows, or with `as_lists` that of { columns, rows }. `after` has
-- the previous row's values of the columns `order`, or is empty for the first page.
local function select_page(self, name, order, after, limit, as_lists)
  local columns = '"' .. table.concat(order, '", "') .. '"'
  local filter = after[1] and ("(%s) > (%s)"):format(columns, ("?"):rep(#order, ", ")) or "1"
  return run_select(self, {
    sql = ('SELECT * FROM "%s" WHERE %s ORDER BY %s LIMIT %d'):format(
      name,
      filter,
      columns,
      limit
    ),
    arguments = after[1] and after,
    columns = as_lists,
  }, true)
end

local function without_position(row)
  row._index, row._number = nil, nil
  return row
end

-- Returns the row with this value of a key of one column, or nil.
function rows:find(name, declared, key)
  local found, code, text = run_select(self, {
    sql = ('SELECT * FROM "%s" WHERE "%s" = ?'):format(name, declared.key[1]),
    arguments = { key },
  })
  if not found then fail(code, "the rows of %s cannot be read: %s", name, text) end
  return found[1] and without_position(found[1])
end

-- Calls take(msgpack) for each page of a table. It returns the number of rows, and the last row.
local function each_page(self, name, declared, as_lists, take)
  local order, after, limit = M.order_of(declared), {}, FIRST_PAGE_ROWS
  while true do
    local page, code, text = select_page(self, name, order, after, limit, as_lists)
    if code == "too_large" and limit > 1 then
      limit = limit // 2
    elseif not page then
      fail(code, "the rows of %s cannot be read: %s", name, text)
    else
      local count, last = take(page)
      if count < limit then return end
      limit = math.max(1, math.min(count * PAGE_BYTES // #page, PAGE_ROWS_MAX))
      for i, column in ipairs(order) do
        after[i] = last[column]
      end
    end
  end
end

-- Calls visit(row) for each row of a table, when the file is complete.
function rows:each(name, declared, visit)
  each_page(self, name, declared, false, function(bytes)
    local page = channel.unpack(bytes)[1]
    local last = collections.merge({}, page[#page])
    for _, row in ipairs(page) do
      visit(without_position(row))
    end
    return #page, last
  end)
end

-- Like `each`, but calls write(text, count) with the lines of many rows at a time.
function rows:each_text(name, declared, write)
  local before = ('{"table":"%s","row":'):format(name)
  each_page(self, name, declared, true, function(bytes)
    local text, count, last = output.rows(bytes, before, "}\n")
    write(text, count)
    return count, last
  end)
end

-- `path` is the export's file, or "-". The temporary folder is beside it, where there is space for
-- as much data. `others` is nil, or lists more paths that a signal should remove: up to three, or
-- four with "-".
function M.new(path, others)
  local temporary = ((os.getenv "TMPDIR" or ""):match ".+" or "/tmp") .. "/moonclave-export"
  return setmetatable({
    prefix = path == "-" and temporary or path,
    output = path ~= "-" and path .. ".partial" or nil,
    paths = {},
    others = others or {},
  }, rows)
end

return M
