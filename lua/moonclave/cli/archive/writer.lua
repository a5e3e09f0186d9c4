-- Writes the state of a replica (src/bindings/replica.c) as a backup. reader.lua reads it, and
-- src/store/snapshot/backup.h describes the format.
local archive = require "moonclave.archive"
local format = require "moonclave.cli.archive.reader".FORMAT
local storages = require "moonclave.cli.archive.storage"

local M = {}

local function integer(number) return ("<i8"):pack(number) end

-- Writes the snapshot or the SQL tables. read(offset, size) returns a block of their data.
local function write_section(write, snapshot, cluster, meta, read)
  local fixed = format.head
    :pack(
      format.head_magic,
      snapshot.format_level,
      format.block_bytes,
      #meta.bytes,
      cluster,
      snapshot.time_ms,
      snapshot.app,
      0
    )
    :sub(1, -#integer(0) - 1)
  local sum = archive.checksum(meta.bytes, archive.checksum(fixed))
  write(fixed, integer(sum), meta.bytes)
  for offset = 0, meta.size - 1, format.block_bytes do
    local block = read(offset, math.min(format.block_bytes, meta.size - offset))
    local checksum = integer(archive.checksum(block, offset))
    write(checksum, block)
    sum = archive.checksum(integer(sum) .. checksum)
  end
  write(format.trailer:pack(format.trailer_magic, 0, sum))
end

--- Creates the file `path` as a backup of `cluster`, which is an integer. `tables` is the path of
-- the replica's tables.db. If that is nil or the file is empty, the backup ends before its rows.
-- Raises io_error if a file cannot be read or written.
function M.write(path, replica, cluster, tables)
  local file <close>, snapshot = storages.create(path), replica:snapshot()
  local function write(...) storages.written(path, file:write(...)) end
  local meta = archive.meta(snapshot.meta)
  local function read_state(offset, size) return snapshot.bytes:sub(offset + 1, offset + size) end
  write_section(write, snapshot, cluster, meta, read_state)
  if meta.has_tables and tables then
    local rows <close> = storages.written(path, io.open(tables, "rb"))
    local function read_rows(_, size)
      local block, why = rows:read(size)
      return storages.written(
        path,
        block and #block == size and block,
        why or tables .. " is short"
      )
    end
    meta = archive.meta(snapshot.meta, false, storages.written(path, rows:seek "end"))
    rows:seek "set"
    if meta.size > 0 then write_section(write, snapshot, cluster, meta, read_rows) end
  end
  storages.written(path, file:flush())
end

return M
