-- Timers, schedules and workflows push jobs, while an operator takes backups and restores them. A
-- provider sees the keys of all histories. The app itself describes the *work* of each job: who has
-- pushed it, in which run, and with which body. The rules are:
--
--   1. Different work never has the same key, and a job never changes its key.
--   2. Work that a restored timer or a schedule pushes again has its old key.
--   3. If a job from the hold repeats an effect under a new key, the release has listed it.
local depth = require "support.depth"
local machines = require "native.machine"
local randoms = require "moonclave.kit.sim.random"
local workflows = require "support.units.workflows"

local SOURCE = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
fsm.use("cron", require "moonclave.scheduler", { commands = { "fire" } })
fsm.use("a", require "moonclave.queue", { attempts = 2, retry_ms = 1 })
fsm.use("b", require "moonclave.queue", { attempts = 2, retry_ms = 1 })
function fsm.init() return { jobs = {}, timers = {}, paid = {}, skipped = {} } end
function fsm.commands.put(state, args) state[args.name] = args.value end
function fsm.queries.job(state, args) return state.jobs[args.id] end

function fsm.commands.plan(state, plan, ctx)
  local set = plan.period and ctx.every or ctx.at
  state.timers[plan.name] = set(plan.period or plan.due, "fire", plan)
end
function fsm.commands.cancel(state, plan, ctx) ctx.cancel(state.timers[plan.name]) end
function flows.define.main(flow, plan)
  flow:sleep(plan.sleep_ms)
  flow:command("fire", plan)
end

-- An item is due in each run, except that an "invoice" is paid only once.
function fsm.commands.fire(state, plan, ctx)
  local equal, id = {}, 0
  local run = plan.sleep_ms and plan.name or plan.name .. " at " .. ctx.due
  for i, item in ipairs(plan.items) do
    local effect = (item.kind == "invoice" and plan.name or run) .. " item " .. i
    local value = item.kind == "link" and id or VARYING or item.kind
    if not (state.paid[effect] or state.skipped[i]) then
      id = fsm.command(item.queue .. ".push", { body = { value = value }, group = item.group })
      local what = ("%s %s %s"):format(item.queue, item.group, value)
      equal[what], state.paid[effect] = (equal[what] or 0) + 1, true
      state.jobs[id] = {
        work = ("%s: %s #%d"):format(run, what, equal[what]),
        effect = effect,
        is_lasting = not (plan.sleep_ms or plan.is_child),
      }
    end
  end
  if plan.child_ms then
    local child = { name = plan.name .. " child", items = plan.items, is_child = true }
    ctx.at(ctx.due + plan.child_ms, "fire", child)
  end
  if state.error and not plan.sleep_ms then error(copy(state.error)) end
end
return fsm]]

local VARYING = 'item.kind == "time" and ctx.time % 1000 or item.kind == "id" and ctx.new_id()'
local BUNDLES = {
  assert(machines.bundle { ["fsm.lua"] = SOURCE:gsub("VARYING", "nil") }),
  assert(
    machines.bundle { ["fsm.lua"] = SOURCE:gsub("VARYING", function() return VARYING end) }
  ),
}
local KINDS = { "same", "same", "same", "invoice", "link", "time", "id" }
local MINUTE_MS, ROUNDS = 60000, 3

local function pass(world, ms)
  local app = world.app
  app.time = app.time + ms
  repeat
    app.time = app.time + 1
  until not app.machine:advance(app:entry())[1]
end

local function copy_of(world, machine)
  local copy = machines.new()
  assert.equal("ok", copy:restore_begin(world.bundle))
  copy:restore_copy(world.app:entry(), machine)
  return copy
end

local function open_jobs(world, queue)
  local jobs, page = {}, {}
  repeat
    page = assert(world.app:query(queue .. ".list", { limit = 7, after = page.after }))
    table.move(page.jobs, 1, #page.jobs, #jobs + 1, jobs)
  until not page.after
  return jobs
end

-- ---- the provider ----

local function check_old_key(world, job, key)
  local old = job.is_lasting and world.key_of_work[job.work]
  assert.equal(old or key, key, job.work .. " has a new key")
  return old
end

local function receive(world, id, key)
  local job = assert(world.app:query("job", { id = id }))
  assert.equal(world.work_of[key] or job.work, job.work, "two kinds of work share a key")
  assert.equal(world.key_of_id[id] or key, key, "a job has changed its key")
  check_old_key(world, job, key)
  world.work_of[key], world.key_of_id[id], world.key_of_work[job.work] = job.work, key, key
  world.effects[job.effect] = world.effects[job.effect] or {}
  world.effects[job.effect][key] = true
end

-- Runs the ready jobs of a queue through both protocols. Unless it `succeeds`, some attempts fail.
local function work(world, queue, succeeds)
  local app, random = world.app, world.random
  while true do
    local is_by_id = random:boolean()
    local job = is_by_id and app:must(queue .. ".take")
      or app:must(queue .. ".work", { actions = { "job" } }).calls[1]
    if not job then return end
    receive(world, job.id, job.key)
    local failure = not succeeds and random:boolean(0.3) and "down" or nil
    if random:boolean() then
      local answer = { key = job.key, token = job.token, failure = failure }
      assert.same({}, app:must(queue .. ".work", { answers = { answer }, take = 0 }).rejected)
    else
      app:must(queue .. (failure and ".fail" or ".ack"), { id = job.id, token = job.token })
    end
  end
end

-- ---- the steps ----

local function new_plan(world)
  local random, items = world.random, {}
  for i = 1, random(3) do
    local queue, group = random:choice { "a", "a", "b" }, random:choice { "", "", "g" }
    items[i] = { kind = random:choice(KINDS), queue = queue, group = group }
  end
  world.planned = world.planned + 1
  return { name = "p" .. world.planned, items = items }
end

local function set_timer(world, plan)
  table.insert(world.plans, plan)
  world.app:must("plan", plan)
end

local steps = {}

-- Times are whole minutes, so that timers often have the same one.
function steps.timer(world)
  local plan, random = new_plan(world), world.random
  plan.due = (world.app.time // MINUTE_MS + random(3)) * MINUTE_MS
  plan.period = random:boolean(0.2) and 2 * MINUTE_MS or nil
  plan.child_ms = random:boolean(0.3) and random(0, 1) * MINUTE_MS or nil
  set_timer(world, plan)
end

-- Sets a timer like an earlier one, which may have run in a discarded history.
function steps.twin(world)
  local old, plan = world.plans[1] and world.random:choice(world.plans), new_plan(world)
  if not old then return end
  if world.random:boolean() then world.app:must("cancel", old) end
  plan.items, plan.due = old.items, old.due
  set_timer(world, plan)
end

function steps.schedule(world)
  local name, items = world.random:choice { "s1", "s2" }, world.schedule_items
  world.app:must("cron.set", {
    name = name,
    cron = "*/2 * * * *",
    missed = world.random:choice { "all", "latest" },
    command = "fire",
    arguments = { name = name, items = items },
  })
end

function steps.workflow(world)
  local plan = new_plan(world)
  plan.sleep_ms = world.random(2) * MINUTE_MS
  for twin in ("xy"):gmatch "." do
    plan.name = plan.name .. twin
    world.app:start(plan.name, plan)
  end
end

function steps.error(world)
  local busy, bug = { code = "busy", status = 503 }, { code = "no", status = 500 }
  local value = ({ busy, bug })[world.random(4)]
  world.app:must("put", { name = "error", value = value })
end

-- A restore loses such a change, so rule 3 cannot hold afterwards.
function steps.skip(world)
  if not world.may_skip then return end
  world.app:must("put", { name = "skipped", value = { world.random:boolean() } })
end

function steps.retry(world)
  for _, kind in ipairs { "a", "b", "cron", "timer:fire" } do
    world.app:command("$failures.retry", { kind = kind, all = true })
  end
end

function steps.pass(world)
  pass(world, world.random:choice { 1000, MINUTE_MS, MINUTE_MS })
  if world.app.holds_work then return end
  work(world, "a")
  work(world, "b")
end

function steps.backup(world) table.insert(world.backups, copy_of(world, world.app.machine)) end

function steps.restore(world)
  local app, backups = world.app, world.backups
  app.machine = copy_of(world, backups[math.min(world.random(#backups + 1), #backups)])
  app.fence_offset, app.holds_work = (app.fence_offset or 0) + (1 << 34), true
  pass(world, world.random(0, 2) * MINUTE_MS)
end

function steps.release(world)
  local app = world.app
  if not app.holds_work then return end
  local text = app:objections_to_release(world.bundle)
  -- The tool cannot see that the bodies of this app are independent of its state.
  if world.bundle == BUNDLES[1] then
    text = text:gsub("[^\n]*from restored timers[^\n]*", "")
  end
  for _, queue in ipairs { "a", "b" } do
    for _, job in ipairs(open_jobs(world, queue)) do
      local about = app:query("job", { id = job.id })
      if check_old_key(world, about, job.key) then world.met.kept = world.met.kept + 1 end
      local keys = world.effects[about.effect]
      local is_listed = text:find("%f[%d]" .. job.id .. "%f[%D]")
      if job.id > app.fence_offset and keys and not (is_listed or world.may_skip) then
        assert(keys[job.key], about.work .. " is repeated under a new key, and not listed")
        world.met.passed = world.met.passed + 1
      elseif is_listed and keys and not keys[job.key] then
        app:must(queue .. ".delete", { id = job.id })
        world.met.removed = world.met.removed + 1
      end
    end
  end
  app.holds_work = false
end

local CHOICES = {}
for name in
  ("timer timer timer twin twin schedule workflow error skip retry pass pass"):gmatch "%a+"
do
  table.insert(CHOICES, steps[name])
end

local function take_steps(world, count)
  for _ = 1, count do
    world.random:choice(CHOICES)(world)
  end
end

local function play(seed, met)
  local app =
    setmetatable({ machine = machines.new(), index = 0, time = 1893456000000 }, workflows)
  local world = {
    app = app,
    bundle = BUNDLES[seed % 2 + 1],
    random = randoms.new(seed),
    may_skip = seed % 3 == 0,
    met = met,
    planned = 0,
    plans = {},
    backups = {},
    work_of = {},
    key_of_id = {},
    key_of_work = {},
    effects = {},
  }
  assert.equal("ok", app.machine:load(world.bundle, {}, app:entry()))
  world.schedule_items = new_plan(world).items
  for _ = 1, ROUNDS do
    take_steps(world, 5)
    steps.backup(world)
    for _ = 1, world.random(4) do
      take_steps(world, 1)
      steps.pass(world)
    end
    steps.restore(world)
    take_steps(world, 2)
    if world.random:boolean(0.8) then steps.release(world) end
  end

  steps.release(world)
  for _, queue in ipairs { "a", "b" } do
    app:must("$failures.retry", { kind = queue, all = true, limit = 500 })
    pass(world, 10)
    repeat
      work(world, queue, true)
    until not open_jobs(world, queue)[1]
    local state = app.machine:state()[queue]
    assert.same({ {}, {} }, { state.keys or {}, state.ids or {} })
  end
end

describe("the keys of the jobs that timers push", function()
  it("stay the same after a restore, and are never shared by different work", function()
    local met = { kept = 0, passed = 0, removed = 0 }
    depth.each_seed(depth(12, 500), function(seed) play(seed, met) end)
    if depth.is_replay then return end
    for situation, count in pairs(met) do
      assert(count > 0, "no job was " .. situation)
    end
  end)
end)
