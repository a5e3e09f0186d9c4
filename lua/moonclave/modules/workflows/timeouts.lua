-- The timer that ends a workflow's flow:sleep, or its flow:wait with a timeout.
local runs = require "moonclave.workflows.runs"

local timers = {}

---@param world table
---@param step { [1]: string, [2]: string } The id of the workflow, and the place of the step.
function timers.end_wait(world, step)
  runs.post(world.state, step[1], { place = step[2] })
  runs.notify(world, step[1], runs.wake_later)
end

return timers
