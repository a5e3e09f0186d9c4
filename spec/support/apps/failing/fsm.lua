-- An app in which each kind of background work fails until a deploy corrects it. Each piece of work
-- counts its effect in state.done.
local fsm = require "moonclave.fsm" { version = 1 }

local IS_CORRECTED = false

local jobs = fsm.use("jobs", require "moonclave.queue", { action = "run_job", attempts = 1 })
local flows = fsm.use("flows", require "moonclave.workflows")
local leases = fsm.use("leases", require "moonclave.leases", { on_end = "lease_ended" })
local cron = fsm.use("cron", require "moonclave.scheduler", { commands = { "work" } })

-- A module of the app's own, which keeps the letters that it could not deliver.
local outbox = fsm.use("outbox", {
  init = function() return { undelivered = {} } end,
  commands = {
    send = function(state, letter, ctx)
      local is_done, err = pcall(ctx.command, "work", letter)
      state.undelivered[letter.name] = not is_done and tostring(err) or nil
    end,
  },
  failures = {
    items = function(state) return state.undelivered end,
    describe = function(state, name)
      return { arguments = { name = name }, error = state.undelivered[name] }
    end,
    retry = function(_, name, ctx) ctx.after(0, "send", { name = name }) end,
    dismiss = function(state, name) state.undelivered[name] = nil end,
  },
})

function fsm.init() return { done = {} } end

function fsm.commands.work(state, args)
  assert(IS_CORRECTED, "the " .. args.name .. " is broken")
  state.done[args.name] = (state.done[args.name] or 0) + 1
end

function fsm.commands.lease_ended() fsm.command("work", { name = "lease" }) end

function flows.define.order(flow) flow:command("work", { name = "workflow" }) end

-- The schedule is due in one second, and then once a year.
function fsm.commands.begin(_, _, ctx)
  ctx.after(1, "work", { name = "timer" })
  jobs.push { body = { name = "job" } }
  flows.start { id = "order-1", name = "order" }
  leases.grant { ttl_ms = 1 }
  outbox.send { name = "letter" }
  local soon = os.date("!*t", ctx.time // 1000 + 1)
  local line = ("%d %d %d %d %d *"):format(soon.sec, soon.min, soon.hour, soon.day, soon.month)
  cron.set { name = "report", cron = line, command = "work", arguments = { name = "schedule" } }
  return true
end

function fsm.queries.done(state) return state.done end

return fsm
