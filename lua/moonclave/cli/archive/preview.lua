-- Says what a restore changes besides the data, and what the restored state does as soon as it
-- runs. The replicated time does not go back, so everything that has become due since the backup
-- happens at once. Work that was open in the backup is done again.
local access = require "moonclave.cli.check.access"
local fsm = require "moonclave.fsmcore"
local iso8601 = require "moonclave.base.iso8601"
local modules = require "moonclave.cli.stored.modules"
local narrowing = require "moonclave.cli.deploy.narrowing"
local offline = require "moonclave.cli.archive.offline"
local plural = require "moonclave.base.format".plural
local printer = require "moonclave.base.printer"
local resolve_rules = require "moonclave.worker.access".resolve
local system_root = require "moonclave.cli.stored.system_root"
local tree = require "moonclave.cli.stored.tree"

local M = {}

local JUMP_MS_MAX = 30 * 86400000 -- as in src/replica/clock.c
local GROUPS_SHOWN = 10

-- Returns the result of system_root.overdue as JSON objects, with paths as the keys of `expiries`.
local function find_overdue(...)
  local due, expiries = system_root.overdue(...), fsm.object {}
  for top, count in pairs(due.expiries) do
    expiries[printer.path { "state", top }] = count
  end
  return { timers = fsm.object(due.timers), expiries = expiries, rows = fsm.object(due.rows) }
end

-- Counts the calls of workflows, except those that have no attempts left. Such a call is held with
-- no failures, until an operator retries it (modules/workflows/calls.lua).
local function count_calls(machine, state, name)
  local total = 0
  for _, call in tree.entries(machine, state, name, "calls") do
    local function field(key) return (tree.get(machine, call, key)) end
    local is_held = field "timer" and field "timer" == field "hold_timer"
    if not (is_held and field "failures" == 0) then total = total + 1 end
  end
  return total
end

-- Returns a list of { module, kind, count } for the open work of the shipped modules that act on
-- the outside world.
local function find_open_work(machine, state)
  local list = fsm.array {}
  local function add(name, kind, count)
    if count > 0 then list[#list + 1] = { module = name, kind = kind, count = count } end
  end
  local function count(...) return tree.count(machine, state, ...) end
  for _, name in ipairs(modules.named(machine, "scheduler")) do
    add(name, "schedule", count(name, "schedules"))
  end
  for _, name in ipairs(modules.named(machine, "workflows")) do
    add(name, "call", count_calls(machine, state, name))
    add(name, "workflow", count(name, "runs", "running") + count(name, "runs", "compensating"))
  end
  for _, name in ipairs(modules.named(machine, "queue")) do
    add(name, "job", count(name, "calls"))
  end
  return list
end

-- Returns the names of the backup's modules for workflows whose calls the running app may have made
-- with other code. A new cluster that runs an unrelated app has made none.
local function changed_workflows(machine, running, is_same_cluster)
  local names, is_running = fsm.array {}, {}
  for _, module in ipairs((running.modules or {}).list or {}) do
    is_running[module.name] = true
  end
  for _, name in ipairs(modules.named(machine, "workflows")) do
    if is_same_cluster or is_running[name] then names[#names + 1] = name end
  end
  return names
end

-- Returns what a trial would report about an app that has no API, and nil for any other app.
local function default_api(machine, bundle)
  if fsm.files(bundle)["api.lua"] or machine:names().modules then return nil end
  return { rules = resolve_rules({}, machine:names()), has_tasks = false }
end

-- Looks at the backup in `reader` and `about` (../backups/), and at the cluster with this status
-- and this response to the method `app`. `api` is the report of ../../worker/load.lua from the
-- leader's trial of the backup's app, if there is one. `running` is nil or the result of
-- scripts.running_declarations (../deploy/). Returns a table with these fields:
--   access    the backup's access rules, or nil if they are not known. `opens`, `closes` and
--             `reveals` are the changes, as in ../check/access.lua
--   narrows   as in ../deploy/narrowing.lua
--   code      { before, after }, each with the app's hash and version, and `workflows`, from
--             changed_workflows; nil if the app is the same. A module without open workflows counts
--             too, because clients may repeat a start that the restore has undone
--   erased    true if the backup is of this cluster, and older than its last purge
--   overdue   the result of find_overdue
--   old       true if the backup is so old that overdue work makes the cluster hold its time
--   repeats   the result of find_open_work
--   importing true if an import was unfinished when the backup was made
--   revoked   the names of the tokens that the backup has revoked
--   tasks     true if the backup's app has tasks, or nil if that is not known
function M.make(reader, about, status, app, without_rows, api, running)
  local machine, revoked = offline.load_app(reader, about), fsm.array {}
  local sql_tables = not without_rows and (machine:sql() or {}).tables or {}
  local now_ms = math.max(status.wall_ms, status.time_ms, about.time_ms)
  local state, system, root = reader:roots()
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
  return {
    access = rules,
    reveals = rules and fsm.array(access.revealed(running, declared, rules)),
    narrows = fsm.array(narrowing.list(running, declared)),
    opens = rules and fsm.array(access.opened(access.running(app), rules)),
    closes = rules and fsm.array(access.closed(access.running(app), rules)),
    code = app and status.app.hash ~= about.app and {
      before = { hash = status.app.hash, version = app.version },
      after = { hash = about.app, version = machine:version() },
      workflows = changed_workflows(machine, running, status.cluster == about.cluster),
    } or nil,
    erased = status.cluster == about.cluster and status.purge_index > about.index,
    importing = system_root.is_importing(machine, root) or nil,
    old = now_ms > about.time_ms + JUMP_MS_MAX or nil,
    overdue = find_overdue(machine, root, sql_tables, now_ms),
    repeats = find_open_work(machine, state),
    revoked = revoked,
    tasks = api.has_tasks,
  }
end

-- Returns the result of find_overdue for the state in `reader` and `about`, at the time `now_ms`.
function M.overdue(reader, about, now_ms)
  local machine, _, _, root = offline.load_app(reader, about), reader:roots()
  return find_overdue(machine, root, (machine:sql() or {}).tables or {}, now_ms)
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

local CONSEQUENCES = {
  call = "of workflows will be made, even if made since",
  job = "will run, even if completed since",
  schedule = "will continue, and each that is overdue runs at once",
  workflow = "will continue from the backup, and repeat later steps",
}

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
    for _, name in ipairs(code.workflows) do
      note(
        "warning:  %s: the code changes, so calls of open or repeated workflows may get new "
          .. "idempotency keys, and another service may execute them twice",
        name
      )
    end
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
  M.describe_overdue(overdue, note)
  local is_overdue = next(overdue.timers) or next(overdue.expiries) or next(overdue.rows)
  if is_overdue and preview.old then
    note(
      "held:     the backup is over 30 days old, so ctx.time continues from its time, and the "
        .. "overdue work waits for `moonclave repair time --forward`"
    )
  end
  for _, work in ipairs(preview.repeats) do
    note(
      "repeats:  %s: %s %s",
      work.module,
      plural(work.count, work.kind),
      CONSEQUENCES[work.kind]
    )
  end
  if preview.tasks then note "repeats:  the app's tasks will act on the restored state" end
  if not preview.access then
    note "warning:  the leader has not reported the backup's access rules and tasks"
  end
  if is_overdue or preview.repeats[1] then
    note "note:     to recover only some records instead, see `moonclave help recover-data`"
  end
  return lines
end

return M
