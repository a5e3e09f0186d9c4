-- The module's health function: suspended, kept and postponed workflows, and calls that are
-- stuck.
local health = require "moonclave.runner.health"
local listing = require "moonclave.workflows.listing"

local NAMES_MAX = 10 -- the suspended workflows of further names are reported together

local REMEDY = "%s.get shows why. Deploy a correction, or use %s.retry (with `skip` for a "
  .. "compensation that cannot succeed) or %s.cancel (with `force` if the bug stops that too)"
local KEPT = "workflows have ended after a step could not succeed, have a call that nothing "
  .. "undoes, or have missed a signal: `moonclave failures %s` shows why. Correct the cause, and "
  .. "dismiss each there. One that has failed and is not a child or deleted can also be "
  .. "started again with %s.rerun, which uses new idempotency keys"

local function add_suspended(problems, state, ctx)
  local remedy, left = REMEDY:format(ctx.name, ctx.name, ctx.name), count(state.runs.suspended)
  for i, group in ipairs(listing.by_name(state, "suspended", NAMES_MAX, health.IDS_SHOWN)) do
    left = left - group.count
    problems[i] = {
      code = "suspended",
      count = group.count,
      message = ("workflows named %s are suspended: %s"):format(group.name, remedy),
      detail = health.detail(
        group.ids,
        group.count,
        state.runs.suspended[group.ids[1]].problem
      ),
    }
  end

  problems[#problems + 1] = {
    code = "suspended",
    count = left,
    message = ("other workflows are suspended: see %s.list{ failing = true }"):format(ctx.name),
  }
  return problems
end

-- kept.lua describes state.kept.
local function add_kept(problems, state, ctx)
  if not (state.kept and next(state.kept)) then return end
  local ids, total = {}, count(state.kept)
  for id in range(state.kept, { limit = health.IDS_SHOWN }) do
    ids[#ids + 1] = id
  end
  problems[#problems + 1] = {
    code = "failed",
    count = total,
    message = KEPT:format(ctx.name, ctx.name),
    detail = health.detail(ids, total),
  }
end

-- postponed.lua describes state.postponed.
local function add_postponed(problems, state, ctx)
  if not state.postponed then return end
  local within, ids, reason = { to = key(ctx.time - health.FAILING_MS) }, {}, nil
  local total = count(state.postponed, within)
  within.limit = health.IDS_SHOWN
  for position, record in range(state.postponed, within) do
    ids[#ids + 1] = select(2, unkey(position))
    reason = reason or select(2, next(record.steps)).failure
  end
  problems[#problems + 1] = ids[1] and health.postponed_problem("workflows", ids, total, reason)
end

return function(state, ctx)
  local problems = add_suspended({}, state, ctx)
  add_kept(problems, state, ctx)
  add_postponed(problems, state, ctx)
  return health.add_problems(problems, state, ctx, {
    subject = function(action) return "calls of the action " .. action end,
    failing = (
      "correct the action or the service that it calls. %s.list{ failing = true } lists "
      .. "their workflows"
    ):format(ctx.name),
    not_taken = "define it in api.actions, start its worker, or correct its name in the workflow",
  })
end
