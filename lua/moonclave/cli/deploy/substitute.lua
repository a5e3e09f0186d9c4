-- Implements `moonclave restore --app`: makes a backup with the data of another backup, and with a
-- substitute for its app. The cluster then restores an ordinary backup of a level that it runs.
--
-- No command of the original app runs, because this release may be unable to run it. So the
-- substitute must fit the data as it is: it has the same version, SQL tables
-- and modules. It is then deployed over itself, in which newer modules convert their data.
local archive = require "moonclave.archive"
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local findings = require "moonclave.cli.deploy.findings"
local fsm = require "moonclave.fsmcore"
local inexact = require "moonclave.cli.deploy.cluster.inexact"
local is_retired = require "moonclave.sandbox.index_changes".is_retired
local lookups = require "moonclave.cli.rows.lookups"
local modules = require "moonclave.cli.stored.modules"
local plural = require "moonclave.base.format".plural
local program = require "moonclave.program"
local readers = require "moonclave.cli.backups.reader"
local replicas = require "moonclave.replica"
local reviews = require "moonclave.cli.deploy.trial.reviews"
local row_caches = require "moonclave.cli.rows.cache"
local rows = require "moonclave.cli.deploy.trial.rows"
local schema = require "moonclave.sandbox.schema"
local storages = require "moonclave.cli.storage"
local timers = require "moonclave.cli.deploy.calls.timers"
local tree = require "moonclave.cli.stored.tree"
local trials = require "moonclave.cli.deploy.trial"
local writer = require "moonclave.cli.backups.writer"

local M = {}

local CURE =
  "Give the app as it was when the backup was made, and deploy later changes afterwards"

local function add(list, text, ...) list[#list + 1] = text:format(...) end

-- ---- comparing the app with the data ----

local function load_app(job)
  local machine = fsm.new(job.about.settings, math.max(job.level, job.about.level))
  local code, text = machine:restore_begin(job.bundle)
  if code ~= "ok" then fail(code, "the app of --app does not load: %s", text) end
  return machine
end

local function check_version(job, version)
  if version == job.about.version then return end
  fail(
    "conflict",
    "the app of --app has version %d, but the backup's data has version %d, and fsm.migrate does "
      .. "not run in a restore. %s",
    version,
    job.about.version,
    CURE
  )
end

-- Returns the kinds of the backup's modules by name. They are unknown if its app no longer loads.
local function stored_kinds(job)
  local machine = fsm.new(job.about.settings, math.max(job.level, job.about.level))
  local loads = machine:restore_begin(job.reader:system().bundle) == "ok"
  return loads and modules.kinds(machine) or {}
end

-- Returns the versions of the backup's modules by name.
local function check_modules(terminal, job, machine)
  local declared, kinds, differences = modules.versions(machine), stored_kinds(job), {}
  local stored = {}
  for name, version in tree.entries(machine, (job.reader:roots()), "_modules") do
    stored[name] = version
    if not declared[name] then add(differences, "it lacks the module %s", name) end
  end

  for _, name in ipairs(collections.keys(declared)) do
    local from, to = stored[name], declared[name]
    if not from then
      add(differences, "it adds the module %s", name)
    elseif math.type(from) ~= "integer" or to < from then
      add(differences, "its module %s has version %d instead of %s", name, to, from)
    end
  end
  for _, one in ipairs(modules.changed_kinds(kinds, machine)) do
    add(differences, "its module %s has the kind %s instead of %s", one.name, one.to, one.from)
  end

  if differences[1] then
    local list = table.concat(differences, ", ")
    fail("conflict", "the app of --app has other modules than the backup: %s. %s", list, CURE)
  end

  local function is_unknown(name) return not kinds[name] end
  local unknown = collections.filter(collections.keys(modules.kinds(machine)), is_unknown)
  local text = "warning:  the backup does not tell the kinds of %s: make sure that each of these "
    .. "names is the same module as before"
  if unknown[1] then terminal:print(text:format(table.concat(unknown, ", "))) end
  return stored
end

-- Objects to the migrations of newer modules that have had an inexact rollback, and to new steps.
local function check_migrations(job, machine, of_modules)
  local declared = inexact.versions(machine)
  local stored = collections.merge(inexact.versions(machine), of_modules)
  return collections.append(
    inexact.objections(job.original.inexact, stored, declared),
    findings.in_source(job.original.bundle, job.bundle, stored, declared)
  )
end

local function decode_schema(bytes) return bytes ~= "" and channel.unpack(bytes)[1] or {} end

-- A reader treats a missing WAL as damage, and the writer deletes the WAL when it closes the file.
local function create_wal(folder) storages.create(folder .. "/tables.db-wal"):close() end

local function stored_schema(folder)
  create_wal(folder)
  local found, code, text = archive.select(folder, { sql = "SELECT schema FROM _moonclave" })
  if not found then fail(code, "the backup's SQL tables cannot be read: %s", text) end
  return decode_schema(found[1].schema)
end

local function reject_tables(differences)
  local list = table.concat(differences, ", ")
  fail("conflict", "the app of --app has other SQL tables than the backup: %s. %s", list, CURE)
end

-- Returns a copy of a schema without its retired indexes, which any deploy may drop.
local function without_retired(tables)
  local function is_kept(index) return not is_retired(index) end
  local copy = {}
  for name, declared in pairs(tables) do
    copy[name] = collections.merge({}, declared)
    copy[name].named_indexes = collections.filter(declared.named_indexes or {}, is_kept)
  end
  return copy
end

-- Rejects all that a deploy from the schema `old` to `new` would report.
local function check_tables(old, new)
  local found, differences = schema.compare(without_retired(old), without_retired(new)), {}
  for kind, verb in pairs {
    adds = "it adds ",
    changes = "it ",
    dormant = "it lacks ",
    drops = "it drops ",
    rejected = "",
    renames = "it renames ",
    revived = "it brings back ",
    shortens = "it deletes ",
  } do
    for _, text in ipairs(found[kind]) do
      add(differences, "%s%s", verb, text)
    end
  end
  table.sort(differences)
  if differences[1] then reject_tables(differences) end
end

-- The machine takes its own schema for that of the file, so even a difference that needs no change
-- of the rows is rejected.
local function check_declarations(old, new)
  check_tables(old, new)
  local all = collections.merge(collections.merge({}, old), new)
  for _, name in ipairs(collections.keys(all)) do
    if not collections.equal(old[name], new[name]) then
      local deletions = all[name].deletions
      local what = deletions and "the deletions of the feed " .. deletions.feed
      reject_tables { ("it declares %s differently"):format(what or "the table " .. name) }
    end
  end
end

-- ---- the new backup ----

-- Returns a replica with the backup's state and the substitute. Writes the SQL tables to a file.
local function load_data(terminal, job, tables_path)
  local reader <close>, pieces = readers.new(true), {}
  local tables <close> = storages.create(tables_path)
  local function write(bytes) storages.written(tables_path, tables:write(bytes)) end
  backups.each_piece(terminal, "converting", job.path, function(bytes)
    if not bytes then return reader:finish() end
    local data, code, text = reader:feed(bytes, write)
    pieces[#pieces + 1] = data ~= "" and data or nil
    return data, code, text
  end)
  storages.written(tables_path, tables:flush())
  local replica = replicas.new()
  replica:restore(reader:origin().meta, pieces, job.bundle, job.level)
  return replica, reader:origin().cluster
end

local function write_backup(terminal, job, path)
  local replica, cluster = load_data(terminal, job, job.folder .. "/tables.db")
  local old = job.about.tables and stored_schema(job.folder) or {}
  check_declarations(old, decode_schema(replica:schema()))
  local done, err = pcall(replica.redeploy, replica, job.folder, os.time() * 1000)
  if not done then
    local why = job.mask:rejection(err.message)
    fail(err.code, "the app of --app cannot take over the backup's data: %s", why)
  end
  check_tables(old, decode_schema(replica:schema()))
  writer.write(path, replica, cluster, job.folder)
end

-- ---- open work ----

local function check_timers(machine, last, cache, mask, objections)
  for _, one in ipairs(timers.unfit(machine)) do
    local text = "%s of %s cannot run, and would be listed by `moonclave failures` when due: %s"
    add(objections, text, plural(one.count, "pending timer"), one.name, mask:text(one.error))
  end
  local tried = timers.try(nil, machine, last, cache)
  for _, one in ipairs(tried.failing) do
    local text = "pending timers of %s fail, %d of the %d that were tried: %s"
    if not one.is_allowed then
      add(objections, text, one.name, one.failed, one.tried, mask:text(one.error))
    end
  end
  return tried
end

-- Checks the timers, and asks the modules for their reviews, on a copy of the new backup's state.
local function check_open_work(terminal, job, path, objections)
  local reader <close>, about = backups.read(terminal, path)
  local app, cache = reader:system(), row_caches.new(lookups.in_folder(job.folder))
  local machine = trials.restored(reader, about)
  cache.schema = rows.schema(machine)
  create_wal(job.folder)
  machine:follow_rows(cache.read, about.index)

  for _, problem in ipairs(reviews.run(machine, "deploy", job.mask)) do
    if problem.severity == "critical" then
      terminal:print("critical: " .. reviews.text(problem))
      table.insert(objections, reviews.summary(problem))
    else
      terminal:print("warning:  " .. reviews.text(problem))
    end
  end

  local last = {
    index = about.index + 1,
    term = about.term,
    fence_offset = app.fence_offset,
    time = about.time_ms,
    seed = app.last.seed,
  }
  local tried = check_timers(machine, last, cache, job.mask, objections)
  local text = "checked:  the arguments of %s, of which %d were also run on a copy"
  if tried.after > 0 then
    terminal:print(text:format(plural(tried.after, "timer"), tried.tried))
  end

  last.index = last.index + tried.after
  local deploy =
    { old = machine, new = machine, entry = last, about = about, bundle = job.bundle }
  deploy.running, deploy.config = job.original.bundle, job.original.config
  collections.append(objections, findings.in_substitute(deploy))
end

-- Writes the new backup into a temporary folder, and prints what it has checked. Raises an error if
-- the app in `bundle` does not fit the data. The new backup has at least the compatibility level
-- `level`. `backup` has the original's `path`, and the results `reader` and `about` of
-- backups.read. That reader is closed here. `mask` (mask.lua) hides the data in the findings.
--
-- Returns the new backup's path, and a list of the findings that should stop a restore unless the
-- operator forces it.
function M.make_backup(terminal, backup, bundle, level, folder, mask)
  local job = { bundle = bundle, level = level, folder = folder, mask = mask }
  collections.merge(job, backup)
  if job.about.tables and not job.reader:has_rows() then
    fail(
      "bad_request",
      "--app needs a backup with its SQL tables: restore this one with the release that has made "
        .. "it, and back up that cluster"
    )
  end

  local machine = load_app(job)
  check_version(job, machine:version())
  local stored = check_modules(terminal, job, machine)
  job.original = job.reader:system()
  mask:add(job.original.bundle)
  local objections = check_migrations(job, machine, stored)
  job.reader:close()

  local path = folder .. "/backup"
  program.protect_output(table.unpack(backups.temporary_paths(folder)))
  write_backup(terminal, job, path)
  collectgarbage()

  local text = "app:      %016x, version %d, takes the place of the backup's app %s"
  terminal:print(text:format(select(2, fsm.files(bundle)), machine:version(), job.about.app))
  check_open_work(terminal, job, path, objections)
  return path, objections
end

return M
