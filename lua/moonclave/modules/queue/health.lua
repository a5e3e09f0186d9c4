-- The queue's health function: dead letters, and jobs that make no progress.
local health = require "moonclave.runner.health"

local function dead_letters(state, ctx)
  local ids, total = {}, count(state.dead)
  for id in range(state.dead, { limit = health.IDS_SHOWN }) do
    ids[#ids + 1] = id
  end
  local message = "jobs have used up their attempts: `moonclave failures %s` or %s.dead lists "
    .. "them. Correct the cause and retry them, or dismiss them"
  return ids[1]
    and {
      code = "dead_letters",
      count = total,
      message = message:format(ctx.name, ctx.name),
      detail = health.detail(ids, total, state.dead[ids[1]].failure),
    }
end

return function(state, ctx)
  local action = ctx.options.action
  return health.add_problems({ dead_letters(state, ctx) }, state, ctx, {
    subject = function() return action and "jobs of the action " .. action or "jobs" end,
    failing = "correct the worker, or the service that it calls",
    not_taken = action and "check that the leader runs api.lua" or "start a worker",
  })
end
