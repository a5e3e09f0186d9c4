-- A queue in which clients take turns, so that one with many jobs does not delay the others.
--
-- Jobs start in the order of their rounds. A job belongs to the round after that of its client's
-- previous job. If the queue overflows, the job that would start last is rejected.

-- A client's only job comes this soon after the current round. With 0, a steady flow of such jobs
-- would starve the later rounds.
local FIRST_STEP = 1 / 8

-- Makes a queue, and returns the function with which a job enters it.
return function(native, running_max, pending_max)
  local jobs = {} -- in the order of their rounds; the first running_max are running
  local current = 0 -- the round of the job that started last

  local function decide(job, runs)
    job.runs = runs
    if runs then current = job.round end
    if job[1] then native.wake(job[1]) end
  end

  local Job = {}
  Job.__index = Job

  -- Waits until the job may run. Returns false if it is rejected.
  function Job:wait()
    if self.runs == nil then native.suspend(self) end
    return self.runs
  end

  function Job:__close()
    for at, job in ipairs(jobs) do
      if job == self then table.remove(jobs, at) end
    end
    if self.runs and jobs[running_max] then decide(jobs[running_max], true) end
  end

  -- Adds a job for this client and returns it. The caller must close it.
  return function(client)
    local job, at = setmetatable({ client = client, round = current + FIRST_STEP }, Job), 1
    for position, other in ipairs(jobs) do
      if other.client == client then job.round = math.max(job.round, other.round + 1) end
      if other.round <= job.round then at = position + 1 end
    end
    table.insert(jobs, at, job)
    if #jobs <= running_max then decide(job, true) end
    if #jobs > pending_max then decide(table.remove(jobs), false) end
    return job
  end
end
