-- Builds a new file of SQL tables from damaged files, backups and logs (sources.lua).
--
-- The log is replayed from the oldest state that it continues, into an empty file. When the replay
-- reaches the position of an old file, and the hashes of the state are equal, the readable rows of
-- that file are added. An entry gets the rows that it reads from its read record in an old file, so
-- its changes are right whatever is missing. At each index, the new file therefore has a subset of
-- the true rows, and never a wrong one. The exception is a file that another program has written,
-- or that has lost a write. It is used only for the tables that lack rows, and these are reported
-- as unverified.
--
-- An entry without a record reads the new file. If it may miss a row there, the replay must begin
-- at a later state. If there is none, the entry runs without that row, and counts as uncertain.
--
-- job.incomplete has, for each table, the ranges of keys in which rows may be missing (ranges.lua).
-- Each added file narrows them to the ranges that are unreadable in that file too.
--
-- If a table has an index on `_index` and `_number`, it names the rows on the damaged pages. These
-- two numbers identify the write that made a row, so a row with the same key and numbers is the
-- same row. It is taken from wherever it is found, even from a file that the log does not continue.
-- Only the pass of a filled or computed column changes a row and keeps its numbers. So such a file
-- must have the filled values, and is not used for a table with a computed column.
-- A row that is found nowhere gets a placeholder with a negative `_number`, which later entries
-- replace or delete like any row. The placeholders that remain are exactly the lost rows.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local databases = require "moonclave.cli.rows.database"
local lookups = require "moonclave.cli.rows.lookups"
local printer = require "moonclave.base.printer"
local ranges = require "moonclave.cli.salvage.ranges"
local row_formats = require "moonclave.rows"
local schemas = require "moonclave.sandbox.schema"

local BATCH_BYTES = 8 << 20
local COMPARED_MAX = 10000 -- rows of each table

local M = {}

-- ---- writing the new file ----

local function flush(job)
  if job.batch[1] then job.replica:write_rows(job.scratch, table.concat(job.batch)) end
  job.batch, job.batch_bytes = {}, 0
end

local function add_change(job, bytes)
  job.batch[#job.batch + 1], job.batch_bytes = bytes, job.batch_bytes + #bytes
  if job.batch_bytes >= BATCH_BYTES then flush(job) end
end

-- A row from an older file gets the defaults of the columns that it lacks. A placeholder does not.
local function put(job, name, declared, row)
  for _, column in ipairs(declared.columns) do
    local is_lacking = row[column.name] == nil and not column.optional
    if is_lacking and row._number > 0 then row[column.name] = column.default end
  end
  add_change(job, row_formats.put_change(name, declared, row))
end

local function schema_of(job) return channel.unpack(job.replica:schema())[1] or {} end

-- Begins an empty file, in which any row of the present tables may be missing.
-- It keeps the read records so far, because the node replays these entries too.
local function begin(job)
  do
    local old <close> = job.incomplete and databases.open(job.path)
    if old then old:records(job.records) end
  end
  for _, ending in ipairs { "", "-wal", "-shm" } do
    os.remove(job.path .. ending)
  end

  job.incomplete, job.outdated, job.unverified, job.has_placeholders = {}, {}, {}, {}
  job.schema = schema_of(job)
  for name in pairs(schema_of(job)) do
    job.incomplete[name] = { ranges.between() }
  end

  if next(job.incomplete) then
    add_change(job, row_formats.schema_change(job.replica:schema()))
  end
  for index, record in pairs(job.records) do
    if index <= job.index then add_change(job, row_formats.record_change(index, record)) end
  end
  flush(job)
end

-- ---- renames ----

-- Passes what is known about each table to the name that it has after the replayed entries.
local function follow_renames(job)
  local schema = schema_of(job)
  for name, was in pairs(schemas.with_names_of(job.schema, schema)) do
    for _, known in ipairs {
      job.incomplete,
      job.outdated,
      job.unverified,
      job.has_placeholders,
      job.has_expired,
    } do
      known[name] = known[was.old_name]
    end
  end
  job.schema = schema
end

-- Returns a view of an older file in which its tables and columns have their present names.
local function with_present_names(job, file)
  if not file.schema then return file end
  local tables = {}
  for name, was in pairs(schemas.with_names_of(file.schema, job.schema)) do
    local layout, names = file.tables[was.old_name], {}
    local view = { columns = {}, types = {}, defaults = {} }
    for _, column in ipairs(was.columns) do
      names[column.old_name] = column.name
    end
    for i, old_name in ipairs(layout and layout.columns or {}) do
      local column = names[old_name] or old_name
      view.columns[i], view.types[column] = column, layout.types[old_name]
      view.defaults[column] = layout.defaults[old_name]
    end
    tables[name] = layout and setmetatable(view, { __index = layout })
  end
  return setmetatable({ tables = tables }, { __index = file, __newindex = file })
end

-- ---- adding the rows of an old file ----

local function identity(declared, row)
  local text = ("%q %q"):format(row._index, row._number)
  for _, column in ipairs(declared.key) do
    text = ("%s %q"):format(text, row[column])
  end
  return text
end

local function key_of(declared, row)
  local key = {}
  for i, column in ipairs(declared.key) do
    key[i] = row[column]
  end
  return key
end

-- Puts the readable rows of a table that has them in the order of its key. Returns the gaps. With
-- rowids, each damaged page has a gap of its own.
local function copy_in_order(file, name, declared, copy)
  local gaps, previous, is_in_gap = {}, nil, false
  local function end_gap(before)
    gaps[#gaps + 1] = ranges.between(previous and key_of(declared, previous), before)
  end

  file:rows(name, function(row, after, last)
    if row then
      copy(row)
      if is_in_gap then end_gap(key_of(declared, row)) end
      previous, is_in_gap = row, false
    elseif (after or last) and not file.is_stale then
      local before = last and last < math.maxinteger and { last + 1 } or nil
      gaps[#gaps + 1] = ranges.between(after and { after }, before)
    else
      is_in_gap = true
    end
  end)

  if is_in_gap then end_gap(nil) end
  return gaps
end

-- The same for a table with large rows, including those below its damaged interior pages. The rows
-- of a page can have any keys, so the index on the key tells which are missing.
local function copy_large_rows(file, name, copy)
  local copied, is_whole = {}, true -- a bit for each rowid
  local function take(row, rowid)
    is_whole = is_whole and row ~= nil
    if not row then return end
    copied[rowid >> 6] = (copied[rowid >> 6] or 0) | 1 << (rowid & 63)
    copy(row)
  end

  file:rows(name, take)
  if is_whole then return {} end
  local orphans = file.is_suspect and {} or file:orphans()
  for _, top in ipairs(orphans) do
    if orphans.roots[top] == file.tables[name].root then file:rows(name, take, top) end
  end

  -- Where the index is readable, it shows that no row lies between a lost row and its neighbour.
  local gaps, previous, gap, last_lost = {}, nil, nil, nil
  local function end_gap(before)
    gap.before, gap.high =
      before,
      last_lost and ranges.encode(last_lost) .. row_formats.ABOVE
        or ranges.between(nil, before).high
    gaps[#gaps + 1], gap = gap, nil
  end
  file:rowids(name, function(key, rowid)
    if key and (copied[rowid >> 6] or 0) >> (rowid & 63) & 1 == 1 then
      if gap then end_gap(key) end
      previous = key
    else
      gap = gap
        or { after = previous, low = key and ranges.encode(key) or ranges.between(previous).low }
      last_lost = key
    end
  end)
  if gap then end_gap(nil) end
  return gaps
end

-- Puts the readable rows of a table, or only those in the ranges `within`. Returns the gaps: the
-- ranges that are unreadable.
local function copy_rows(job, file, name, declared, within)
  local function copy(row)
    if not within or ranges.find(within, key_of(declared, row)) then
      put(job, name, declared, row)
    end
  end

  local unverified, layout = file.unverified, file.tables[name]
  local gaps = layout and layout.has_large_rows and copy_large_rows(file, name, copy)
    or copy_in_order(file, name, declared, copy)
  if file.is_stale or file.unverified > unverified then job.unverified[name] = file.name end
  return gaps
end

-- Puts the rows below the damaged interior pages of a table, if they cannot belong to another table
-- or to an index. Returns the gaps that remain.
local function adopt_orphans(job, file, name, declared, gaps)
  local layout, orphans = file.tables[name], file:orphans()
  if file.is_suspect or not layout or layout.has_large_rows then return gaps end

  local runs, has_orphans, remaining = {}, {}, {}
  for _, top in ipairs(orphans) do
    local run
    local function take(row)
      local key = row and key_of(declared, row)
      local gap = row and ranges.find(gaps, key)
      run = gap and (run or { first = key })
      if not run then return end
      if not run.last then runs[#runs + 1] = run end
      run.last, has_orphans[gap] = key, true
      put(job, name, declared, row)
    end
    if orphans.roots[top] == layout.root then file:rows(name, take, top) end
  end

  -- With rowids, an interior page has no rows of its own.
  for _, gap in ipairs(gaps) do
    local is_filled = has_orphans[gap] and layout.has_rowid and orphans.is_whole
    if not is_filled then remaining[#remaining + 1] = gap end
  end
  return ranges.intersect(remaining, ranges.outside(runs))
end

-- A required column may have had a fill in an earlier version.
local function is_unfilled(column, row)
  local is_required = not column.optional and column.default == nil
  return row[column.name] == nil and (column.fill or column.computed or is_required)
end

-- Returns true if a pass may have changed this row of an old file since.
local function may_precede_fill(declared, row)
  for _, column in ipairs(declared.columns) do
    if column.computed or is_unfilled(column, row) then return true end
  end
  return false
end

-- Looks for the missing rows, which are given by identity, and removes those that it finds.
local function search(job, file, name, declared, missing)
  local function take(row)
    local found = row and identity(declared, row)
    if not missing[found] then return end
    missing[found] = nil
    put(job, name, declared, row)
  end

  flush(job)
  do
    local new <close> = assert(databases.open(job.path))
    new:rows(name, function(row) missing[identity(declared, row)] = nil end)
  end

  for _, top in ipairs(next(missing) and file:orphans() or {}) do
    file:rows(name, take, top)
  end

  -- A row with the same key and numbers is the same row, even in a file that the log does not
  -- continue.
  for _, old in ipairs(job.old_files) do
    if next(missing) and not old.is_suspect then
      with_present_names(job, old):rows(name, function(row)
        if row and not may_precede_fill(declared, row) then take(row) end
      end)
    end
  end
end

local function add_table(job, file, name, declared)
  local gaps, missing, knows_all = copy_rows(job, file, name, declared), {}, true
  if gaps[1] then
    file:keys(name, function(row)
      knows_all = knows_all and row ~= nil
      if row and ranges.find(gaps, key_of(declared, row)) then
        missing[identity(declared, row)] = row
      end
    end)
  end

  if not knows_all then gaps = adopt_orphans(job, file, name, declared, gaps) end
  if next(missing) then search(job, file, name, declared, missing) end

  -- A row that is found nowhere gets a placeholder, which later entries may replace or delete.
  for _, row in pairs(missing) do
    row._number = -row._number
    put(job, name, declared, row)
  end

  if knows_all then
    job.incomplete[name], job.has_placeholders[name] = nil, next(missing) ~= nil
  else
    local common = ranges.intersect(job.incomplete[name] or {}, gaps)
    job.incomplete[name] = common[1] and common
    job.has_placeholders[name] = job.has_placeholders[name] or next(missing) ~= nil
  end
end

local function add_file(job, file)
  for name, declared in pairs(schema_of(job)) do
    file:rows("_expired", function(row)
      if not row or row.name == name then job.has_expired[name] = true end
    end)
    if not file.is_suspect or job.incomplete[name] or job.has_placeholders[name] then
      add_table(job, file, name, declared)
    end
  end
  flush(job)
  job.added[#job.added + 1] = file
end

-- Adds the rows of the newest file that the log does not continue, but only in the lost ranges:
-- elsewhere, a row that the result lacks has been deleted.
local function add_outdated(job, plan)
  local wanted = schemas.with_names_of(plan.outdated, job.schema)
  for name, declared in pairs(schema_of(job)) do
    for _, old in ipairs(wanted[name] and job.old_files or {}) do
      local file = with_present_names(job, old)
      local layout = file.tables[name]
      local key = layout and table.concat(layout.columns, " ", 1, layout.key_count)
      if key == table.concat(declared.key, " ") then
        copy_rows(job, file, name, declared, plan.lost_ranges[wanted[name].old_name])
        job.outdated[name] = file
        break
      end
    end
  end
  flush(job)
end

-- A restore has replaced the rows by those of a backup, which are not in the log. The log therefore
-- no longer continues the files that were added before it, but one of them may be that backup.
local function begin_after_restore(job, plan)
  for _, file in ipairs(job.added) do
    if not file.precedes_restore then table.insert(plan.old_files, 1, file) end
    file.precedes_restore = true
  end
  begin(job)
  add_outdated(job, plan)
end

-- ---- entries that read rows ----

-- Returns true if the new file may lack rows that a lookup should have found.
local function may_miss(job, lookup, rows, has_more)
  local name = lookup.table
  -- A lost row could be anywhere in an index.
  if lookup.index then return job.incomplete[name] ~= nil or job.has_placeholders[name] end

  -- A negative `_number` marks the placeholder of a lost row.
  for _, row in ipairs(rows) do
    if row[2] < 0 then return true end
  end

  local low, high = lookup.low:sub(#name + 1), lookup.high:sub(#name + 1)
  if has_more and not job.outdated[name] then -- The lookup has ended at its last row.
    local declared, row = job.schema[name], {}
    for i, column in ipairs(declared.columns) do
      row[column.name] = rows[#rows][i + 2]
    end
    local key = ranges.encode(key_of(declared, row))
    if lookup.reverse then
      low = key .. row_formats.ABOVE
    else
      high = key
    end
  end
  return low < high and ranges.overlapping(job.incomplete[name] or {}, low, high) ~= nil
end

-- Returns a function that answers lookups, and the open file. Close that before the file changes.
local function new_reader(job, plan)
  follow_renames(job)
  local select, schema = lookups.in_folder(job.scratch), schema_of(job)
  local file = lookups.open_folder(job.scratch)
  local read = lookups.reader(job, function(lookup)
    local index = lookup.applied + 1
    -- After an uncertain entry, the others may no longer make the recorded reads.
    local record = not plan.uncertain and job.records[index]
    if record then return lookups.with_record(lookup, record) end
    local bytes, has_more = file:look_up(lookup)
    if not may_miss(job, lookup, channel.unpack(bytes), has_more) then
      return lookup.base, bytes, has_more
    end
    if plan.sources:reach(index) == plan.reach then error { needs_base = index } end
    plan.uncertain = plan.uncertain or { index = index, table = lookup.table }
    return lookups.with_rows(lookup, lookups.find(select, schema, lookup, "_number > 0"))
  end)
  return read, file
end

-- ---- backups of other clusters ----

-- Returns true if two open databases have rows from the same writes. Unrelated clusters may also
-- write a key at the same index, so each compared row that both have must have the same values.
function M.share_history(one, other)
  local shared, differs = false, false
  for name, layout in pairs(one.tables) do
    local declared, sample, count = {}, {}, 0
    declared.key = table.move(layout.columns, 1, layout.key_count, 1, {})
    one:rows(name, function(row)
      if not (row and row._number) or count == COMPARED_MAX then return end
      sample[identity(declared, row)], count = row, count + 1
    end)
    other:rows(name, function(row)
      local same = row and sample[identity(declared, row)]
      for column, value in pairs(same or {}) do
        shared, differs = true, differs or row[column] ~= nil and row[column] ~= value
      end
    end)
  end
  return shared and not differs
end

-- ---- the result ----

-- A feed needs the position of the last expired row (src/node/tables/expired.h), which may be lost.
-- Rows expire in order, so the position just before the oldest remaining row is never too low.
-- A lost row or tombstone is a deletion that no feed reports, so for tombstones all cursors expire.
local function mark_expired(job, name, has_tombstones)
  local new <close>, oldest = assert(databases.open(job.path)), nil
  new:rows(name, function(row)
    local column = oldest and row._index == oldest._index and "_number" or "_index"
    if not oldest or row[column] < oldest[column] then oldest = row end
  end)
  if has_tombstones then oldest = nil end
  local index = oldest and oldest._index or job.index + job.replica:epoch()
  local number = oldest and oldest._number - 1 or math.maxinteger
  add_change(job, row_formats.expired_change(name, index, number))
end

local function by_column(declared, key)
  local named = {}
  for i, column in ipairs(declared.key) do
    named[column] = key[i]
  end
  return named
end

-- Deletes the placeholders of a table. Returns its part of the result of M.build.
local function finish_table(job, name, declared)
  local result = { name = name, rows = 0, lost = {}, lost_ranges = {} }
  result.incomplete = job.incomplete[name] ~= nil
  for i, range in ipairs(job.incomplete[name] or {}) do
    result.lost_ranges[i] = setmetatable({
      after = range.after and by_column(declared, range.after),
      before = range.before and by_column(declared, range.before),
    }, { __jsontype = "object" })
  end

  result.unverified = job.unverified[name]
  result.outdated = job.outdated[name] and job.outdated[name].name
  local doubted = (result.outdated or result.unverified) and declared.columns or {}
  job.unfilled[name] = {}
  do
    local new <close> = assert(databases.open(job.path))
    new:rows(name, function(row)
      if row._number < 0 then
        row._index, row._number = nil, nil
        result.lost[#result.lost + 1] = row
      else
        result.rows = result.rows + 1
        for _, column in ipairs(doubted) do
          if is_unfilled(column, row) then job.unfilled[name][column.name] = true end
        end
      end
    end)
  end

  -- A table with large rows is not read in the order of its key.
  local encoded = {}
  for _, row in ipairs(result.lost) do
    encoded[row] = ranges.encode(key_of(declared, row))
  end
  table.sort(result.lost, function(a, b) return encoded[a] < encoded[b] end)
  for _, key in ipairs(result.lost) do
    add_change(job, row_formats.delete_change(name, declared, key))
  end
  flush(job)
  return result
end

-- Writes the file `scratch`/tables.db. `plan` has these fields:
--   sources, base, index   what is replayed, from which state, and up to which index
--   files                  open databases with `name` and `at`, sorted by that: the index at which
--                          their rows are added. If they have a `hash`, it must be the state's
--   old_files              open databases with `name` that the log does not continue, newest first.
--                          Those of `files` that precede a restore are inserted
--   outdated               the schema of the tables that begin with the rows of an old file
--   records                the read records of the old files, by index
--   note(text)             is called for a file that cannot be used
-- Returns the replica at that index, and for each table { name, rows, lost, lost_ranges,
-- incomplete, outdated, unverified }, sorted by name. `lost` is a list of keys. `incomplete` means
-- that further rows may be missing in `lost_ranges`, a list of { after, before }. `outdated` and
-- `unverified` are nil, or the name of the file with such rows.
-- Sets plan.lost_ranges, to which the next call restricts the rows of `outdated`.
-- Sets plan.unfilled[TABLE][COLUMN] if outdated or unverified rows may precede a column's fill.
-- Sets plan.uncertain to { index, table } of the first uncertain entry, or to nil. Raises
-- { needs_base } if the replay must begin at that index or later.
function M.build(plan, scratch)
  plan.uncertain = nil
  local job = {
    replica = plan.sources:load(plan.base),
    old_files = plan.old_files,
    scratch = scratch,
    path = scratch .. "/tables.db",
    batch = {},
    batch_bytes = 0,
    added = {},
    has_expired = {}, -- the tables that an old file lists in `_expired`, or may have listed
    index = plan.base.index,
    records = {},
    unfilled = {},
  }
  collections.merge(job.records, plan.records)

  local function replay(to)
    local done, err = pcall(
      plan.sources.replay,
      plan.sources,
      job.replica,
      job.index,
      to,
      scratch,
      function(index)
        job.index = index
        begin_after_restore(job, plan)
      end,
      function() return new_reader(job, plan) end
    )
    if not done then error(job.failure or err, 0) end
    job.index = to
    follow_renames(job)
  end

  begin(job)
  add_outdated(job, plan)
  for _, file in ipairs(plan.files) do
    replay(file.at)
    local differs = file.hash and file.hash ~= job.replica:hash()
    if differs and plan.uncertain then -- The file has the true rows, and the replay has not.
      collections.append(job.old_files, job.added)
      begin(job)
      add_file(job, file)
    elseif differs then
      plan.note(file.name .. " is not used: its rows are not those that the log leads to")
    else
      add_file(job, file)
    end
  end
  replay(plan.index)

  local schema, tables = schema_of(job), {}
  for i, name in ipairs(printer.sorted_keys(schema)) do
    tables[i] = finish_table(job, name, schema[name])
    if schema[name].keep_ms or job.has_expired[name] then
      mark_expired(job, name, schema[name].deletions)
    end
  end
  flush(job)

  plan.lost_ranges, plan.unfilled = job.incomplete, job.unfilled
  return job.replica, tables
end

return M
