-- The module's review function: what a deploy, a removal or a restore means for the open workflows.
local calls = require "moonclave.workflows.calls"
local health = require "moonclave.runner.health"
local runner = require "moonclave.runner.calls"

local plural = health.plural

local NAMED_MAX = 10 -- workflows in the detail of a problem

local UNFIT = "%s would be suspended: correct the code, or keep the old steps and inputs for the "
  .. "old flow.version. See `moonclave help change-a-workflow`"
local STILL_UNFIT = "the deploy leaves %s suspended, until a version that fits is deployed"
local EXHAUSTED = "the deploy does not resume %s, because an action has no attempts left. To "
  .. "repeat those actions, run `moonclave failures %s --retry --all` afterwards"
local UNSEEN = "%s of the action %s failed while the workflow was already suspended. A workflow "
  .. "whose action has no attempts left stays suspended: check `moonclave failures %s` afterwards"
local ONLY_ATTEMPTS = "%s with attempts = 1 may have been made since the backup, and would be made "
  .. "again. %s.cancel stops a workflow, and runs its compensations"
local KEYS = "a repeated call keeps its idempotency key only if the code makes the same calls as "
  .. "before. Otherwise another service may execute the call twice"
local FORGOTTEN = ". So may a start that a client repeats, with a chance of one in a million for "
  .. "each workflow that has ended since the backup, because remembered_max has been reached"

-- A *group* counts workflows, and has a line for each of the first.
local function new_group() return { count = 0, lines = {} } end

local function add_to(group, id, reason)
  group.count = group.count + 1
  if group.count <= NAMED_MAX then
    group.lines[group.count] = health.detail({ id }, 1, reason):gsub("\n", " ")
  end
end

-- Returns the problem of a group. `message` is a format, whose first value is the number of the
-- workflows with `noun`. The tools leave out a problem whose count is 0.
local function problem_of(group, code, noun, message, ...)
  return {
    code = code,
    count = group.count,
    message = message:format(plural(group.count, noun), ...),
    detail = table.concat(group.lines, "\n")
      .. (group.count > NAMED_MAX and "\nand more" or ""),
  }
end

-- A suspended workflow has not yet seen the failures of its calls that are still in its events.
local function add_unseen_failures(problems, state, ctx)
  local groups = {}
  for _, event in pairs(state.events) do
    if event.call and state.runs.suspended[event.call.id] then
      local action = unkey(event.call.lane)
      groups[action] = groups[action] or new_group()
      add_to(groups[action], event.call.id)
    end
  end
  for action, group in pairs(groups) do
    table.insert(problems, problem_of(group, "call_failed", "call", UNSEEN, action, ctx.name))
  end
  return problems
end

local reviews = {}

-- deploy.lua has just filled state.unfit.
function reviews.deploy(state, ctx)
  local unfit, still_unfit, exhausted = new_group(), new_group(), new_group()
  for id, reason in pairs(state.unfit or {}) do
    add_to(state.runs.suspended[id] and still_unfit or unfit, id, reason)
  end
  for id, run in pairs(state.runs.suspended) do
    if run.is_exhausted then add_to(exhausted, id) end
  end
  local problems = {
    problem_of(unfit, "suspended", "open workflow", UNFIT),
    problem_of(still_unfit, "still_suspended", "workflow", STILL_UNFIT),
    problem_of(exhausted, "exhausted", "suspended workflow", EXHAUSTED, ctx.name),
  }
  problems[1].severity = "critical"
  return add_unseen_failures(problems, state, ctx)
end

local function counted(code, total, noun, consequence)
  return { code = code, count = total, message = plural(total, noun) .. " " .. consequence }
end

function reviews.remove(state)
  local runs = state.runs
  local open = count(runs.running) + count(runs.compensating) + count(runs.suspended)
  local consequence = "will not continue while the app lacks this module"
  return { counted("open_workflows", open, "open workflow", consequence) }
end

-- The note applies even without open workflows, because clients may repeat a start that the restore
-- has undone.
function reviews.restore(state)
  local active, open_calls = count(state.runs.running) + count(state.runs.compensating), 0
  local world = { state = state }
  for call_key, call in pairs(state.calls) do
    -- A call that has no attempts left is held with no failures, until an operator retries it.
    if call.failures ~= 0 or not calls.is_held(world, call_key) then
      open_calls = open_calls + 1
    end
  end

  return {
    counted("open_calls", open_calls, "call", "will be made, even if made since the backup"),
    counted(
      "open_workflows",
      active,
      "workflow",
      "will continue from the backup, and repeat later steps"
    ),
    { code = "keys", severity = "note", message = KEYS .. (state.floors and FORGOTTEN or "") },
  }
end

-- A call with one attempt would not be recognised as repeated, even with its old key.
local function review_release(world)
  local waiting = new_group()
  for call_key, call in pairs(world.state.calls) do
    if runner.may_repeat_once(world, call) and not calls.is_held(world, call_key) then
      add_to(waiting, call.id, runner.action_of(call))
    end
  end
  local problem = problem_of(waiting, "only_attempts", "call", ONLY_ATTEMPTS, world.ctx.name)
  problem.severity = "critical"
  return { problem }
end

return function(world, occasion)
  if occasion == "release" then return review_release(world) end
  return reviews[occasion] and reviews[occasion](world.state, world.ctx)
end
