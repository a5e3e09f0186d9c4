-- A job queue. A job is delayed, ready, taken or dead, until a worker acknowledges it.
local M =
  { version = 1, commands = {}, queries = {}, options = {}, sim = "moonclave.queue.sim" }

local YEAR_MS = 365 * 24 * 60 * 60 * 1000

-- `ready` and `dead` are sets of ids, so the oldest job comes first.
function M.init() return { jobs = {}, ready = {}, dead = {}, pushed = 0, done = 0 } end

local function integer(default, min, max)
  return { type = "integer", default = default, min = min, max = max }
end
local NUMBER = { type = "integer", required = true }

M.arguments = {
  push = {
    body = "any",
    delay_ms = integer(0, 0, YEAR_MS),
    attempts = integer(3, 1, 20),
    retry_ms = integer(1000, 0, 3600000),
  },
  take = { timeout_ms = integer(30000, 1, YEAR_MS) },
  ack = { id = NUMBER, attempt = NUMBER },
  fail = { id = NUMBER, attempt = NUMBER, reason = { type = "string", default = "failed" } },
  revive = { id = NUMBER },
  discard = { id = NUMBER },
  dead = { after = "integer" },
}

local function enqueue(state, id, job, delay_ms, ctx)
  if delay_ms > 0 then
    job.status, job.timer = "delayed", ctx.after(delay_ms, "wake", id)
  else
    job.status, job.timer, state.ready[id] = "ready", nil, true
  end
end

-- The pause doubles with each failed attempt. After the last one the job is a dead letter.
local function retry(state, id, job, reason, ctx)
  job.reason = reason
  if job.attempt < job.attempts then
    return enqueue(state, id, job, job.retry_ms << (job.attempt - 1), ctx)
  end
  job.status, job.timer, state.dead[id] = "dead", nil, true
end

-- Ends the attempt that a worker reports on, unless it has timed out.
local function finish(state, command, ctx)
  local job = state.jobs[command.id]
  if not job or job.status ~= "taken" or job.attempt ~= command.attempt then
    error { code = "not_taken", message = "this attempt is over, or there is no such job" }
  end
  ctx.cancel(job.timer)
  return job
end

-- Adds a job, and returns its id. No other job gets that id, even after a restore.
function M.commands.push(state, command, ctx)
  local id, job =
    ctx.new_id(), {
      body = command.body,
      status = "new",
      attempt = 0,
      attempts = command.attempts,
      retry_ms = command.retry_ms,
    }
  enqueue(state, id, job, command.delay_ms, ctx)
  state.jobs[id], state.pushed = job, state.pushed + 1
  return id
end

-- Takes the oldest ready job, if there is one. No other worker gets it for timeout_ms.
function M.commands.take(state, command, ctx)
  local id = at(state.ready, 1)
  if not id then return nil end
  local job = state.jobs[id]
  state.ready[id] = nil
  job.status, job.attempt, job.timer =
    "taken", job.attempt + 1, ctx.after(command.timeout_ms, "wake", id)
  return { id = id, attempt = job.attempt, body = job.body }
end

-- The job is done.
function M.commands.ack(state, command, ctx)
  finish(state, command, ctx)
  state.jobs[command.id], state.done = nil, state.done + 1
  return true
end

-- The attempt has failed. Returns the job's new status.
function M.commands.fail(state, command, ctx)
  local job = finish(state, command, ctx)
  retry(state, command.id, job, command.reason, ctx)
  return job.status
end

-- Gives a dead letter one more attempt.
function M.commands.revive(state, command, ctx)
  if not state.dead[command.id] then
    error { code = "not_found", message = "there is no such dead letter" }
  end
  state.dead[command.id] = nil
  enqueue(state, command.id, state.jobs[command.id], 0, ctx)
  return true
end

-- Deletes a job, whatever its status. It then counts as done.
function M.commands.discard(state, command, ctx)
  local id = command.id
  local job = state.jobs[id] or error { code = "not_found", message = "there is no such job" }
  if job.timer then ctx.cancel(job.timer) end
  state.jobs[id], state.ready[id], state.dead[id] = nil, nil, nil
  state.done = state.done + 1
  return true
end

-- A job's timer: its delay or its timeout is over.
function M.commands.wake(state, id, ctx)
  local job = ctx.timer and state.jobs[id]
  if not job or job.timer ~= ctx.timer then
    return nil, { code = "bad_request", message = "only the timer of a job calls this command" }
  end
  if job.status == "taken" then return retry(state, id, job, "timed out", ctx) end
  enqueue(state, id, job, 0, ctx)
end

-- Workers follow this query live, and take jobs while `ready` is above 0.
function M.queries.counts(state)
  return {
    pushed = state.pushed,
    ready = count(state.ready),
    dead = count(state.dead),
    done = state.done,
  }
end

-- The first 100 dead letters after an id.
function M.queries.dead(state, query)
  local list = {}
  for id in range(state.dead, { after = query.after, limit = 100 }) do
    list[#list + 1] = { id = id, body = state.jobs[id].body, reason = state.jobs[id].reason }
  end
  return list
end

return M
