-- The queue in the simulator: no job is lost, none is ready while a worker has it, and none is
-- repeated after its `ack`, however late. The clients are outside workers that are slow and forget
-- jobs. With the option `action`, they also send the requests of the runner (../runner/sim).
local callers = require "moonclave.kit.sim.callers"
local workers = require "moonclave.modules.runner.sim"

local function accounted(state)
  local jobs = 0
  for _, job in pairs(state.calls) do
    jobs = jobs + (job.dropped and 0 or 1)
  end
  for _ in pairs(state.dead) do
    jobs = jobs + 1
  end
  return state.pushed == state.done + jobs,
    ("%d pushed, %d done, %d left"):format(state.pushed, state.done, jobs)
end

local function one_place(state)
  local listed = {}
  for _, job_key in pairs(state.queue) do
    if not state.calls[job_key] then
      return false, ("job %s is done, but still listed"):format(job_key)
    end
    listed[job_key] = (listed[job_key] or 0) + 1
  end
  for job_key, job in pairs(state.calls) do
    local places = (listed[job_key] or 0)
      + (state.dead[job.id] and 1 or 0)
      + (job.timer and 1 or 0)
    if places ~= 1 then return false, ("job %s is in %d places"):format(job_key, places) end
  end
  return true
end

return function(name, options, _, files)
  local taken, dead = {}, {} -- what the clients have learned from their answers
  local acked_us, repeated = {}, nil -- by the id of a job: false once it is taken, then a time

  local function answered(operation)
    local result, id = operation.result, operation.arguments.id
    if operation.name == "dead" and result then dead = result.jobs end
    if operation.name == "take" and result then
      taken[#taken + 1], acked_us[result.id] = result, acked_us[result.id] or false
      local invoked_us = operation.invoked_us or 0 -- `moonclave check` has no times
      if (acked_us[result.id] or math.huge) < invoked_us then repeated = result.id end
    end
    local has_arrived = result or operation.error and operation.error.code == "not_taken"
    if operation.name == "ack" and has_arrived and acked_us[id] == false then
      acked_us[id] = operation.returned_us
    end
  end

  local function acks_count()
    return not repeated, repeated and ("job %d was taken again after its ack"):format(repeated)
  end

  local function report(random)
    local job = taken[#taken - random(0, 1)] or { id = 0, token = 1 }
    return { id = job.id, token = job.token }, nil, callers.WORKER
  end

  local function dead_letter() return { id = dead[1] and dead[1].id or 1 } end

  local function any_job(random)
    return random:boolean(0.5) and dead_letter() or { id = report(random).id + random(0, 3) }
  end

  local part = {
    commands = {
      push = function(random)
        return {
          body = random:unique(),
          delay_ms = random:choice { 0, 0, 200 },
          attempts = random(3),
          retry_ms = 20,
        }
      end,
      take = function(random) return { lease_ms = random(500) }, nil, callers.WORKER end,
      renew = report,
      release = report,
      ack = report,
      fail = report,
      retry = dead_letter,
      delete = any_job,
    },
    queries = { counts = function() return {} end, dead = function() return {} end },
    weights = {
      push = 2,
      take = 5,
      renew = 1,
      release = 1,
      ack = 5,
      fail = 2,
      retry = 2,
      delete = 1,
      counts = 1,
      dead = 1,
    },
    answered = answered,
    invariants = { accounted = accounted, one_place = one_place, acks_count = acks_count },
  }
  if not options.action then return part end
  part.weights.take = 1 -- leaves most jobs to the runner
  return workers.add(part, name, { job = function() return true end }, files)
end
