-- Random schedules and chains of timers run twice: on time, and with outages. The work must be done
-- in the same order.
local depth = require "support.depth"
local fsm = require "native.machine"
local randoms = require "moonclave.kit.sim.random"

local MINUTE, HOUR = 60000, 3600000
local START = 1700006400000 - 3 * HOUR -- three hours before a midnight
local END = START + 30 * HOUR

local APP = fsm.bundle {
  ["fsm.lua"] = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("cron", require "moonclave.scheduler", { commands = { "note" } })
function fsm.init() return { runs = {} } end
function fsm.commands.note(state, work, ctx)
  table.insert(state.runs, { name = work.name, due = ctx.due })
end
function fsm.commands.chain(state, work, ctx)
  if ctx.due then fsm.commands.note(state, work, ctx) end
  ctx.at(ctx.due and ctx.due + work.period or work.first, "chain", work)
end
-- Sets itself again for a time that has passed, as often as work.left says.
function fsm.commands.spin(_, work, ctx)
  local due = ctx.due or work.first
  local times = { same = due, earlier = due - 1, now = ctx.time, old = work.old }
  work.left = work.left - 1
  if work.left > 0 then ctx.at(ctx.due and times[work.time] or work.first, "spin", work) end
end
return fsm]],
}

local LINES =
  { "0 * * * *", "*/45 * * * *", "0 0 * * *", "0 9 * * *", "0 18 * * *", "30 */4 * * *" }

-- Returns the commands that set up some work. Many of its times are equal.
local function random_work(random, rules)
  local commands = {}
  for i = 1, random(2, 6) do
    local name = "work" .. i
    if random:boolean(0.6) then
      local schedule =
        { name = name, cron = random:choice(LINES), missed = random:choice(rules) }
      schedule.command, schedule.arguments = "note", { name = name }
      commands[i] = { "cron.set", schedule }
    else
      local first = START + random(4) * 30 * MINUTE + random:choice { 0, 0, 1, 2 }
      local period = random:choice { HOUR, HOUR + 1, 24 * HOUR, random(30 * MINUTE, 5 * HOUR) }
      commands[i] = { "chain", { name = name, first = first, period = period } }
    end
  end
  return commands
end

local function random_outages(random)
  local outages = {}
  for i = 1, random(3) do
    local from = random(START, END - HOUR)
    outages[i] = { from = from, to = math.min(from + random(26 * HOUR), END - MINUTE) }
  end
  return outages
end

local function start(commands)
  local machine = fsm.new()
  assert.same({ "ok" }, { machine:load(APP, {}, { time = START }) })
  for _, command in ipairs(commands) do
    assert.equal("ok", (machine:apply({ time = START }, table.unpack(command))))
  end
  return machine
end

local function is_down(outages, time)
  for _, outage in ipairs(outages) do
    if outage.from <= time and time < outage.to then return true end
  end
  return false
end

-- Returns the runs until END, in their order. Every 15 minutes, the clock advances by single
-- milliseconds until no timer is due.
local function play(commands, outages)
  local machine = start(commands)
  for minute = START, END, 15 * MINUTE do
    local time = minute + 10
    while not is_down(outages, minute) and machine:advance({ time = time })[1] do
      time = time + 1
    end
  end
  return machine:state().runs
end

local function titles(runs)
  local list = {}
  for i, run in ipairs(runs) do
    list[i] = ("%s at %d"):format(run.name, run.due - START)
  end
  return list
end

describe("after outages", function()
  it("chains of timers, and schedules that skip nothing, run in the same order", function()
    depth.each_seed(depth(20, 500), function(seed)
      local random = randoms.new(seed)
      local commands = random_work(random, { "all" })
      assert.same(titles(play(commands, {})), titles(play(commands, random_outages(random))))
    end)
  end)

  it("the runs that schedules do not skip keep the order of their times", function()
    local skipped = 0
    depth.each_seed(depth(20, 500), function(seed)
      local random = randoms.new(seed)
      local commands = random_work(random, { "all", "latest", "latest", "skip" })
      local all, runs = play(commands, {}), play(commands, random_outages(random))
      local has_run, may_skip, expected = {}, {}, {}
      for _, title in ipairs(titles(runs)) do
        has_run[title] = true
      end
      for _, command in ipairs(commands) do
        may_skip[command[2].name] = command[1] == "cron.set" and command[2].missed ~= "all"
      end
      for i, title in ipairs(titles(all)) do
        if has_run[title] or not may_skip[all[i].name] then table.insert(expected, all[i]) end
      end
      skipped = skipped + #all - #expected
      assert.equal(#expected, #runs)
      -- A schedule runs a millisecond after its time, unless it has skipped to that time.
      for i, run in ipairs(runs) do
        assert(math.abs(run.due - expected[i].due) <= 1, titles(runs)[i] .. " is out of order")
      end
    end)
    assert(depth.is_replay or skipped > 0)
  end)

  it("a timer that keeps setting itself for a past time starves no other", function()
    depth.each_seed(depth(20, 500), function(seed)
      local random = randoms.new(seed)
      local commands = random_work(random, { "all" })
      local expected = titles(play(commands, {}))
      table.insert(commands, {
        "spin",
        {
          time = random:choice { "same", "earlier", "now", "old" },
          first = random(START, END),
          old = random(START - HOUR, END),
          left = 1000,
        },
      })
      local machine, spins = start(commands), 0
      for _, timer in ipairs(machine:advance { time = END + 10 }) do
        if timer.command == "spin" then spins = spins + 1 end
      end
      assert.same(expected, titles(machine:state().runs))
      assert(1 <= spins and spins <= 3, spins .. " runs of the timer in one entry")
    end)
  end)
end)
