-- The app of operator_spec.lua. The file `version.lua` returns { bugs, audits? }, where `bugs` has
-- a kind of bug for the names of some steps. A bug affects only work whose input is `weak`.
--
-- The input of all work also has a `label`, and may name the step that is `limited` and the step
-- that `declines` it. A child's label is its parent's with a dot and a number.
--
-- The journal tells the model what the app's commands have seen. A rollback cannot erase that: it
-- repeats the entry of an error, and turns the entry of a success into one that is `undone`.
local fsm = require "moonclave.fsm" { version = 1 }
local version = require "version"

local flows = fsm.use("flows", require "moonclave.workflows", { on_end = "on_end" })
local jobs = fsm.use("jobs", require "moonclave.queue", { attempts = 2, retry_ms = 200 })
local limiter = fsm.use("limiter", require "moonclave.limiter", { limit = 1, window_ms = 700 })
local schedules = fsm.use("schedules", require "moonclave.scheduler", { commands = { "ring" } })

fsm.expected_errors = { "expected" }

function fsm.init() return { journal = {}, paid = {} } end

function fsm.commands.take_journal(state)
  local journal = copy(state.journal)
  state.journal = {}
  return journal
end

-- A workflow that `catches` has a fallback for these steps, which gets a module's rejection too.
local GUARDED = { ship = true, confirm = true, send = true }

local BUGS = {
  typo = function(input) return input.lable.text end,
  status = function() error { code = "broken", status = 500 } end,
  module = function() flows.signal { id = "nobody", name = "paid" } end,
}

-- Does the work of the step `name`, and adds it to `seen`, which becomes the journal's entry.
local function perform(state, name, input, ctx, seen)
  seen = seen or {}
  seen.label, seen.step, seen.time, seen.due = input.label, name, ctx.time, ctx.due
  moonclave.on_rollback(function(restored) table.insert(restored.journal, copy(seen)) end)
  seen.outcome = "temporary"
  if input.limited == name then limiter.take { name = name } end
  local is_caught = input.catches and GUARDED[name] and version.bugs[name] == "module"
  seen.outcome = is_caught and "rejection" or "bug"
  if input.weak and version.bugs[name] then BUGS[version.bugs[name]](input) end
  seen.outcome = input.is_expected and "expected" or "rejection"
  if input.declines == name then
    error { code = input.is_expected and "expected" or "declined" }
  end
  seen.outcome = "done"
  table.insert(state.journal, copy(seen))
  seen.outcome = "undone"
end

for name in ("ring hold audit ship reserve book confirm charge send give_up"):gmatch "%S+" do
  fsm.commands[name] = function(state, input, ctx) perform(state, name, input, ctx) end
end

function fsm.commands.mark_paid(state, input, ctx)
  perform(state, "mark_paid", input, ctx, { paid_at = input.paid_at })
  state.paid[input.label] = true
end

function fsm.commands.close_order(state, input, ctx)
  if not state.paid[input.label] then perform(state, "close_order", input, ctx) end
end

function fsm.commands.on_end(state, workflow, ctx)
  perform(state, "on_end", workflow.input, ctx, { status = workflow.status })
end

function fsm.commands.refund(state, step, ctx)
  perform(state, "refund", step.input, ctx, { compensates = step.input.step })
end

-- ---- workflows ----

local function with(input, fields)
  local changed = copy(input)
  for name, value in pairs(fields) do
    changed[name] = value
  end
  return changed
end

local function reversible(flow, name, input)
  flow:command(name, with(input, { step = name }), { compensation = "refund" })
end

-- A bug in the workflow's own function.
local function pass_line(name, input)
  if input.weak and version.bugs[name] then BUGS.typo(input) end
end

-- A fallback, which must run only after a rejection.
local function guarded(flow, name, input)
  if not input.catches then return flow:command(name, input) end
  if not pcall(flow.command, flow, name, input) then error { code = "fallback" } end
end

flows.versions.order = version.audits and 2 or 1

function flows.define.order(flow, input)
  reversible(flow, "hold", input)
  if not flow:wait("paid", input.timeout_ms) then
    flow:command("give_up", input)
    error { code = "unpaid" }
  end
  local paid_at = flow:now()
  pass_line("line_1", input)
  reversible(flow, "mark_paid", with(input, { paid_at = paid_at }))
  if flow.version >= 2 then reversible(flow, "audit", input) end
  pass_line("line_2", input)
  guarded(flow, "ship", input)
  flow:call("mail", input, { attempts = input.attempts, retry_ms = 200 })
end

function flows.define.trip(flow, input)
  reversible(flow, "reserve", input)
  local winner = flow:first {
    function() flow:child("leg", input.children[1]) end,
    function() flow:sleep(input.timeout_ms) end,
  }
  if winner == 1 then return end
  flow:command("give_up", input)
  if not input.goes_on then error { code = "late" } end
end

function flows.define.leg(flow, input)
  reversible(flow, "book", input)
  flow:sleep(input.delay_ms)
  guarded(flow, "confirm", input)
end

function flows.define.billing(flow, input)
  flow:map("invoice", input.children, { concurrency = 3 })
end

-- The two branches are independent, so a failure of one must not undo the other.
function flows.define.invoice(flow, input)
  flow:all {
    function() reversible(flow, "charge", input) end,
    function()
      if input.waits then flow:sleep(input.delay_ms) end
      guarded(flow, "send", input)
    end,
  }
end

-- Returns the time of the first run if the work repeats.
function fsm.commands.accept(_, input, ctx)
  local kind, label = input.kind, input.label
  if kind == "timer" then
    ctx.after(input.delay_ms, "ring", input)
  elseif kind == "every" then
    ctx.every(input.period_ms, "ring", input)
    return ctx.time + input.period_ms
  elseif kind == "schedule" then
    local cron = ("*/%d * * * * *"):format(input.period_ms // 1000)
    return schedules.set {
      name = label,
      cron = cron,
      command = "ring",
      arguments = input,
      missed = "all",
    }
  elseif kind == "job" then
    jobs.push { body = input, delay_ms = input.delay_ms }
  else
    if kind == "order" then ctx.after(input.timeout_ms + 1000, "close_order", input) end
    flows.start { id = label, name = kind, input = input }
  end
end

return fsm
