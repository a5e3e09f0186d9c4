-- The problems of the app, as opposed to those of the cluster: what its health functions report,
-- and calls, timers and tasks that fail. guide/monitoring.md describes them.
--
-- `status.app_health` is the result of fsm_health (src/replicated/fsm/fsm.h). It contains whatever
-- the app has returned, so everything in it is checked here. An error in this file would make
-- /v1/health answer 503, and the app must not be able to cause that.
--
-- A problem has the fields of health.lua's problems, and also `severity`, `count` and perhaps
-- `detail`. That of an import lists its locked SQL `tables`. Only `detail` may contain the data of
-- users.
local head = require "moonclave.node.monitor.head"
local invariants = require "moonclave.node.monitor.invariants"
local timezones = require "moonclave.node.monitor.timezones"

local M = {}

local PROBLEMS_MAX = 20 -- of one health function, and of failing calls
local CODE_BYTES_MAX, TEXT_BYTES_MAX = 40, 400
local COUNT_MAX = 1 << 53
local TIMER_WAIT_MS = 30000 -- a timer that keeps being rejected for longer is a warning
local TIMERS_LATE_MS, TIMERS_CRITICAL_MS = 10000, 300000
local TASK_FAILURE_MS = 60000 -- the failure of a task is reported for this long
local TASK_FAILURES_IN_ROW = 3 -- from this many on, a task counts as failing even while it runs
local DELAYED_MS = 10000 -- results of health functions that are older get a note
local IDLE_MS = 10000 -- an import or a run without progress for this long counts as stopped
local UNCHECKED_MS = 300000 -- an invariant whose check has been due for this long is a warning
local ZONES_SHOWN = 5

local FIELDS = { code = true, count = true, detail = true, message = true, severity = true }
local SEVERITIES = { note = true, warning = true, critical = true }
local UNSPECIFIC_CODES =
  { bad_request = true, command_failed = true, no_such_command = true, rejected = true }

-- Returns the text as one line of valid UTF-8 with a limited length, which is safe for a terminal.
local function printable(text)
  if #text > TEXT_BYTES_MAX then text = head(text, TEXT_BYTES_MAX) .. "..." end
  if not utf8.len(text) then text = text:gsub("[\x80-\xff]", "?") end
  return (text:gsub("[\0-\31\127]", " "):gsub("\xc2[\x80-\x9f]", " "))
end

local function add(problems, code, severity, count, text, detail)
  problems[#problems + 1] = {
    code = code,
    id = "",
    severity = severity,
    count = count,
    text = text,
    detail = detail and printable(detail),
    disables = false,
    note = severity == "note",
  }
  return problems[#problems]
end

local function sorted_keys(map)
  local keys = {}
  for name in pairs(map or {}) do
    keys[#keys + 1] = name
  end
  table.sort(keys)
  return keys
end

-- ---- the results of health functions ----

-- An element { timezones = names } is not a problem. It says which time zones the app's data uses.
local function objection_to_zones(element)
  if type(element.timezones) ~= "table" or next(element, (next(element))) then
    return "must have a list as its `timezones`, and no other field"
  end
  for _, name in pairs(element.timezones) do
    if type(name) ~= "string" then return "has `timezones` that are not names" end
  end
end

-- Returns what is wrong with one element of a function's result, or nil.
local function objection_to(problem)
  if type(problem) ~= "table" then return "is a " .. type(problem) .. ", not a table" end
  if problem.timezones ~= nil then return objection_to_zones(problem) end

  for field in pairs(problem) do
    if not FIELDS[field] then
      return "may have only the fields code, message, severity, count and detail"
    end
  end

  local code, count = problem.code, problem.count
  if type(code) ~= "string" or #code > CODE_BYTES_MAX or not code:find "^[a-z][a-z0-9_]*$" then
    return "needs a `code` of up to 40 lower-case letters, digits and _"
  elseif type(problem.message) ~= "string" then
    return "needs a `message`, which is a string"
  elseif problem.severity ~= nil and not SEVERITIES[problem.severity] then
    return 'has a `severity` other than "note", "warning" or "critical"'
  elseif problem.detail and type(problem.detail) ~= "string" then
    return "has a `detail` that is not a string"
  end

  count = count == nil and 1 or type(count) == "number" and math.tointeger(count)
  if not count or count < 0 or count > COUNT_MAX then
    return "has a `count` that is not a whole number from 0 to 2^53"
  end
end

---Returns why a function's result is not a list of problems, or nil if it is one.
function M.objection_to_problems(result)
  if type(result) ~= "table" then
    return ("it must return a list of problems, not a %s"):format(type(result))
  end
  local size = 0
  for _ in pairs(result) do
    size = size + 1
  end
  for i = 1, size do
    if result[i] == nil then return "it must return a list of problems: { { code = ... } }" end
    local objection = objection_to(result[i])
    if objection then return ("problem %d %s"):format(i, objection) end
  end
end

local function add_results(problems, zones, owner, outcome)
  local result = outcome.result or {}
  local failure = outcome.error or M.objection_to_problems(result)
  if outcome.reason == "interrupted" then
    failure = "it reads or returns too much of the state"
  end
  if failure then
    local text =
      "%s: the health function fails, so problems may be hidden: correct it, and deploy"
    return add(problems, "health_failed", "warning", 1, text:format(owner), failure)
  end

  for _, one in ipairs(result) do
    for _, name in pairs(one.timezones or {}) do
      zones[name] = true
    end
  end

  -- The most severe problems come first, so that the limit cannot hide them.
  local listed = 0
  for _, severity in ipairs { "critical", "warning", "note" } do
    for _, one in ipairs(result) do
      local count = one.timezones and 0 or math.tointeger(one.count or 1)
      if (one.severity or "warning") == severity and count > 0 and listed < PROBLEMS_MAX then
        local text = ("%s: %s"):format(owner, printable(one.message))
        if count > 1 then text = ("%s (%d)"):format(text, count) end
        add(problems, owner .. "." .. one.code, severity, count, text, one.detail)
        listed = listed + 1
      end
    end
  end
end

---Returns the problems that the health functions have reported, and `health_failed` for each
---function that has failed. The second result is the set of the time zones that they have named.
---@param app_health table  the result of fsm_health, without its nulls
function M.reported(app_health)
  local problems, zones = {}, {}
  for _, name in ipairs(sorted_keys(app_health.functions)) do
    add_results(problems, zones, name == "" and "app" or name, app_health.functions[name])
  end
  return problems, zones
end

-- Work that waits for `moonclave restore --release` is no fault of the app.
local function without_held_work(problems)
  local others = {}
  for _, problem in ipairs(problems) do
    local owner, code = problem.code:match "^(.*)%.(.*)$"
    local is_held = owner ~= "app" and (code == "not_taken" or code == "schedule_late")
    if not is_held then others[#others + 1] = problem end
  end
  return others
end

-- ---- new indexes, references and fills ----

local function add_builds(problems, app_health)
  for _, name in ipairs(sorted_keys(app_health.builds)) do
    local build, is_reference = app_health.builds[name], name:find "%("
    local subject = (is_reference and "the reference " or "the index ") .. name
    if build.stage == "failed" then
      local text =
        "%s is not ready, because %s: correct or delete them, and the check continues"
      local cause = is_reference and "rows have no parent" or "rows are duplicates"
      local detail = "they begin with " .. build.offenders
      add(problems, "index_failed", "warning", 1, text:format(subject, cause), detail)
    else
      local progress = build.stage == "building" and " is being built" or " is being validated"
      add(problems, "index_building", "note", 1, subject .. progress)
    end
  end
end

local function add_fills(problems, app_health)
  for _, name in ipairs(sorted_keys(app_health.fills)) do
    local fill = app_health.fills[name]
    if fill.error then
      local text = "the fill of %s has stopped at a row: `moonclave failures fill:%s` shows why. "
        .. "Correct the row or the function, and the fill continues"
      if fill.needs_consent then
        text = "rows lack a value in %s, which commands may have cleared: `moonclave failures "
          .. "fill:%s --all` fills them with --retry, or leaves them with --dismiss"
      elseif fill.computed == "again" and fill.error:find "duplicate in the unique index" then
        text = "the new value of %s in a row is a duplicate: `moonclave failures fill:%s` shows "
          .. "it. If the other row only has an outdated value, deploy the column as an optional "
          .. "one of another name, without renamed_from. Otherwise correct a row or the function"
      elseif fill.computed then
        text = "the column %s cannot be computed for a row: `moonclave failures fill:%s` shows "
          .. "why. Correct the row or the function"
      end

      add(problems, "fill_failed", "warning", 1, text:format(name, name), "it is " .. fill.row)
    else
      local text = "the column %s is being %s: %d rows are done"
      local verb = fill.computed and "computed" or "filled"
      add(problems, "fill_running", "note", 1, text:format(name, verb, fill.checked_rows))
    end
  end
end

-- ---- imports and runs of batches ----

-- Only the newest import can be running, and it stands for the earlier attempts with its file.
local function add_imports(problems, app_health)
  local imports, newest, has_locks, tables = app_health.imports or {}, {}, {}, {}
  for _, import in ipairs(imports) do
    newest[import.name] = import
    has_locks[import.name] = has_locks[import.name] or import.keys or import.tables
    for name in pairs(import.tables or {}) do
      tables[import.name] = tables[import.name] or {}
      tables[import.name][name] = true
    end
  end

  for _, name in ipairs(sorted_keys(newest)) do
    local import = newest[name]
    local effect = has_locks[name] and ", and commands cannot use the tables that it replaces"
      or ""
    local detail = "its file is " .. name

    if
      import == imports[#imports]
      and math.abs(app_health.time_ms - import.time_ms) < IDLE_MS
    then
      local unit = import.unit or "line"
      local text = ("an import has reached %s %d%s"):format(unit, import.line, effect)
      add(problems, "importing", "note", 1, text, detail)
    else
      local text = "an import has stopped%s: repeat its command with --from %d, or run "
        .. "`moonclave import --abandon`"
      local severity = has_locks[name] and "critical" or "warning"
      add(problems, "import_stopped", severity, 1, text:format(effect, import.line), detail)
    end
    problems[#problems].tables = tables[name] and sorted_keys(tables[name])
  end
end

local function add_stopped_runs(problems, app_health)
  local text = "a run of `exec --each` has stopped before its end: repeat its command with "
    .. "--resume, or end it with `moonclave exec --abandon`"
  for _, id in ipairs(sorted_keys(app_health.runs)) do
    if math.abs(app_health.time_ms - app_health.runs[id]) >= IDLE_MS then
      add(problems, "exec_stopped", "warning", 1, text)
    end
  end
end

-- ---- invariants ----

local function add_invariant(problems, name, result)
  local rows, subject = result.rows or 0, "the invariant " .. name
  if rows > 0 then
    local text = "%s is broken by %s%d row%s: see `moonclave sql --invariant %s`"
    local bound = rows >= invariants.ROWS_MAX and "at least " or ""
    text = text:format(subject, bound, rows, rows > 1 and "s" or "", name)
    add(problems, "invariant_broken", "critical", rows, text)
  end

  local why = result.is_slow
      and " is too slow to check within a minute: add an index, or divide it"
    or result.error and " cannot be checked, because its SELECT fails: correct it or the rows"
    or result.waited_ms >= UNCHECKED_MS
      and (" has waited %d minutes for its check"):format(result.waited_ms // 60000)
  if why then
    add(problems, "invariant_unchecked", "warning", 1, subject .. why, result.error)
  elseif result.index == 0 and result.waited_ms >= DELAYED_MS then
    add(problems, "invariant_unchecked", "note", 1, subject .. " has not been checked yet")
  end
end

-- ---- commands, queries and routes ----

local function add_failing_calls(problems, status)
  local calls = status.failing_calls or {}
  for i = 1, math.min(#calls, PROBLEMS_MAX) do
    local call = calls[i]
    local exception = call.kind == "route" and ", unless the handler itself returns 500" or ""
    local text = ("the %s %s keeps failing (%d times in %.0f min, on %s): %s"):format(
      call.kind == "authenticate" and "function" or call.kind,
      call.name,
      call.failures,
      math.max((status.wall_ms - call.since_ms) / 60000, 1),
      table.concat(call.nodes, ", "),
      ("`moonclave errors` shows why%s. Correct the app, or roll it back"):format(exception)
    )
    add(problems, "call_failing", "warning", call.failures, printable(text)).call =
      { kind = call.kind, name = call.name, since_ms = call.since_ms, nodes = call.nodes }
  end

  if #calls > PROBLEMS_MAX then
    local last = problems[#problems]
    last.text = ("%s. Further failing calls: %d"):format(last.text, #calls - PROBLEMS_MAX)
  end
end

-- ---- timers and tasks ----

-- Returns a sentence about declaring an error code, or "" if the code is not suitable for that.
local function advice_to_declare(code)
  local is_name = code and #code <= CODE_BYTES_MAX and code:find "^%a[%w_.]*$"
  if not is_name or UNSPECIFIC_CODES[code] then return "" end
  return ('. If the app intends this error, add "%s" to fsm.expected_errors'):format(code)
end

-- A module needs its timers, so an operator should not dismiss those.
local function add_kept_timers(problems, app_health)
  for _, command in ipairs(sorted_keys(app_health.kept_timers)) do
    local total, shown = app_health.kept_timers[command], printable(command)
    local text = "%s of the command %s %s failed: `moonclave failures timer:%s` shows why. Correct "
      .. "the cause and retry"
      .. (command:find "%." and "" or ", or dismiss")
    text = total == 1 and text:format("a timer", shown, "has", shown)
      or text:format(total .. " timers", shown, "have", shown)
    local advice = advice_to_declare(app_health.kept_codes[command])
    add(problems, "timer_failed", "warning", total, text .. advice)
  end
end

local function add_waiting_timers(problems, app_health)
  for _, command in ipairs(sorted_keys(app_health.failed_timers)) do
    local failed = app_health.failed_timers[command]
    if failed.pending then
      local text = "timers of the command %s wait after a temporary error: "
        .. "`moonclave events --type timer_failed` shows why"
      local severity = failed.failed_ms - failed.due_ms >= TIMER_WAIT_MS and "warning" or "note"
      add(problems, "timer_failed", severity, failed.count, text:format(printable(command)))
    end
  end
end

-- Only a module's own code could say whether work is waiting, and the app no longer has that code.
local function add_dormant_modules(problems, status)
  for _, name in ipairs(sorted_keys(status.dormant and status.dormant.modules)) do
    local text = "the module %s is dormant, so any work that it had is waiting: deploy a version "
      .. "that uses it, or delete it with `moonclave dormant`"
    add(problems, "module_dormant", "warning", 1, text:format(printable(name)))
  end
end

local function add_late_timers(problems, status)
  local late_ms = status.ready and status.timers.late_ms or 0
  if late_ms < TIMERS_LATE_MS then return end
  local text = "timers run %d s late: unless they are catching up after a restore or an outage, "
    .. "find the busiest command with `moonclave top`, and make it cheaper or less frequent"
  local severity = late_ms >= TIMERS_CRITICAL_MS and "critical" or "warning"
  add(problems, "timers_late", severity, 1, text:format(late_ms // 1000))
end

-- On a cluster with a secret, the node has already removed the text of a task's error.
local function add_failed_tasks(problems, status)
  for _, task in ipairs(status.tasks) do
    if task.failed_ms and status.wall_ms - task.failed_ms <= TASK_FAILURE_MS then
      local is_failing = task.state == "failed"
        or task.state == "running" and (task.failures_in_row or 0) >= TASK_FAILURES_IN_ROW
      local text = printable(("had an error in task %s: %s"):format(task.name, task.error))
      add(problems, "task", is_failing and "warning" or "note", 1, text).id = status.id
    end
  end
end

-- While a long call keeps the machine busy, the node has only the results of an earlier report.
local function add_old_results(problems, status, app_health)
  if not status.ready or status.time_ms - (app_health.time_ms or 0) < DELAYED_MS then return end
  local text = "is busy with a long call, so the app's problems may be out of date: ask again"
  add(problems, "health_delayed", "note", 1, text).id = status.id
end

local function add_outdated_zones(problems, status, zones)
  local names, deployed, installed = timezones.outdated(zones, status.wall_ms // 1000)
  if not names[1] then return end
  local shown = table.concat(names, ", ", 1, math.min(#names, ZONES_SHOWN))
  if #names > ZONES_SHOWN then
    shown = ("%s and %d more"):format(shown, #names - ZONES_SHOWN)
  end
  local text = "has tzdata %s, whose rules for %s differ from the app's (tzdata %s), so "
    .. "local times may be wrong: deploy the app again, from a machine with the new tzdata"
  text = printable(text:format(installed, shown, deployed))
  add(problems, "tzdata", "warning", #names, text).id = status.id
end

local function add_undeployed_app(problems, status)
  if not status.undeployed_app then return end
  local text = "was started with files that it has never seen deployed, and runs the cluster's "
    .. "app instead: if they are new, run `moonclave deploy %s`, or else start without them"
  text = printable(text:format(status.undeployed_app))
  add(problems, "undeployed", "warning", 1, text).id = status.id
end

---Returns all problems of the app.
---@param status table  the node's status without its nulls, with `app_health`, `failing_calls` and
---                     `invariants` if those are known
function M.problems(status)
  -- The state of a node that is not ready may be out of date.
  local app_health = status.ready and status.app_health or {}
  local problems, zones = M.reported(app_health)
  if status.work_held then problems = without_held_work(problems) end
  for _, name in ipairs(sorted_keys(status.invariants)) do
    add_invariant(problems, name, status.invariants[name])
  end
  add_failing_calls(problems, status)
  if status.ready then add_outdated_zones(problems, status, zones) end
  add_builds(problems, app_health)
  add_fills(problems, app_health)
  add_imports(problems, app_health)
  add_stopped_runs(problems, app_health)
  add_kept_timers(problems, app_health)
  if not status.work_held then add_waiting_timers(problems, app_health) end
  if status.ready then add_dormant_modules(problems, status) end
  add_undeployed_app(problems, status)
  add_late_timers(problems, status)
  add_failed_tasks(problems, status)
  add_old_results(problems, status, app_health)
  return problems
end

return M
