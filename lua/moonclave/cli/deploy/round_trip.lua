-- Tests a rollback by deploying the running version again after it. Three machines are compared:
--   present  the running version
--   back     after the rollback
--   again    after the rollback and the next upgrade
-- A value is migrated twice if it is the same in `present` and `back`, but differs in `again`.
--
-- A migration may continue in timers, as a backfill does. So each machine first runs the timers of
-- every command for which one of the two deploys, or such a timer, has set a timer. That includes
-- `present`, whose own backfill may be unfinished. In that case the rollback may also convert
-- values that the backfill has not reached. Those differ in `again`, but not after a round trip
-- that begins when the backfill has finished.
local changes = require "moonclave.cli.stored.changes"
local channel = require "moonclave.channel"
local collections = require "moonclave.cli.base.collections"
local fail = require "moonclave.cli.base.errors".fail
local modules = require "moonclave.cli.stored.modules"
local rows = require "moonclave.cli.deploy.rows"
local system_root = require "moonclave.cli.stored.system_root"
local timers = require "moonclave.cli.deploy.timers"

local M = {}

local DELAY_MS_MAX = 3600 * 1000 -- A timer with a longer delay is not run.
local RUNS_MAX, RUNS_S = 10000, 60 -- for the timers after each deploy

-- A *trip* has the arguments of M.run, `written` (rows.lua), and these sets of commands:
--   followed   their timers are run
--   recurring  their timers never end, and are not run
--   skipped    a timer was set for them, and was not run
-- A *run* is { machine, entry }, where `entry` is the machine's newest entry.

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
  return { machine = trip.copy_old(), entry = entry }
end

local function check_outcome(code)
  if code == "internal" or code == "timeout" then
    fail(code, "the test of the rollback lacks memory or cannot read a row: use --skip-dry-run")
  end
end

-- ---- timers ----

-- Returns true if a timer that has just been set may be a part of the migration, and notes that.
local function follow(trip, run, timer)
  if trip.steady_modules[timer.command:match "^(.-)%."] then return false end
  local follows = not trip.recurring[timer.command]
    and timer.time <= run.entry.time + DELAY_MS_MAX
  trip[follows and "followed" or "skipped"][timer.command] = true
  return follows
end

-- Runs the timers of the followed commands, until there are none or a limit is reached. In the
-- latter case it sets trip.unfinished to the command that has run most often.
local function run_timers(trip, run)
  local machine, entry, tables = run.machine, run.entry, rows.schema(run.machine)
  local queue = timers.due(machine, trip.followed, entry.time + DELAY_MS_MAX)
  local rows_max, deadline = trip.cache.rows + rows.ROWS_MAX, channel.clock() + RUNS_S
  local runs, busiest = {}, nil
  for count, timer in ipairs(queue) do
    runs[timer.command] = (runs[timer.command] or 0) + 1
    if runs[timer.command] > (runs[busiest] or 0) then busiest = timer.command end
    trip.is_large = trip.cache.rows > rows_max or trip.cache.bytes > rows.BYTES_MAX
    if trip.is_large or count > RUNS_MAX or channel.clock() > deadline then
      trip.unfinished = busiest
      return
    end
    local last_id = system_root.last_id(machine)
    entry.index, entry.time = entry.index + 1, math.max(entry.time, timer.time)
    check_outcome(machine:try_timer(entry, timer.key))
    rows.note_writes(trip.written, machine, entry.index, tables)
    for _, later in ipairs(system_root.timers_since(machine, last_id, timer.id)) do
      if follow(trip, run, later) then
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
    follow(trip, run, timer)
  end
  if not trip.unfinished then run_timers(trip, run) end
end

local function rolled_back(trip)
  local run = begin_run(trip)
  local rejected = deploy(trip, run, trip.bundle)
  assert(not rejected, rejected) -- The trial has made the same deploy.
  return run
end

local function finished(trip)
  local run = begin_run(trip)
  run_timers(trip, run)
  return run
end

-- Returns the machine after a round trip from the end of the backfill, or nil if that is rejected.
local function later_trip(trip)
  local run = finished(trip)
  local rejected = deploy(trip, run, trip.bundle) or deploy(trip, run, trip.running)
  return not rejected and run.machine or nil
end

local function is_pending(trip, commands)
  return timers.due(trip.old, commands, trip.entry.time + DELAY_MS_MAX)[1] ~= nil
end

local function compare(trip, ...)
  return { state = changes.between(...), rows = rows.between(trip.written, trip.cache, ...) }
end

-- Returns { before, after } by command, for the timers that were not run, that the rollback has
-- kept, and that the migration has set once more.
local function doubled_timers(trip, present, again, back)
  local doubled = {}
  if not next(trip.skipped) then return doubled end
  local before, after, kept =
    timers.pending(present), timers.pending(again), timers.pending(back)
  local dormant = (back:dormant() or {}).timers or {}
  for command, count in pairs(before) do
    kept[command] = (kept[command] or 0) + (dormant[command] or 0)
    if trip.skipped[command] and kept[command] == count and (after[command] or 0) > count then
      doubled[command] = { before = count, after = after[command] }
    end
  end
  return doubled
end

-- Makes the round trip. A further copy of the state is made only if timers must run on it.
local function attempt(trip)
  trip.written, trip.followed, trip.skipped, trip.unfinished = {}, {}, {}, nil
  local again, present = rolled_back(trip), trip.old
  local back = next(trip.followed) and rolled_back(trip).machine or trip.new
  local rejected = deploy(trip, again, trip.running)
  if rejected then return { rejected = rejected } end
  local is_early = not trip.unfinished and is_pending(trip, trip.followed)
  if is_early then present = finished(trip).machine end
  if trip.unfinished then return nil end
  local differs = compare(trip, present, again.machine)
  local is_same = not differs.state.first[1] and not differs.rows[1]
  local later = is_early and not is_same and later_trip(trip)
  if trip.unfinished then return nil end
  return {
    differs = differs,
    early = later and compare(trip, present, again.machine, later) or nil,
    twice = is_same and differs or compare(trip, present, again.machine, back),
    doubled = doubled_timers(trip, present, again.machine, back),
    skipped = trip.skipped,
  }
end

-- Tests the rollback from the bundle `running` to `bundle`. `trip` has those two, and:
--   old, new    the machines before and after the rollback, which stay unchanged
--   copy_old()  returns a copy of `old`
--   entry       the entry of the rollback
--   cache       the source of the machines' rows (../rows/cache.lua)
-- Returns a table with some of these fields:
--   rejected    why the running version could not be deployed again
--   unchecked   the limit that has ended the test, as a text
--   differs     { state, rows }: what the round trip changes (../stored/changes.lua, rows.lua)
--   twice       the part of `differs` that is migrated twice
--   early       the part of `differs` that the rollback would spare after the running backfill
--   doubled     the result of doubled_timers
--   skipped     the set of the commands whose timers were not run
function M.run(trip)
  trip.recurring, trip.steady_modules = {}, {}
  local before = modules.versions(trip.old)
  for name, version in pairs(modules.versions(trip.new)) do
    trip.steady_modules[name] = version == before[name]
  end
  local found = attempt(trip)
  -- Timers that end neither here nor in the cluster are a recurring job.
  while not found and not trip.is_large and is_pending(trip, { [trip.unfinished] = true }) do
    trip.recurring[trip.unfinished] = true
    found = attempt(trip)
  end
  local too_many = ("more than %d rows or %d MiB"):format(rows.ROWS_MAX, rows.BYTES_MAX >> 20)
  if not found then
    local limit = trip.is_large and "read " .. too_many
      or ("do not end within %d runs or %d s"):format(RUNS_MAX, RUNS_S)
    return { unchecked = ("the timers of %s %s"):format(trip.unfinished, limit) }
  end
  for _, one in ipairs(found.differs and found.differs.rows or {}) do
    if one.incomplete then
      found.unchecked = ("they write %s of %s"):format(too_many, one.table)
    end
  end
  return found
end

return M
