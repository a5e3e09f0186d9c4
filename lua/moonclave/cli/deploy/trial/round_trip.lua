-- Tests a migration and its rollback function on copies of the state. The on_deploy functions do
-- not run here, because they write in every deploy, and are not meant to be undone.
--
-- The *round trip* rolls back, deploys the running version again, and compares the result with the
-- present data. A migration or a rollback may continue in timers, as a backfill does. So each
-- machine first runs the timers of every command for which one of the deploys, or such a timer, has
-- set a timer. That includes the copy of the present data.
--
-- A correct rollback also fails that comparison if clients have written values that the older
-- version cannot hold. So a rollback is *inexact* only if a second round trip changes the data once
-- more, both in its newer and in its older form. One form would not be enough: a migration may
-- assign new ids in each run, and may overwrite dormant columns that the older version ignores.
--
-- If such timers are pending in the cluster, the migration may be unfinished. The rollback now is
-- then compared with a rollback after those timers. A value is *damaged* if the rollback now
-- changes it, although the later one returns it to its present value: it was still in the old form,
-- and has been converted anyway.
local changes = require "moonclave.cli.stored.changes"
local channel = require "moonclave.channel"
local check_outcome = require "moonclave.cli.deploy.calls.sample".check_outcome
local collections = require "moonclave.base.collections"
local modules = require "moonclave.cli.stored.modules"
local rows = require "moonclave.cli.deploy.trial.rows"
local system_root = require "moonclave.cli.stored.system_root"
local timers = require "moonclave.cli.deploy.calls.timers"

local M = {}

local DELAY_MS_MAX = 3600 * 1000 -- A timer with a longer delay is not run.
local RUNS_MAX, RUNS_S = 10000, 60 -- for the timers after each deploy

-- A *trip* has the arguments of M.run, `written` (rows.lua), and these fields:
--   followed    the set of the commands whose timers are run
--   skipped     the set of the commands for which a timer was set, and was not run
--   recurring   the set of the commands whose timers never end, and are not run
--   unfinished  the command whose timers have reached a limit, if any
-- A *run* is { machine, entry }, where `entry` is the machine's newest entry. `is_cut` says that
-- the timers of its latest step have reached a limit.

-- Returns true if the app of `new`, or one of its modules, has a lower version than in `old`.
function M.is_rollback(old, new)
  local before = modules.versions(old)
  for name, version in pairs(modules.versions(new)) do
    if version < (before[name] or version) then return true end
  end
  return new:version() < old:version()
end

local function begin_run(trip)
  local entry = collections.merge({}, trip.entry)
  -- The next upgrade may need this flag, although the rollback does not.
  entry.index, entry.shortens_retention = entry.index - 1, true
  entry.skips_on_deploy = true
  return { machine = trip.copy_old(), entry = entry }
end

-- ---- timers ----

-- Returns true if a timer should be run as a part of the migration after `entry`, and notes that.
local function follow(trip, entry, timer)
  if trip.steady_modules[timer.command:match "^(.-)%."] then return false end
  local follows = not trip.recurring[timer.command] and timer.time <= entry.time + DELAY_MS_MAX
  trip[follows and "followed" or "skipped"][timer.command] = true
  return follows
end

-- Runs the timers of the followed commands, until there are none or a limit is reached. In the
-- latter case it sets trip.unfinished to the command that has run most often.
local function run_timers(trip, run)
  local machine, entry, tables = run.machine, run.entry, rows.schema(run.machine)
  local queue = timers.due(machine, trip.followed, entry.time + DELAY_MS_MAX)
  run.is_cut = false
  local rows_max, deadline = trip.cache.rows + rows.ROWS_MAX, channel.clock() + RUNS_S
  local runs, busiest = {}, nil

  for count, timer in ipairs(queue) do
    runs[timer.command] = (runs[timer.command] or 0) + 1
    if runs[timer.command] > (runs[busiest] or 0) then busiest = timer.command end
    trip.is_large = trip.cache.rows > rows_max or trip.cache.bytes > rows.BYTES_MAX
    if trip.is_large or count > RUNS_MAX or channel.clock() > deadline then
      trip.unfinished, run.is_cut = busiest, true
      return
    end

    local last_id = system_root.last_id(machine)
    entry.index, entry.time = entry.index + 1, math.max(entry.time, timer.time)
    check_outcome(machine:try_timer(entry, timer.key))
    rows.note_writes(trip.written, machine, entry.index, tables)

    for _, later in ipairs(system_root.timers_since(machine, last_id, timer.id)) do
      if follow(trip, entry, later) then
        local at = #queue
        while at > count and queue[at].key > later.key do
          at = at - 1
        end
        table.insert(queue, at + 1, later)
      end
    end
  end
end

-- ---- the machines ----

-- Deploys a bundle and runs its timers. Returns the reason if the bundle is rejected.
local function deploy(trip, run, bundle)
  local machine, entry = run.machine, run.entry
  local tables, last_id = rows.schema(machine), system_root.last_id(machine)
  entry.index = entry.index + 1
  local code, text = machine:upgrade(bundle, entry)
  -- This flag comes second, because it hides the data of a removed module from `migrate`.
  if code == "script_error" and not entry.keeps_data then
    local keeping = collections.merge({}, entry)
    keeping.keeps_data = true
    code, text = machine:upgrade(bundle, keeping)
  end
  check_outcome(code)
  if code ~= "ok" then return text end
  rows.note_writes(trip.written, machine, entry.index, tables)
  for _, timer in ipairs(system_root.timers_since(machine, last_id)) do
    follow(trip, entry, timer)
  end
  run_timers(trip, run)
end

local function is_pending(trip, commands)
  return timers.due(trip.old, commands, trip.entry.time + DELAY_MS_MAX)[1] ~= nil
end

-- Makes `count` deploys in turn of the older and the running version, by default in a new run.
-- Returns the machine, or nil and the reason for a rejection.
local function alternate(trip, count, run)
  run = run or begin_run(trip)
  for step = 1, count do
    local is_back = step % 2 == 1
    run.entry.is_rollback = is_back and trip.entry.is_rollback
    local rejected = deploy(trip, run, is_back and trip.bundle or trip.running)
    if rejected then return nil, rejected end
  end
  return run.machine
end

-- Returns a run in which the cluster's pending timers of the followed commands have run.
local function finished(trip)
  local run = begin_run(trip)
  run_timers(trip, run)
  return run
end

-- ---- comparisons ----

-- Returns { state, rows } (../../stored/changes.lua, rows.lua), or nil if the machines do not
-- differ.
local function compare(trip, ...)
  local state, tables = changes.between(...), rows.between(trip.written, trip.cache, ...)
  return (state.first[1] or tables[1]) and { state = state, rows = tables } or nil
end

-- A result of `compare` lacks an example if it only lists tables that were too large to compare.
local function has_example(differences)
  if not differences then return false end
  for _, one in ipairs { differences.state, table.unpack(differences.rows) } do
    if one.first[1] then return true end
  end
  return false
end

local function loses_values(differences)
  for _, one in ipairs { differences.state, table.unpack(differences.rows) } do
    if one.changed + one.removed > 0 then return true end
  end
  return false
end

-- Returns { before, after } by command, for the timers that were not run and have become more.
local function added_timers(trip, present, again)
  if not next(trip.skipped) then return nil end
  local before, after, added = timers.pending(present), timers.pending(again), {}
  for command in pairs(trip.skipped) do
    if before[command] and (after[command] or 0) > before[command] then
      added[command] = { before = before[command], after = after[command] }
    end
  end
  return next(added) and added
end

-- Returns true if a round trip has changed data or added timers. A machine is nil if one of its
-- deploys was rejected, which also counts as a change.
local function has_changed(trip, before, after)
  if not (before and after) or added_timers(trip, before, after) then return true end
  return has_example(compare(trip, before, after))
end

-- Returns the commands of the cluster's pending timers that may belong to a migration: a deploy has
-- set timers for them, or the older version cannot run them. The latter are noted like the former.
local function suspects(trip)
  local is_unfit = {}
  for _, unfit in ipairs(timers.unfit(trip.new)) do
    is_unfit[unfit.name] = true
  end
  for _, timer in ipairs(timers.due(trip.old, is_unfit, math.huge)) do
    follow(trip, trip.entry, timer)
  end
  local list = {}
  for _, command in ipairs(collections.keys((timers.pending(trip.old)))) do
    list[#list + 1] = (trip.followed[command] or trip.skipped[command]) and command or nil
  end
  return list
end

-- If the migration may be unfinished, compares the rollback now with one after the pending timers.
-- Sets found.damaged or found.suspects, unless both rollbacks agree or change no data.
local function check_unfinished(trip, found)
  local commands = suspects(trip)
  if not commands[1] then return end
  local now = begin_run(trip)
  if deploy(trip, now, trip.bundle) or not compare(trip, trip.old, now.machine) then return end
  -- Damage shows even if these timers have only converted a part of the remaining data.
  local later = finished(trip)
  local is_exact = not (deploy(trip, later, trip.bundle) or now.is_cut or later.is_cut)
  local damaged = is_exact and compare(trip, trip.old, now.machine, later.machine)
  if damaged and loses_values(damaged) then
    found.damaged = damaged
  elseif trip.unfinished or next(trip.skipped) or compare(trip, now.machine, later.machine) then
    found.suspects = commands
  end
end

local function test_rollback(trip)
  local again, rejected = alternate(trip, 2)
  local found = { skipped = trip.skipped, rejected = rejected }
  if again and not trip.unfinished then
    local present = is_pending(trip, trip.followed) and finished(trip).machine or trip.old
    found.differs = not trip.unfinished and compare(trip, present, again) or nil
    found.added_timers = added_timers(trip, present, again)
    found.is_inexact = (has_example(found.differs) or found.added_timers)
      and has_changed(trip, again, alternate(trip, 4))
      and has_changed(trip, alternate(trip, 1, finished(trip)), alternate(trip, 3))
  end
  check_unfinished(trip, found)
  if found.damaged then found.is_inexact = true end
  return found
end

local function test_migration(trip)
  local run = begin_run(trip)
  local rejected = deploy(trip, run, trip.bundle)
  return { differs = not rejected and compare(trip, trip.old, run.machine) or nil }
end

-- ---- the tests ----

local function attempt(trip, test)
  trip.written, trip.followed, trip.skipped, trip.unfinished = {}, {}, {}, nil
  return test(trip)
end

-- Returns the result of test(trip), with `unchecked` if the test has reached a limit.
local function run_test(trip, test)
  trip.recurring, trip.steady_modules = {}, {}
  local before = modules.versions(trip.old)
  for name, version in pairs(modules.versions(trip.new)) do
    trip.steady_modules[name] = version == before[name]
  end

  local found = attempt(trip, test)
  -- Timers that end neither here nor in the cluster are a recurring job.
  while trip.unfinished and not (trip.is_large or found.damaged) do
    if not is_pending(trip, { [trip.unfinished] = true }) then break end
    trip.recurring[trip.unfinished] = true
    found = attempt(trip, test)
  end

  local too_many = ("more than %d rows or %d MiB"):format(rows.ROWS_MAX, rows.BYTES_MAX >> 20)
  if trip.unfinished then
    local limit = trip.is_large and "read " .. too_many
      or ("do not end within %d runs or %d s"):format(RUNS_MAX, RUNS_S)
    found.unchecked = ("the timers of %s %s"):format(trip.unfinished, limit)
  end
  for _, one in ipairs(found.differs and found.differs.rows or {}) do
    if one.incomplete then
      found.unchecked = ("the conversions write %s of %s"):format(too_many, one.table)
    end
  end
  return found
end

-- Tests the rollback from the bundle `running` to `bundle`. `trip` has those two, and:
--   old, new    the machines before and after the rollback, which stay unchanged
--   copy_old()  returns a copy of `old`
--   entry       the entry of the rollback
--   cache       the source of the machines' rows (../../rows/cache.lua)
-- Returns a table with some of these fields:
--   rejected      why the running version could not be deployed again
--   unchecked     the limit that has ended the test, as a text
--   differs       { state, rows }: what the round trip changes (../../stored/changes.lua, rows.lua)
--   added_timers  { before, after } by command: the timers that the round trip would multiply
--   damaged       { state, rows }: how the rollback changes the values that it damages
--   is_inexact    true if the rollback is inexact as described above, or damages values
--   suspects      the commands of pending timers that may be an unfinished migration, if the
--                 rollback changes data, and damage was neither shown nor ruled out
--   skipped       the set of the commands whose timers were not run
function M.run(trip) return run_test(trip, test_rollback) end

-- Returns nil unless the deploy of `bundle` repeats a migration that was rolled back. Otherwise it
-- returns { version, differs, unchecked }: the highest version that is repeated, and what the
-- migration and its timers change. `trip` and the fields are as in M.run.
function M.repeated_migration(trip)
  local version = math.min(system_root.undone_version(trip.old), trip.new:version())
  if version <= trip.old:version() then return nil end
  return collections.merge({ version = version }, run_test(trip, test_migration))
end

return M
