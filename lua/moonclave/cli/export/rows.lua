-- Converts the rows of SQL tables to JSON lines. The backup's database file is copied to a
-- temporary folder, and read in pages, in the order in which the rows were written.
-- `backup --verify` also checks the file in such a folder.
local archive = require "moonclave.archive"
local channel = require "moonclave.channel"
local fail = require "moonclave.cli.cluster".fail
local program = require "moonclave.program"

local M = {}

local PAGE_ROWS = 1000
local PAGE =
  'SELECT * FROM "%s" WHERE (_index, _number) > (?, ?) ORDER BY _index, _number LIMIT ?'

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
  local paths = { table.unpack(self.others) }
  program.protect_output(
    self.output,
    table.unpack(table.move(self.paths, 1, 4, #paths + 1, paths))
  )
end

-- Appends a piece of the file.
function rows:feed(bytes)
  if not self.file then
    self.folder = written(self, program.temporary_folder(self.prefix .. "-XXXXXX"))
    local path = self.folder .. "/tables.db"
    self.paths = { path, path .. "-wal", path .. "-shm", self.folder }
    self:protect()
    -- Create an empty WAL, because a reader treats a missing WAL as damage.
    written(self, program.open_private(path .. "-wal", "w")):close()
    self.file = written(self, program.open_private(path, "w"))
    self.file:setvbuf "no"
  end
  written(self, self.file:write(bytes))
end

function rows:__close()
  if self.file then self.file:close() end
  for _, path in ipairs(self.paths) do
    os.remove(path)
  end
end

-- Calls write(text) with the lines of one table, when the file is complete. The first line
-- empties the table. Returns the number of rows.
function rows:write(name, write)
  local head, count, index, number, limit =
    ('{"table":"%s","row":'):format(name), 0, 0, 0, PAGE_ROWS
  write(('{"table":"%s","rows":[]}\n'):format(name))
  while true do
    local page, code, text = archive.select(
      self.folder,
      { sql = PAGE:format(name), arguments = { index, number, limit } }
    )
    if code == "too_large" and limit > 1 then
      limit = limit // 2
    elseif not page then
      fail(code, "the rows of %s cannot be read: %s", name, text)
    else
      for i, row in ipairs(page) do
        index, number, row._index, row._number = row._index, row._number, nil, nil
        page[i] = head .. archive.to_json(channel.pack(row), 1, math.maxinteger) .. "}\n"
      end
      write(table.concat(page))
      count = count + #page
      if #page < limit then return count end
    end
  end
end

-- `path` is the export's file, or "-". The temporary folder is beside it, where there is space for
-- as much data. `others` is nil, or lists up to three more paths that a signal should remove.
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
