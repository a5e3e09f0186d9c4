-- Gives a module the commands through which workers run its calls. README.md describes the runner.
local calls = require "moonclave.runner.calls"

local M = {}

---The percentages by which a worker's command may exceed state_bytes_max if it takes no calls and
---runs no code of the app. Otherwise a full state would make finished work run again. Renewals add
---little, and must still fit when outcomes no longer do. So must the attempts for which
---world.is_ending(state, call) is true. Those may even be taken, because the space of a cancelled
---workflow cannot be freed until they have run.
M.EXCESS_PERCENT = { outcomes = 20, renewals = 100, ending = 100 }

---Each item of `answers` repeats the `key` and `token` of a call, and adds one of `result`,
---`error`, `failure`, `renew` and `release`. Report an outcome even if the lease has expired. A
---late `result` is accepted as long as the call is unfinished, and a late `error` until the next
---attempt starts. Other late reports are rejected with `lease_ended`, and so are both of those if
---the attempt began before a restore, a recovery or an import that makes ids jump.
---@class runner.answer
---@field key string The call's idempotency key.
---@field token integer Identifies one attempt, and is never used again, even after a restore. Only
---  the caller that took the attempt can report on it, so use the same user, or an access token
---  with the same name.
---@field result? any The action has succeeded with this result.
---@field error? table The action has raised this object with a `code`, which ends the call if it is
---  a rejection. If a command or query has raised it, add `from_cluster: true` to the object.
---@field request? string The name of the command or query that has raised an `error` with
---  `from_cluster`.
---@field failure? string The attempt has failed for this reason, and should be retried.
---@field retry_after_ms? integer The minimum delay after a `failure`.
---@field final? boolean The `failure` is a bug that must not be retried.
---@field status? integer A `failure` counts as temporary, unless it has a status that does not mean
---  "try again", such as 500.
---@field waits? boolean Unstable. The `failure` does not use up an attempt.
---@field renew? boolean The attempt is still running, and its lease should start again. This is
---  rejected if the call was cancelled, has timed out, or belongs to another worker.
---@field waiting_for? string With `renew`, `"space"` says that the outcome cannot be stored yet.
---  The unstable `"process"` says that the attempt cannot start.
---@field release? boolean The worker returns the call unfinished, for example because it is
---  shutting down. The call is then repeated, so report a `failure` instead if it is marked `once`
---  and its action has begun.

---The arguments of `work`.
---@class runner.work
---@field answers? runner.answer[] Reports about earlier calls. They are processed first, so the
---  response can have the next calls of the same workflows.
---@field actions? string[] The actions that this worker can run. The only action of a queue is
---  `job`.
---@field take? integer The maximum number of calls to take.
---@field capacity? table<string, integer> Unstable. Limits the calls to take for single actions, as
---  in `{"charge": 3}`.
---@field reserve? integer Unstable. Keeps this much of each action's `capacity` for groups that
---  have no call running, whose calls are marked with `first`.
---@field lease_ms? integer Overrides the length of the leases. With shorter leases, the calls of a
---  dead worker are retried sooner.
---@field supervised? boolean Unstable. The worker promises to enforce `timeout_ms` itself, and to
---  report crashed attempts as failures. An expired lease then never counts as a failure.
---@field careful? boolean Wakes each workflow in a separate transaction, so that a faulty one
---  cannot affect the others. If `work` fails with `command_failed`, send it again with this
---  option. After `state_full`, `disk_full` or `index_not_ready`, send each answer alone, with this
---  option and a `take` of 0.

-- A failure may quote any bytes, and must not get a whole batch of answers rejected.
local ANSWER = {
  key = { type = "string", min = 1, max = 255 },
  token = { type = "integer", min = 1 },
  result = "any?",
  error = "map?",
  request = "string?", -- the command or query that has raised an `error` with `from_cluster`
  failure = "bytes?",
  retry_after_ms = "integer?",
  final = "boolean?",
  waits = "boolean?",
  status = "integer?",
  reported = "boolean?", -- the worker has listed this failure in `moonclave errors` itself
  renew = "boolean?",
  waiting_for = { type = "string?", one_of = { "process", "space" } },
  release = "boolean?",
}
local ACTIONS = { type = "list?", items = "string", max = 1000 }
local WORK = {
  answers = { type = "list?", items = ANSWER, max = 1000 },
  actions = ACTIONS,
  take = { type = "integer", default = 1, min = 0, max = 1000 },
  capacity = "map?",
  reserve = { type = "integer?", min = 0 },
  lease_ms = { type = "integer?", min = 1, max = 1 << 48 },
  supervised = "boolean?",
  careful = "boolean?",
}

-- A module without `access` cannot close its timers' commands to clients, so each checks that its
-- own timer has called it.
local function check_timer(ctx, timer)
  if ctx.timer and ctx.timer == timer then return end
  error { code = "bad_request", message = "only a timer of the module calls this command" }
end

local function timer_of(state, call_key)
  local call = type(call_key) == "string" and state.calls[call_key]
  return call and call.timer
end

local function exceed_limit_for(world, call)
  if not (world.is_ending and world.is_ending(world.state, call)) then return end
  world.ctx.exceed_limit(M.EXCESS_PERCENT.ending)
end

-- Adds the commands of the runner's timers, and the query `ready`.
local function add_timers(module, world_of, on_end)
  function module.commands.end_lease(state, call_key, ctx)
    check_timer(ctx, timer_of(state, call_key))
    local world = world_of(state, ctx)
    exceed_limit_for(world, state.calls[call_key])
    on_end(world, { (calls.end_lease(world, call_key)) }, true)
  end

  function module.commands.end_pause(state, call_key, ctx)
    check_timer(ctx, timer_of(state, call_key))
    local world = world_of(state, ctx)
    exceed_limit_for(world, state.calls[call_key])
    calls.on_pause_timer(world, call_key)
  end

  function module.commands.end_period(state, lane, ctx)
    check_timer(ctx, ctx.timer)
    calls.end_period(world_of(state, ctx), lane)
  end

  -- For workers: returns false until a call can be taken. With `actions`, only their calls count.
  function module.queries.ready(state, query) return calls.ready(state, query.actions) end

  module.declare.ready = { arguments = { actions = ACTIONS } }
  for _, name in ipairs { "end_lease", "end_pause", "end_period" } do
    module.declare[name] = { access = "internal" }
  end
end

---Adds the command `work`, the query `ready` and the commands of the timers to a module's table.
---`world_of(state, ctx)` returns the `world` for calls.lua. `on_end(world, endings, careful)` gets
---a list of the endings of calls (calls.lua). If `careful` is true, it must only record them, and
---leave the app's code to other transactions.
function M.mount(module, world_of, on_end)
  add_timers(module, world_of, on_end)
  module.declare.work = { arguments = WORK }

  -- For workers: accepts `answers`, and then takes up to `take` calls of `actions`. Returns the
  -- `calls`, each with its `action`, `input`, `key`, `token`, `id`, `attempt`, `failures`,
  -- `lease_ms` and `timeout_ms`, and with `once` if it has `attempts = 1`. The response also says
  -- whether `more` may be ready. Its list `rejected` has a `key`, `token`, `code` and `message` for
  -- each answer that was not accepted.
  --
  -- Workflows and queues both have `work` and `ready`, but `work` is internal in a queue that has
  -- the option `action`. The rule `"flows.*"` does not open `flows.work`.
  function module.commands.work(state, command, ctx)
    local world = world_of(state, ctx)
    local endings, rejected = calls.answer_all(world, command.answers or {}, command.lease_ms)
    if command.take == 0 and (command.careful or not endings[1]) then
      ctx.exceed_limit(M.EXCESS_PERCENT[endings[1] and "outcomes" or "renewals"])
      if #endings == 1 then exceed_limit_for(world, endings[1].call) end
    end
    on_end(world, endings, command.careful)
    local taken, more = calls.take(world, command)
    if world.is_ending and not endings[1] then
      for _, call in ipairs(taken) do
        exceed_limit_for(world, state.calls[call.key])
      end
    end
    return { calls = taken, more = more, rejected = rejected }
  end
end

return M
