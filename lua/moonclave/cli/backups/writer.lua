-- Writes the state of a replica (src/tools/bindings/replica.c) as a backup. reader.lua reads it,
-- and src/node/store/snapshot/backup.h describes the format.
local archive = require "moonclave.archive"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.cli.backups.reader".FORMAT
local storages = require "moonclave.cli.storage"

local M = {}

local function integer(number) return ("<i8"):pack(number) end

-- Writes the snapshot or the SQL tables. read(offset, size) returns a block of their data.
local function write_section(write, snapshot, cluster, meta, read)
  local fixed = format.head
    :pack(
      format.head_magic,
      snapshot.format_version,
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

-- Returns the results of a function of moonclave.archive, or raises its failure.
local function check(result, code, text)
  if not result then fail(code, "%s", text) end
  return result, code
end

local function is_empty(path)
  local file <close> = storages.written(path, io.open(path, "rb"))
  return file:read(0) == nil
end

--- Creates the file `path` as a backup of `cluster`, which is an integer. `folder` has the
-- replica's tables.db. If it is nil or the file is empty, the backup ends before its rows.
-- Raises io_error if a file cannot be read or written.
function M.write(path, replica, cluster, folder)
  local file <close>, snapshot = storages.create(path), replica:snapshot()
  local function write(...) storages.written(path, file:write(...)) end
  local meta = archive.meta(snapshot.meta)
  local function read_state(offset, size) return snapshot.bytes:sub(offset + 1, offset + size) end
  write_section(write, snapshot, cluster, meta, read_state)
  if meta.has_tables and folder and not is_empty(folder .. "/tables.db") then
    local packed <close> = check(archive.pack_tables(folder))
    local function read_rows(offset, size) return check(packed:read(offset, size)) end
    local _, size = read_rows(0, 0)
    write_section(write, snapshot, cluster, archive.meta(snapshot.meta, false, size), read_rows)
  end
  storages.written(path, file:flush())
end

return M
