-- `moonclave repair salvage` chooses what to build from which sources (../../salvage), says what is
-- lost, and then writes a backup or replaces the SQL tables in the data folder. It deletes nothing.
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local databases = require "moonclave.cli.rows.database"
local fail = require "moonclave.base.errors".fail
local files = require "moonclave.cli.archive.files"
local flags = require "moonclave.cli.shell.flags"
local folders = require "moonclave.folders"
local printer = require "moonclave.base.printer"
local probe = require "moonclave.cli.cluster".probe
local program = require "moonclave.program"
local rows = require "moonclave.cli.salvage.rows"
local sources_of = require "moonclave.cli.salvage.sources"
local storages = require "moonclave.cli.storage"
local terminals = require "moonclave.cli.shell.terminal"
local view = require "moonclave.cli.shell.folder"
local writer = require "moonclave.cli.backups.writer"

local RESPONSE_S = 2.0
local KEYS_SHOWN = 20 -- of the lost rows, and of the lost ranges, of one table
local ORPHANS = "rows of $child may have lost their parents in $parent. They are kept: write the "
  .. "parents again, or delete these rows. To list them: "
  .. 'SELECT * FROM "$child" WHERE "$column" NOTNULL '
  .. 'AND "$column" NOT IN (SELECT "$key" FROM "$parent")'
local DUPLICATES = "the unique index %s.%s may have duplicates, because rows may be outdated. "
  .. "They are kept: find them with GROUP BY, and change or delete them"
local UNFILLED = "rows of $table lack a value for $column, perhaps because they are older than its "
  .. "fill. Update the column to a value. To list them: "
  .. 'SELECT * FROM "$table" WHERE "$column" ISNULL'

-- ---- the plan (see salvage/rows.lua) ----

-- A file without a readable position may be of any age, because its WAL may have lost commits too.
-- The log must then be replayed to its end, which repeats all changes that the file may have.
local function place_file(plan, file, name)
  file.name, file.at = name, file.index and math.min(file.index, plan.reach)
  if file.index == 0 then return end
  if not file.index then
    plan.note(name .. " has lost its position, so it counts as outdated")
  end
  plan.replays_all = plan.replays_all or not file.index or file.unfinished
  if file.at ~= file.index then
    plan.ahead, file.hash = file, nil
  end
  table.insert(file.at and file.at >= plan.base.index and plan.files or plan.old_files, file)
end

-- A restore into a new cluster and `repair recover` both bring rows from a cluster with another id.
-- The log does not continue a backup of that cluster, but such rows are still the same.
local function place_foreign(plan, source, own_files)
  local file = databases.open(source.path)
  for _, own in ipairs(file and own_files or {}) do
    if rows.share_history(own, file) then
      file.name = source.name
      return table.insert(plan.old_files, file)
    end
  end
  fail(
    "id_mismatch",
    "%s is of cluster %s, and not of %s, and no intact row shows that the tables have come from "
      .. "there: leave it out. If they have, add its rows afterwards with "
      .. "`moonclave export --backup BACKUP` and `moonclave import --mode missing`",
    source.name,
    source.cluster,
    plan.sources.cluster
  )
end

-- The replay begins at the index `first`, or later.
local function make_plan(sources, notes, first)
  local plan = { sources = sources, files = {}, old_files = {}, outdated = {}, records = {} }
  function plan.note(text) notes[text] = true end
  plan.reach, plan.base = sources:reach(first)

  local opened = {}
  for _, source in ipairs(sources.files) do
    local file, why = databases.open(source.path)
    if file then
      opened[#opened + 1] = file
      file:verify()
      file:records(plan.records)
      place_file(plan, file, source.name)
    else
      plan.note(("%s is not used: %s"):format(source.name, why))
    end
  end

  table.sort(plan.files, function(a, b)
    if a.at ~= b.at then return a.at < b.at end
    return b.is_suspect and not a.is_suspect
  end)
  table.sort(
    plan.old_files,
    function(a, b) return (a.at or plan.reach) > (b.at or plan.reach) end
  )

  for _, source in ipairs(sources.foreign) do
    place_foreign(plan, source, opened)
  end
  return plan
end

-- Returns the position of the new file in a data folder. That is a committed entry if possible,
-- because a leader may replace the others. The node applies the rest of its log itself.
local function index_in_folder(plan, about)
  local index = math.max(about.committed, about.snapshot_index, plan.base.index)
  if plan.files[1] then index = math.max(index, plan.files[#plan.files].at) end
  if plan.replays_all then index = plan.reach end
  if index <= about.last_index and not plan.ahead then return index end
  fail(
    "conflict",
    "%s: its log ends at entry %d, and other data is newer: salvage the folder whose last entry "
      .. "has the highest (term, index), or write a backup with --output",
    about.folder,
    about.last_index
  )
end

-- ---- the report ----

-- Returns true if the result may differ from the true rows by more than the listed keys.
local function is_uncertain(plan, tables)
  for _, result in ipairs(tables) do
    if result.incomplete or result.unverified then return true end
  end
  return plan.uncertain ~= nil
end

local function has_loss(plan, tables)
  for _, result in ipairs(tables) do
    if result.lost[1] then return true end
  end
  return is_uncertain(plan, tables)
end

local function describe_range(range)
  local bounds = { range.after and "after " .. printer.json(range.after) }
  bounds[#bounds + 1] = range.before and "before " .. printer.json(range.before)
  return bounds[1] and table.concat(bounds, " and ") or "with any key"
end

local function describe_table(plan, result, add)
  local verdict = result.incomplete and "an unknown number lost"
    or result.lost[1] and #result.lost .. " lost"
    or result.unverified and "not verified"
    or "none lost"
  add("%s: %d rows saved, %s", result.name, result.rows, verdict)
  if result.unverified then
    add(
      "  %s has wrong checksums, as after VACUUM or after the disk has lost a write",
      result.unverified
    )
    add "  if another program or damage has changed rows in it, those changes are kept"
  end

  for i = 1, math.min(#result.lost, KEYS_SHOWN) do
    add("  lost: %s", printer.json(result.lost[i]))
  end
  if #result.lost > KEYS_SHOWN then add("  and %d more", #result.lost - KEYS_SHOWN) end

  if not result.incomplete then return end
  local ranges = result.lost_ranges
  for i = 1, math.min(#ranges, KEYS_SHOWN) do
    add("  further rows may be lost %s", describe_range(ranges[i]))
  end
  if #ranges > KEYS_SHOWN then add("  and in %d more ranges", #ranges - KEYS_SHOWN) end

  if result.outdated then
    add("  rows from %s may have been changed or deleted since", result.outdated)
  elseif plan.old_files[1] then
    add(
      "  --outdated adds the rows of %s, which may have changed since",
      plan.old_files[1].name
    )
  end
end

local function describe(plan, tables, notes)
  local lines, last = {}, 0
  local function add(text, ...) lines[#lines + 1] = text:format(...) end

  local uncertain = plan.uncertain
  add("state: intact up to entry %d", uncertain and uncertain.index - 1 or plan.reach)
  if uncertain then
    add(
      "  entry %d reads rows of %s that may be lost, and runs without them",
      uncertain.index,
      uncertain.table
    )
    add(
      "  entries %d to %d may therefore have other results than their clients got",
      uncertain.index,
      plan.reach
    )
  end

  for _, about in ipairs(plan.sources.folders) do
    last = math.max(last, about.last_index, about.committed)
    if about.damaged then
      add("  %s is damaged, so it may have had later entries", about.folder)
    end
  end
  if last > plan.reach then add("  lost: entries %d to %d", plan.reach + 1, last) end

  if plan.ahead then
    add(
      "  the rows of %s are of entry %d, so they are newer than the state",
      plan.ahead.name,
      plan.ahead.index
    )
  end

  for _, result in ipairs(tables) do
    describe_table(plan, result, add)
  end
  for _, text in ipairs(printer.sorted_keys(notes)) do
    add("note: %s", text)
  end
  return table.concat(lines, "\n")
end

-- Writes all lost keys and ranges as JSON lines. Returns a line of the report, or nil if there are
-- none.
local function write_lost(tables, path)
  local file <close>, count = backups.create(path), 0
  for _, result in ipairs(tables) do
    for _, key in ipairs(result.lost) do
      file:write(printer.json { table = result.name, key = key } .. "\n")
    end
    for _, range in ipairs(result.lost_ranges) do
      file:write(printer.json { table = result.name, range = range } .. "\n")
    end
    count = count + #result.lost + #result.lost_ranges
  end
  if count == 0 then return nil end
  file:keep()
  return "the keys of the lost rows are in " .. path
end

-- ---- the two results ----

local function write_backup(plan, replica, tables, path, scratch)
  local file <close>, draft = backups.create(path), scratch .. "/backup"
  writer.write(draft, replica, tonumber(plan.sources.cluster or "0", 16), scratch)
  for bytes in io.lines(draft, 1 << 20) do
    file:write(bytes)
  end
  file:keep()
  return {
    ("%s: a backup of index %d"):format(path, plan.index),
    write_lost(tables, path .. ".lost"),
  }
end

-- An earlier list of lost rows may be the only record of them. Even if this run loses nothing, that
-- list would seem to describe the new backup.
local function check_output(path)
  if path == "-" then flags.usage "--output needs the name of a file" end
  backups.check_is_new("output", path)
  if not program.path(path .. ".lost") then return end
  flags.usage(
    "%s.lost exists already, and --output writes the keys of lost rows there: choose another "
      .. "name, or remove it",
    path
  )
end

local function check_folder(path)
  local folder <close> = folders.open(path)
  local tables = view.tables(folder)
  for _, finding in ipairs(folder:check()) do
    if finding.other_release then fail("version", "%s: %s", path, finding.text) end
    if not view.TOLERATED[finding.part] then
      fail(
        "corrupt",
        "%s: no node can start on this folder: write a backup with --output",
        path
      )
    end
  end
  if tables and tables.damage then return end
  fail("conflict", "%s: its SQL tables are not damaged: start the node", path)
end

-- Returns the ids of the members whose folders were not given.
local function absent_members(sources)
  local given, absent = {}, {}
  for _, about in ipairs(sources.folders) do
    given[about.id or ""] = true
  end
  for _, server in ipairs(sources.folders[1].servers) do
    absent[#absent + 1] = not given[server.id] and server.id or nil
  end
  return absent
end

-- A member that keeps intact tables would serve rows that this node lacks, and nothing would report
-- that. So even --force does not pass a member that is known to have them.
local function check_running(sources)
  for _, server in ipairs(sources.folders[1].servers) do
    local status = server.address and probe(server.address, RESPONSE_S)
    if status and status.cluster == sources.cluster and status.tables == "ok" then
      fail(
        "conflict",
        "nothing was changed: %s is running, and has its SQL tables. Start this node, which then "
          .. "fetches a copy",
        status.id
      )
    end
  end
end

-- Renames the old files to tables.salvaged-N.*, and puts the new file in their place. Returns that
-- prefix.
local function install(path, scratch)
  local _ <close>, present, number = folders.open(path), {}, 1 -- No node starts meanwhile.
  for _, name in ipairs(program.folder(path)) do
    present[name] = true
    number = math.max(number, (tonumber(name:match "^tables%.salvaged%-(%d+)%.") or 0) + 1)
  end

  local prefix = ("%s/tables.salvaged-%d"):format(path, number)
  for _, ending in ipairs { ".damaged", ".damaged-wal", ".db", ".db-wal", ".db-shm" } do
    if present["tables" .. ending] then
      storages.written(
        prefix .. ending,
        os.rename(path .. "/tables" .. ending, prefix .. ending)
      )
    end
  end

  local own = path .. "/tables.db"
  storages.written(path, program.sync_parent(own))
  storages.written(own, os.rename(scratch .. "/tables.db", own))
  storages.written(path, program.sync_parent(own))
  return prefix
end

local function replace_tables(plan, tables, options, terminal, scratch)
  local path, absent = plan.sources.folders[1].folder, absent_members(plan.sources)
  if has_loss(plan, tables) and absent[1] and not options.force then
    fail(
      "conflict",
      "nothing was changed: %s may have the lost rows. Stop each, and give its folder, or a copy, "
        .. "with --from. To continue without them, move tables.* out of their "
        .. "folders and add --force",
      table.concat(absent, ", ")
    )
  end

  if has_loss(plan, tables) and absent[1] then
    check_running(plan.sources)
    terminal:print(
      (
        "warning: move tables.* out of the folders of %s before any node starts, or the nodes may "
        .. "have different rows. `moonclave repair doctor --rows` compares them"
      ):format(table.concat(absent, ", "))
    )
  end
  if has_loss(plan, tables) then
    terminal:confirm "the cluster continues with the saved rows"
  end

  local prefix = install(path, scratch)
  if has_loss(plan, tables) then
    os.remove(path .. "/last-hash") -- Without the lost rows, the replay may give another hash.
    terminal:print(
      "note: if a node stops because its replay gives a different state, start the nodes with "
        .. "--experimental --compare-states=0, and take a snapshot on each"
    )
  end

  return {
    ("%s has new SQL tables. Start this node and the others, which fetch a copy from it"):format(
      path
    ),
    ("the old files are kept as %s.* until the next purge"):format(prefix),
    "a purge may be pending: if you need these files, copy them before you start the node",
    write_lost(tables, prefix .. ".lost"),
  }
end

-- Returns a temporary folder on the file system of the result. An interrupted run may have left one
-- in the data folder, where it would keep deleted rows.
local function make_scratch(options)
  if options.output then return storages.temporary(options.output) end
  for _, name in ipairs(program.folder(options[1])) do
    if name:find "^tables%.salvaged%-%w+$" then storages.remove(options[1] .. "/" .. name) end
  end
  return storages.temporary(options[1] .. "/tables.salvaged")
end

-- Rules are only checked when a row is written, so nothing else would report the rows that a loss
-- has left in conflict with them.
local function note_broken_rules(plan, schema, tables)
  local is_damaged = {}
  for _, result in ipairs(tables) do
    is_damaged[result.name] = has_loss(plan, { result })
  end

  for _, result in ipairs(tables) do
    local name = result.name
    local may_be_old = result.outdated or result.unverified or plan.uncertain
    for _, column in ipairs(schema[name].columns) do
      local parent = column.references
      if parent and (is_damaged[parent] or may_be_old) then
        local names =
          { child = name, column = column.name, parent = parent, key = schema[parent].key[1] }
        plan.note((ORPHANS:gsub("%$(%l+)", names)))
      end
    end

    for column in pairs(plan.unfilled[name]) do
      plan.note((UNFILLED:gsub("%$(%l+)", { table = name, column = column })))
    end
    for _, index in ipairs(may_be_old and schema[name].named_indexes or {}) do
      if index.unique then plan.note(DUPLICATES:format(name, index.name)) end
    end
  end
end

local function build(plan, options, scratch)
  local replica, tables = rows.build(plan, scratch)
  local schema = channel.unpack(replica:schema())[1]
  for _, result in ipairs(options.outdated and tables or {}) do
    plan.outdated[result.name] = result.incomplete and schema[result.name] or nil
  end
  if next(plan.outdated) then return rows.build(plan, scratch) end
  return replica, tables
end

-- Returns the plan and the results of `build`, for the oldest state from the index `first` on whose
-- entries can get the rows that they read.
local function salvage(sources, notes, options, scratch, first)
  local plan, about = make_plan(sources, notes, first), sources.folders[1]
  if first > 0 and not options.output and plan.base.index > about.snapshot_index then
    fail(
      "conflict",
      "%s: the rows that its entry %d has read are lost: salvage the folder with the newest "
        .. "snapshot, or write a backup with --output",
      about.folder,
      first
    )
  end

  local index = options.output and plan.reach or index_in_folder(plan, about)
  plan.index = index
  local done, replica, tables = pcall(build, plan, options, scratch)
  if not done and replica.needs_base then
    return salvage(sources, notes, options, scratch, replica.needs_base)
  end
  if not done then error(replica, 0) end

  if index < plan.reach and has_loss(plan, tables) then
    plan.note(
      ("the node applies the entries after %d itself, without the lost rows"):format(index)
    )
  end
  note_broken_rules(plan, channel.unpack(replica:schema())[1], tables)
  return plan, replica, tables
end

return {
  summary = "save what is left when no node has intact data",
  usage = "DATA [--from DATA|BACKUP,...] [--output FILE] [flags]",
  help = [[
Use this command if the SQL tables are damaged on every node. It rebuilds the tables in DATA, the
data folder of a stopped node, from every row that it finds in intact pages, in the log, or in the
folders and backups given with --from. The state is unchanged, unless a command has to be replayed
without a lost row. Before changing anything, the command lists what is lost and asks for
confirmation. The old files are kept. Run it on one node only, because the other nodes then fetch a
copy.

Give the folders of all members, because each may have rows that the others have lost. If the logs
reach back to a backup, nothing is lost. The machine needs disk space for the new tables, and for
those in the backups. --outdated fills ranges of lost keys from an older backup, or from a damaged
file of unknown age, and can bring back deleted rows and old values there.

With --output, no folder is changed. Instead, the command writes a backup of the newest state that
it can rebuild from intact snapshots and log entries. This works even if the log is too damaged for
a node to start.

If the command cannot verify the saved rows, or cannot list all lost ones, it still writes its
result, but exits with code 1. Rows are "not verified", and may be outdated, if another program has
changed their file or the disk has lost a write. A lost write goes unnoticed in a file that also has
unreadable pages.

For an archive, make a backup first: `moonclave restore DIR --to latest --output FILE`.

  moonclave repair salvage data/n1 --from /mnt/n2,/mnt/n3,last-night.backup
  moonclave repair salvage data/n1 --output salvaged.backup
]],
  arguments = { "DATA" },
  needs = 1,
  flags = {
    { "from", "data folders of other stopped nodes, and backups", value = "PATH,..." },
    { "output", "write a new backup, and leave DATA as it is", value = "FILE" },
    {
      "outdated",
      "where rows are missing, also take those that may have changed since",
    },
    { "force", "even if rows are lost and the folders of some members were not given" },
    { "json", "print the result as JSON; needs --yes if rows are lost" },
    { "yes", "do not ask for confirmation" },
  },
  excludes = { output = "force" },
  run = function(options)
    local terminal, paths, notes = terminals.alone(options), { options[1] }, {}
    terminal.yes = options.yes
    if options.output then check_output(options.output) end

    for path in (options.from or ""):gmatch "[^,]+" do
      if files.is_archive(path) then
        flags.usage(
          "%s is an archive: give the FILE of `%s restore %s --to latest --output FILE`",
          path,
          arg[0],
          path
        )
      end
      paths[#paths + 1] = path
    end

    if not options.output then check_folder(options[1]) end
    local scratch <close> = make_scratch(options)
    local sources = sources_of.read(terminal, paths, scratch.path)
    if sources:reach(0) == 0 then
      fail(
        "corrupt",
        "%s has no intact state: give other folders, or a backup, with --from",
        options[1]
      )
    end

    local draft = scratch.path .. "/tables.db"
    program.protect_output(draft, draft .. "-wal", draft .. "-shm", scratch.path)
    local plan, replica, tables = salvage(sources, notes, options, scratch.path, 0)
    terminal:print(describe(plan, tables, notes))

    local lines = options.output
        and write_backup(plan, replica, tables, options.output, scratch.path)
      or replace_tables(plan, tables, options, terminal, scratch.path)
    return {
      index = plan.index,
      notes = printer.sorted_keys(notes),
      tables = tables,
      uncertain = plan.uncertain,
    },
      table.concat(lines, "\n"),
      is_uncertain(plan, tables) and 1 or 0
  end,
}
