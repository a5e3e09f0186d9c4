-- Calls webhooks by cron lines. Each schedule runs the command `notify`, which pushes a job. The
-- queue runs the action `deliver` of api.lua for that job, and retries it if it fails.
local fsm = require "moonclave.fsm" { version = 1 }

local DEAD_LETTERS_MAX = 100

local scheduler = fsm.use("scheduler", require "moonclave.scheduler", {
  commands = { "notify" },
  timezones = require "moonclave.timezones",
})
local deliveries = fsm.use("deliveries", require "moonclave.queue", {
  action = "deliver",
  attempts = 5,
  timeout_ms = 5000,
})

local NAME = { type = "string", max = 200 }
local TEXT = { type = "string", max = 2000 }
local WEBHOOK = { name = NAME, cron = TEXT, timezone = "string?", url = TEXT }
fsm.declare.schedule = { access = "operate", arguments = WEBHOOK }
fsm.declare.notify = { access = "internal", arguments = { name = NAME, url = TEXT } }

-- Adds or replaces a webhook, and returns the time of its next call.
function fsm.commands.schedule(_, args)
  if not args.url:find "^https?://" then
    error { code = "bad_request", message = "the url must begin with http:// or https://" }
  end
  return scheduler.set {
    name = args.name,
    cron = args.cron,
    timezone = args.timezone,
    command = "notify",
    arguments = { name = args.name, url = args.url },
  }
end

-- Queues one call of a webhook.
function fsm.commands.notify(_, args, ctx)
  -- A receiver that is gone for good must not fill the state with dead letters.
  if deliveries.counts().dead > DEAD_LETTERS_MAX then
    deliveries.delete { id = deliveries.dead({ limit = 1 }).jobs[1].id }
  end
  -- Each webhook is a group, so the jobs of slow receivers leave slots for the others.
  return deliveries.push {
    body = { name = args.name, url = args.url, time = ctx.due },
    group = args.name,
  }
end

return fsm
