-- Waits in every way that an app can, and records when each wait has ended.
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
local jobs = fsm.use("jobs", require "moonclave.queue", { action = "report" })
local scheduler = fsm.use("scheduler", require "moonclave.scheduler", { commands = { "note" } })
fsm.use("locks", require "moonclave.locks")

local DAY_MS = 86400000

function fsm.init() return { times = {} } end

function fsm.commands.note(state, args, ctx)
  state.times[args.what] = state.times[args.what] or {}
  table.insert(state.times[args.what], ctx.time)
  return ctx.time
end

function flows.define.trial(flow)
  flow:sleep(14 * DAY_MS)
  flow:call("report", { what = "workflow" })
end

function fsm.commands.begin(state, _, ctx)
  ctx.after(3 * DAY_MS, "note", { what = "timer" })
  state.offer = true
  expire(state, "offer", ctx.time + 5 * DAY_MS)
  flows.start { id = "ann", name = "trial" }
  jobs.push { body = { what = "job" }, delay_ms = 7 * DAY_MS }
  scheduler.set {
    name = "daily",
    cron = "0 6 * * *",
    command = "note",
    arguments = { what = "schedule" },
  }
  return ctx.time
end

function fsm.queries.offer(state) return state.offer == true end

function fsm.queries.clock(_, _, ctx) return { time = ctx.time, downtime = ctx.downtime } end

return fsm
