-- Parses and verifies backups. The snapshots of an archive are backups too, so every command reads
-- them with this module. src/node/store/snapshot/backup.h describes the format.
--
-- A backup has up to three sections: the snapshot, the file of the SQL tables, and a history. The
-- reader takes the bytes in pieces of any size. Its parser runs in a coroutine, which yields when
-- it needs more of them.
--
-- `feed` and `finish` fail by returning nil, an error code and a text. The reader must then be
-- closed.
local archive = require "moonclave.archive"
local unpackers = require "moonclave.cli.backups.tables"

local HEAD, HEAD_MAGIC = "<c4I1xxxI4I4i8i8i8i8", "mcB1"
local TRAILER, TRAILER_MAGIC = "<c4I4i8", "mcBE"
local HISTORY_HEAD, HISTORY_MAGIC = "<c4i8", "mcH1"
local BLOCK_BYTES, CHECKSUM_BYTES = 65536, 8
local META_BYTES_MAX = 16 << 20 -- limits how much a damaged header can make the reader buffer

local M = {}

-- What writer.lua needs to know about the format.
M.FORMAT = {
  head = HEAD,
  head_magic = HEAD_MAGIC,
  trailer = TRAILER,
  trailer_magic = TRAILER_MAGIC,
  block_bytes = BLOCK_BYTES,
}

-- A reader has:
--   input, at       the bytes that were fed but not yet parsed begin at position `at` of `input`
--   position        how many bytes of the file are parsed
--   section         "snapshot", "tables" or "history"
--   section_start   its position in the file
--   part            of that section: "head", "data" or "trailer"
--   heads           by section: { cluster, time_ms, app, checksum, meta (see archive.meta) }
--   output          by section: the pieces of data that were parsed and not returned yet
--   contents        the decoded snapshot (src/tools/bindings/archive.c), unless `checksums_only`
--   unpacker        restores the file of the SQL tables (tables.lua), once their head is parsed
local Reader = {}
Reader.__index = Reader

local function hex(number) return ("%016x"):format(number) end

-- ---- the parser ----

-- Stops the parser if the results of a call are a failure. Otherwise returns the first result.
local function check(result, code, text)
  return result or error({ code = code, message = text }, 0)
end

local function damaged(position, text, ...)
  check(nil, "corrupt", ("at byte %d: %s"):format(position, text:format(...)))
end

local function take(self, size)
  while #self.input - self.at + 1 < size do
    self.input, self.at = self.input:sub(self.at) .. coroutine.yield(), 1
  end
  self.at, self.position = self.at + size, self.position + size
  return self.input:sub(self.at - size, self.at - 1)
end

-- The format version is checked before the checksum, whose place depends on that version.
local function parse_head(self)
  local start, fixed = self.position, take(self, HEAD:packsize())
  local magic, version, block_bytes, meta_bytes, cluster, time_ms, app, checksum =
    HEAD:unpack(fixed)
  if magic ~= HEAD_MAGIC then damaged(start, "this is not a backup of Moonclave") end
  check(archive.check_format(version))
  if block_bytes ~= BLOCK_BYTES or meta_bytes > META_BYTES_MAX then
    damaged(start, "its head is damaged")
  end

  local encoded = take(self, meta_bytes)
  if
    checksum ~= archive.checksum(encoded, archive.checksum(fixed:sub(1, -CHECKSUM_BYTES - 1)))
  then
    damaged(start, "its head is damaged: the checksum does not match")
  end

  local meta, code, text = archive.meta(encoded)
  if not meta then check(nil, code, ("at byte %d: %s"):format(start + #fixed, text)) end
  -- The size is unsigned in the file, so 2^63 and more appear negative here.
  if meta.size < 0 then damaged(start, "its head is damaged: the size is impossible") end
  return { cluster = cluster, time_ms = time_ms, app = app, checksum = checksum, meta = meta }
end

-- Parses the snapshot or the SQL tables, which have the same form.
local function parse_section(self, section)
  self.section, self.part, self.section_start = section, "head", self.position
  local head = parse_head(self)
  local decodes = section == "snapshot" and not self.checksums_only
  if decodes then self.contents = archive.contents(head.meta.bytes) end
  if section == "tables" then self.unpacker = unpackers.new(head.meta.size) end
  self.heads[section], self.part = head, "data"

  local size, sum = head.meta.size, head.checksum
  for offset = 0, size - 1, BLOCK_BYTES do
    local start, checksum = self.position, ("<i8"):unpack(take(self, CHECKSUM_BYTES))
    local block = take(self, math.min(size - offset, BLOCK_BYTES))
    if checksum ~= archive.checksum(block, offset) then
      local number, count = offset // BLOCK_BYTES + 1, (size - 1) // BLOCK_BYTES + 1
      damaged(start, "a block of its data is damaged (block %d of %d)", number, count)
    end
    if decodes then check(self.contents:feed(block)) end
    table.insert(self.output[section], block)
    sum = archive.checksum(("<i8i8"):pack(sum, checksum))
  end

  self.part = "trailer"
  local start = self.position
  if take(self, TRAILER:packsize()) ~= TRAILER:pack(TRAILER_MAGIC, 0, sum) then
    damaged(start, "its trailer is damaged")
  end
  return head.meta
end

-- A history has no size in its head, so `finish` checks it.
local function parse(self)
  local snapshot = parse_section(self, "snapshot")
  local tables = snapshot.has_tables and parse_section(self, "tables") or snapshot
  if tables.index ~= snapshot.index or tables.state_hash ~= snapshot.state_hash then
    check(nil, "corrupt", "its SQL tables are those of another backup")
  end
  self.section = "history"
  table.insert(self.output.history, self.input:sub(self.at))
  while true do
    table.insert(self.output.history, (coroutine.yield()))
  end
end

-- ---- the reader ----

-- Returns a reader, which must be closed. It decodes and checks the state, and keeps it in memory.
-- With `checksums_only` it does not decode the snapshot, and has no access to the app or its state.
function M.new(checksums_only)
  local self = setmetatable({
    checksums_only = checksums_only,
    parser = coroutine.create(parse),
    input = "",
    at = 1,
    position = 0,
    heads = {},
    output = { snapshot = {}, tables = {}, history = {} },
  }, Reader)
  assert(coroutine.resume(self.parser, self))
  return self
end

function Reader:close()
  if self.contents then self.contents:close() end
end
Reader.__close = Reader.close

-- Takes the next bytes of the file. Returns the checked bytes of the snapshot that have become
-- complete, which may be none. `take_rows` is nil, or is called with each piece of the file of the
-- SQL tables. It must be given in all calls or in none.
function Reader:feed(bytes, take_rows)
  local parsed, err = coroutine.resume(self.parser, bytes)
  if not parsed and type(err) ~= "table" then error(err, 0) end
  if not parsed then return nil, err.code, err.message end
  local output = self.output
  local data, rows = table.concat(output.snapshot), table.concat(output.tables)
  output.snapshot, output.tables = {}, {}
  if rows == "" or self.unpacker:feed(rows, take_rows) then return data end
  return nil, "corrupt", "its SQL tables do not match their list of pages"
end

-- Returns the id of the cluster that a backup file names in its head, without verifying it. Returns
-- nil if the file cannot be read, or has no such head.
function M.cluster_of(path)
  local file <close> = io.open(path, "rb")
  local fixed = file and file:read(HEAD:packsize())
  if not fixed or #fixed < HEAD:packsize() then return nil end
  local magic, _, _, _, cluster = HEAD:unpack(fixed)
  return magic == HEAD_MAGIC and hex(cluster) or nil
end

-- Returns true if the first bytes of a file show that it is no backup at all. One wrong byte in the
-- magic number is more likely to be damage.
function M.is_other_file(bytes)
  local wrong = 0
  for i = 1, math.min(#bytes, #HEAD_MAGIC) do
    if bytes:byte(i) ~= HEAD_MAGIC:byte(i) then wrong = wrong + 1 end
  end
  return wrong > 1
end

-- Returns the bytes that go between a backup and its history.
function M.history_head(bytes) return HISTORY_HEAD:pack(HISTORY_MAGIC, archive.checksum(bytes)) end

-- Verifies the bytes after the snapshot and the tables, and sets `history` if there are any.
-- Returns an error message, or nil.
local function check_history(self)
  local rest = table.concat(self.output.history)
  self.output.history = {}
  if rest == "" then return nil end
  local head, history =
    rest:sub(1, HISTORY_HEAD:packsize()), rest:sub(HISTORY_HEAD:packsize() + 1)
  if head == M.history_head(history) then
    self.history = history
    return nil
  end
  return ("at byte %d: %s"):format(
    self.position,
    head:sub(1, #HISTORY_MAGIC) == HISTORY_MAGIC
        and "its history is damaged or cut short; the bytes before it are a complete backup"
      or "there are bytes after its end"
  )
end

local function bytes_fed(self) return self.position + #self.input - self.at + 1 end

-- Returns true if the bytes so far are a whole snapshot, and nothing of the SQL tables that should
-- follow it. `backup --without-rows` writes such files.
function Reader:ends_before_rows()
  return self.section == "tables" and bytes_fed(self) == self.section_start
end

-- Returns an error message if the file must not end here, or nil.
local function check_end(self, without_rows)
  if self.section == "history" then return check_history(self) end
  if self.section == "tables" and without_rows then return nil end
  local size = bytes_fed(self)
  if size == 0 then return "it is empty" end
  return ("at byte %d: it ends in the middle of its %s"):format(size, self.part)
end

-- Adds what the heads of the sections say to `about`, and returns it.
local function describe_heads(self, about)
  local head, tables = self.heads.snapshot, self.unpacker
  about.checksum, about.cluster, about.time_ms =
    hex(head.checksum), hex(head.cluster), head.time_ms
  about.index, about.term, about.bytes = head.meta.index, head.meta.term, head.meta.size
  about.state_hash = hex(head.meta.state_hash)
  about.tables = head.meta.has_tables and (tables and tables.file_bytes or 0) or nil
  return about
end

-- Checks the whole backup after its last byte. With `without_rows`, the SQL tables may be missing.
-- Afterwards the reader's field `history` holds the encoded history (cli/history.lua), or nil.
--
-- Returns { bytes (of the snapshot), checksum, cluster, index, state_hash, tables (the size of
-- their file, if the app has any), term, time_ms }. Without `checksums_only`, the result also has
-- { app, items, keys, level, members = list of { address, id, role }, sessions, settings, version
-- (of the app) }. Hashes and the cluster are 16 hexadecimal digits.
function Reader:finish(without_rows)
  local problem = check_end(self, without_rows)
  if problem then return nil, "corrupt", problem end
  if self.checksums_only then return describe_heads(self, {}) end
  local about, code, text = self.contents:finish()
  if not about then return nil, code, text end
  if about.app ~= hex(self.heads.snapshot.app) then
    return nil, "corrupt", "its app is not the one named in its head"
  end
  about.members = {}
  for i, server in ipairs(about.servers) do
    local role = server.role == "learner" and "learner" or "voter"
    about.members[i] = { address = server.address or "", id = server.id, role = role }
  end
  about.servers, about.outgoing = nil, nil
  return describe_heads(self, about)
end

-- After `finish`, returns false if the file has ended before the end of its SQL tables.
function Reader:has_rows() return self.section == "history" end

-- Returns where the snapshot comes from: { cluster (an integer), index, chain, meta (encoded) }.
-- With `without_rows`, a restore with that meta leaves the SQL tables empty.
function Reader:origin(without_rows)
  local head = self.heads.snapshot
  local meta = archive.meta(head.meta.bytes, without_rows)
  return { cluster = head.cluster, index = meta.index, chain = meta.chain, meta = meta.bytes }
end

-- These four give access to the app and its state. src/tools/bindings/archive.c describes them.
function Reader:system() return self.contents:system() end
function Reader:state(take_piece) return self.contents:state(take_piece) end
function Reader:give_state(machine, entry) self.contents:give_state(machine, entry) end
function Reader:roots() return self.contents:roots() end

return M
