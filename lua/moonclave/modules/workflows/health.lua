-- The module's health function: suspended workflows, and calls that make no progress.
local health = require "moonclave.runner.health"
local listing = require "moonclave.workflows.listing"

local NAMES_MAX = 10 -- the suspended workflows of further names are reported together

local REMEDY = "%s.get shows why. Deploy a correction, or use %s.retry (with `skip` for a "
  .. "compensation that cannot succeed) or %s.cancel"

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

return function(state, ctx)
  return health.add_problems(add_suspended({}, state, ctx), state, ctx, {
    subject = function(action) return "calls of the action " .. action end,
    failing = (
      "correct the action or the service that it calls. %s.list{ failing = true } lists "
      .. "their workflows"
    ):format(ctx.name),
    not_taken = "define it in api.actions, start its worker, or correct its name in the workflow",
  })
end
