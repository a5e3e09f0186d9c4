-- Runs the app's on_end command for each lease that has ended, until it has succeeded once.
--
-- The command has a transaction of its own, so that it cannot keep the lease alive by failing. A
-- command that exceeds a limit cannot arrange its own retry, so a second timer does that.
--
--   state.ended[id]     { identity, caller, reason, texts, bytes }, and the ids of both timers
--   state.failing[id]   the error of the last attempt
--   state.lacks_on_end  true if a rollback has removed the option while leases waited for it
local codec = require "moonclave.runner.values"
local failures = require "moonclave.failures"
local leasing = require "moonclave.leasing"
local timers = require "moonclave.runner.timers"
local usage = require "moonclave.leases.usage"

local M = {}

local RETRY_MS_MIN, RETRY_MS_MAX = 1000, 60 * 1000
local NOT_FINISHED = "the command has exceeded a limit: the node's log has the error"

local function schedule(ended, id, retry_ms, ctx)
  ctx.cancel(ended.run_timer)
  ended.run_timer = ctx.after(0, "run_on_end", id)
  ended.retry_timer, ended.retry_ms = ctx.after(retry_ms, "retry_on_end", id), retry_ms
end

local function forget(state, id, ctx)
  local ended = state.ended[id]
  ctx.cancel(ended.run_timer)
  ctx.cancel(ended.retry_timer)
  usage.add(state, ended.identity, -1, -ended.bytes, ctx)
  state.ended[id], state.failing[id] = nil, nil
end

local function find_for_timer(state, id, ctx)
  return ctx.timer and state.ended[id]
    or error { code = "bad_request", message = "only the timer of a lease calls this command" }
end

---Takes the record of a lease that has just ended. Its `texts` map names to values as JSON.
function M.add(state, id, ended, ctx)
  if not ctx.options.on_end then
    return usage.add(state, ended.identity, -1, -ended.bytes, ctx)
  end
  schedule(ended, id, RETRY_MS_MIN, ctx)
  state.ended[id] = ended
end

local function arguments_of(id, ended)
  local values = moonclave.object {}
  for name, text in pairs(ended.texts) do
    values[name] = codec.decode(text)
  end
  return { id = id, caller = ended.caller, values = values, reason = ended.reason }
end

---The timer that runs on_end.
function M.run(state, id, ctx)
  local ended = find_for_timer(state, id, ctx)
  if not ctx.options.on_end then
    state.failing[id] = "this version of the app lacks the option `on_end`"
    return
  end

  local _, err = ctx._attempt("command", ctx.options.on_end, arguments_of(id, ended))
  if not state.ended[id] then return end -- The command has dismissed its own lease.
  if not err then return forget(state, id, ctx) end
  timers.wait_if_temporary(err)

  failures.report(ctx, "on_end", ctx.options.on_end, err)
  if not state.failing[id] then
    log(
      ("warning: %s has failed for the lease %d: %s"):format(
        ctx.options.on_end,
        id,
        err.message
      )
    )
  end
  state.failing[id] = codec.cut(tostring(err.message))
end

---The timer that starts another attempt, because on_end has not succeeded.
function M.retry(state, id, ctx)
  local ended = find_for_timer(state, id, ctx)
  ctx.exceed_limit(leasing.EXCESS_PERCENT.timer)
  -- The first timer is still pending if it has met a temporary error, which is not a failure.
  if timers.is_pending(ctx, ended.run_timer) then
    ended.retry_timer = ctx.after(RETRY_MS_MAX, "retry_on_end", id)
    return
  end
  state.failing[id] = state.failing[id] or NOT_FINISHED
  schedule(ended, id, math.min(2 * ended.retry_ms, RETRY_MS_MAX), ctx)
end

---Stops retrying on_end for a lease that has ended.
function M.dismiss(state, command, ctx)
  if not state.ended[command.id] then
    error { code = "not_found", message = "no lease with this id is waiting for on_end" }
  end
  forget(state, command.id, ctx)
  return true
end

---The module's `failures`. A retry only ends the pause before the next attempt.
M.failures = { items = function(state) return state.failing end, dismiss = forget }

function M.failures.describe(state, id)
  return { arguments = arguments_of(id, state.ended[id]), error = state.failing[id] }
end

function M.failures.retry(state, id, ctx)
  ctx.cancel(state.ended[id].retry_timer)
  schedule(state.ended[id], id, RETRY_MS_MIN, ctx)
end

---Rejects a version of the app that could not run on_end, unless it is a rollback.
function M.on_deploy(state, ctx)
  local on_end, objection = ctx.options.on_end, nil
  local is_needed = not on_end and next(state.ended) ~= nil
  state.lacks_on_end = is_needed and (state.lacks_on_end or ctx.is_rollback) or nil
  if on_end and ctx.has(on_end) ~= "command" then
    objection = ("names %s, which is not a command"):format(on_end)
  elseif is_needed and not state.lacks_on_end then
    objection =
      "is missing, but leases are waiting for it: first deploy a command that succeeds"
  end
  if not objection then return end
  error {
    code = "bad_request",
    message = ("the option `on_end` of %s %s"):format(ctx.name, objection),
  }
end

---The module's health function.
function M.health(state, ctx)
  local id, failure = next(state.failing)
  if not id then return {} end
  local message = "%s has failed for leases that have ended, and is being retried: correct the "
    .. "cause, or use %s.dismiss"
  return {
    {
      code = "on_end_failed",
      count = count(state.failing),
      message = message:format(ctx.options.on_end or "on_end", ctx.name),
      detail = ("%d: %s"):format(id, failure),
    },
  }
end

return M
