-- Schedules whose command starts a workflow. Each run gets its own id, and the time for which it
-- is due. `schedule.workflow` is { module, id, started } for the workflow of the last run. It
-- also has `replaced` if overlap = "replace" has cancelled the runs before it: their number. It has
-- `was_held` while such a cancel waits for `moonclave restore --release`.
local M = {}

local PAUSE_MIN_MS, PAUSE_MAX_MS = 1000, 60000
local CHECK_PAUSE_MAX_MS = 600000
-- A schedule whose runs all replace each other does no work. This many cancels in a row fail a run.
local CANCELS_REPORTED = 3

local GONE = "the workflow %s is not kept (keep_ms), and its work may have been done by %s.rerun. "
  .. "If it was not, call %s with the run's arguments, a new id, and due = %d in the input. "
  .. "Then dismiss this run"

---Returns the name of the workflows module if `command` is the `start` of one, or nil.
function M.module_of(command, ctx)
  local module = command:match "^(.*)%.start$"
  local is_workflows = module
    and ctx.has(module .. ".signal") == "command"
    and ctx.has(module .. ".cancel") == "command"
    and ctx.has(module .. ".result") == "query"
  return is_workflows and module or nil
end

---Returns the longest pause between two checks, during which a workflow cannot end and expire.
---@param module string
---@param ctx table
---@return integer
local function check_pause_max_ms(module, ctx)
  local keep_ms = (ctx._options_of(module) or {}).keep_ms or math.maxinteger
  return math.max(math.min(keep_ms // 2, CHECK_PAUSE_MAX_MS), PAUSE_MIN_MS)
end

local function is_map(value) return value == nil or type(value) == "table" and value[1] == nil end

---Returns why the arguments of a schedule cannot be completed for each run, or nil.
function M.objection_to(arguments)
  if arguments == nil or not is_map(arguments) or type(arguments.id or "") ~= "string" then
    return 'a schedule starts a workflow with arguments such as { name = "report" }'
  end
  if not is_map(arguments.input) or arguments.input and arguments.input.due ~= nil then
    return "the input of a scheduled workflow must be a table of named fields without `due`, "
      .. "which each run adds"
  end
end

local function suffix_of(due_ms) return os.date("!-%FT%TZ", due_ms // 1000) end

---Returns the arguments of `start` for the run that is due at `due_ms`. The id has no other source
---than these, so a run that is repeated after a restore sends the same idempotency keys.
function M.arguments_of(name, task, due_ms)
  local arguments = copy(task.arguments)
  arguments.id = (arguments.id or name) .. suffix_of(due_ms)
  local input = { due = due_ms }
  for field, value in pairs(arguments.input or {}) do
    input[field] = value
  end
  arguments.input = input
  return arguments
end

-- Returns true and the outcome, which is nil while the workflow is open. Returns false if the
-- workflow is no longer kept, or if a deploy has removed its module.
local function find_outcome(workflow, ctx)
  local query = workflow.module .. ".result"
  if not ctx.has(query) then return false end
  return moonclave.try(ctx.query, query, { id = workflow.id })
end

local function is_open(workflow, ctx)
  if not workflow then return false end
  local is_found, outcome = find_outcome(workflow, ctx)
  return is_found and not outcome
end

local function pause_for(workflow, ctx, max_ms)
  return math.min(math.max((ctx.time - workflow.started) // 10, PAUSE_MIN_MS), max_ms)
end

---If the schedule has to wait for the workflow of its last run, returns the milliseconds until it
---should look again. The pause grows with the age of that workflow.
function M.pause_ms(schedule, ctx)
  local last, overlap = schedule.workflow, schedule.overlap or "wait"
  if not (last and M.module_of(schedule.command, ctx)) then return nil end

  -- A workflow that was held may have finished in the history that a restore has discarded. So it
  -- gets time to finish again, before a cancel compensates its work.
  local spares = overlap == "replace" and (ctx._holds_work or last.was_held)
  if not (overlap == "wait" or spares) or not is_open(last, ctx) then return nil end
  if spares then last.was_held = ctx._holds_work end
  return spares and PAUSE_MAX_MS or pause_for(last, ctx, PAUSE_MAX_MS)
end

---Checks the workflow of a run, which is { name, due, task, workflow }. Returns a message if the
---workflow has failed. While it is open, this sets a timer for the next check.
function M.check(run, ctx)
  local workflow = run.workflow
  local is_found, outcome = find_outcome(workflow, ctx)
  local pause_max_ms = check_pause_max_ms(workflow.module, ctx)
  if not is_found then
    -- The app may delete its workflows, but only a late check can miss one that expires.
    local text = "the workflow %s may have failed: it was gone after an outage or a restore"
    return run.task and ctx.time - ctx.due >= pause_max_ms and text:format(workflow.id) or nil
  elseif not outcome then
    ctx.after(pause_for(workflow, ctx, pause_max_ms), "check", run)
  elseif outcome.status == "failed" and not ctx.is_expected(outcome.error) then
    return ("the workflow %s has failed: %s"):format(workflow.id, outcome.error.code)
  elseif outcome.status == "cancelled" and not ctx.is_expected(outcome.error) then
    local cancels = (workflow.replaced or 0) + 1
    local text = "%d runs in a row were cancelled before they had finished, up to %s"
    return cancels >= CANCELS_REPORTED and text:format(cancels, workflow.id) or nil
  end
end

---Returns the task of a run whose workflow has ended. The timers of version 2 do not carry it, so
---it is then read from the workflow. Returns false if flow:restart has left no trace of the input.
function M.task_of(run, ctx)
  if run.task then return run.task end
  local module, id = run.workflow.module, run.workflow.id
  local shown = ctx.query(module .. ".get", { id = id })
  if type(shown.input) ~= "table" then return false end

  local input = copy(shown.input)
  input.due = nil
  local prefix = id:sub(1, -#suffix_of(run.due) - 1)
  return {
    command = module .. ".start",
    arguments = { id = prefix, name = shown.name, input = input },
  }
end

-- Sets the first timer that checks the workflow of the current run, and returns that workflow.
local function follow(name, task, id, ctx, replaced)
  local module = M.module_of(task.command, ctx)
  local workflow = { module = module, id = id, started = ctx.time, replaced = replaced }
  local started = { command = task.command, arguments = task.arguments }
  ctx.after(
    PAUSE_MIN_MS,
    "check",
    { name = name, due = ctx.due, task = started, workflow = workflow }
  )
  return workflow
end

---Starts the workflow of a run, and the timer that checks it. Returns a result, or nil and an
---error.
function M.start(state, name, task, ctx)
  local schedule = state.schedules[name]
  local arguments, last = M.arguments_of(name, task, ctx.due), schedule.workflow
  local replaced
  if schedule.overlap == "replace" and is_open(last, ctx) then
    local _, err = ctx._attempt("command", last.module .. ".cancel", { id = last.id })
    -- A workflow whose function has returned rejects the cancel with "ended", and keeps its work.
    if err and err.code ~= "ended" then return nil, err end
    replaced = not err and (last.replaced or 0) + 1 or nil
  end

  local result, err = ctx._attempt("command", task.command, arguments)
  if err then return nil, err end
  local workflow = follow(name, task, arguments.id, ctx, replaced)
  -- The workflow's first steps may have replaced or deleted its schedule.
  if state.schedules[name] then state.schedules[name].workflow = workflow end
  return result
end

---Returns why a failed run must not be repeated, or nil. Only its workflow shows whether somebody
---has retried that directly.
function M.objection_to_retry(name, task, due_ms, ctx)
  local module = M.module_of(task.command, ctx)
  if not module or task.is_unstarted then return nil end
  local id = M.arguments_of(name, task, due_ms).id
  if find_outcome({ module = module, id = id }, ctx) then return nil end
  return GONE:format(id, module, task.command, due_ms)
end

---Repeats a run that has failed: begins its workflow again, or starts it if the run never has. The
---rule `overlap` does not apply. Returns the same values as M.start.
function M.retry(name, task, ctx)
  local objection = M.objection_to_retry(name, task, ctx.due, ctx)
  if objection then return nil, { message = objection } end

  local arguments = M.arguments_of(name, task, ctx.due)
  local result, err = ctx._attempt("command", task.command, arguments)
  -- If the run has never started a workflow, the id is taken by somebody else's.
  if err and err.code == "already_started" and not task.is_unstarted then
    if err.workflow.status == "done" then return true end
    local command = M.module_of(task.command, ctx)
      .. (err.workflow.ended and ".rerun" or ".retry")
    result, err = ctx._attempt("command", command, { id = arguments.id })
  end
  if not err then follow(name, task, arguments.id, ctx) end
  return result, err
end

return M
