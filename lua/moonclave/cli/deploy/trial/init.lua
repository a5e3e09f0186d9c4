-- Tries the new version of an app on a copy of the cluster's state, in this process: with the same
-- code as on the nodes, and with the cluster's settings. Then it tries recent queries
-- (queries.lua), the last commands of the log (commands.lua), and the pending timers (timers.lua).
local backfills = require "moonclave.cli.deploy.trial.backfills"
local changes = require "moonclave.cli.stored.changes"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local commands = require "moonclave.cli.deploy.calls.commands"
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local fail = require "moonclave.base.errors".fail
local findings = require "moonclave.cli.deploy.findings"
local fsm = require "moonclave.fsmcore"
local invariants = require "moonclave.cli.deploy.trial.invariants"
local modules = require "moonclave.cli.stored.modules"
local queries = require "moonclave.cli.deploy.calls.queries"
local reviews = require "moonclave.cli.deploy.trial.reviews"
local round_trip = require "moonclave.cli.deploy.trial.round_trip"
local row_caches = require "moonclave.cli.rows.cache"
local rows = require "moonclave.cli.deploy.trial.rows"
local samples = require "moonclave.cli.deploy.calls.sample"
local schema = require "moonclave.sandbox.schema"
local system_root = require "moonclave.cli.stored.system_root"
local timers = require "moonclave.cli.deploy.calls.timers"
local writes = require "moonclave.cli.deploy.calls.writes"

local M = {}

local TRIED_ENTRIES_MAX = 1000000 -- more than the commands and timers that are tried
-- This is more than the ids and entries that clients use during a dry run. It is far from round
-- numbers, so that writes.lua does not take an amount for an id.
local CLIENT_IDS_MAX = 738291457
-- An operator's one-off repairs are not tried, because no client will send them again.
local REPAIRS = collections.set { "$exec", "$failures.dismiss", "$failures.retry" }
local WORSE_HEALTH = "after the timers and commands that were tried, only the new version has this "
  .. "problem in "

local function lines_of(text) return collections.matches(text, "[^\n]+") end

-- Returns true if a traceback has a position outside Moonclave's own files.
local function has_own_line(traceback)
  for _, frame in ipairs(lines_of(traceback)) do
    if frame:find "^.-:%d+%f[:\0]" and not frame:find "/moonclave/" then return true end
  end
  return false
end

-- ---- the state ----

-- Returns a machine that has loaded the cluster's app, and waits for its state.
local function begin_restore(app, about)
  local machine = fsm.new(about.settings, about.level)
  local code, text = machine:restore_begin(app.bundle, app.init)
  samples.check_outcome(code)
  if code ~= "ok" then
    fail(code, "the cluster's app does not load in this program: %s", text)
  end
  return machine
end

-- Returns a machine with the app and the state of a backup. This moves the state out of `reader`,
-- and closes the reader.
function M.restored(reader, about)
  local app = reader:system()
  local machine = begin_restore(app, about)
  reader:give_state(machine, app.last)
  reader:close()
  return machine
end

-- ---- commands ----

-- Converts an unsigned 64-bit number, which arrives as a float if it is large.
local function integer(number)
  return math.tointeger(number) or math.tointeger(number - 2.0 ^ 64)
end

-- Converts the response of the RPC method log/commands to a list of { name, entry, arguments, user,
-- caller }. It omits imports, and arguments that no Lua table can hold, which every app rejects.
function M.calls_of(log, last)
  local calls = {}
  for i, logged in ipairs(log) do
    local _, time, seed, _, command = table.unpack(logged)
    local entry = {
      index = last.index + i,
      term = last.term,
      fence_offset = last.fence_offset,
      time = time,
      seed = integer(seed),
    }

    local is_readable, values = pcall(channel.unpack, command)
    local call = samples.call(is_readable and values or {})
    call.entry = entry
    if call.name and not REPAIRS[call.name] then calls[#calls + 1] = call end
  end
  return calls
end

-- Moves the ids of the calls after `entry` ahead. Clients may have inserted rows under the next ids
-- and indexes since the state was copied.
function M.reserve_ids(entry, machine)
  entry.fence_offset = math.max(entry.fence_offset, system_root.last_id(machine))
    + CLIENT_IDS_MAX
end

-- ---- going back ----

-- Returns { possible, why }: whether `moonclave rollback` could undo the deploy. `new` is the
-- machine after the deploy and the tried commands, and then runs the old app.
local function try_rollback(new, app, last, mask)
  local entry = {
    index = last.index + TRIED_ENTRIES_MAX,
    term = last.term,
    fence_offset = last.fence_offset,
    time = last.time,
    keeps_data = true,
    is_rollback = true,
  }
  local code, text = new:upgrade(app.bundle, entry)
  if code == "ok" then return { possible = true } end
  if code == "script_error" then return { possible = false, why = mask:rejection(text) } end
  return { possible = false, why = "the dry run lacks the memory or the rows to try it" }
end

-- ---- the whole trial ----

local function run(reader, about, bundle, log, options, cache, copy)
  local app, trial, mask = reader:system(), { bytes_before = 0 }, options.mask
  mask:add(app.bundle)
  local old, new = fsm.new(about.settings, about.level), fsm.new(about.settings, about.level)
  local function copy_old()
    local machine = begin_restore(app, about)
    machine:restore_copy(app.last, old)
    machine:follow_rows(cache.read, about.index)
    return machine
  end

  -- If the old app does not load, the new app starts with its initial state.
  trial.had_app = not app.error
  if trial.had_app then
    old = M.restored(reader, about)
    trial.bytes_before = old:state_bytes()
    cache.schema = rows.schema(old)
    old:follow_rows(cache.read, about.index)
    new = copy_old()
    new:logged()
  end

  -- The real index, time and seed of the deploy's entry are not known yet.
  local now_ms, began = os.time() * 1000, channel.clock()
  local entry = {
    index = about.index + 1,
    term = about.term,
    fence_offset = app.fence_offset,
    time = math.max(now_ms, about.time_ms),
    seed = now_ms,
    shortens_retention = options.shorten_retention,
    keeps_data = options.keep_data or options.rollback,
    is_rollback = options.rollback,
    drops_dormant = options.drop_dormant,
    dropped_names = options.dropped_names,
  }

  local code, text
  local warned = fsm.warnings(function()
    if trial.had_app then
      code, text, trial.from, trial.to = new:upgrade(bundle, entry)
    else
      code, text = new:load(bundle, app.config, entry)
    end
  end)
  cache.warned = { new = { warned }, old = {} }
  trial.warned = cache.warned
  trial.took_ms = math.floor((channel.clock() - began - cache.seconds) * 1e6) / 1000
  trial.logged = {}
  for i, line in ipairs(lines_of(new:logged())) do
    trial.logged[i] = mask:text(line)
  end
  samples.check_outcome(code)

  if code ~= "ok" then
    -- A traceback helps only if it has a line of the app, and moonclave.fsm only calls the app.
    local frames = (new:traceback() or ""):gsub("\n[^\n]*/moonclave/fsm%.lua:[^\n]*", "")
    -- An app that does not even load has not seen any data.
    local loads = fsm.new(about.settings, about.level):restore_begin(bundle) == "ok"
    trial.rejected = loads and mask:rejection(text) or text
    trial.traceback = has_own_line(frames) and lines_of(frames) or nil
    return trial
  end

  trial.before, trial.after, trial.changes = old:names(), new:names(), changes.between(old, new)
  trial.sql = schema.compare(rows.schema(old), rows.schema(new))
  trial.unchecked, trial.builds = rows.unchecked(old, new), new:builds()
  trial.objections, trial.warnings = {}, dormant.warnings(rows.schema(old), rows.schema(new))
  local function add(objections, warnings, result)
    collections.append(trial.objections, objections)
    collections.append(trial.warnings, warnings)
    return result
  end

  local written = {}
  rows.note_writes(written, new, entry.index, rows.schema(old))
  trial.rows = rows.between(written, cache, old, new)
  trial.dormant = new:dormant()

  function trial.try_rollback()
    return trial.had_app and try_rollback(new, app, entry, mask) or nil
  end
  trial.machine, trial.old_machine = new, trial.had_app and old or nil
  trial.reviews = reviews.run(new, "deploy", mask)
  if trial.had_app then
    collections.append(trial.reviews, reviews.run(old, "remove", mask, modules.versions(new)))
  end
  trial.bytes_after = new:state_bytes()

  local deploy = {
    running = app.bundle,
    bundle = bundle,
    old = old,
    new = new,
    copy_old = copy_old,
    entry = entry,
    cache = cache,
    about = about,
    config = app.config,
    mask = mask,
    is_rollback = options.rollback,
    migrated = trial.changes.added + trial.changes.removed + trial.changes.changed,
  }
  local job = {
    old = old,
    new = new,
    cache = cache,
    mask = mask,
    rows = trial.rows,
    is_urgent = options.rollback,
  }
  local ask_again
  if trial.had_app then
    job.writes = log[1] and writes.begin(deploy, written)
    if options.samples then
      trial.queries, ask_again = queries.try(options.samples, job, entry)
    end

    local is_lower = round_trip.is_rollback(old, new)
    deploy.is_rollback = options.rollback or is_lower
    add(findings.in_deploy(deploy))
    if is_lower then
      trial.round_trip = round_trip.run(deploy)
    else
      trial.repeated = round_trip.repeated_migration(deploy)
    end
  end
  trial.fills = add(backfills.check(deploy))
  add(nil, timers.retryable(new))

  local migrated = new:kept_changes()
  M.reserve_ids(entry, new)

  -- The commands come first, because a timer that is due tomorrow may close what they work on.
  local calls, chosen = trial.had_app and M.calls_of(log, entry) or {}, timers.choose(old, new)
  local variants
  trial.commands, variants = commands.try(calls, job)
  if ask_again and calls[1] and not trial.commands.is_uneven then ask_again(variants) end
  local succeeded
  trial.timers, succeeded = timers.try(old, new, entry, cache, chosen)
  for _, one in ipairs(trial.timers.failing) do
    one.error = mask:text(one.error)
  end
  commands.note_tested(trial.commands, succeeded)
  if not trial.had_app then return trial end

  if not options.rollback then -- A rollback is urgent, and would not be stopped.
    local checked =
      invariants.check({ old = old, new = new, mask = mask, rows = copy }, migrated)
    trial.needs_copy = add(checked.objections, checked.warnings, checked.needs_copy)
  end
  for _, problem in ipairs(reviews.worse_health(old, new, entry.time, trial.reviews, mask)) do
    table.insert(trial.warnings, WORSE_HEALTH .. reviews.text(problem))
  end
  return trial
end

-- Tries `bundle` on the backup in `reader` and `about` (../../backups/), and then tries the
-- commands in `log`. `options` are those of `moonclave deploy`, whose `mask` is applied to the
-- texts in the result. `select` reads the cluster's rows (../../rows/lookups.lua). `copy` is nil,
-- or has those rows as of the backup's index (../../backups/rows.lua).
--
-- Returns { had_app, from, to, took_ms, logged, has_read_rows, warned }. `warned` has the sandbox's
-- warnings for each version, as in sample.lua. If the cluster would
-- reject the version, the result also has `rejected` and `traceback`. Otherwise it also has:
--   before, after              the names that each version serves
--   changes                    the differences between the states, as in ../../stored/changes.lua
--   bytes_before, bytes_after  the sizes of the states, as state_bytes_max counts them
--   commands                   the result of commands.try
--   queries                    the result of queries.try, if `options.samples` has queries.fetch's
--   timers                     the result of timers.try
--   objections, warnings       texts; in a rollback, these objections become warnings too
--   needs_copy                 true if the invariants can only be checked with `copy`
--   reviews                    the results of reviews.run, for the new and the removed modules
--   sql                        the result of schema.compare
--   unchecked                  the result of rows.unchecked
--   builds                     the indexes and references that would not be ready, by name
--   fills                      the result of backfills.try_fills
--   rows                       the differences between the rows, as in rows.lua
--   round_trip                 for a rollback, the result of round_trip.run
--   repeated                   otherwise, the result of round_trip.repeated_migration
--   dormant                    the result of machine:dormant
--   machine, old_machine       the machines of the new version and, with `had_app`, of the old one
--   try_rollback()             returns the result of try_rollback, and spoils that machine
function M.run(reader, about, bundle, log, options, select, copy)
  local cache = row_caches.new(select)
  local done, result = pcall(run, reader, about, bundle, log, options, cache, copy)
  local err = cache.failure
  if err and err.code then fail(err.code, "the dry run cannot read rows (%s)", err.message) end
  if not done then error(err or result, 0) end
  result.has_read_rows = cache.lookups > 0
  return result
end

return M
