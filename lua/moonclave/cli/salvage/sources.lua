-- Lists what the data folders of stopped nodes and backups of one cluster still have, and replays
-- their logs. A process can inspect only one folder at a time, so each is opened when it is needed.
--
-- The sources have these fields:
--   folders   a list of the folders' descriptions (folder:about()), with `damaged`
--   bases     a list of { index, load }, sorted by index. load(replica) gives a replica that state
--   runs      a list of { path, first, last }: consecutive intact entries of a folder's log
--   files     a list of the files of SQL tables, each { name, path }
--   foreign   a list of the SQL tables of other clusters' backups, each { name, path, cluster }
--   skips     the SKIP entries of all logs, by index
local backups = require "moonclave.cli.backups"
local fail = require "moonclave.base.errors".fail
local folders = require "moonclave.folders"
local program = require "moonclave.program"
local readers = require "moonclave.cli.backups.reader"
local replicas = require "moonclave.replica"
local storages = require "moonclave.cli.storage"
local view = require "moonclave.cli.shell.folder"

local BATCH_BYTES = 8 << 20
local LAST = math.maxinteger

local M = {}
M.__index = M

local function check_cluster(self, path, cluster)
  self.cluster = self.cluster or cluster
  if not cluster or cluster == self.cluster then return end
  fail("id_mismatch", "%s is of cluster %s, and not of %s", path, cluster, self.cluster)
end

local function add_snapshot(self, folder, path, oldest)
  local intact, index, meta = pcall(folder.snapshot, folder, oldest)
  if not intact or index == 0 then return end
  table.insert(self.bases, {
    index = index,
    load = function(replica)
      local again <close> = folders.open(path)
      replica:restore(meta, (select(3, again:snapshot(oldest))))
    end,
  })
end

local function add_log(self, folder, about)
  local run
  -- An error means that no further entries can be read.
  pcall(folder.entries, folder, 1, LAST, function(entry)
    if entry.damaged then return end
    if not run or run.last + 1 ~= entry.index then
      run = { path = about.folder, first = entry.index, about = about }
      self.runs[#self.runs + 1] = run
    end
    run.last = entry.index
    if entry.type == "skip" then self.skips[entry.index] = entry.bytes end
  end, false, true)
end

local function add_folder(self, path)
  local folder <close>, damaged = folders.open(path), false
  for _, finding in ipairs(folder:check()) do
    damaged = damaged or not view.TOLERATED[finding.part]
  end

  local about = folder:about()
  check_cluster(self, path, about.cluster)
  if view.diverged(about) then
    fail(
      "conflict",
      "%s: its state has diverged: leave it out, or delete %s/diverged to accept that state",
      path,
      path
    )
  end

  about.damaged, about.snapshot_index = damaged, about.snapshot and about.snapshot.index or 0
  self.folders[#self.folders + 1] = about
  add_snapshot(self, folder, path, true)
  add_snapshot(self, folder, path, false)
  add_log(self, folder, about)

  for _, name in ipairs(program.folder(path)) do
    if name == "tables.damaged" or name == "tables.db" then
      local file = about.folder .. "/" .. name
      table.insert(self.files, { name = file, path = file })
    end
  end
end

local function add_backup(self, terminal, path, scratch)
  local tables_path = ("%s/backup-%d.db"):format(scratch, #self.files + #self.foreign)
  local tables <close> = storages.create(tables_path)
  local function keep(rows) storages.written(tables_path, tables:write(rows)) end
  local _ <close>, about = backups.read(terminal, path, keep, true)
  storages.written(tables_path, tables:flush())

  -- After a recovery, or a restore into a new cluster, all earlier backups have another cluster id.
  -- Their unchanged rows are still of use.
  local has_rows = (about.tables or 0) > 0
  if has_rows and self.cluster and about.cluster ~= self.cluster then
    table.insert(self.foreign, { name = path, path = tables_path, cluster = about.cluster })
    return
  end

  check_cluster(self, path, about.cluster)
  if has_rows then table.insert(self.files, { name = path, path = tables_path }) end
  table.insert(self.bases, {
    index = about.index,
    load = function(replica)
      local reader <close>, pieces = readers.new(true), {}
      backups.each_piece(terminal, "reading", path, function(bytes)
        if not bytes then return true end
        local data, code, text = reader:feed(bytes)
        pieces[#pieces + 1] = data ~= "" and data or nil
        return data, code, text
      end)
      replica:restore(reader:origin().meta, pieces)
    end,
  })
end

-- The uncommitted ends of two logs may contradict each other. Only the log with the most recent
-- last entry keeps its end, because it has all committed entries (Raft, section 5.4.1).
local function drop_uncommitted(self)
  local newest = self.folders[1]
  for _, about in ipairs(self.folders) do
    if view.is_ahead(about, newest) then newest = about end
  end
  for _, run in ipairs(self.runs) do
    local committed = math.max(run.about.committed, run.about.snapshot_index)
    if run.about ~= newest then run.last = math.min(run.last, committed) end
  end
end

-- Reads data folders and backup files. The first path is a folder. The SQL tables of backups are
-- written to the folder `scratch`.
function M.read(terminal, paths, scratch)
  local self =
    setmetatable({ folders = {}, runs = {}, files = {}, foreign = {}, skips = {} }, M)
  self.bases = { { index = 0, load = function() end } }
  for i, path in ipairs(paths) do
    if i == 1 or program.folder(path) then
      add_folder(self, path)
    else
      add_backup(self, terminal, path, scratch)
    end
  end
  drop_uncommitted(self)
  table.sort(self.bases, function(a, b) return a.index < b.index end)
  return self
end

local function run_with(self, index)
  for _, run in ipairs(self.runs) do
    if run.first <= index and index <= run.last then return run end
  end
end

-- Returns the highest index that the logs lead to from any state, and the oldest such state.
-- States before the index `first` are not used.
function M:reach(first)
  local highest, oldest = -1, nil
  for _, base in ipairs(self.bases) do
    local index = base.index
    while run_with(self, index + 1) do
      index = run_with(self, index + 1).last
    end
    if index > highest and base.index >= first then
      highest, oldest = index, base
    end
  end
  return highest, oldest
end

-- Returns a replica with the state of a base.
function M:load(base)
  local replica, indexes = replicas.new(), {}
  base.load(replica)
  for index in pairs(self.skips) do
    indexes[#indexes + 1] = index > base.index and index or nil
  end
  table.sort(indexes)
  for _, index in ipairs(indexes) do
    replica:skip(self.skips[index])
  end
  return replica
end

-- Applies the entries after the index `from`, up to `to`, and writes their rows to the tables.db in
-- the folder `scratch`. Calls restored(index) after each entry that has replaced the rows by a
-- backup's. new_reader() returns the function that answers the lookups of the next entries, and
-- the file that it has opened.
function M:replay(replica, from, to, scratch, restored, new_reader)
  while from < to do
    local run, batch, size = run_with(self, from + 1), {}, 0
    do
      local folder <close> = folders.open(run.path)
      folder:entries(from + 1, math.min(run.last, to), function(entry)
        batch[#batch + 1], size = entry.bytes, size + #entry.bytes
        return size >= BATCH_BYTES
      end, false, true)
    end
    if not batch[1] then
      fail("unavailable", "%s has changed meanwhile: try again", run.path)
    end
    local read, file = new_reader()
    local _ <close> = file
    local moment = replica:advance(table.concat(batch), LAST, LAST, LAST, scratch, read)
    file:close()
    if moment.changes then replica:write_rows(scratch, moment.changes) end
    if moment.restored then restored(moment.index) end
    from = moment.index
  end
end

return M
