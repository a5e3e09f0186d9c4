-- The dry run of a change of the compatibility level, for `upgrade finalize`, `upgrade check` and
-- `restore`. It runs the parts of a deploy's dry run (../deploy/trial/init.lua) with one app at two
-- levels, and reports only what differs. It runs nothing outside the sandbox, and holds at most two
-- copies of the state.
--
-- A *result* is { problems, warnings, not_covered }, each a list of texts. A problem is something
-- that works only at the old level, or a reason why the dry run was not possible.
local analyser = require "moonclave.cli.check.analyser"
local backups = require "moonclave.cli.backups"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local commands = require "moonclave.cli.deploy.calls.commands"
local column_samples = require "moonclave.cli.deploy.trial.column_samples"
local doubled_timers = require "moonclave.cli.check.stages.doubled_timers"
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"
local gate = require "moonclave.cli.check.gate"
local lookups = require "moonclave.cli.rows.lookups"
local made_up = require "moonclave.cli.check.stages.made_up"
local masks = require "moonclave.cli.deploy.report.mask"
local modules = require "moonclave.cli.stored.modules"
local plural = require "moonclave.base.format".plural
local queries = require "moonclave.cli.deploy.calls.queries"
local reviews = require "moonclave.cli.deploy.trial.reviews"
local row_caches = require "moonclave.cli.rows.cache"
local rows = require "moonclave.cli.deploy.trial.rows"
local steps = require "moonclave.cli.upgrade.steps"
local temporary_rows = require "moonclave.cli.backups.rows"
local samples = require "moonclave.cli.deploy.calls.sample"
local timers = require "moonclave.cli.deploy.calls.timers"
local trials = require "moonclave.cli.deploy.trial"
local writes = require "moonclave.cli.deploy.calls.writes"

local M = {}

local CHECKED_INTEGERS_LEVEL = 8

local function new_result() return { problems = {}, warnings = {}, not_covered = {} } end

local function add(job, list, text, ...)
  table.insert(job.result[list], ("at level %d, "):format(job.level) .. text:format(...))
end

-- Returns a machine at `level` with a copy of the state, or nil and why the app does not load.
local function copy_at(job, level)
  collectgarbage() -- Frees the previous copy.
  local machine = fsm.new(job.about.settings, level)
  local code, text = machine:restore_begin(job.app.bundle, job.app.init)
  samples.check_outcome(code)
  if code ~= "ok" then return nil, text end
  machine:restore_copy(job.app.last, job.old)
  machine:follow_rows(job.cache.read, job.about.index)
  return machine
end

-- ---- declarations ----

-- Returns false if nothing else can be compared.
local function compare_declarations(job)
  local old, new, why = job.old, copy_at(job, job.level)
  if not new then
    add(job, "problems", "fsm.lua does not load: %s", why)
    return false
  end
  if
    new:version() ~= old:version() or not collections.equal(rows.schema(new), job.cache.schema)
  then
    add(job, "problems", "the app would have another version or other SQL tables")
    return false
  end

  for _, kind in ipairs { "commands", "queries" } do
    local remains = collections.set(new:names()[kind])
    for _, name in ipairs(old:names()[kind]) do
      if not remains[name] then add(job, "problems", "the app's %s lack %s", kind, name) end
    end
  end

  local before = {}
  for _, one in ipairs(timers.unfit(old)) do
    before[one.name] = one.count
  end
  for _, one in ipairs(timers.unfit(new)) do
    local more = one.count - (before[one.name] or 0)
    if more > 0 then
      add(
        job,
        "problems",
        "%s of %s cannot run: %s",
        plural(more, "timer"),
        one.name,
        job.mask:text(one.error)
      )
    end
  end
  return true
end

-- ---- what the new level rejects ----

-- The calls that are tried may not reach such a range.
local function check_ranges(job)
  local app = { machine = job.old, files = fsm.files(job.app.bundle), with_libraries = true }
  for _, one in ipairs(analyser.apply(app, "ranges")) do
    add(job, "problems", "%s:%d would fail: %s", one.file, one.line, one.text)
  end
end

-- A hash overflows with any input, but the recent calls may not include it. Made-up numbers are so
-- small that other code does not overflow.
local function check_overflows(job)
  local app = {
    bundle = job.app.bundle,
    files = fsm.files(job.app.bundle),
    machine = job.old,
    config = job.app.config,
    settings = job.about.settings,
    level = job.level,
    is_alone = true,
  }
  made_up(app, {})
  for _, name in ipairs(collections.keys(app.overflows or {})) do
    add(
      job,
      "problems",
      "%s fails with made-up arguments: %s",
      name,
      job.mask:text(app.overflows[name])
    )
  end
end

-- ---- filled and computed columns ----

-- Unlike a deploy, raising the level begins no pass that would correct the stored values.
local function compare_columns(job)
  local old, new = { machine = job.old }, { machine = assert(copy_at(job, job.level)) }
  local sampled = column_samples.take(old, new, job.cache)
  for _, path in ipairs(collections.keys(sampled)) do
    local sample = sampled[path].sample
    if sample.error then
      local text = "the function of %s fails for the row %s: %s"
      add(job, "problems", text, path, job.mask:text(sample.row), job.mask:text(sample.error))
    elseif sample.differing > 0 then
      local text = "the computed column %s changes in %d of %s, but stored rows would keep their "
        .. "old values until the next deploy"
      add(job, "problems", text, path, sample.differing, plural(sample.rows, "sampled row"))
    end
  end
end

-- ---- open work of the modules ----

-- Modules check their open work only in a deploy, so this deploys the app over itself, on a copy
-- that nothing else uses. Returns { rejected } or { problems, logged }.
local function review_at(job, level)
  local machine = assert(copy_at(job, level))
  local code, text = machine:upgrade(job.app.bundle, job.entry)
  samples.check_outcome(code)
  if code ~= "ok" then return { rejected = job.mask:rejection(text), problems = {} } end
  return { logged = machine:logged(), problems = reviews.run(machine, "deploy", masks.OFF) }
end

local function has_reviews(machine)
  for _, module in ipairs(modules.list(machine)) do
    if (module.access or {})[modules.REVIEW] then return true end
  end
  return false
end

-- Returns the lines of a problem's detail that are not in the `known` one. A line such as
-- "ID: REASON" is known by its id, because a level may reword the reason.
local function new_lines(detail, known)
  local function subject(line) return line:match "^(.-): " or line end
  local is_known, lines = {}, {}
  for line in (known or ""):gmatch "[^\n]+" do
    is_known[subject(line)] = true
  end
  for line in (detail or ""):gmatch "[^\n]+" do
    lines[#lines + 1] = not is_known[subject(line)] and line or nil
  end
  return table.concat(lines, "\n")
end

local function compare_reviews(job)
  local old = review_at(job, job.about.level)
  local new = review_at(job, job.level)
  if new.rejected and not old.rejected then
    return add(job, "problems", "a deploy of the same app fails: %s", new.rejected)
  elseif new.rejected and has_reviews(job.old) then
    return add(job, "problems", "the modules' open work cannot be checked: %s", new.rejected)
  end

  local before = {}
  for _, one in ipairs(old.problems) do
    before[one.module .. "." .. one.code] = one
  end
  for _, one in ipairs(new.problems) do
    -- A review that fails has checked nothing, even if it also fails at the old level.
    local known = one.code ~= "review_failed" and before[one.module .. "." .. one.code] or {}
    one.detail = new_lines(one.detail, known.detail)
    if one.severity == "critical" and (one.count > (known.count or 0) or one.detail ~= "") then
      if known.count then
        one.message = ("%s (%d at level %d)"):format(one.message, known.count, job.about.level)
      end
      add(job, "problems", "%s", reviews.text(reviews.masked(one, job.mask)))
      table.insert(job.reviewed, one)
    end
  end

  for line in (new.logged or ""):gmatch "[^\n]*%(deploy_check_max%)[^\n]*" do
    add(job, "not_covered", "%s", line)
  end
end

-- ---- the next deploy ----

-- Adds to job.of_deploy what would stop a deploy of the same source with this program's modules.
local function try_deploy(job)
  local bundle = steps.with_own_modules((fsm.files(job.app.bundle)))
  job.mask:add(bundle)
  local machine = assert(copy_at(job, job.about.level))
  local code, text = machine:upgrade(bundle, job.entry)
  samples.check_outcome(code)
  if code ~= "ok" then return table.insert(job.of_deploy, job.mask:rejection(text)) end

  for _, one in ipairs(reviews.run(machine, "deploy", job.mask)) do
    if one.severity == "critical" then table.insert(job.of_deploy, reviews.text(one)) end
  end
  for _, one in ipairs(doubled_timers.in_each_deploy(machine, bundle, job.entry)) do
    table.insert(job.of_deploy, gate.text_of(one))
  end
end

-- ---- commands and timers ----

local function note_skipped(job, tried, noun)
  for _, one in ipairs(tried.skipped or {}) do
    add(job, "not_covered", "%s of %s: %s", plural(one.count, noun), one.name, one.why)
  end
end

-- Tries the recent queries, and then the recent commands.
local function compare_calls(job, new)
  local pair = { old = job.old, new = new, cache = job.cache, mask = job.mask, rows = {} }
  local app = job.app.bundle
  pair.writes = writes.begin(
    { old = job.old, new = new, running = app, bundle = app, migrated = 0 },
    {}
  )
  local asked = job.samples and queries.try(job.samples, pair, job.entry) or {}
  local tried = commands.try(trials.calls_of(job.log, job.entry), pair)
  local blocks = collections.set(commands.blocking(tried))
  for _, one in ipairs(collections.append(asked.findings or {}, tried.findings)) do
    if one.kind == "breaks" or one.kind == "rejects" then
      add(
        job,
        (one.blocks or blocks[one]) and "problems" or "warnings",
        "%s %s in %d of %d calls that were tried, where it succeeds at level %d: %s",
        one.name,
        one.kind == "breaks" and "fails" or "is rejected",
        one.count,
        one.tried,
        job.about.level,
        one.error
      )
    end
  end

  -- An app that catches a new error does not fail, but answers or writes something else. Once a
  -- call has succeeded only at the new level, that explains such differences.
  local kinds = collections.set(collections.pluck(tried.differences, "kind"))
  local list = (kinds.accepts or kinds.repaired) and "warnings" or "problems"
  for _, found in ipairs { tried.writes, tried.differences, asked.differences } do
    for _, one in ipairs(found) do
      if one.kind == "writes" or one.text:find "^result" then
        add(
          job,
          list,
          "%s has another effect than at level %d: %s",
          one.name,
          job.about.level,
          one.text
        )
      end
    end
  end
  note_skipped(job, tried, "call")
end

-- This changes the state of job.old, so it comes last.
local function compare_runs(job)
  local old, new = job.old, assert(copy_at(job, job.level))
  trials.reserve_ids(job.entry, new)
  local chosen = timers.choose(old, new)
  compare_calls(job, new)

  local tried = timers.try(old, new, job.entry, job.cache, chosen)
  for _, one in ipairs(tried.failing) do
    if not one.is_allowed then
      local text = "pending timers of %s fail, %d of the %d that were tried: %s"
      add(job, "problems", text, one.name, one.failed, one.tried, job.mask:text(one.error))
    end
  end
  note_skipped(job, tried, "timer")

  -- A timer or a command succeeds even if it suspends the workflow that it has woken.
  for _, one in ipairs(reviews.worse_health(old, new, job.entry.time, job.reviewed, job.mask)) do
    add(job, "problems", "after the calls that were tried, %s", reviews.text(one))
  end
end

-- ---- the whole dry run ----

-- `job` has the `reader` and `about` of a backup, the new `level`, the `log` of recent commands,
-- perhaps `samples` of queries, a `cache` of rows, a `mask` (../deploy/report/mask.lua), and the
-- `result` to fill.
local function compare(job)
  local about = job.about
  job.app, job.reviewed = job.reader:system(), {}
  if job.app.error then return end -- Nothing works at the old level.
  job.mask:add(job.app.bundle)

  job.old = trials.restored(job.reader, about)
  job.cache.schema = rows.schema(job.old)
  job.old:follow_rows(job.cache.read, about.index)
  job.entry = {
    index = about.index + 1,
    term = about.term,
    fence_offset = job.app.fence_offset,
    time = about.time_ms,
    seed = job.app.last.seed,
    keeps_data = true,
    is_substitute = true, -- An unfinished import must not prevent the reviews.
  }

  if not compare_declarations(job) then return end
  local function reaches(level) return about.level < level and level <= job.level end
  if reaches(analyser.RANGES_LEVEL) then check_ranges(job) end
  if reaches(CHECKED_INTEGERS_LEVEL) then check_overflows(job) end
  compare_columns(job)
  compare_reviews(job)
  if job.tries_deploy then try_deploy(job) end
  compare_runs(job)
end

-- Calls prepare(job), which must set what `compare` needs besides `level`, `mask` and `result`,
-- and may return a value to close afterwards. Any error becomes a problem.
local function run(level, mask, prepare)
  local job = { level = level, result = new_result(), log = {}, of_deploy = {}, mask = mask }
  local done, err = pcall(function()
    if level < channel.level_min or level > channel.level_max then
      fail(
        "version",
        "this program does not run that level: use the release that the nodes run"
      )
    end
    local _ <close> = prepare(job)
    local _ <close> = job.reader
    compare(job)
  end)

  err = job.cache and job.cache.failure or not done and err
  if err then
    local why = type(err) == "table" and err.message or tostring(err)
    add(job, "problems", "the app cannot be checked: %s", why)
  end
  return job.result, job.of_deploy
end

---Tries the app of a cluster that runs `level` at the level `target`, with its open workflows,
---pending timers and recent calls. Returns a result. `timeout` is nil, or the seconds for each
---read. With `tries_deploy`, it also returns the texts of what would stop the app's next deploy.
function M.of_cluster(cluster, level, target, mask, timeout, tries_deploy)
  return run(target, mask, function(job)
    job.tries_deploy = tries_deploy
    if level < channel.level_min then
      fail("version", "this program does not run level %d: use the nodes' release", level)
    end
    local node = backups.one_node(cluster)
    job.reader, job.about =
      backups.fetch(node, { what = "fetching the state", timeout = timeout })
    if job.about.level ~= level then
      fail("conflict", "the level has just changed: try again")
    end
    job.log, job.samples = node:rpc "log/commands", queries.fetch(node, node:rpc "status")
    job.cache = row_caches.new(lookups.on_cluster(node, { timeout = timeout }))
  end)
end

---Tries the app of the backup file `path` at a higher `level`, with its open workflows and pending
---timers. Returns a result. With `without_rows`, its SQL tables are empty.
function M.of_backup(terminal, path, level, without_rows, mask)
  return run(level, mask, function(job)
    job.reader, job.about = backups.read(terminal, path, nil, without_rows)

    -- The SQL tables may be large, so they are copied only once a row is needed.
    local copy = temporary_rows.new "-"
    job.cache = row_caches.new(function(...)
      if without_rows then return {} end
      if not copy.folder then
        backups.read(terminal, path, function(bytes) copy:feed(bytes) end, false, true):close()
      end
      return lookups.in_folder(copy.folder)(...)
    end)
    return copy
  end)
end

---Prints a result's warnings and what it has not covered. Raises an error with its problems, if it
---has any. `unchanged` begins that error, and `cure` ends it.
function M.must_pass(terminal, result, unchanged, cure)
  for _, text in ipairs(result.not_covered) do
    terminal:print("untested: " .. text)
  end
  for _, text in ipairs(result.warnings) do
    terminal:print("warning:  " .. text)
  end
  if not result.problems[1] then return end
  fail("script_error", "%s:\n%s\n%s", unchanged, table.concat(result.problems, "\n"), cure)
end

return M
