-- Reports what a deploy would change, or has changed: as a table for --json, and as text.
--
-- `found` holds the results of the deploy's checks: `report` (the table), `bundle`, and `contents`
-- (its files). After a trial it also has `app` (reader:system() of the backup), `about` (the
-- description of the backup) and `trial` (the result of ../trial/init.lua). `shortage` is the
-- result of space.check. `is_from_cluster` says that the cluster has kept the bundle, and
-- `is_rollback` that it is the previous one. `is_pinned` says that the app has its own copy of the
-- shipped modules. `changed_kinds` is as in ../../stored/modules.lua, and `stopping` as in
-- ../findings/init.lua. `repeats_inexact` has the objections of inexact.lua, and `inexact` is its
-- next record, if that differs from the cluster's. `mask` (mask.lua) hides the cluster's data.
local access = require "moonclave.cli.check.bundle.access"
local replies = require "moonclave.cli.deploy.calls.replies"
local collections = require "moonclave.base.collections"
local differences = require "moonclave.cli.differences"
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local files = require "moonclave.cli.deploy.report.files"
local format = require "moonclave.base.format"
local fsm = require "moonclave.fsmcore"
local is_review = require "moonclave.cli.stored.modules".is_review
local masks = require "moonclave.cli.deploy.report.mask"
local modules = require "moonclave.cli.deploy.cluster.modules"
local narrowing = require "moonclave.cli.deploy.report.narrowing"
local printer = require "moonclave.base.printer"
local queries = require "moonclave.cli.deploy.calls.queries"
local reviews = require "moonclave.cli.deploy.trial.reviews"

local cut = differences.cut

local M = {}

local LONG_MS = 100 -- from this duration on, the report warns that requests will wait
local REQUESTS_WAIT = ": commands and queries wait while each node does this"
local NOT_MEASURED = "busy or slower nodes can take several times as long"
local RECORDS_INEXACT = "the cluster will record that this rollback is inexact: running the "
  .. "migration again will need --force, after you have repaired the data with `moonclave exec`"
local OF_ROUND_TRIP = {
  differs = "the rollback does not undo the migration exactly: upgrading again would change %s",
  suspects = "the migration may be unfinished, because timers of %s are pending, and the rollback "
    .. "changes data: make sure that it converts only the data that those timers have reached",
  rejected = "the running version could not be deployed again: %s",
  unchecked = "the dry run cannot check that the rollback undoes the migration, because %s",
  skipped = "the test of the rollback leaves out the distant or endless timers of %s",
}
local MODULE_NAMES_MAX = 5 -- more untested commands or queries of one module are only counted
local SIZE_GROWS = {
  "the size also counts the cluster's own records, such as those of timers,",
  "dormant data and rollbacks",
}
local UNIQUE_UNCHECKED = "the unique index %s works at once, except for a `get` of a value with "
  .. "duplicates: the existing rows will be checked after the deploy"
local UNTIL_CORRECTED = ", first %s: `moonclave health` lists them until you correct them"
local HAS_DUPLICATES = "the unique index %s has duplicates" .. UNTIL_CORRECTED
local HAS_ORPHANS = "the reference %s has rows without a parent" .. UNTIL_CORRECTED

local function add(lines, text, ...) lines[#lines + 1] = text:format(...) end

-- ---- the table ----

local function missing(of, without)
  local there = collections.set(without)
  return collections.filter(of, function(name) return not (there[name] or is_review(name)) end)
end

local function count_of(changes) return changes.added + changes.removed + changes.changed end

-- Summarizes the differences in { state, rows }, with an example for the state and for each table.
-- `timers` has { before, after } by command. Both may be nil. Returns nil if nothing differs.
local function summary(mask, compared, timers)
  local texts = {}
  for _, changes in ipairs(compared and { compared.state, table.unpack(compared.rows) } or {}) do
    local first = differences.texts(mask:differences { changes.first[1] })[1]
    texts[#texts + 1] = first
      and ("%s%s, first %s %s -> %s"):format(
        changes.incomplete and "at least " or "",
        format.plural(count_of(changes), changes.table and "row" or "item"),
        cut(first.path),
        cut(first.before or "nil"),
        cut(first.after or "nil")
      )
  end

  for _, name in ipairs(printer.sorted_keys(timers or {})) do
    add(texts, "timers of %s, %d -> %d", name, timers[name].before, timers[name].after)
  end
  return texts[1] and table.concat(texts, "; ")
end

-- Adds a warning, unless the first of its values is nil.
local function warn(report, text, value, ...)
  if value then table.insert(report.warnings, text:format(value, ...)) end
end

local function add_round_trip(report, trip, mask)
  report.rollback_damages = summary(mask, trip.damaged)
  report.round_trip_changes = summary(mask, trip.differs, trip.added_timers)
  local function note(kind, value) warn(report, OF_ROUND_TRIP[kind], value) end
  note("differs", report.round_trip_changes)
  if trip.is_inexact then table.insert(report.warnings, RECORDS_INEXACT) end
  note("suspects", trip.suspects and table.concat(trip.suspects, ", "))
  note("rejected", mask:rejection(trip.rejected))
  note("unchecked", trip.unchecked)
  for _, command in ipairs(printer.sorted_keys(trip.skipped)) do
    note("skipped", command)
  end
end

local function add_repeated_migration(report, repeated, mask)
  local changes = summary(mask, repeated.differs)
  local text = "the migration to version %d has run before, and was rolled back. %s%s"
  report.repeats_migration = { version = repeated.version, changes = changes }
  warn(
    report,
    text,
    repeated.version,
    changes and "Check that it does not convert data twice: it changes " .. changes
      or "It changes no values in the dry run",
    repeated.unchecked and ". There may be more, because " .. repeated.unchecked or ""
  )
end

local function add_reviews(report, trial)
  for _, problem in ipairs(trial.reviews) do
    if problem.severity == "critical" then
      collections.add_to(report, "critical", problem)
    else
      table.insert(report.warnings, reviews.text(problem))
    end
  end
end

-- Returns the release of tzdata in an app's files (../../../node/tzdata.lua), or nil.
local function tzdata_of(contents)
  local source = contents["lua_modules/share/lua/5.4/moonclave/timezones/data.lua"]
  return source and source:match '^return {version="(.-)"'
end

-- The rules of time zones come from the machine that deploys, so they can change unintentionally.
local function compare_tzdata(report, from, to)
  if not from or not to or from == to then return end
  report.tzdata = { from = from, to = to }
  if to > from then return end
  local text =
    "this machine's tzdata %s is older than the cluster's %s: update the package tzdata"
  warn(report, text, to, from)
end

-- Fills the table after the trial.
function M.complete(found)
  local report, trial, mask = found.report, found.trial, found.mask
  local running = fsm.files(found.app.bundle)
  report.files, report.logged = files.compare(running, found.contents), trial.logged
  report.modules = modules.replaced(running, found.contents)
  compare_tzdata(report, tzdata_of(running), tzdata_of(found.contents))
  report.rejected, report.traceback = trial.rejected, trial.traceback
  if trial.had_app then report.version = { from = trial.from, to = trial.to } end
  if trial.rejected then return end

  for _, kind in ipairs { "commands", "queries" } do
    report[kind] = {
      added = missing(trial.after[kind], trial.before[kind]),
      removed = missing(trial.before[kind], trial.after[kind]),
    }
  end

  for _, name in ipairs(trial.unchecked or {}) do
    local text =
      "the SELECT `%s` no longer has a check: all callers that its access allows can run it"
    warn(report, text, name)
  end

  for _, name in ipairs(printer.sorted_keys(trial.builds or {})) do
    local is_usable = trial.builds[name].stage ~= "building"
    local text = name:find "%(" and "the reference %s will be checked after the deploy"
      or is_usable and UNIQUE_UNCHECKED
      or name:find "%._" and "until the index %s is built, deleting a parent is rejected"
      or "the index %s will not be ready at once, because its table is large: commands and "
        .. "queries that read it can fail until then, and were not tried here"
    if trial.builds[name].stage == "failed" then
      text = name:find "%(" and HAS_ORPHANS or HAS_DUPLICATES
    end
    warn(report, text, name, mask:text(trial.builds[name].offenders))
  end

  collections.append(report.warnings, trial.warnings)
  local sql = trial.sql
  report.revived = sql.revived[1] and sql.revived
  for _, text in ipairs(sql.revived) do
    table.insert(sql.adds, text .. ", with its dormant data")
  end
  report.dormant = trial.dormant and dormant.list(trial.dormant)
  collections.append(sql.drops, sql.shortens)
  if sql.adds[1] or sql.renames[1] or sql.changes[1] or sql.drops[1] then
    report.sql =
      { added = sql.adds, renamed = sql.renames, changed = sql.changes, removed = sql.drops }
  end

  local changes = trial.changes
  report.state = {
    added = changes.added,
    removed = changes.removed,
    changed = changes.changed,
    index = found.about.index,
    bytes_before = trial.bytes_before,
    bytes_after = trial.bytes_after,
    first = differences.for_report(changes, mask),
    more = changes.more or false,
  }

  if changes.expiries_after < changes.expiries_before then
    local text = "keys that will expire: %d now, %d after migrate. A value that is assigned to "
      .. "another key loses its expiry: add expire(u, j, expires(t, k))"
    warn(report, text, changes.expiries_before, changes.expiries_after)
  end

  for _, one in ipairs(collections.append({ table.unpack(trial.rows) }, trial.fills)) do
    one.first = differences.for_report(one, mask)
  end
  report.rows, report.fills = trial.rows[1] and trial.rows, trial.fills

  if trial.round_trip then add_round_trip(report, trial.round_trip, mask) end
  if trial.repeated then add_repeated_migration(report, trial.repeated, mask) end

  if trial.timers.before + trial.timers.after > 0 then report.timers = trial.timers end
  add_reviews(report, trial)
  report.takes_ms = trial.took_ms
  report.tried, report.asked = trial.commands, trial.queries
end

-- Adds the code that the dry run has not called. `found.api` is as in scripts.lua.
function M.note_untested(found)
  found.report.untested = {
    queries = missing((found.trial.queries or {}).untested or found.trial.after.queries, {}),
    routes = printer.sorted_keys((found.report.access or {}).routes or {}),
    actions = (found.api or {}).actions or {},
  }
end

-- ---- the lines ----

-- Adds texts, which may be nil, under a label that is shown only once.
local function add_all(lines, label, texts)
  for i, text in ipairs(texts or {}) do
    add(lines, "%-9s %s", i == 1 and label or "", text)
  end
end

-- The same, but repeats the label.
local function add_each(lines, label, texts)
  for _, text in ipairs(texts or {}) do
    add_all(lines, label, { text })
  end
end

local function add_files(lines, found)
  local report, texts = found.report, {}
  for i, file in ipairs(report.files) do
    texts[i] = ("%s %s %s%s"):format(
      differences.SIGNS[file.change],
      file.path,
      file.change ~= "removed" and " +" .. file.lines_added or "",
      file.change ~= "added" and " -" .. file.lines_removed or ""
    )
  end
  if texts[1] and found.command and not report.diff then
    add(texts, "`moonclave %s --dry-run --diff` shows the lines", found.command)
  end
  add_all(lines, "files", texts)
end

local function add_names(lines, label, names)
  local texts = {}
  for _, kind in ipairs { "added", "renamed", "changed", "removed" } do
    for _, name in ipairs(names[kind] or {}) do
      add(texts, "%s %s", differences.SIGNS[kind] or "~ renames", name)
    end
  end
  add_all(lines, label, texts)
end

local function counts_of(one)
  return ("%d added, %d removed, %d changed"):format(one.added, one.removed, one.changed)
end

-- Returns the text for an element of report.rows.
function M.row_counts(one)
  local rest = one.incomplete and "; further rows are affected, but are too many to compare"
  return ("%s: %s%s"):format(one.table, counts_of(one), rest or "")
end

local function add_state(lines, found)
  local state = found.report.state
  local before, after = format.bytes(state.bytes_before), format.bytes(state.bytes_after)
  if count_of(state) == 0 then
    local items = format.plural(found.about.items, "item")
    local text = "state     stays as it is (%s, %s, as of index %d)"
    return add(lines, text, items, before, state.index)
  end

  local text = "state     items: %s; %s -> %s (as of index %d)"
  add(lines, text, counts_of(state), before, after, state.index)
  collections.append(lines, state.first.lines)

  if state.added + state.changed == 0 and state.bytes_after > state.bytes_before then
    add_all(lines, "", SIZE_GROWS)
  end

  local were_dormant = (found.status.dormant or {}).modules or {}
  for _, name in ipairs(printer.sorted_keys((found.trial.dormant or {}).modules or {})) do
    if not were_dormant[name] then
      add(lines, "          the data of the module %s leaves the state, but is kept", name)
    end
  end
end

local function add_skipped(lines, skipped, noun)
  local texts = {}
  for i, one in ipairs(skipped or {}) do
    texts[i] = ("%s of %s: %s"):format(format.plural(one.count, noun), one.name, one.why)
  end
  add_all(lines, "skipped", texts)
end

-- Returns a text for the app's own commands or queries, and then one for those of each module.
local function by_owner(names, plural)
  local own, by_module = {}, {}
  for _, name in ipairs(names) do
    local module, short = name:match "^(.-)%.(.*)$"
    if module then by_module[module] = by_module[module] or {} end
    table.insert(module and by_module[module] or own, short or name)
  end
  local texts = { own[1] and table.concat(own, ", ") }
  for _, module in ipairs(collections.keys(by_module)) do
    local list = by_module[module]
    texts[#texts + 1] = #list > MODULE_NAMES_MAX
        and ("%d %s of the module %s"):format(#list, plural, module)
      or ("%s.{%s}"):format(module, table.concat(list, ", "))
  end
  return texts
end

local function add_untested(lines, commands, others)
  local texts = by_owner(commands, "commands")
  if texts[1] then texts[1] = "no call has succeeded here: " .. texts[1] end
  for _, kind in ipairs { "queries", "routes", "actions" } do
    local names = kind == "queries" and by_owner(others[kind], kind) or others[kind]
    texts[#texts + 1] = names[1]
      and ("%s were not run: %s"):format(kind, table.concat(names, ", "))
  end
  add_all(lines, "untested", texts)
end

local function add_commands(lines, tried)
  local total = tried.commands + collections.sum(tried.skipped or {}, "count")
  local failed = collections.sum(tried.findings, "count")
  local rejected = collections.sum(tried.rejections, "count")
  if total == 0 then
    add(lines, "tried     no commands: the node has none in memory that can be repeated")
  else
    add(
      lines,
      "tried     %sthe log's last %s: %d succeeded%s%s",
      tried.skipped and tried.commands .. " of " or "",
      format.plural(total, "command"),
      tried.succeeded,
      failed > 0 and (", %d failed"):format(failed) or "",
      rejected > 0 and (", %d rejected"):format(rejected) or ""
    )
  end

  add_all(lines, "", replies.lines(tried))

  local texts = {}
  for i, one in ipairs(tried.rejections) do
    local why = one.error == one.code and one.code or one.code .. ": " .. one.error
    texts[i] = ("%s of %s: %s"):format(format.plural(one.count, "call"), one.name, cut(why))
  end
  add_all(lines, "rejected", texts)
  add_skipped(lines, tried.skipped, "call")
end

local function add_timers(lines, timers)
  add(
    lines,
    "timers    %s pending; %d tried%s",
    timers.before == timers.after and timers.after or timers.before .. " -> " .. timers.after,
    timers.tried,
    timers.tried > 0 and not timers.failing[1] and ": none breaks" or ""
  )
  for _, one in ipairs(timers.failing) do
    add(lines, "          ! %s  %d of %d: %s", one.name, one.failed, one.tried, one.error)
  end
  add_skipped(lines, timers.skipped, "timer")
end

local function add_builds(lines, builds)
  local texts = {}
  for i, build in ipairs(builds) do
    texts[i] = ("%s, %s: %s, and about %s of disk space"):format(
      build.table,
      format.plural(build.rows, "row"),
      build.takes_ms < 1000 and "under 1 s"
        or "roughly " .. format.duration(build.takes_ms / 1000),
      format.bytes(build.bytes)
    )
  end
  texts[#texts + 1] = "meanwhile, SELECTs wait for tables whose rows or columns have changed"
  add_all(lines, "builds", texts)
end

local function add_rollback(lines, report)
  local loses = report.sql
    and report.sql.removed[1]
    and ", but the dropped data would not return"
  local text = report.rollback.possible and "possible" .. (loses or "")
    or "NOT possible: " .. report.rollback.why
  add(lines, "rollback  %s", text)
end

local function add_fills(lines, fills)
  for _, fill in ipairs(fills) do
    local sample = fill.sample
    local rest = sample.error and ", and then it fails"
      or sample.is_whole and ", which is all"
      or ""
    local when = fill.computed == "again"
        and ("is computed again after the deploy; changes %d of"):format(sample.differing)
      or "after the deploy; tried on"
    local count = format.plural(sample.rows, "sampled row")
    add(lines, "fills     %s %s %s%s", fill.column, when, count, rest)
    collections.append(lines, fill.first.lines)
  end
end

local function add_access(lines, report)
  local opens = access.change_lines("opens", report.opens, report.access, report.reveals)
  collections.append(lines, opens)
  collections.append(lines, access.change_lines("closes", report.closes, report.access))
  add_all(lines, "narrows", narrowing.texts(report.narrows))
end

local function add_policy(lines, policy)
  local texts = { policy.error and "! " .. policy.error }
  for _, row in ipairs(policy.plan or {}) do
    local change = row.role == row.planned and row.role or row.role .. " -> " .. row.planned
    local order = row.drained and ", drained" or row.pin and ", pinned as a " .. row.pin or ""
    add(
      texts,
      "%s: %s%s%s",
      row.id,
      change,
      order,
      row.reason and " (" .. row.reason .. ")" or ""
    )
    if row.obstacle then add(texts, "  ! %s", row.obstacle) end
  end
  add_all(lines, "policy", texts)
end

function M.text(found)
  local report, lines = found.report, {}
  local version = report.version
  local follows = not report.replaces and " is the first"
    or report.replaces == report.hash and ""
    or " follows " .. report.replaces
  local size = format.bytes(#found.bundle)
  add(lines, "app       %s (%s, %s)%s", report.hash, report.app, size, follows)

  -- Version 0 may mean that the app failed before its version was known.
  if version and not (report.rejected and version.to == 0) then
    local change = version.from == version.to and ", as before: migrate is not called"
      or " -> " .. version.to .. (version.to < version.from and ", a rollback" or "")
    add(lines, "version   %d%s", version.from, change)
  end

  if report.files then add_files(lines, found) end
  if report.modules then
    local source = found.is_from_cluster and "the previous app's"
      or found.is_pinned and "those in moonclave/"
      or "this program's"
    add(lines, "modules   replaced with %s: %s", source, table.concat(report.modules, ", "))
  end
  if report.tzdata then
    add(lines, "tzdata    %s -> %s", report.tzdata.from, report.tzdata.to)
  end
  if report.left_out then add(lines, "left out  %s", report.left_out) end

  if report.access then add_access(lines, report) end
  if report.state then
    add_names(lines, "commands", report.commands)
    add_names(lines, "queries", report.queries)
    if report.sql then add_names(lines, "sql", report.sql) end
    add_state(lines, found)
    for _, one in ipairs(report.rows or {}) do
      add(lines, "rows      %s", M.row_counts(one))
      collections.append(lines, one.first.lines)
    end

    local takes = ("%.1f ms here to switch versions"):format(report.takes_ms)
    local is_long = report.takes_ms >= LONG_MS
    add_all(lines, "takes", is_long and { takes .. REQUESTS_WAIT, NOT_MEASURED } or { takes })

    if version then add_commands(lines, report.tried) end
    if report.asked and found.trial.before.queries[1] then
      add_all(lines, "answers", queries.lines(report.asked))
      add_all(lines, "skipped", queries.skipped_lines(report.asked.skipped))
    end
    add_untested(lines, report.tried.untested, report.untested)
    if report.timers then add_timers(lines, report.timers) end
    add_each(lines, "critical", collections.map(report.critical, reviews.text))
  end

  add_all(lines, "dormant", report.dormant)
  add_all(lines, "drops", report.drops_dormant)
  if report.rollback then add_rollback(lines, report) end
  if report.builds then add_builds(lines, report.builds) end
  if report.fills then add_fills(lines, report.fills) end
  if report.policy then add_policy(lines, report.policy) end

  add_each(lines, "it logs", report.logged)
  add_each(lines, "warning", report.warnings)
  add_each(lines, "forced", report.forced)
  if report.hidden then add(lines, "hidden    %s", masks.NOTE) end
  return table.concat(lines, "\n")
end

-- Returns a line, after a line break, about the nodes with these ids, which have not confirmed a
-- new app. Returns "" if there are none.
function M.unconfirmed(ids)
  if not ids[1] then return "" end
  local text = "\nnot confirmed by %s: until such a node has caught up, it runs the previous "
    .. "app, and can answer only stale queries. If it or the leader is older than 1.2.0, it "
    .. "still admits requests by the previous app's access rules: stop the node to prevent that"
  return text:format(table.concat(ids, ", "))
end

return M
