-- An outbox for mail, made of three modules: senders have a quota, workers take jobs, and a report
-- goes out each day.
local fsm = require "moonclave.fsm" { version = 1 }

local quota =
  fsm.use("quota", require "moonclave.limiter", { limit = 3, window_ms = 60000, refund = true })
local outbox = fsm.use("outbox", require "moonclave.queue")
local scheduler =
  fsm.use("scheduler", require "moonclave.scheduler", { commands = { "report" } })

function fsm.init() return { sent = 0 } end

function fsm.on_deploy()
  scheduler.set { name = "daily", cron = "0 6 * * *", command = "report" }
end

local ADDRESS = { type = "string", max = 254 }
local TEXT = { type = "string", max = 10000 }
fsm.declare = {
  send = { arguments = { from = ADDRESS, to = ADDRESS, text = TEXT, delay_ms = "integer?" } },
  report = { access = "internal" },
}

-- Queues a mail, and returns the id of its job. If the queue rejects it, the sender's quota is not
-- touched.
function fsm.commands.send(state, mail)
  quota.take { name = mail.from }
  state.sent = state.sent + 1
  return outbox.push {
    body = { from = mail.from, to = mail.to, text = mail.text },
    delay_ms = mail.delay_ms,
  }
end

-- Queues a mail that says how many were sent since the last report.
function fsm.commands.report(state)
  local text = ("%d sent, %d undeliverable"):format(state.sent, outbox.counts().dead)
  state.sent = 0
  return outbox.push { body = { from = "mailer", to = "postmaster", text = text } }
end

return fsm
