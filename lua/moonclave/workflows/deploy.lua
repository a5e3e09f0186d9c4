-- Checks a deploy against the open workflows, by replaying them through the new code without side
-- effects.
local calls = require "moonclave.workflows.calls"
local failures = require "moonclave.failures"
local history = require "moonclave.workflows.history"
local replay = require "moonclave.workflows.replay"
local runs = require "moonclave.workflows.runs"

-- how many broken workflows are named in the error, and in the log
local NAMED_MAX, LOGGED_MAX = 3, 100
-- For check_max, this many bytes of a workflow count as one additional step.
local BYTES_PER_STEP = 80

-- Returns the reason why the new code cannot continue a workflow, or nil.
local function objection(world, run)
  local steps = history.decode(run.steps)
  for _, step in ipairs(steps) do
    local is_command = step.kind == "undo"
      and not step.options
      and not step.done
      and not step.dropped
    if is_command and world.ctx.has(step.name) ~= "command" then
      return ("its undo needs the command %s"):format(step.name)
    end
  end
  -- There is nothing to replay if the workflow is running its compensations, or has not begun.
  if run.error or not steps[1] and world.define[run.name] then return nil end
  local fine, pass = moonclave.limited(
    world.options.instructions_max,
    replay.run,
    tostring,
    world,
    run,
    steps,
    "check"
  )
  if not fine then return pass end
  local bug = pass.bug
  local line = bug
    and not bug.message:find "^%S+:%d+: "
    and failures.positions(bug.traceback, true)
  return bug and (line and line:match "[^\n]+" .. ": " or "") .. bug.message
end

-- Returns the first workflows that would break, the total number of those, and the number that were
-- not replayed. After check_max steps, a workflow is replayed only if it is the first with its
-- name, version and number of steps.
local function check(world)
  local broken, total, skipped, seen, left = {}, 0, 0, {}, world.options.check_max
  for _, status in ipairs { "parked", "undoing", "running" } do
    for id, run in pairs(world.state.runs[status]) do
      local length = run.length or 0
      local kind = key(run.name, run.version, length)
      if left > 0 or not seen[kind] then
        seen[kind] = true
        left = left - math.max(1, length) - runs.size(run) // BYTES_PER_STEP
        local wrong = objection(world, run)
        if wrong then total = total + 1 end
        if wrong and total <= LOGGED_MAX then
          broken[total] = ("%s (%s): %s"):format(id, run.name, wrong)
        end
      else
        skipped = skipped + 1
      end
    end
  end
  return broken, total, skipped
end

local function check_definitions(world)
  local name, hook = world.ctx.name, world.options.ended
  for workflow, body in pairs(world.define) do
    if type(body) ~= "function" then
      error(("%s.define.%s must be a function"):format(name, workflow), 0)
    end
  end
  for workflow, version in pairs(world.versions) do
    if not world.define[workflow] or math.type(version) ~= "integer" then
      error(
        ("%s.versions.%s must be an integer, for a workflow in %s.define"):format(
          name,
          workflow,
          name
        ),
        0
      )
    end
  end
  if hook and world.ctx.has(hook) ~= "command" then
    error(
      ("%s: the option ended names %s, and the app has no such command"):format(name, hook),
      0
    )
  end
end

-- Raises an error if a workflow would break. Otherwise applies the new limits, and retries the
-- parked workflows.
return function(world)
  check_definitions(world)
  local broken, total, skipped = check(world)
  if total > 0 then
    for i = NAMED_MAX + 1, #broken do
      log("this workflow would break too: " .. broken[i])
    end
    error(
      ("%s would break. Keep the old steps for the old flow.version, or cancel first:\n%s"):format(
        total == 1 and "an open workflow" or total .. " open workflows",
        table.concat(broken, "\n", 1, math.min(total, NAMED_MAX))
      ),
      0
    )
  end
  if skipped > 0 then
    log(
      (
        "%d open workflows were not replayed (check_max): each is parked when it wakes, "
        .. "if its steps differ"
      ):format(skipped)
    )
  end
  calls.apply_limits(world)
  if next(world.state.runs.parked) then world.ctx.after(0, "unpark", {}) end
end
