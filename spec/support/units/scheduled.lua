-- An app whose schedules pay people, in a state machine without a cluster. It can be deployed with
-- the current modules and with those of 1.0.0-rc2. The methods are those of
-- support.units.workflows.
--
-- A payment is { name, to }: the name of its schedule, and a label. The command `pay` and the
-- workflow `pay` both make one, and log "payment NAME TO DUE OUTCOME". The outcome is "done", or
-- the value that the command `outcome` has set for that schedule: "busy", which is temporary, or
-- "failed". The workflow also logs the outcome "started", and then sleeps for `sleep_ms`.
local machines = require "native.machine"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"
local workflows = require "support.units.workflows"

local M = setmetatable({ START = 1893456000000 }, workflows) -- 2030-01-01 00:00 UTC
M.__index = M

local SOURCE = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
local cron = fsm.use("cron", require "moonclave.scheduler", { commands = { "pay", "flows.start" } })

function fsm.init() return { outcomes = {} } end
function fsm.commands.outcome(state, args) state.outcomes[args.name] = args.outcome end

local function note(payment, due, outcome)
  log(("payment %s %s %d %s"):format(payment.name, payment.to, due, outcome))
end

function fsm.commands.pay(state, payment, ctx)
  local outcome = state.outcomes[payment.name] or "done"
  if outcome == "busy" and payment.due then outcome = "done" end -- Workflows never wait here.
  note(payment, payment.due or ctx.due, outcome)
  while outcome == "endless" do end
  if outcome ~= "done" then error { code = outcome, status = outcome == "busy" and 429 or 400 } end
end

-- With `next`, a workflow first gives its own schedule that payee, and perhaps a `next_line`.
function fsm.commands.begin(_, payment)
  note(payment, payment.due, "started")
  local is_found, schedule = moonclave.try(cron.get, { name = payment.name })
  if not (payment.next and is_found) then return end
  local input = { name = payment.name, to = payment.next }
  cron.set {
    name = payment.name,
    cron = payment.next_line or schedule.cron,
    missed = schedule.missed,
    command = "flows.start",
    arguments = { id = payment.next, name = "pay", input = input },
  }
  log(("moved %s %s"):format(payment.name, payment.next))
end

function flows.define.pay(flow, payment)
  flow:command("begin", payment)
  flow:sleep(payment.sleep_ms or 5000)
  flow:command("pay", payment)
end
return fsm]]

---Returns the app with the modules of a release, or false if git lacks that release. Without a
---`version`, it has the current modules. `lines` are added to its fsm.lua.
function M.bundle(version, lines)
  local source = SOURCE:sub(1, -#"return fsm" - 1) .. (lines or "") .. "\nreturn fsm"
  if not version then return assert(machines.bundle { ["fsm.lua"] = source }) end
  local folder <close> = shell.folder()
  shell.write(folder.path .. "/fsm.lua", source)
  return releases.pin_modules(version, folder.path) and assert(machines.bundle(folder.path))
end

local BUNDLES = { current = M.bundle(), rc2 = M.bundle "1.0.0-rc2" }

---False if git lacks the commit of 1.0.0-rc2.
M.has_rc2 = BUNDLES.rc2 ~= false

---Returns an app at the time M.START. `modules` is "current", which is the default, "rc2", or a
---result of M.bundle.
function M.new(modules)
  local machine = machines.new { command_steps_max = 500000 }
  local app = setmetatable({ machine = machine, index = 0, time = M.START }, M)
  local code, text = machine:load(BUNDLES[modules or "current"] or modules, {}, app:entry())
  assert(code == "ok", text)
  return app
end

---Deploys the app with these modules. No timer runs.
function M:deploy(modules, is_rollback)
  local entry = self:entry()
  entry.is_rollback = is_rollback
  local code, text = self.machine:upgrade(BUNDLES[modules] or modules, entry)
  assert(code == "ok", text)
end

---Returns the arguments of `cron.set` for a payment, by the command or by the workflow.
function M.schedule(line, payment, is_workflow)
  local schedule = { name = payment.name, cron = line, command = "pay", arguments = payment }
  if is_workflow then
    schedule.command = "flows.start"
    schedule.arguments = { id = payment.to, name = "pay", input = payment }
  end
  return schedule
end

---Returns the items of the schedules in `moonclave failures`, by their names.
function M:failures()
  local items = {}
  for _, item in ipairs(assert(self:query("$failures", { kind = "cron" })).items) do
    items[item.id] = item
  end
  return items
end

---Returns the item of one schedule in `moonclave failures`, or nil.
function M:failure(name) return self:failures()[name] end

---Returns the payee of an item of `moonclave failures`, or nil if it has no arguments.
function M.payee_of(item)
  local arguments = item.arguments and item.arguments.arguments
  return arguments and (arguments.input or arguments).to
end

return M
