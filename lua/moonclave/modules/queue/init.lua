-- A job queue. A job is a call of the runner (../runner/calls.lua) until it is done, or has used up
-- its attempts. Outside workers run jobs with `work`, as the client libraries do, or one at a time
-- with `take` and `ack`. With the option `action`, that function of api.actions runs them.
--
--   state.calls[key]  a job that is delayed, ready or taken. keys.lua finds it by its id
--   state.dead[id]    a dead letter: the job's last record, with the `failure`
--   state.migrated    the time at which this version has taken over from one without derived keys
local calls = require "moonclave.runner.calls"
local claims = require "moonclave.runner.claims"
local failures = require "moonclave.failures"
local health = require "moonclave.queue.health"
local keys = require "moonclave.queue.keys"
local options = require "moonclave.runner.options"
local review = require "moonclave.queue.review"
local runner = require "moonclave.runner"
local values = require "moonclave.runner.values"

local ACTION = "job" -- the runner's name for all jobs, whichever function runs them
local DEFAULTS = { attempts = 3, retry_ms = 1000 }
local EXCESS_PERCENT = 10
local LARGE_BODY_BYTES = 256 -- of JSON
local PAGE_BYTES = 1 << 20 -- a page of `list` gets no further job after bodies of this size
local YEAR_MS = 365 * 24 * 60 * 60 * 1000

local function init() return calls.init { dead = {}, pushed = 0, done = 0 } end

-- Version 1 looks for a job under its id alone, so it can only take over a state without a salt.
local function roll_back_to_1(state, ctx)
  if not state.salt then return state end
  local text = "the queue %s has keys with a salt, which version 1 of the module cannot use: "
    .. "deploy the older app with the current modules instead"
  error(text:format(ctx.name), 0)
end

local function migrate(state, _, ctx)
  state.migrated = ctx.time
  return state
end

-- Version 2 gives a dead letter the key of its id, so the operator must learn of its former key.
local function roll_back_to_2(state)
  state.migrated = nil
  for id in pairs(state.keys or {}) do
    local dead = state.dead[id]
    if dead and dead.key and not dead.failure:find(dead.key, 1, true) then
      local text =
        "a retry may have another idempotency key than %s, so ask the service first. %s"
      dead.failure = values.cut(text:format(dead.key, dead.failure))
    end
  end
  return state
end

local function optional(min, max) return { type = "integer?", min = min, max = max } end
local LIMIT = { type = "integer", default = 50, min = 1, max = 500 }
local ATTEMPT = { arguments = { id = "integer", token = "integer" } }

---The arguments of `push`.
---@class queue.push
---@field body? any The input of the job, at most 256 KiB of JSON.
---@field delay_ms? integer The time until the job is ready. By default, it is ready at once.
---@field attempts? integer Overrides the queue's option, as do `retry_ms` and `timeout_ms`.
---@field group? string The queue's `concurrency` and `rate` apply to each group separately.

local DECLARE = {
  push = {
    arguments = {
      body = "any?",
      delay_ms = optional(0, YEAR_MS),
      attempts = optional(1),
      retry_ms = optional(0, YEAR_MS),
      timeout_ms = optional(1, YEAR_MS),
      group = { type = "bytes?", max = 1024 },
    },
  },
  take = { arguments = { lease_ms = optional(1, YEAR_MS) } },
  renew = ATTEMPT,
  release = ATTEMPT,
  ack = ATTEMPT,
  fail = {
    arguments = {
      id = "integer",
      token = "integer",
      failure = { type = "bytes", default = "failed" },
      retry_after_ms = "integer?",
    },
  },
  retry = { arguments = { id = "integer" } },
  delete = { arguments = { id = "integer" } },
  dead = { arguments = { after = "integer?", limit = LIMIT } },
  list = {
    access = "operate",
    arguments = { id = "integer?", after = "string?", limit = LIMIT },
  },
}

local function reject(code, message) error { code = code, message = message } end

local function reason_of(ending, ctx)
  local err = values.decode(ending.error)
  if not err then return ending.failure end
  if ctx.is_expected(err) then return nil end
  failures.report(ctx, "action", ctx.name .. "." .. ACTION, err)
  return values.cut(values.text_of(err))
end

local function count_done(state, id)
  state.done = state.done + 1
  keys.forget(state, id)
end

local function on_end(world, endings)
  local state = world.state
  for _, ending in ipairs(endings) do
    local job, failure = ending.call, reason_of(ending, world.ctx)
    if failure then
      job.failure, job.leased, job.timer, job.is_renewed, job.downtime =
        failure, nil, nil, nil, nil
      state.dead[job.id] = job
    else
      count_done(state, job.id)
    end
  end
end

-- A dead letter is done if one of its attempts succeeds after all.
local function on_late_success(world, call_key, token)
  local state = world.state
  local dead = state.dead[keys.id_of(state, call_key) or 0]
  if
    not (
      dead and (claims.is_newest(world, dead, token) or claims.is_earlier(world, dead, token))
    )
  then
    return false
  end
  state.dead[dead.id] = nil
  count_done(state, dead.id)
  return true
end

local function place_of(state, call_key)
  local id = keys.id_of(state, call_key)
  return id and keys.place_of(state, id) or call_key
end

-- Gives a job that a timer pushes its key, and notes what review.lua needs. `text` is its body.
local function add_timer_key(state, job, command, text, ctx)
  local schedule = ctx._running_schedule()
  local run = key(state.salt or ctx.name, schedule or ctx.timer, ctx.due)
  keys.derive(state, job, run, key(command.group or "", command.delay_ms or 0, text or ""))
  if ctx.epoch > 0 then review.note_push(state, job, text or "", ctx) end
end

-- Returns an open job as `list` shows it.
local function show(state, job)
  return {
    id = job.id,
    key = keys.key_of(state, job),
    body = job.input,
    status = job.leased and "taken" or job.ticket and "ready" or "delayed",
    attempt = job.attempt,
    from_timer = job.first_key and true,
  }
end

-- Returns the job on which a worker reports, unless it is done or was deleted.
local function open_job(state, id)
  local job = state.calls[keys.place_of(state, id)]
  return job and not job.dropped and job or nil
end

-- Passes a worker's report to the runner, and rejects the command if the report does not count.
local function report(world, command, answer)
  answer.key, answer.token = keys.place_of(world.state, command.id), command.token
  world.ctx.exceed_limit(runner.EXCESS_PERCENT.outcomes)
  local ending, code, message = calls.answer(world, answer)
  if code == "timed_out" then reject(code, message) end
  if code then
    reject(
      "not_taken",
      "this attempt is over or belongs to another caller, or there is no such job"
    )
  end
  on_end(world, { ending })
  return true
end

local function check_open(state, id)
  if not open_job(state, id) then reject("not_taken", "the job is done, dead or deleted") end
end

return function(name, given)
  local place = ('fsm.use("%s")'):format(name)
  local limits = options.complete_action(place, given, DEFAULTS, { action = options.TEXT })
  local all_limits = { actions = { [ACTION] = limits } }
  local function world(state, ctx)
    return {
      state = state,
      ctx = ctx,
      options = all_limits,
      on_late_success = on_late_success,
      place_of = place_of,
    }
  end

  -- A lease adds a little to the state, and workers must be able to empty a queue that fills it.
  local function worker_world(state, ctx)
    ctx.exceed_limit(EXCESS_PERCENT)
    return world(state, ctx)
  end

  local M = {
    kind = "queue",
    version = 3,
    init = init,
    migrate = migrate,
    importable = { [2] = true },
    rollback = { [2] = roll_back_to_1, [3] = roll_back_to_2 },
    health = health,
    review = function(state, occasion, ctx) return review.run(world(state, ctx), occasion) end,
    declare = copy(DECLARE),
    commands = {},
    queries = {},
    api = limits.action and "moonclave.queue.api",
    sim = "moonclave.modules.queue.sim",
  }
  runner.mount(M, worker_world, on_end)
  -- A worker that asked for any other action would wait for ever.
  local work = copy(M.declare.work.arguments)
  work.actions.items = { type = "string", one_of = { ACTION } }
  M.declare.work = { access = limits.action and "internal", arguments = work }
  M.declare.take = { access = limits.action and "operate", arguments = DECLARE.take.arguments }
  M.declare.ready = { arguments = { actions = work.actions } }

  function M.on_deploy(state, ctx)
    calls.apply_limits(world(state, ctx))
    keys.tidy(state)
  end

  -- Adds a job, and returns its id. No other job gets that id, even after a restore. A full state
  -- rejects this command, but workers may exceed the limit by 10%, so they can still empty the
  -- queue.
  function M.commands.push(state, command, ctx)
    -- A body that `work` cannot return would block all jobs behind it.
    local text, wrong, code = values.encode(command.body, true)
    if wrong then reject(code, "the body " .. wrong) end
    local id = ctx.new_id()
    local job = { id = id, input = command.body }
    if text and #text > LARGE_BODY_BYTES and type(job.input) == "table" then
      job.input_bytes = #text
    end
    if ctx.timer then add_timer_key(state, job, command, text, ctx) end
    calls.add(world(state, ctx), keys.plain(state, id), ACTION, job, command)
    state.pushed = state.pushed + 1
    return id
  end

  -- Takes the job that has been ready for longest. Returns its `id`, `body` and idempotency `key`,
  -- and the number of this `attempt` and its `token`, or nothing if no job is ready. No other
  -- worker gets the job until its lease ends, by default after 30 seconds. Reports of other callers
  -- on this attempt are rejected with `not_taken`.
  function M.commands.take(state, command, ctx)
    local call = calls.take_one(worker_world(state, ctx), ACTION, command)
    return call
      and {
        id = call.id,
        key = call.key,
        token = call.token,
        attempt = call.attempt,
        body = call.input,
      }
  end

  -- Starts the lease of an attempt again. If this is rejected with `not_taken` or `timed_out`, the
  -- worker should stop the job and release it.
  function M.commands.renew(state, command, ctx)
    return report(world(state, ctx), command, { renew = true })
  end

  -- Gives a job back unfinished. It is ready again at once, and has not used up an attempt.
  function M.commands.release(state, command, ctx)
    return report(world(state, ctx), command, { release = true })
  end

  -- Removes a job that is done, even if its lease has ended or it has become a dead letter. Rejects
  -- with `not_taken` if the job no longer exists, or the caller did not take this attempt, or took
  -- it before a restore.
  function M.commands.ack(state, command, ctx)
    if not state.dead[command.id] then check_open(state, command.id) end
    return report(world(state, ctx), command, {})
  end

  -- Reports a failed attempt, which has the same effect as an expired lease. Returns the job's new
  -- status: "delayed", "ready" or "dead".
  function M.commands.fail(state, command, ctx)
    check_open(state, command.id)
    local answer = { failure = command.failure, retry_after_ms = command.retry_after_ms }
    report(world(state, ctx), command, answer)
    local job = open_job(state, command.id)
    return not job and "dead" or job.ticket and "ready" or "delayed"
  end

  -- Gives a dead letter one more attempt.
  function M.commands.retry(state, command, ctx)
    local id = command.id
    local dead = copy(state.dead[id]) or reject("not_found", "there is no such dead letter")
    local job =
      claims.carry(dead, { id = id, input = dead.input, input_bytes = dead.input_bytes })
    job.first_key, job.key = dead.first_key, dead.key
    job.is_repeatable = not calls.is_once(world(state, ctx), dead) or nil
    local own =
      { attempts = 1, timeout_ms = dead.timeout_ms, group = select(2, unkey(dead.lane)) }
    state.dead[id] = nil
    calls.add(world(state, ctx), keys.place_of(state, id), ACTION, job, own)
    return true
  end

  -- Deletes a job, whatever its status. It then counts as done. A function of `api.actions` that
  -- runs the job is stopped, and an external worker gets `not_taken` when it reports.
  function M.commands.delete(state, command, ctx)
    local id = command.id
    if not state.dead[id] and not open_job(state, id) then
      reject("not_found", "there is no such job")
    end
    calls.drop(world(state, ctx), keys.place_of(state, id))
    state.dead[id] = nil
    count_done(state, id)
    return true
  end

  M.failures = {
    items = function(state) return state.dead end,
    dismiss = function(state, id, ctx) M.commands.delete(state, { id = id }, ctx) end,
  }

  -- An operator may retry all failed work at once, which must not repeat an only attempt that has
  -- probably had its effect.
  function M.failures.retry(state, id, ctx)
    local dead = state.dead[id]
    local why = dead.failure == values.INTERRUPTED and "was interrupted"
      or id <= ctx.epoch and "may have been retried since the restored backup"
    if why and calls.is_once(world(state, ctx), dead) then
      local text = "the job %d has attempts = 1, and %s: ask the other service, and then dismiss "
        .. "it, or send %s.retry with its id"
      reject("conflict", text:format(id, why, name))
    end
    M.commands.retry(state, { id = id }, ctx)
  end

  function M.failures.describe(state, id)
    local job = state.dead[id]
    return { arguments = job.input, error = job.failure, count = job.attempt }
  end

  -- Counts the jobs that were `pushed`, and those that are `ready`, `dead` and `done`.
  function M.queries.counts(state)
    return {
      pushed = state.pushed,
      ready = count(state.queue),
      dead = count(state.dead),
      done = state.done,
    }
  end

  -- Returns a page of the open `jobs` in no particular order, or only the job with an
  -- `id`. Each has its `id`, `body` and idempotency `key`, the number of its latest `attempt`, and
  -- the `status` "delayed", "ready" or "taken". It has `from_timer` if a timer has pushed it. To
  -- get the next page, pass the response's `after`.
  function M.queries.list(state, query)
    local jobs, bytes, last = moonclave.array {}, 0, nil
    if query.id then
      local job = open_job(state, query.id)
      jobs[1] = job and show(state, job)
      return { jobs = jobs }
    end
    for call_key, job in range(state.calls, { after = query.after }) do
      if #jobs == query.limit or bytes >= PAGE_BYTES then
        return { jobs = jobs, after = last }
      end
      if not job.dropped then jobs[#jobs + 1] = show(state, job) end
      local size = job.input_bytes or type(job.input) == "string" and #job.input or 0
      bytes, last = bytes + size, call_key
    end
    return { jobs = jobs }
  end

  -- Returns a page of dead letters as `jobs`, each with its `id`, `body` and last `failure`. To get
  -- the next page, pass the response's `after`.
  function M.queries.dead(state, query, ctx)
    local jobs = moonclave.array {}
    for id, job in range(state.dead, { after = query.after }) do
      if #jobs == query.limit then return { jobs = jobs, after = jobs[#jobs].id } end
      local failure = failures.are_hidden(ctx) and failures.HIDDEN or job.failure
      jobs[#jobs + 1] = { id = id, body = job.input, failure = failure }
    end
    return { jobs = jobs }
  end

  return M
end
