-- The part of world.lua that models snapshot files and the encoding of the state machine.
--
-- node.disk.snapshots[index] is a complete snapshot, as { meta, bytes }. node.disk.snapshot is the
-- metadata of the snapshot that the node starts from. node.disk.incoming is the snapshot that is
-- being received, with the bytes so far. Entries up to disk.base.index remain in disk.entries, but
-- are never read.
local base = require "native.base"
local formats = require "native.formats"

local M = { in_log_order = { finish = true, install = true, compact = true, measure = true } }

-- Deletes all snapshots except the current one, as a starting process does. Returns an empty list
-- of jobs.
function M.open(disk)
  local index = disk.snapshot and disk.snapshot.index
  for other in pairs(disk.snapshots) do
    if other ~= index then disk.snapshots[other] = nil end
  end
  disk.taking = nil
  return {}
end

local function same(a, b) return formats.meta_encode(a) == formats.meta_encode(b) end

local kinds = {}

function kinds.begin(disk, job)
  disk.taking = { meta = job.meta, bytes = "" }
  return {}
end

function kinds.write(disk, job)
  disk.taking.bytes = disk.taking.bytes .. job.bytes
  return {}
end

function kinds.finish(disk, job)
  local whole = { meta = job.meta, bytes = disk.taking.bytes }
  whole.meta.size = #whole.bytes
  disk.snapshots[job.meta.index], disk.snapshot, disk.taking = whole, whole.meta, nil
  return { offset = #whole.bytes }
end

function kinds.abort(disk) disk.taking = nil end

function kinds.read(disk, job)
  local found = disk.snapshots[job.meta.index]
  if not found then return { code = "unavailable" } end
  return { bytes = found.bytes:sub(job.offset + 1, job.offset + job.max_bytes) }
end

function kinds.receive(disk, job)
  local incoming = disk.incoming
  if not incoming or not same(incoming.meta, job.meta) then
    incoming = { meta = job.meta, bytes = "" }
    disk.incoming = incoming
  end
  if job.offset == #incoming.bytes then incoming.bytes = incoming.bytes .. job.bytes end
  return { offset = #incoming.bytes }
end

function kinds.install(disk, job)
  local meta = job.meta
  assert(
    disk.incoming and same(disk.incoming.meta, meta) and #disk.incoming.bytes == meta.size,
    "not all there"
  )
  disk.snapshots[meta.index], disk.snapshot, disk.incoming = disk.incoming, meta, nil
  disk.base = { index = meta.index, term = meta.term, chain = meta.chain }
  for i = #disk.entries, meta.index + 1, -1 do
    disk.entries[i] = nil
  end
  for i = #disk.entries + 1, meta.index do
    disk.entries[i] = ""
  end
  return {}
end

function kinds.compact(disk, job)
  if job.up_to > disk.base.index then
    assert(job.up_to <= disk.snapshot.index, "the log is cut past its snapshot")
    local last = formats.entry_decode(disk.entries[job.up_to])
    disk.base = { index = job.up_to, term = last.term, chain = last.chain }
  end
  for index in pairs(disk.snapshots) do
    if index < job.meta.index then disk.snapshots[index] = nil end
  end
end

-- Carries out a snapshot job. Returns its report, or nil if this kind of job has none.
function M.carry_out(disk, job)
  local report = kinds[job.kind](disk, job)
  if not report then return nil end
  report.kind, report.token = job.kind, job.token
  return report
end

-- Returns the free space of a disk of `size` bytes.
function M.free_bytes(disk, size)
  local log = #table.concat(disk.entries, "", disk.base.index + 1)
  local snapshots = (disk.incoming and #disk.incoming.bytes or 0)
    + (disk.taking and #disk.taking.bytes or 0)
  for _, snapshot in pairs(disk.snapshots) do
    snapshots = snapshots + #snapshot.bytes
  end
  local tables = #(disk.tables or "")
    + #(disk.tables_aside or "")
    + #(disk.tables_incoming or "")
  return math.max(size - log - snapshots - tables, 0)
end

-- ---- the file of the SQL tables: disk.tables. It can be copied, but no command changes it ----

-- Returns the bytes of a file that has these rows, and has reached this index of the log.
function M.tables_file(index, rows, hash) return string.pack("<i8i8", index, hash or 0) .. rows end

-- Each byte of the rows is a range (src/node/tables/control/range.h), and its position is the
-- cursor.
local function hash_range(rows, cursor)
  local at = tonumber(cursor) or 1
  local following = at < #rows and tostring(at + 1) or ""
  return base.pack {
    bytes = 1,
    count = 1,
    hash = rows:sub(at, at),
    next = following,
    table = "t",
  }
end

-- Carries out a job of src/replicated/rows/jobs.h, and returns its report.
function M.carry_out_tables(disk, job)
  assert(job.kind ~= "restore", "this job is not modelled")
  if job.kind == "write" and disk.tables:sub(17) == "damaged" then
    return { corrupt = true }
  elseif job.kind == "hash_range" then
    return { bytes = hash_range(disk.tables:sub(17), job.bytes) }
  elseif job.kind == "write" then
    assert(job.index >= string.unpack("<i8", disk.tables), "the file's position goes back")
    disk.tables = M.tables_file(job.index, disk.tables:sub(17), job.hash)
  elseif job.kind == "discard" then
    disk.tables, disk.tables_aside = M.tables_file(0, ""), disk.tables
  elseif job.kind == "delete" and job.aside then
    disk.tables_aside = nil
  elseif job.kind == "receive" then
    disk.tables_incoming = (job.offset > 0 and disk.tables_incoming or "") .. job.bytes
  elseif job.kind == "adopt" then
    disk.tables, disk.tables_incoming = disk.tables_incoming, nil
  end
  local file = job.kind == "check" and disk.tables_incoming or disk.tables
  return {
    index = string.unpack("<i8", file),
    hash = string.unpack("<i8", file, 9),
    size = #file,
    bytes = file:sub(job.offset + 1, job.offset + job.size),
  }
end

-- ---- the encoded state machine: its length, its hash and the body of each command ----

local function encode(machine)
  local parts = { string.pack("<i8", machine.hash_value) }
  for _, command in ipairs(machine.commands) do
    parts[#parts + 1] = string.pack("<s4", command.body)
  end
  return string.pack("<s4", table.concat(parts))
end

function M.machine_begin(machine)
  assert(not machine.writing, "a snapshot begins before the last one was ended")
  machine.writing = encode(machine)
  machine.sum = base.hash(machine.writing)
  return machine.sum
end

function M.machine_step(machine, work)
  local piece = machine.writing:sub(1, work)
  machine.writing = machine.writing:sub(work + 1)
  return piece, #machine.writing > 0
end

function M.machine_feed(machine, bytes)
  local before = #machine.reading
  local all = machine.reading .. bytes
  local whole = #all >= 4 and 4 + string.unpack("<I4", all) or math.huge
  machine.reading = all:sub(1, math.min(#all, whole))
  return #machine.reading - before
end

function M.machine_finish(machine, entry, hash)
  local ok, inner = pcall(string.unpack, "<s4", machine.reading)
  if not ok then return "corrupt", "it ends in the middle" end
  if #inner < 8 then return "corrupt", "it is too short" end
  machine.hash_value, machine.restored_at = string.unpack("<i8", inner), entry
  local at = 9
  while at <= #inner do
    local whole, body, next = pcall(string.unpack, "<s4", inner, at)
    if not whole then return "corrupt", "a command is cut short" end
    machine.commands[#machine.commands + 1], at = { body = body }, next
  end
  if base.hash(machine.reading) ~= hash then return "conflict", "its hash differs" end
end

return M
