-- A replica (src/tools/bindings/replica.c) that finds the rows which its entries and queries read.
--
-- If the replay begins with the empty state, or with a base that has SQL tables, it keeps its own
-- copy of the tables in a temporary folder. Any code can then read any row. That file is made only
-- when a row of it is needed, or when the changes reach PENDING_BYTES.
--
-- Otherwise each entry gets its rows from its read record (src/replicated/rows/record.h), which
-- suits only the code that made it. Other reads raise an error. The records of a stopped node end
-- at the position of its tables.db, which may be before the end of its log. From that position on,
-- the replay uses a copy of that file.
local channel = require "moonclave.channel"
local databases = require "moonclave.cli.rows.database"
local fail = require "moonclave.base.errors".fail
local lookups = require "moonclave.cli.rows.lookups"
local program = require "moonclave.program"
local replicas = require "moonclave.replica"
local storages = require "moonclave.cli.storage"

-- A write of rows with random keys changes most pages of the file, so few large writes are cheaper.
-- A node lets its writer fall behind by as much. Small rows take ten times this size in memory.
local PENDING_BYTES = 4 << 20
local NEEDS_TABLES = "%s reads rows, and this replay lacks the SQL tables as of index %d: "
  .. "replay an archive, or a data folder with an earlier --backup%s"

local M = {}
M.__index = M

-- True in a child process of the debugger, whose expressions cannot use read records.
M.is_inspecting = false

local scratches = {} -- the replayers by their temporary folders; at most two are open

-- Makes a signal that ends the program remove the temporary folders.
local function protect()
  local paths = {}
  for scratch in pairs(scratches) do
    for _, name in ipairs { "/tables.db", "/tables.db-wal", "/tables.db-shm", "" } do
      paths[#paths + 1] = scratch.path .. name
    end
  end
  program.protect_output(table.unpack(paths))
end

-- Returns a replayer with the empty state, which the caller must close. `later` says what is known
-- from the time after the entries. It has at most one of these fields:
--   record(index)   returns an entry's read record, or nil
--   path            the tables.db of a stopped node
--   cache           the present rows of a running node (cache.lua), if no entry will be applied
function M.new(later)
  local self = setmetatable({ later = later }, M)
  self.read = lookups.reader(self, function(lookup) return self:look_up(lookup) end)
  self:restore { index = 0 }
  return self
end

local function close_tables(self)
  if self.file then self.file:close() end
  self.file = nil
end

function M:__close()
  close_tables(self)
  local scratch <close> = self.scratch
  if not scratch then return end
  self.scratch, scratches[scratch] = nil, nil
  protect()
end

local function schema_of(self) return channel.unpack(self.replica:schema())[1] end

-- Notes that the tables are as of the applied entry.
local function move_base(self)
  self.base, self.pending, self.pending_bytes = self.index, {}, 0
end

-- Starts again from a base: { index, meta, pieces, copy }. `copy` is nil, or copy(write) calls
-- write(bytes) with each piece of the base's tables.db.
function M:restore(base)
  self:__close()
  self.replica, self.index, self.copy = replicas.new(), base.index, base.copy
  if base.meta then self.replica:restore(base.meta, base.pieces) end
  self.has_tables = base.copy ~= nil or not schema_of(self)
  if self.later.cache then self.later.cache.schema = schema_of(self) end
  move_base(self)
end

-- ---- the tables ----

local function folder_of(self)
  if not self.scratch then
    self.scratch = storages.temporary()
    scratches[self.scratch] = self
    protect()
  end
  return self.scratch.path
end

local function write_file(path, copy)
  local file <close> = storages.create(path)
  copy(function(bytes) storages.written(path, file:write(bytes)) end)
  storages.written(path, file:flush())
end

-- Returns the folder of the tables, after copying them from the base if that is still to do.
local function own_tables(self)
  if self.copy then write_file(folder_of(self) .. "/tables.db", self.copy) end
  self.copy = nil
  return folder_of(self)
end

-- Makes the replayer copy the tables before a call instead of during it. The debugger needs that,
-- because it reads in short-lived child processes.
function M:prepare() self.copies_early = true end

-- Closes the tables of all replayers until their next reads. A child process must not inherit an
-- open SQLite connection.
function M.before_fork()
  for _, replayer in pairs(scratches) do
    close_tables(replayer)
  end
end

-- Returns { index, hash } of a tables.db, or {} if it has the rows of no single index.
local function position_of(path)
  local file <close> = databases.open(path)
  return file and not file.unfinished and { index = file.index, hash = file.hash } or {}
end

-- Makes the stopped node's tables the base, if they belong to the current state.
local function adopt_tables(self)
  local later = self.later
  if self.has_tables or self.is_upgraded or not later.path then return end
  later.position = later.position or position_of(later.path)
  if later.position.index ~= self.index or later.position.hash ~= self:hash() then return end
  function self.copy(write)
    local file <close> = databases.open(later.path)
    if not (file and file:copy(write)) then
      fail("corrupt", "%s is damaged: see `%s repair doctor`", later.path, arg[0])
    end
  end
  self:__close() -- There may be a copy from before a restore.
  self.has_tables, self.has_adopted = true, true
  move_base(self)
end

local function keep_changes(self, changes)
  if not self.has_tables then return move_base(self) end
  if changes == "" then return end
  self.pending[#self.pending + 1], self.pending_bytes = changes, self.pending_bytes + #changes
  -- A node's file may be huge or damaged, so only a read is a reason to copy it.
  if self.pending_bytes < PENDING_BYTES or self.has_adopted and self.copy then return end
  close_tables(self)
  self.replica:write_rows(own_tables(self), table.concat(self.pending))
  move_base(self)
end

local function record_of(self, index)
  local later = self.later
  if not later.record then
    local file <close>, records = later.path and databases.open(later.path), {}
    if file then file:records(records) end
    function later.record(wanted) return records[wanted] end
  end
  return later.record(index)
end

function M:look_up(lookup)
  if self.has_tables then
    self.file = self.file or lookups.open_folder(own_tables(self))
    return lookup.base, self.file:look_up(lookup)
  end
  if self.later.cache then return self.later.cache:look_up(lookup) end

  -- Only read records remain, and they suit only the code that made them.
  if self.method == "query" then
    fail("not_found", NEEDS_TABLES, "the query", self.index, ", or run the query on a backup")
  end
  if self.is_upgraded or self.method == "upgrade" then
    fail("not_found", NEEDS_TABLES, "the app of --app", self.index, "")
  end

  if M.is_inspecting then return end
  local record = record_of(self, self.index + 1)
  if record then return lookups.with_record(lookup, record) end
  fail(
    "not_found",
    "entry %d reads rows, and the SQL tables have no record of them: replay other entries, another "
      .. "node, or an archive from a snapshot after the last restore",
    self.index + 1
  )
end

-- ---- the methods of a replica ----

local function call(self, method, bytes)
  self.method = method
  adopt_tables(self)
  if self.copies_early and self.copy then own_tables(self) end
  self.replica:follow_rows(self.read, self.base)
  local done, result, to, changes = pcall(self.replica[method], self.replica, bytes)
  if self.failure or not done then error(self.failure or result, 0) end
  return result, to, changes
end

function M:apply(bytes)
  local outcome = call(self, "apply", bytes)
  self.index = self.index + 1
  if outcome.restored then self.has_tables = false end -- The backup's rows are not in the log.
  keep_changes(self, outcome.changes)
  return outcome
end

function M:upgrade(bundle)
  local from, to, changes = call(self, "upgrade", bundle)
  if not from then return end
  self.is_upgraded = true
  -- The base cannot move before the next entry, so these changes are not written before it either.
  table.insert(self.pending, changes)
  return from, to
end

function M:query(body) return (call(self, "query", body)) end

function M:skip(bytes) self.replica:skip(bytes) end

function M:get(keys) return self.replica:get(keys) end

function M:system() return self.replica:system() end

function M:hash() return self.replica:hash() end

return M
