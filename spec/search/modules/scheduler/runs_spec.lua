-- An operator sets and deletes schedules, retries and dismisses their runs, deploys and rolls back,
-- while payments wait or fail and the cluster has outages. Each due time must run its own task
-- once, or be reported (model.lua). This command plays 1,000 seeds with the current module, and
-- 1,000 that also go back to the module of 1.0.0-rc2 and forward again:
--
--   MOONCLAVE_DEPTH=deep ./scripts/test spec/search/modules/scheduler
local depth = require "support.depth"
local models = require "search.modules.scheduler.model"
local randoms = require "moonclave.kit.sim.random"
local scheduled = require "support.units.scheduled"

local STEPS = 60
local WEIGHTS = { pass = 9, outcome = 3, set = 4, retry = 4, deploy = 2 } -- The other steps have 1.
local NAMES = { "a", "b" }
local LINES = { [60000] = "* * * * *", [120000] = "*/2 * * * *", [180000] = "*/3 * * * *" }
local PERIODS_MS = { 60000, 120000, 180000 }

local it_with_rc2 = scheduled.has_rc2 and it or pending

local function follow_log(world)
  for line in world.app.machine:logged():gmatch "[^\n]+" do
    if world.excuses and world.modules == "rc2" then world.model:excuse() end
    world.model:follow(line)
  end
  if world.excuses and world.modules == "rc2" then world.model:excuse() end
end

-- Advances the clock, and then by single milliseconds until no timer is due.
local function pass(world, ms)
  local app = world.app
  app.time = app.time + ms
  repeat
    app.time = app.time + 1
    local timers = app.machine:advance(app:entry())
    for _, timer in ipairs(timers) do
      assert(timer.code == "ok" or timer.reply.code == "busy", timer.command .. " has failed")
    end
    world.model:pass(app.time)
    follow_log(world)
  until not timers[1]
end

local function count_listed(world, name) return (world.listed[name] or { count = 0 }).count end

-- Sends a command that takes failed runs off the list.
local function unlist(world, name, command, arguments)
  local before = count_listed(world, name)
  world.app:must(command, arguments)
  world.listed = world.app:failures()
  world.model:remove_failures(name, before - count_listed(world, name))
end

local function new_payee(world)
  world.payees = world.payees + 1
  return "p" .. world.payees
end

-- ---- the steps ----

local steps = {}

function steps.pass(world) pass(world, world.random:choice { 1000, 10000, 30000, 60000 }) end

-- No timer runs until a later step, so the operator may find overdue runs.
function steps.outage(world)
  world.app.time = world.app.time + world.random(60, 400) * 1000
  world.model:pass(world.app.time)
end

function steps.outcome(world, name)
  local outcome = world.random:choice { "done", "busy", "busy", "failed", "failed" }
  world.app:must("outcome", { name = name, outcome = outcome })
end

function steps.set(world, name)
  local random, old = world.random, world.model.schedules[name]
  local period_ms = old and random:boolean(0.6) and old.period_ms or random:choice(PERIODS_MS)
  local payment, is_workflow = { name = name, to = new_payee(world) }, random:boolean(0.4)
  if is_workflow then
    payment.sleep_ms = random:choice { 5000, 90000 }
    payment.next = random:boolean(0.3) and new_payee(world) or nil
  end

  local schedule = scheduled.schedule(LINES[period_ms], payment, is_workflow)
  schedule.missed = random:choice { "latest", "all", "skip" }
  schedule.overlap = is_workflow and random:choice { "wait", "allow" } or nil
  world.app:must("cron.set", schedule)
  world.model:set(name, period_ms, payment.to, world.app.time)
end

function steps.delete(world, name)
  if not world.model.schedules[name] then return end
  if world.modules == "rc2" then
    unlist(world, name, "cron.delete", { name = name })
  else
    world.app:must("cron.delete", { name = name })
  end
  world.model:delete(name)
  follow_log(world)
  -- The timers of the deleted schedule may find a new one with its name.
  if world.random:boolean(0.7) then steps.set(world, name) end
end

function steps.retry(world, name)
  local item = world.listed[name]
  if not item or item.error:find "only the latest" then return end
  local arguments = { kind = "cron", id = name }
  local is_retried, problem = pcall(unlist, world, name, "$failures.retry", arguments)
  if not is_retried then
    -- The module of 1.0.0-rc2 may have listed the run with a workflow that it has never started.
    local is_excused = world.model.runs[name][item.due].is_excused
    assert(is_excused and problem:find "conflict: .* is not kept", problem)
    return
  end

  world.model:retry(name, item.due)
  -- Often the retry has to wait.
  if world.random:boolean() then
    world.app:must("outcome", { name = name, outcome = "busy" })
  end
end

function steps.dismiss(world, name)
  if not world.listed[name] then return end
  unlist(world, name, "$failures.dismiss", { kind = "cron", id = name })
end

function steps.deploy(world)
  world.modules = world.random:choice(world.releases)
  world.app:deploy(world.modules, world.random:boolean())
end

-- A step occurs here as often as its weight says.
local CHOICES = {}
for _, step in ipairs {
  "pass",
  "outcome",
  "set",
  "retry",
  "deploy",
  "outage",
  "delete",
  "dismiss",
} do
  for _ = 1, WEIGHTS[step] or 1 do
    table.insert(CHOICES, step)
  end
end

-- ---- a seed ----

local function check_list(world)
  world.listed = world.app:failures()
  for _, name in ipairs(NAMES) do
    local item = world.listed[name]
    if item and not item.error:find "only the latest" then
      world.model:check_listed(name, item.due, scheduled.payee_of(item))
    end
  end
end

local function settle(world)
  for _, name in ipairs(NAMES) do
    world.app:must("outcome", { name = name, outcome = "done" })
  end
  for _ = 1, 6 do
    pass(world, 60000)
  end

  check_list(world)
  for _, name in ipairs(NAMES) do
    local schedule = world.app:query("cron.get", { name = name })
    world.model:check_settled(name, count_listed(world, name), schedule and schedule.due)
  end
end

-- Each deploy takes the modules of one of `releases`. With `excuses`, the model allows the
-- behaviour of 1.0.0-rc2 while its modules are deployed.
local function play(seed, releases, excuses, met)
  local world = { releases = releases, modules = releases[1], excuses = excuses, payees = 0 }
  world.random, world.model = randoms.new(seed), models.new(met)
  world.app, world.listed = scheduled.new(world.modules), {}
  for _, name in ipairs(NAMES) do
    steps.set(world, name)
  end

  for _ = 1, STEPS do
    steps[world.random:choice(CHOICES)](world, world.random:choice(NAMES))
    follow_log(world)
    check_list(world)
  end
  settle(world)
end

local function search(releases)
  local met = {}
  depth.each_seed(depth(5, 1000), function(seed) play(seed, releases, true, met) end)
  if not depth.is_deep then return end
  for _, change in ipairs { "set", "new line", "delete" } do
    for _, state in ipairs { "due", "waiting", "started", "failed", "retried" } do
      assert(met[change .. " while " .. state], ("no %s while %s"):format(change, state))
    end
  end
end

describe("each due time of a schedule runs its own task once, or is reported,", function()
  it("with the current module", function() search { "current" } end)

  it_with_rc2(
    "across deploys of the module of 1.0.0-rc2 and of the current one",
    function() search { "rc2", "current", "current" } end
  )
end)

describe("the search of the scheduler", function()
  it_with_rc2("finds that the module of 1.0.0-rc2 runs or lists the wrong work", function()
    local wrong = 0
    for seed = 1, depth(5, 30) do
      local is_right, problem = pcall(play, seed, { "rc2" }, false, {})
      if not is_right and problem:find "^wrong work" then wrong = wrong + 1 end
    end
    assert(wrong > 0, "no seed has found wrong work")
  end)
end)
