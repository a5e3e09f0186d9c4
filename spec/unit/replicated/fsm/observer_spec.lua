-- The observer hook that the debugger and the profiler use, and the profiles and coverage that are
-- collected with it.
local calls = require "moonclave.kit.observe.calls"
local coverages = require "moonclave.kit.observe.coverage"
local flame = require "moonclave.cli.observe.flame"
local fsm = require "moonclave.fsmcore"
local printer = require "moonclave.base.printer"
local profiles = require "moonclave.cli.observe.profile"

local function machine_of(source, settings)
  local machine = fsm.new(settings)
  assert.same({ "ok" }, { machine:load(fsm.bundle { ["fsm.lua"] = source }) })
  return machine
end

-- Returns the profile of the command `run`, and the command's outcome.
local function profiled(source, settings, arguments)
  local profile = profiles.new()
  profile.index = 7
  local function run() return { machine_of(source, settings):apply({}, "run", arguments) } end
  return profile, calls.observe(profile, run)
end

local function app(body)
  return "return { commands = { run = function(state, n)\n" .. body .. "\nend } }"
end

describe("an observed command", function()
  -- Each error names the line of the last tick. These loops have a line for nearly every
  -- instruction, so the line shows where the command stopped.
  local LINES = ("n = n + 1\n"):rep(37)
  local ENDLESS = {
    instructions = "while true do\n" .. LINES .. "end",
    charges = "for i = 1, 3 do state[i] = ('x'):rep(20000) end while true do\n"
      .. LINES
      .. "end",
    ["caught errors"] = "while true do\npcall(function(...) error(...) end, n)\n"
      .. LINES
      .. "end",
    callbacks = "while true do\ntable.sort({ 3, 1, 2 }, function(a, b)\n"
      .. LINES
      .. "return a < b end) end",
  }

  for name, body in pairs(ENDLESS) do
    it("runs out of steps at the same instruction as an unobserved one: " .. name, function()
      local places = {}
      for steps = 50000, 110000, 7000 do
        local settings = { command_steps_max = steps }
        local plain = { machine_of(app(body), settings):apply({}, "run", 1) }
        assert.same(plain, select(2, profiled(app(body), settings, 1)))
        places[plain[2].message:match ":%d+:"] = true
      end
      assert.is_true(#printer.sorted_keys(places) > 3) -- The line does depend on the budget.
    end)
  end

  it(
    "runs out of steps and of stack with the same reply as an unobserved one #extra",
    function()
      for body, message in pairs {
        ["local t = {} while true do t[#t + 1] = {} end"] = "steps",
        ["local function f() return 1 + f() end f()"] = "stack overflow",
      } do
        local settings = { command_steps_max = 200000 }
        local plain = { machine_of(app(body), settings):apply({}, "run") }
        assert.matches(message, plain[2].message)
        assert.same(plain, select(2, profiled(app(body), settings)))
      end
    end
  )

  it("completes if the observer raises an error, which is raised again afterwards", function()
    local machine, events, answer = machine_of(app "state.n = 1 return 5"), 0, nil
    assert.error_matches(function()
      fsm.observe(function(event)
        events = events + 1
        return event == "begin" or error "enough"
      end, function() answer = select(2, machine:apply({}, "run")) end)
    end, "enough")
    assert.same({ 2, 5 }, { events, answer })
    assert.error_matches(
      function() fsm.inside("", 1) end,
      "no call of a state machine is being observed"
    )
  end)
end)

describe("a profile", function()
  local SOURCE = [[
local function spin(n)
  for _ = 1, n do end
end
local function fails()
  spin(1000)
  error "caught"
end
local function down(n) if n > 0 then down(n - 1) else spin(3000) end end
local function last() return spin(4000) end
return { commands = { run = function(state)
  pcall(fails) pcall(spin, 2000)
  down(300)
  last()
  state.text = ("<"):rep(80000)
end } }]]

  it("attributes steps to the right stack, through errors, recursion and tail calls", function()
    local large = {}
    for stack, steps in pairs(profiled(SOURCE):stacks()) do
      if steps >= 1000 then large[stack:gsub(" fsm.lua:%d+", "")] = steps // 1000 end
    end
    assert.is_true(large["run;run;fsm.lua:14"] >= 10)
    large["run;run;fsm.lua:14"], large["run;run;down;fsm.lua:8"] = nil, nil
    assert.same({
      ["run;run;fails;spin;fsm.lua:2"] = 1,
      ["run;run;spin;fsm.lua:2"] = 6,
      ["run;run;down;spin;fsm.lua:2"] = 3,
    }, large)
  end)

  it("sums the steps by call, function and line", function()
    local profile = profiled(SOURCE)
    local report, functions, sum, folded = profile:report(), {}, 0, 0
    for _, row in ipairs(report.functions) do
      functions[row.name] = row
    end
    for _, row in ipairs(report.lines) do
      sum = sum + row.steps
    end
    for steps in flame.folded(profile:stacks()):gmatch " (%d+)\n" do
      folded = folded + steps
    end
    assert.same(
      { { name = "run", calls = 1, steps = report.steps, most = report.steps, index = 7 } },
      report.calls
    )
    assert.same(
      { 4, 301, sum },
      { functions.spin.calls, functions.down.calls, functions.run.total }
    )
    assert.equal(3, (functions.down.total - functions.down.steps) // 1000)
    assert.equal(report.steps, folded)
    assert.is_true(report.steps - sum < 100)
  end)

  it("counts the same steps as the step limit does", function()
    local body = app "for i = 1, 3000 do state[i] = { i } end"
    local steps = profiled(body).steps
    assert.equal("ok", (machine_of(body, { command_steps_max = steps }):apply({}, "run")))
    assert.equal(
      "command_failed",
      (machine_of(body, { command_steps_max = steps - 1000 }):apply({}, "run"))
    )
  end)

  it("is drawn as a flame graph whose boxes are as wide as their steps", function()
    local svg = flame.svg({ ["a;<b>"] = 30, ["a;c\xff"] = 10 }, "x & y")
    assert.matches(
      '<title>&lt;b&gt;: 30 steps, 75.0%%</title><rect x="10.0" y="40" width="885.0"',
      svg
    )
    assert.matches(
      '<title>c%?: 10 steps, 25.0%%</title><rect x="895.0" y="40" width="295.0"',
      svg
    )
    assert.matches(">x &amp; y<", svg)
  end)
end)

describe("coverage", function()
  it("reports as missed exactly the lines whose code has not run", function()
    local source = [[
local function unused() return 1 end -- missed
local function sum(...)
  local total = 0
  for _, n in ipairs { ... } do
    if n < 0 then
      total = 0 -- missed
      break
    elseif n > 5 then
      return math.min(
        total,
        n
      )
    else
      total = total + n
    end
  end
  return function()
    return unused() -- missed
  end
end

return { commands = { run = function() return sum(1, 2, 9) end } }]]
    local bundle, missed = fsm.bundle { ["fsm.lua"] = source }, {}
    local coverage = coverages.new { { path = "one.lua", bundle = bundle } }
    local files = coverage:report(
      select(2, coverage:count(function() machine_of(source):apply({}, "run") end))
    )
    local number = 0
    for line in source:gmatch "(.-)\n" do
      number = number + 1
      if line:find "missed" then missed[#missed + 1] = number end
    end
    assert.same(missed, files[1].missed)
    assert.equal("one.lua: 8 of 11 lines ran; not 1, 6, 18", coverages.summary(files[1]))
    assert.matches(
      "^TN:\nSF:one.lua\nFN:1,unused:1\n.*\nFNDA:1,sum:2\n.*\nFNF:4\nFNH:2\nDA:1,0\n.*\nDA:14,2\n.*"
        .. "\nLF:11\nLH:8\nend_of_record\n$",
      coverages.lcov(files)
    )
  end)
end)
