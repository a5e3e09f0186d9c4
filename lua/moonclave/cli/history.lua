-- A node's history: a base snapshot and the entries after it (src/node/process/disk/history.h),
-- fetched from the node or read from a backup. It is encoded as HEAD, the snapshot's data, and the
-- entries (src/raft/types/entry.h). HEAD includes the read records of the entries
-- (rows/records.lua).
--
-- A history has `bytes`, `index` (of the base; 0: the empty state), `last`, the node's
-- `state_hash` at `last`, the set `records`, and `later` for rows/replayer.lua.
local fail = require "moonclave.base.errors".fail
local folders = require "moonclave.folders"
local lookups = require "moonclave.cli.rows.lookups"
local record_sets = require "moonclave.cli.rows.records"
local replayers = require "moonclave.cli.rows.replayer"
local windows = require "moonclave.cli.window"

-- index, last, state_hash, the base's meta, the size of its data, the read records
local HEAD = "<i8i8c16s4i8s8"
local ENTRY_HEAD, SKIP = 72, 7
local OPEN_S = 60.0

local M = {}
M.__index = M

function M.is_skip(entry) return entry:byte(2) == SKIP end

-- Iterates over the bytes of each entry in a string of whole entries.
function M.split(bytes)
  local at = 1
  return function()
    if at > #bytes then return end
    local from = at
    at = at + ENTRY_HEAD + string.unpack("<I4", bytes, at + 4)
    return bytes:sub(from, at - 1)
  end
end

function M.decode(bytes)
  local valid, index, last, state_hash, meta, size, records, at =
    pcall(string.unpack, HEAD, bytes)
  if valid then
    valid, records = pcall(record_sets.decode, records)
  end
  if not valid or size < 0 or size > #bytes then
    fail("corrupt", "the head of the history is damaged")
  end

  return setmetatable({
    bytes = bytes,
    index = index,
    last = last,
    state_hash = state_hash,
    meta = meta,
    records = records,
    later = { record = function(wanted) return records:get(wanted) end },
    base_at = at,
    log_at = at + size,
  }, M)
end

-- Returns the bytes of the history, with the records that were fetched.
function M:encode()
  local size, records = self.log_at - self.base_at, self.records:encode()
  return HEAD:pack(self.index, self.last, self.state_hash, self.meta, size, records)
    .. self.bytes:sub(self.base_at)
end

-- Fetches a node's history without the read records. `node` is a cluster whose calls all go to that
-- node (backups.one_node). It also has `chain`, the node's hash of all results up to `last`.
function M.fetch(node)
  local opened = node:rpc("backup/history", nil, OPEN_S)
  local read = windows.reader(node)
  local pieces =
    { HEAD:pack(opened.index, opened.last, opened.state_hash, opened.meta, opened.size, "") }
  repeat
    pieces[#pieces + 1] = read()
  until pieces[#pieces] == ""
  local self = M.decode(table.concat(pieces))
  self.chain = opened.chain
  return self
end

-- Fetches the read records of the entries from the same node, before it deletes them. Unless
-- `needs_all` is true, a failure is raised only when a missing record is needed.
function M:fetch_records(node, needs_all)
  local done, err = pcall(function()
    local tables = node:rpc("status").tables
    if tables == "none" or tables == "lacking" then return end -- A SELECT would fail or wait.
    self.records:fetch(
      lookups.on_cluster(node, { consistency = "stale" }),
      self.index,
      self.last
    )
  end)
  if done then return self end
  if needs_all or not err.code then error(err, 0) end
  function self.later.record(index)
    local record = self.records:get(index)
    if record then return record end
    fail(err.code, "the rows that entry %d has read cannot be fetched: %s", index, err.message)
  end
  return self
end

-- Iterates over the entries: index, bytes.
function M:each()
  local at, index = self.log_at, self.index
  return function()
    if index >= self.last then return end
    if at + ENTRY_HEAD - 1 > #self.bytes then
      fail("corrupt", "the history ends after entry %d", index)
    end
    local from = at
    at, index = at + ENTRY_HEAD + string.unpack("<I4", self.bytes, at + 4), index + 1
    return index, self.bytes:sub(from, at - 1)
  end
end

-- Returns the base's index, meta and pieces. M:snapshot and M:entries work like those of a data
-- folder (src/tools/bindings/folders.c).
function M:snapshot()
  if self.index == 0 then return 0 end
  return self.index, self.meta, { self.bytes:sub(self.base_at, self.log_at - 1) }
end

function M:entries(first, last, take)
  for index, bytes in self:each() do
    if index > last or index >= first and take(folders.entry(bytes)) then return end
  end
end

-- Describes the range of entries up to `last`.
function M:range(last)
  return self.index < last and ("entries %d to %d"):format(self.index + 1, last) or "no entries"
end

-- Gives a replayer the state of the base, and announces the entries that it must skip.
function M:restore(replica)
  local _, meta, pieces = self:snapshot()
  replica:restore { index = self.index, meta = meta, pieces = pieces }
  for _, bytes in self:each() do
    if M.is_skip(bytes) then replica:skip(bytes) end
  end
end

-- Returns the state after the entry `wanted`, as Lua tables. The first call replays all entries, to
-- compare the result with the node's. Call M:fetch_records first.
function M:state(wanted)
  local replica <close> = replayers.new(self.later)
  self:restore(replica)

  local state = wanted == self.index and replica:get {}
  for index, bytes in self:each() do
    if state and self.checked then break end
    replica:apply(bytes)
    if index == wanted then state = replica:get {} end
  end

  if not self.checked and replica:hash() ~= self.state_hash then
    fail(
      "corrupt",
      "the replayed state at index %d has the hash %s, and the node's has %s: ask another node",
      self.last,
      replica:hash(),
      self.state_hash
    )
  end
  self.checked = true
  return state
end

return M
