-- Plays one seed: one order in a state machine without a cluster. This file acts as the workers,
-- the network, the client and the operator, and sets the clock.
local audits = require "scripts.verify.workflows.search.audit"
local collections = require "moonclave.base.collections"
local json = require "moonclave.json"
local ledgers = require "scripts.verify.workflows.search.ledger"
local machines = require "native.machine"
local programs = require "scripts.verify.workflows.search.programs"
local randoms = require "moonclave.kit.sim.random"
local restores = require "scripts.verify.workflows.search.restores"
local view = require "scripts.verify.workflows.search.view"
local workflows = require "support.units.workflows"

---@class search.world
---@field app table as in support.units.workflows
---@field bundle string the app that is running
---@field random moonclave.sim.random
---@field program search.program
---@field ledger search.ledger
---@field audit search.audit
---@field attempts table[] the calls whose requests are on their way to the provider
---@field items table[] the ended workflows in `failures`
---@field story string[]
---@field met table<string, true> the situations that have occurred
---@field requests fun(world: search.world)[] each repeats an accepted start, signal or cancel
---@field machines table[] all that the seed has made
---@field backup? search.backup
---@field was_listed? boolean
---@field is_deleted? boolean
---@field is_calm? boolean no further faults occur

local family, observe, send, tell = view.family, view.observe, view.send, view.tell

local ORDER_ID, HAS_ENDED, DAY_MS = view.ORDER_ID, view.HAS_ENDED, 86400000
local ACTIONS = { "charge", "payout", "mail", "refund" }
local CALM_ROUNDS_MAX = 200

-- ---- the workers and the provider ----

---@type table<string, fun(world: search.world)>
local steps = {}

function steps.take(world)
  for _, call in ipairs(world.app:take(table.unpack(ACTIONS))) do
    local ids, id = {}, call.id
    while id do
      ids[id], id = true, (world.app:query("flows.get", { id = id }) or {}).parent
    end
    world.audit:note_taken(call, ids)
    table.insert(world.attempts, call)
    tell(world, "%s takes %s %s, attempt %d", call.id, call.action, call.key, call.attempt)
  end
end

local FAULTS = { "dropped", "dropped", "silent", "unsent" }
local TROUBLE = { "refused", "bug", table.unpack(FAULTS) }
local FAILURES = {
  dropped = { failure = "the connection was closed" },
  unsent = { failure = "the connection was refused" },
  bug = { failure = "the response cannot be read", status = 500, final = true },
}

---Returns the answer of an attempt, or nil if its worker dies.
---@param world search.world
---@param call table
---@param fault string?
---@return table?
local function answer_to(world, call, fault)
  -- Credentials are checked before the key, so this says nothing about earlier requests.
  if fault == "refused" then return { error = { code = "refused", message = "PERSONAL" } } end
  local answer = fault ~= "unsent" and world.ledger:execute(call, world.random:boolean(0.1))
  local failure = FAILURES[fault]
  if failure then
    return { failure = failure.failure, status = failure.status, final = failure.final }
  end
  return not fault and answer or nil
end

---@param world search.world
---@param call table
---@return boolean
local function is_awaited(world, call)
  local renewal = { key = call.key, token = call.token, renew = true }
  return not world.app:must("flows.work", { answers = { renewal }, take = 0 }).rejected[1]
end

-- A request may arrive at any time, also after its lease has ended or its workflow was deleted.
function steps.answer(world)
  local random, is_ordinary = world.random, world.program.is_ordinary
  local call = world.attempts[1] and table.remove(world.attempts, random(#world.attempts))
  if not call then return end
  local fault = not world.is_calm
      and random:boolean(0.3)
      and random:choice(is_ordinary and FAULTS or TROUBLE)
    or nil
  -- The guide allows a rejection only on proof, which this is not if the key has been used before.
  if fault == "refused" and call.attempt == 1 and world.ledger.answers[call.key] then
    fault = not world.audit.calls[call.key].is_restored and "unsent" or fault
  end
  if fault and not is_ordinary then world.audit.has_trouble = true end

  local answer = answer_to(world, call, fault)
  local is_proof = answer and answer.error and call.attempt == 1
  if is_proof and not world.audit.calls[call.key].is_restored and is_awaited(world, call) then
    world.audit.calls[call.key].is_declined = true
  end
  local rejection = answer and world.app:answer(call, answer)
  tell(
    world,
    "%s is answered: %s %s %s",
    call.key,
    json.encode(world.ledger.answers[call.key] or {}),
    fault or "",
    rejection or ""
  )
end

function steps.pass(world)
  local ms = world.random:choice { 100, 1000, 1000, 6000, 40000 }
  -- A lease that ends uses up an attempt.
  if ms > 1000 and not world.program.is_ordinary and world.attempts[1] then
    world.audit.has_trouble = true
  end
  tell(world, "%d ms pass", ms)
  world.app:pass(ms)
end

-- ---- the client and the operator ----

---Makes a request, and keeps it for the time after a restore if it is accepted.
---@param world search.world
---@param attempt fun(world: search.world): any
local function request(world, attempt)
  if not attempt(world) then return end
  table.insert(world.requests, function() request(world, attempt) end)
end

---@param world search.world
---@return any, table?
local function start(world)
  local input = { node = world.program.node }
  return send(world, "flows.start", { id = ORDER_ID, name = "order", input = input })
end

function steps.signal(world)
  local names, audit = world.program.signals, world.audit
  local name = names[1] and world.random:choice(names)
  local receipt = name and "v" .. name
  if not name or audit.signals[receipt] then return end
  request(world, function()
    local signal = { name = name, is_late = audit.timed_out[name] }
    local value = { receipt = receipt, customer = "PERSONAL" }
    if not send(world, "flows.signal", { id = ORDER_ID, name = name, value = value }) then
      return
    end
    audit.signals[receipt], world.met.signal = signal, true
    return true
  end)
end

function steps.cancel(world)
  local open = world.app:query("flows.list", { status = "running" }).workflows
  local id = open[1] and world.random:boolean(0.3) and world.random:choice(open).id or ORDER_ID
  local arguments = { id = id, force = world.random:boolean(0.4) }
  request(world, function()
    local reply = send(world, "flows.cancel", arguments)
    world.met.cancel = world.met.cancel or reply and true
    return reply
  end)
end

-- A module without flows.rerun starts an ended workflow again in flows.retry.
function steps.retry(world)
  local has_ended = HAS_ENDED[world.audit.statuses[ORDER_ID]]
  local _, err = send(world, has_ended and "flows.rerun" or "flows.retry", { id = ORDER_ID })
  if err and err.code == "no_such_command" then
    _, err = send(world, "flows.retry", { id = ORDER_ID })
  end
  if not has_ended then return end
  if err and err.code == "conflict" then world.met["refused retry"] = true end
  if err then return end
  world.met.retry, world.is_deleted = true, false
  world.audit:note_retry()
end

---@param world search.world
---@param item { id: string, error: string }
local function dismiss(world, item)
  if not send(world, "$failures.dismiss", { kind = "flows", id = item.id }) then return end
  tell(world, "  %s", item.error)
  world.audit:dismiss(item)
end

function steps.dismiss(world)
  if world.items[1] then dismiss(world, world.random:choice(world.items)) end
end

---@param world search.world
---@return table<string, true> ids The open workflows that are not being cancelled.
local function uncancelled(world)
  local ids = {}
  for _, workflow in ipairs(family(world)) do
    ids[workflow.id] = not (workflow.ended or workflow.cancelling) or nil
  end
  return ids
end

-- The operator has settled the entries of the ended workflows, and wants no other to change.
function steps.dismiss_all(world)
  local before, counts = uncancelled(world), world.app:query "flows.counts"
  if not send(world, "$failures.dismiss", { kind = "flows", all = true }) then return end
  for _, item in ipairs(world.items) do
    world.audit:dismiss(item)
  end
  world.met["bulk dismissal"] = world.met["bulk dismissal"] or world.items[1] and true
  if counts.suspended > 0 then world.met["bulk dismissal beside a suspension"] = true end
  local after = uncancelled(world)
  for id in pairs(before) do
    if not after[id] then world.audit:complain("cancelled by a bulk dismissal: " .. id) end
  end
end

function steps.delete(world)
  local is_deleted = send(world, "flows.delete", { id = ORDER_ID })
  if is_deleted ~= nil then
    world.is_deleted, world.met.delete = true, true
  end
end

function steps.delete_child(world)
  local list = family(world)
  local child = list[2] and list[world.random(2, #list)]
  if child and send(world, "flows.delete", { id = child.id }) then
    world.met["deleted child"] = true
  end
end

-- Loading a copy takes longer than most seeds, so none is made once nothing is left to do.
---@param world search.world
---@return boolean
local function is_open(world) return not HAS_ENDED[world.audit.statuses[ORDER_ID]] end

function steps.back_up(world)
  if is_open(world) then world.backup = restores.back_up(world) end
end

function steps.restore(world)
  if not world.backup then return end
  world.met.restore = true
  restores.restore(world, world.backup)
  if world.random:boolean(0.7) then world.backup = nil end
end

function steps.recover(world)
  if not is_open(world) then return end
  local survivor = restores.back_up(world)
  for _ = 1, world.random(0, 4) do
    steps[world.random:choice { "take", "answer", "answer", "signal", "cancel" }](world)
    observe(world)
  end
  world.met.recovery = true
  restores.restore(world, survivor)
end

local WEIGHTS = {
  take = 8,
  answer = 8,
  pass = 5,
  signal = 3,
  cancel = 1,
  retry = 2,
  dismiss = 1,
  delete = 1,
  delete_child = 1,
  dismiss_all = 1,
  back_up = 1,
  restore = 1,
  recover = 0.5,
}
local NEEDS_CURRENT_MODULE =
  { dismiss_all = true, back_up = true, restore = true, recover = true }

-- Each seed leaves out some kinds of steps, so that many orders also end undisturbed.
---@param random moonclave.sim.random
---@return { name: string, weight: number }[]
local function choose_steps(random)
  local list = {}
  for _, name in ipairs(collections.keys(WEIGHTS)) do
    if WEIGHTS[name] > 2 or random:boolean(0.6) then
      list[#list + 1] = { name = name, weight = WEIGHTS[name] }
    end
  end
  return list
end

-- ---- a seed ----

---@param world search.world
---@param chosen { name: string, weight: number }[]
---@param total integer
local function take_steps(world, chosen, total)
  for _ = 1, total do
    local told = #world.story
    local step = world.random:weighted(chosen) --[[@as { name: string }]]
    steps[step.name](world)
    if #world.story > told then observe(world) end
  end
end

---Ends the faults, and lets all work finish. The operator resumes suspended workflows.
---@param world search.world
local function finish(world)
  world.is_calm = true
  for _ = 1, CALM_ROUNDS_MAX do
    local counts = world.app:query "flows.counts"
    local open = counts.running + counts.compensating + counts.suspended + counts.calls
    if open + #world.attempts == 0 then return end
    if counts.suspended > 0 then send(world, "flows.retry", { name = "order" }) end
    steps.take(world)
    while world.attempts[1] do
      steps.answer(world)
      observe(world)
    end
    world.app:pass(20000)
    observe(world)
  end
  world.audit:complain "never ends"
end

---The guide lets an order that is listed for a rejected call stay until it is dismissed.
---@param world search.world
local function check_erasure(world)
  world.app:pass(60000)
  observe(world)
  if not world.is_deleted then return end
  for _, item in ipairs(world.items) do
    if item.id == ORDER_ID and item.error:find "was rejected" then
      world.met["erasure after a dismissal"] = true
      dismiss(world, item)
    end
  end
  world.app:pass(60000)
  if world.app.machine:encode():find("PERSONAL", 1, true) then
    world.audit:complain "not erased"
  end
end

---Returns an app whose workers have already taken each action.
---@param bundle string
---@return table
local function new_app(bundle)
  local app = { machine = machines.new(), index = 0, time = 1700000000000 }
  assert(app.machine:load(bundle, {}, setmetatable(app, workflows):entry()) == "ok")
  for _, action in ipairs(ACTIONS) do
    app:must("flows.start", { id = action, name = "opening", input = action })
    app:answer(app:take(action)[1], { result = true })
  end
  return app
end

---Takes steps, and then deploys `bundle`. Returns false if a workflow has ended or restarted before
---that, because the older module has then decided what is listed.
---@param world search.world
---@param bundle string
---@param chosen { name: string, weight: number }[]
---@return boolean
local function upgrade_midway(world, bundle, chosen)
  local older = {}
  for _, step in ipairs(chosen) do
    older[#older + 1] = not NEEDS_CURRENT_MODULE[step.name] and step or nil
  end
  take_steps(world, older, world.random(8))
  for _, status in pairs(world.audit.statuses) do
    if HAS_ENDED[status] or world.met.retry then return false end
  end
  if world.program.kinds.restart then
    local input = world.app:get(ORDER_ID).input
    if input.keep or input.drop then return false end
  end
  -- The older module has not recorded whether a payout that it has abandoned had begun.
  if not world.program.is_ordinary then world.audit.has_trouble = true end
  tell(world, "a deploy brings the current module")
  assert(world.app.machine:upgrade(bundle, world.app:entry()) == "ok")
  world.bundle = bundle
  return true
end

---Plays a seed with the app in `bundle`, which `upgrade` may replace while the order is open.
---Returns the outcomes of the effects and the world, or nil if the seed cannot be judged.
---@param seed integer
---@param bundle string
---@param upgrade string?
---@return string[]?, search.world
return function(seed, bundle, upgrade)
  local random, ledger = randoms.new(seed), ledgers.new()
  local app = new_app(bundle)
  ---@type search.world
  local world = {
    app = app,
    bundle = bundle,
    random = random,
    program = programs.new(random),
    ledger = ledger,
    audit = audits.new(ledger, ORDER_ID),
    attempts = {},
    items = {},
    story = {},
    met = {},
    requests = {},
    machines = { app.machine },
  }

  tell(world, "%s", programs.text(world.program.node))
  if not upgrade and random:boolean(0.1) then steps.back_up(world) end
  request(world, start)
  observe(world)
  local chosen = choose_steps(random)
  if upgrade and not upgrade_midway(world, upgrade, chosen) then return nil, world end
  if random:boolean(0.4) then -- The backup is early, so that the restore discards much.
    take_steps(world, chosen, random(0, 6))
    steps.back_up(world)
    take_steps(world, chosen, random(5, 25))
    take_steps(world, { { name = "restore", weight = 1 } }, 1)
  end
  take_steps(world, chosen, random(10, 60))
  finish(world)
  if world.backup and random:boolean(0.3) then
    take_steps(world, { { name = "restore", weight = 1 } }, 1)
    finish(world)
  end
  if random:boolean(0.5) then
    take_steps(world, { { name = "dismiss", weight = 1 } }, random(0, 1))
    take_steps(world, { { name = "retry", weight = 1 } }, 1)
    finish(world)
  end

  -- A delete must not wait for keep_ms, and an item must outlast it.
  if random:boolean(0.3) then steps.delete(world) end
  check_erasure(world)
  app:pass(2 * DAY_MS)
  observe(world)
  for _, item in ipairs(world.items) do
    tell(world, "listed: %s: %s", item.id, item.error)
  end
  world.audit:note_debits(app:query "debits")
  local outcomes = world.audit:close(world.items, world.was_listed == true)
  for _, machine in ipairs(world.machines) do
    machine:close()
  end
  return outcomes, world
end
