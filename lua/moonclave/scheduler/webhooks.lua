-- The scheduler's webhooks, as calls of the runner (../runner/calls.lua). A schedule has at most
-- one call, whose key is schedule.call. It has no timer until that call has ended.
local calls = require "moonclave.runner.calls"
local options = require "moonclave.runner.options"
local runner = require "moonclave.runner"
local sha256 = require "moonclave.sha256"

local M = { init = calls.init }

local ACTION = "webhook"
local DEFAULTS = { attempts = 5, retry_ms = 1000, timeout_ms = 5000 }

local function limits_of(name, given)
  local place = ('fsm.use("%s"): webhooks'):format(name)
  local own = given.webhooks ~= true and given.webhooks or {}
  return { actions = { [ACTION] = options.complete_action(place, own, DEFAULTS) } }
end

-- A call's input is its run, { name, time }. Each attempt uses the schedule's present URL.
local function world_of(state, ctx)
  local function decode(run)
    return { name = run.name, url = state.schedules[run.name].url, time = run.time }
  end
  return {
    state = state,
    ctx = ctx,
    options = limits_of(ctx.name, ctx.options),
    decode = decode,
  }
end

---Adds the runner's commands to the table of the module `name`. `on_end(state, run, failure,
---ctx)` is called when the call of a schedule has succeeded, or has used up its attempts.
---Raises an error if the option `webhooks` is invalid.
function M.mount(module, name, given, on_end)
  limits_of(name, given)
  local add = given.webhooks and runner.mount or runner.add_timers
  add(module, world_of, function(world, endings)
    for _, ending in ipairs(endings) do
      local schedule = world.state.schedules[ending.call.id]
      schedule.call = nil
      on_end(world.state, ending.call.input, ending.failure or ending.error, world.ctx)
    end
  end)
end

---Queues the call for schedule.time. Its key is the same if the call is repeated after a restore.
function M.start(state, ctx, name, schedule)
  schedule.call = sha256.hex(key(ctx.name, name, schedule.time)):sub(1, 32)
  local call = { id = name, input = { name = name, time = schedule.time } }
  calls.add(world_of(state, ctx), schedule.call, ACTION, call, {})
end

---Abandons the call of a schedule, if it has one.
function M.cancel(state, ctx, schedule)
  if schedule.call then calls.drop(world_of(state, ctx), schedule.call) end
end

---Applies the limits of a new version of the app to the calls that are waiting.
function M.on_deploy(state, ctx) calls.apply_limits(world_of(state, ctx)) end

return M
