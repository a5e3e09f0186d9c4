-- The task that runs the jobs of a queue with the function that its option `action` names.
local worker = require "moonclave.runner.worker"

return function(name, options, app)
  local action = worker.actions_of(app)[options.action]
  if not action then
    error(
      ("the queue %s needs an action: write function api.actions.%s(body, call) ... end"):format(
        name,
        options.action
      ),
      0
    )
  end
  -- A queue keeps no results, so a job must not fail because its result cannot be stored.
  local function job(body, call)
    local result, err = action(body, call)
    if not result then return nil, err end
  end
  return { tasks = { jobs = worker.task(name, { job = job }) }, reads = { "actions" } }
end
