-- Lua errors in an app and in its sim.lua fail a seed, and a report describes one run, whenever the
-- shrinker's time ends.
local apps = require "moonclave.kit.sim.app"
local channel = require "moonclave.channel"
local pool = require "moonclave.kit.sim.pool"
local seeds = require "moonclave.kit.sim.seed"
local shell = require "support.shell"
local shrink = require "moonclave.kit.sim.shrink"
local sim = require "moonclave.sim"
local stories = require "moonclave.kit.sim.story"
local trims = require "moonclave.kit.sim.trim"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.declare = { add = { arguments = { n = { type = "integer", min = 1, max = 3 } } } }
function fsm.commands.add(state, args, ctx) %s end
function fsm.queries.get(state) return state.n %s end
function fsm.commands.later(state) state.none.n = 1 end
return fsm]]
local ADD = "state.n = (state.n or 0) + args.n"
local SCENARIO = [[
return {
  %s,
  settings = { nodes = 1, clients = 2, duration = 1.5 } }]]
local REQUESTS = "commands = { add = function(random) return { n = random(3) } end }, "
  .. "queries = { get = function() return {} end }"

local folder
before_each(function() folder = shell.folder() end)
after_each(function() local _ <close> = folder end)

-- `scenario` is the second line of sim.lua.
local function write(add, get, scenario)
  shell.write(folder.path .. "/fsm.lua", APP:format(add, get))
  if scenario then shell.write(folder.path .. "/sim.lua", SCENARIO:format(scenario)) end
  return folder.path
end

local function violation_of(...)
  return sim.run({ app = write(...), seed = 1, replay = "faults=none" }).violation
end

describe("a Lua error in an app", function()
  it("is reported with its line and seed, and is shrunk", function()
    local app = write(ADD .. " assert(args.n < 3, 'too many')", "", REQUESTS)
    local _, report = pcall(sim.check, app, { first = 5, jobs = 1, shrink_seconds = 3600 })
    assert.matches("^seed 5: command_runs add does not hold", report)
    assert.matches("the command add {n=3} fails with a Lua error:.*fsm.lua:3", report)
    assert.matches("requests? to [1-5]\n.*replay: .* %-%-seed 5 %-%-replay", report)
  end)

  for title, row in pairs {
    ["if it is an overflow"] = {
      "query_runs get",
      "fsm.lua:4: integer overflow",
      ADD,
      "and state.n * math.maxinteger",
    },
    ["in a query"] = { "query_runs get", "fsm.lua:4: attempt to", ADD, "+ nil" },
    ["in a timer"] = {
      "timer_runs later",
      "fsm.lua:5: attempt to",
      "ctx.after(1, 'later')",
      "",
    },
  } do
    it("fails the seed " .. title, function()
      local violation = violation_of(row[3], row[4], REQUESTS)
      assert.equal(row[1], violation.invariant)
      assert.matches(row[2], violation.detail)
    end)
  end

  it("fails the seed if made-up arguments are declared, or if there are none", function()
    local violation = violation_of("error 'bug'", "", "weights = { later = 0 }")
    assert.equal("command_runs add", violation.invariant)
    assert.equal("command_runs later", violation_of(ADD, "", "weights = {}").invariant)
  end)

  it(
    "is not a rejection, even one with the status 500",
    function() assert.is_nil(violation_of("error { code = 'no', status = 500 }", "", REQUESTS)) end
  )
end)

describe("an error in sim.lua", function()
  local FAILS = "function() assert(false, 'wrong') end"
  for where, field in pairs {
    answered = "answered = %s",
    user = "user = %s",
    caller = "caller = %s",
    ["a generator"] = "queries = { get = %s }",
    ["an invariant"] = "invariants = { fine = %s }",
    ["a model's step"] = "model = { step = %s }",
    ["a model's partition"] = "model = { step = print, partition = %s }",
    ["an invariant of the members"] = "membership = { invariants = { fine = %s } }",
  } do
    it(("fails the seed with its line if it is in %s"):format(where), function()
      local app = write(ADD, "", field:format(FAILS) .. ", weights = { later = 0 }")
      local violation = sim.run({ app = app, seed = 1 }).violation
      assert.equal("scenario_runs", violation.invariant)
      assert.equal(app .. "/sim.lua:2: wrong", violation.detail:match "[^\n]*")
      assert.is_true(violation.time_us > 0)
    end)
  end

  it("fails the seed if a generator returns what cannot be sent", function()
    local violation =
      violation_of(ADD, "", "commands = { add = function() return { print } end }")
    assert.equal("scenario_runs", violation.invariant)
    assert.matches("a function is not plain data", violation.detail)
  end)
end)

describe("a report", function()
  -- Returns the lines that describe the run.
  local function story(failing, found)
    local text = table.concat(stories.lines(failing, found, { app = "app" }), "\n")
    return (text:gsub("shrunk in [^\n]*\n", ""))
  end

  it("describes the run of its replay, and no longer one, whenever the time ends", function()
    -- The bug depends on the time, so the clients send more requests before it if no fault stops
    -- them.
    local add = "state.t = state.t or ctx.time assert(ctx.time < state.t + 1500)"
    local app = assert(apps.load(write(add, "", REQUESTS)))
    local results, rounds, rounds_max, longest = {}, 0, 0, 0
    local function play(trim)
      local text = trims.text(trim)
      results[text] = results[text] or seeds.run(app, { seed = 3, trim = trims.parse(text) })
      return results[text]
    end

    -- The time ends after a number of rounds of attempts.
    local clock, first = channel.clock, pool.first
    finally(function()
      channel.clock, pool.first = clock, first
    end)
    function channel.clock() return rounds < rounds_max and 0 or 1 end
    function pool.first(_, list, _, wanted)
      rounds = rounds + 1
      for i, options in ipairs(list) do
        local result = play(options.trim)
        if wanted(result) then
          longest = math.max(longest, #result.asks)
          return i, result, i
        end
      end
      return nil, nil, #list
    end

    local run = { trim = { nodes = 3, clients = 1, us = 5000000 } }
    local failing = { seed = 3, result = play(run.trim) }
    for max = 0, 8 do
      rounds, rounds_max = 0, max
      local found = shrink.shrink(app, failing, { seconds = 1, jobs = 1, run = run })
      local replayed = { seed = 3, result = play(found.trim) }
      assert.equal(
        story(replayed, { trim = found.trim, result = replayed.result, runs = 0 }),
        story(failing, found)
      )
      assert.is_true(#found.result.asks <= #failing.result.asks)
      assert.is_true(#found.result.strikes <= #failing.result.strikes)
    end
    assert.is_true(longest > #failing.result.asks, "choose a seed whose faults stop the client")
  end)

  it("has a replay that is not shrunk again, even if nothing is left out", function()
    local command = stories.replay_command({ app = "app" }, 7, {})
    assert.equal("moonclave sim app --seed 7 --replay ''", command)
  end)
end)
