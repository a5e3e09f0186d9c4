-- The queue in the simulator: no job is lost, and none is ready while a worker has it.
local INVARIANTS = {
  accounted = function(state)
    local jobs = 0
    for _, job in pairs(state.calls) do
      jobs = jobs + (job.dropped and 0 or 1)
    end
    for _ in pairs(state.dead) do
      jobs = jobs + 1
    end
    return state.pushed == state.done + jobs,
      ("%d pushed, %d done, %d left"):format(state.pushed, state.done, jobs)
  end,
  one_place = function(state)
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
  end,
}

return function()
  local taken, dead = {}, {} -- what the clients have learned from their answers

  local function report(random)
    local job = taken[#taken - random(0, 1)] or { id = 1, attempt = 1 }
    return { id = job.id, attempt = job.attempt }
  end

  local function dead_letter() return { id = dead[1] and dead[1].id or 1 } end

  local function any_job(random)
    return random:boolean(0.5) and dead_letter() or { id = report(random).id + random(0, 3) }
  end

  return {
    commands = {
      push = function(random)
        return {
          body = random:unique(),
          delay_ms = random:choice { 0, 0, 200 },
          attempts = random(3),
          retry_ms = 20,
        }
      end,
      take = function(random) return { lease_ms = random(500) } end,
      renew = report,
      release = report,
      ack = report,
      fail = report,
      revive = dead_letter,
      discard = any_job,
    },
    queries = { counts = function() return {} end, dead = function() return {} end },
    weights = {
      push = 2,
      take = 5,
      renew = 1,
      release = 1,
      ack = 5,
      fail = 2,
      revive = 2,
      discard = 1,
      counts = 1,
      dead = 1,
    },
    answered = function(operation)
      if operation.name == "take" then taken[#taken + 1] = operation.result end
      if operation.name == "dead" then dead = operation.result or dead end
    end,
    invariants = INVARIANTS,
  }
end
