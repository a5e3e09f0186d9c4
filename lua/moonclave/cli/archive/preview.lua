-- Says what a restore changes besides the data, and what the restored state does as soon as it
-- runs. The replicated time does not go back, so everything that has become due since the backup
-- happens at once. Work that was open in the backup is done again.
local access = require "moonclave.cli.check.bundle.access"
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local iso8601 = require "moonclave.base.iso8601"
local masks = require "moonclave.cli.deploy.report.mask"
local narrowing = require "moonclave.cli.deploy.report.narrowing"
local offline = require "moonclave.cli.archive.offline"
local own_timers = require "moonclave.cli.archive.own_timers"
local plural = require "moonclave.base.format".plural
local printer = require "moonclave.base.printer"
local resolve_rules = require "moonclave.worker.access".resolve
local reviews = require "moonclave.cli.deploy.trial.reviews"
local system_root = require "moonclave.cli.stored.system_root"
local tree = require "moonclave.cli.stored.tree"
local timeouts = require "moonclave.cli.archive.timeouts"
local work_modules = require "moonclave.worker.external"

local M = {}

local JUMP_MS_MAX = 30 * 86400000 -- as in src/replicated/replica/clock.c
local GROUPS_SHOWN = 10

-- Returns the result of system_root.overdue as JSON objects, with paths as the keys of `expiries`.
local function find_overdue(mask, ...)
  local due, expiries = system_root.overdue(...), fsm.object {}
  for _, top in ipairs(printer.sorted_keys(due.expiries)) do
    expiries[printer.path({ "state", mask:key(top) }, true)] = due.expiries[top]
  end
  return { timers = fsm.object(due.timers), expiries = expiries, rows = fsm.object(due.rows) }
end

-- Returns the problems that the backup's modules report for a restore. This moves the state from
-- `reader` into the machine. The rows are not at hand, so a review that reads one fails.
local function review_modules(machine, reader, about, mask)
  reader:give_state(machine, reader:system().last)
  machine:follow_rows(function() end, about.index)
  return fsm.array(reviews.run(machine, "restore", mask))
end

-- Returns what a trial would report about an app that has no API, and nil for any other app.
local function default_api(machine, bundle)
  if fsm.files(bundle)["api.lua"] or machine:names().modules then return nil end
  return { rules = resolve_rules({}, machine:names()), has_tasks = false }
end

-- Returns the names of the modules that hand out work to external workers, and the commands of the
-- overdue timers that may push a job to a queue of 1.2.0 or earlier, which has no query `list`.
local function find_workers(names, timers)
  local commands, workers = collections.set(names.commands), fsm.array(work_modules(names))
  local pushers, queries, has_queue = fsm.array {}, collections.set(names.queries), false
  for _, module in ipairs(workers) do
    has_queue = has_queue or commands[module .. ".push"] and not queries[module .. ".list"]
  end

  -- A queue's own timers only make its existing jobs ready.
  for _, command in ipairs(has_queue and printer.sorted_keys(timers) or {}) do
    if not commands[(command:match "^(.*)%." or "") .. ".push"] then
      table.insert(pushers, command)
    end
  end
  return workers, pushers
end

-- Looks at the backup in `reader` and `about` (../backups/), and at the cluster with this status
-- and this response to the method `app`. `api` is the report of ../../worker/load.lua from the
-- leader's trial of the backup's app, if there is one. `running` is nil or the result of
-- scripts.running_declarations (../deploy/). The reader no longer has the state afterwards.
-- Returns a table with these fields, behind `mask` (../deploy/report/mask.lua):
--   access    the backup's access rules, or nil if they are not known. `opens`, `closes` and
--             `reveals` are the changes, as in ../check/bundle/access.lua
--   narrows   as in ../deploy/report/narrowing.lua
--   code      { before, after }, each with the app's hash and version; nil if the app is the same
--   erased    true if the backup is of this cluster, and older than its last purge
--   overdue   the result of find_overdue
--   old       true if the backup is so old that overdue work makes the cluster hold its time
--   reviews   the result of review_modules
--   effects   what the app's own overdue timers will do (own_timers.lua); nil if it has none
--   timeouts  the pending sleeps and timeouts of workflows (timeouts.lua)
--   importing true if an import was unfinished when the backup was made
--   revoked   the names of the tokens that the backup has revoked
--   tasks     true if the backup's app has tasks or work for external workers; nil if not known
--   workers, new_keys   the results of find_workers
function M.make(reader, about, status, app, without_rows, api, running, mask)
  local machine, revoked = offline.load_app(reader, about), fsm.array {}
  local sql_tables = not without_rows and (machine:sql() or {}).tables or {}
  local now_ms = math.max(status.wall_ms, status.time_ms, about.time_ms)

  local _, system, root = reader:roots()
  for name in tree.entries(machine, system, "revoked") do
    table.insert(revoked, name)
  end

  api = api or default_api(machine, reader:system().bundle) or {}
  local rules = api.rules
  for _, by_name in pairs(rules or {}) do
    fsm.object(by_name) -- a JSON object even if it is empty
  end

  running = running or { routes = {} }
  local declared = { declare = machine:names().declare, route_types = api.route_types }
  local preview = {
    access = rules,
    reveals = rules and fsm.array(access.revealed(running, declared, rules)),
    narrows = fsm.array(narrowing.list(running, declared)),
    opens = rules and fsm.array(access.opened(access.running(app), rules)),
    closes = rules and fsm.array(access.closed(access.running(app), rules)),
    code = app and status.app.hash ~= about.app and {
      before = { hash = status.app.hash, version = app.version },
      after = { hash = about.app, version = machine:version() },
    } or nil,
    erased = status.cluster == about.cluster and status.purge_index > about.index,
    importing = system_root.is_importing(machine, root) or nil,
    old = now_ms > about.time_ms + JUMP_MS_MAX or nil,
    overdue = find_overdue(mask, machine, root, sql_tables, now_ms),
    revoked = revoked,
    tasks = api.has_tasks,
  }

  preview.workers, preview.new_keys = find_workers(machine:names(), preview.overdue.timers)

  -- The reviews take the state from the reader, and what follows them needs it in the machine.
  preview.reviews = review_modules(machine, reader, about, mask)
  preview.timeouts = timeouts.find(machine, now_ms)
  preview.effects = own_timers.try(machine, reader, about, now_ms, mask)
  return preview
end

-- Returns the result of find_overdue for the state in `reader` and `about`, at the time `now_ms`.
function M.overdue(reader, about, now_ms)
  local machine, _, _, root = offline.load_app(reader, about), reader:roots()
  return find_overdue(masks.OFF, machine, root, (machine:sql() or {}).tables or {}, now_ms)
end

-- Calls show(name, count) for the largest counts. Returns the sum of the others.
local function each_largest(counts, show)
  local names, rest = printer.sorted_keys(counts), 0
  table.sort(
    names,
    function(a, b) return counts[a] > counts[b] or counts[a] == counts[b] and a < b end
  )
  for i, name in ipairs(names) do
    if i <= GROUPS_SHOWN then
      show(name, counts[name])
    else
      rest = rest + counts[name]
    end
  end
  return rest
end

-- Calls note(format, ...) for each line that describes a result of find_overdue. The caller may
-- have added the `count` of the rows to each SQL table.
function M.describe_overdue(overdue, note)
  local rest = each_largest(
    overdue.timers,
    function(name, count)
      note("overdue:  %s of %s will run at once", plural(count, "timer"), name)
    end
  )
  if rest > 0 then note("overdue:  %s will run at once", plural(rest, "other timer")) end

  rest = each_largest(
    overdue.expiries,
    function(name, count)
      note("overdue:  %s in %s will expire at once", plural(count, "key"), name)
    end
  )
  if rest > 0 then note("overdue:  %s will expire at once", plural(rest, "other key")) end

  for _, name in ipairs(printer.sorted_keys(overdue.rows)) do
    local rows = overdue.rows[name]
    note(
      "overdue:  keep_ms will delete %s at once",
      rows.count and plural(rows.count, "row") .. " of " .. name
        or rows.all and "all rows of " .. name
        or ("the rows of %s written before %s (_index <= %d)"):format(
          name,
          iso8601.format(rows.written_before_ms),
          rows.index
        )
    )
  end
end

-- Returns the lines that describe the result of M.make.
function M.lines(preview)
  local lines, code, overdue = {}, preview.code, preview.overdue
  local function note(text, ...) lines[#lines + 1] = text:format(...) end

  if preview.importing then
    note "warning:  the backup was made during an import: its data may be incomplete, and locked"
  end
  if code then
    note(
      "code:     the backup's app (version %d, %s) replaces the running one (version %d, %s)",
      code.after.version,
      code.after.hash,
      code.before.version,
      code.before.hash
    )
  end

  local function note_names(line) note("%s", (line:gsub("%c", "?"))) end -- from the backup's author
  for _, label in ipairs(preview.access and { "opens", "closes" } or {}) do
    local reveals = label == "opens" and preview.reveals or nil
    for _, line in
      ipairs(access.change_lines(label .. ":", preview[label], preview.access, reveals))
    do
      note_names(line)
    end
  end
  for _, text in ipairs(narrowing.texts(preview.narrows)) do
    note_names("narrows:  " .. text)
  end

  if preview.revoked[1] then
    note(
      "tokens:   those of %s are revoked, as in the backup",
      table.concat(preview.revoked, ", ")
    )
  end
  if preview.erased then
    note "erased:   the backup is older than a purge, so erased data comes back: erase it again"
  end

  -- The caller says what becomes of the timeouts, which depends on the hold.
  local shown = collections.merge({}, overdue)
  shown.timers = collections.merge({}, overdue.timers)
  for _, one in ipairs(preview.timeouts) do
    shown.timers[one.command] = nil
  end
  M.describe_overdue(shown, note)
  for _, line in ipairs(own_timers.lines(preview.effects)) do
    note_names(line)
  end
  local is_overdue = next(overdue.timers) or next(overdue.expiries) or next(overdue.rows)
  if is_overdue and preview.old then
    note(
      "old:      the backup is over 30 days old, so ctx.time continues from its time. Run "
        .. "`moonclave repair time --forward` to let the overdue work run, and before any command"
    )
  end

  local has_warnings = false
  for _, problem in ipairs(preview.reviews) do
    local is_note = problem.severity == "note"
    note("%-9s %s", is_note and "note:" or "warning:", reviews.text(problem))
    has_warnings = has_warnings or not is_note
  end

  if preview.new_keys[1] then
    note_names(
      (
        "warning:  any job that the overdue timers of %s push gets a new idempotency key, so other "
        .. "services cannot tell that it is a duplicate. If you restore with --app and the current "
        .. "modules, the release lists those jobs"
      ):format(table.concat(preview.new_keys, ", "))
    )
  end
  if preview.workers[1] then
    local text = "workers:  a command of your own that takes work from %s is held only from "
      .. "level 7 on, if 1.2.0 or later deployed the backup's app. Otherwise stop its workers first"
    note_names(text:format(table.concat(preview.workers, ", ")))
  end
  if not preview.access then
    note "warning:  the leader has not reported the backup's access rules and tasks"
  end
  if is_overdue or has_warnings then
    note "note:     to recover only some records, see `moonclave help backups/recover-deleted-data`"
  end
  return lines
end

return M
