-- The task that runs the calls of workflows with the functions in api.actions, and their SELECTs.
local cluster = require "moonclave.cluster"
local with_selects = require "moonclave.runner.selects"
local worker = require "moonclave.runner.worker"

return function(name, options, app)
  local actions = with_selects(worker.actions_of(app), options.selects, cluster.query)
  return {
    tasks = { actions = next(actions) and worker.task(name, actions) },
    reads = { "actions" },
  }
end
