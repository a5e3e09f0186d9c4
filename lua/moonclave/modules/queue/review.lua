-- The queue's review function: what a deploy, a removal or a restore means for its jobs.
local plural = require "moonclave.runner.health".plural

local NOT_RETRIED = "the deploy does not retry %s. If this version can do the work, run `moonclave "
  .. "failures %s --retry --all` afterwards"
local OF_OPEN_JOBS = {
  remove = "%s will not run while the app lacks this module",
  restore = "%s will run, even if completed since the backup",
}

return function(state, occasion, ctx)
  local dead, open = count(state.dead), count(state.calls)
  if occasion == "deploy" then
    local message = NOT_RETRIED:format(plural(dead, "dead letter"), ctx.name)
    return { { code = "dead_letters", count = dead, message = message } }
  end
  local message = OF_OPEN_JOBS[occasion]
  return message
    and { { code = "open_jobs", count = open, message = message:format(plural(open, "job")) } }
end
