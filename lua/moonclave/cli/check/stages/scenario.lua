-- The last stage makes the calls of `moonclave sim`: those of sim.lua and of the modules' simulated
-- workers, or else guesses that also have times and missing fields. It judges their errors, their
-- results and the health functions. A deploy leaves it out, because it runs code outside the
-- sandbox.
local apps = require "moonclave.kit.sim.app"
local collections = require "moonclave.base.collections"
local failing = require "moonclave.cli.check.calls.failing"
local fields = require "moonclave.kit.sim.fields"
local finding_of = require "moonclave.cli.check.reporter".of_error
local fsm = require "moonclave.fsmcore"
local health = require "moonclave.cli.check.calls.health"
local replay = require "moonclave.cli.check.calls.replay"
local tallies = require "moonclave.kit.sim.tally"
local warnings = require "moonclave.cli.check.calls.warnings"

-- A brief check ends when this stage has played so many entries, and has taken so many steps.
local BRIEF_ENTRIES, BRIEF_STEPS = 200, 2000000
local MADE_UP = ". Its arguments are made up: write real ones in a sim.lua"
local TOO_FEW = ". If it can succeed, %d entries may be too few: run `moonclave check` with a "
  .. "larger --entries"
local UNTESTED = "%d commands and queries never succeeded with made-up arguments, so they were not "
  .. "tested: %s. For example, %s: %s. Declare their arguments in fsm.declare, or write real ones "
  .. "in a sim.lua"
local STATUS = "%s: an error has the status %s: it is a whole number from 400 to 599, or the "
  .. "client gets 409"

-- `what` is like "command put".
local function name_of(what) return what:match " (.*)" end

-- Returns one note for a list of commands and queries that may only lack better arguments.
local function untested(list)
  local note, called, example = failing.never_done(list[1], MADE_UP), {}, list[1]
  for i, one in ipairs(list) do
    called[i] = name_of(one.what)
    if one.raised and not example.raised then example = one end
  end
  if list[2] then
    local text =
      UNTESTED:format(#list, table.concat(called, ", "), name_of(example.what), example.text)
    note = { file = "fsm.lua", line = 0, rule = note.rule, text = text }
  end
  note.note = true
  return note
end

-- Returns two functions of a command or query. The first says whether it gets real arguments. The
-- second returns the advice for one that never succeeds, or nil if that need not be a mistake:
-- rejecting made-up arguments may be right, and an internal function may trust its callers.
local function judges(app, scenario, declare)
  local is_guessed, takes_none = {}, fields.without_arguments(app.files)
  for _, one in ipairs(scenario.list) do
    is_guessed[one.kind .. " " .. one.name] = one.is_guessed
  end
  local function is_real(what) return app.scenario_path and not is_guessed[what] end

  return is_real,
    function(what, has_raised)
      if is_real(what) then return has_raised and "" or TOO_FEW:format(app.entries) end
      local rules = app.rules and app.rules[what:find "^query" and "queries" or "commands"]
        or {}
      if not has_raised or rules[name_of(what)] == "internal" then return nil end
      return takes_none[what] and "" or (declare[name_of(what)] or {}).arguments and MADE_UP
    end
end

local function play(app, run, simulated, findings)
  local scenario = simulated:scenario()
  local is_real, advice_for = judges(app, scenario, simulated.names.declare or {})

  -- A brief check still gives all its entries to a function that it would otherwise report.
  local entries_min, steps_min = run.entries + BRIEF_ENTRIES, run.steps + BRIEF_STEPS
  run:play(scenario, app.entries, app.is_brief and function()
    if run.entries < entries_min or run.steps < steps_min then return false end
    for what, tried in pairs(run.tally) do
      if tried.done == 0 and advice_for(what, tried.raised) then return false end
    end
    return true
  end)

  for _, name in ipairs(failing.check_run(run, findings)) do
    if is_real("command " .. name) then
      table.insert(findings, finding_of("fsm.lua", "raises", run.failures[name]))
    end
  end

  local excused = {}
  for _, one in ipairs(tallies.never_done(run.tally)) do
    if not failing.forbidden(one.text, findings) then
      local advice = advice_for(one.what, one.raised)
      if advice then
        failing.add(findings, failing.never_done(one, advice))
      else
        table.insert(excused, one)
      end
    end
  end
  if excused[1] then failing.add(findings, untested(excused)) end

  for _, what in ipairs(collections.keys(run.tally)) do
    local status = run.tally[what].status
    if status ~= nil then
      table.insert(findings, finding_of("fsm.lua", "status", STATUS:format(what, status)))
    end
  end
  collections.append(findings, run.results:notes())
end

local function check(app, findings)
  app.replay = app.replay or replay.new(app, true)
  if app.entries == 0 then return end
  local simulated, problem = apps.load(app.path, app.config)
  if simulated then return play(app, app.replay, simulated, findings) end

  ---@cast problem string
  if problem:sub(1, #app.path + 2) == app.path .. ": " then
    problem = problem:sub(#app.path + 3)
  end
  if problem:find "^invariants%." then return end -- The first stage has reported it.
  -- An app may consist of tables, routes or static files.
  if problem ~= apps.NOTHING_TO_CALL or app.scenario_path then
    local file = app.path:match "%.lua$" and "fsm.lua" or "sim.lua"
    table.insert(findings, finding_of(file, "sim.lua", (problem:gsub("^[^:]*/sim%.lua: ", ""))))
  end
end

---@param app moonclave.cli.check.subject
---@param findings moonclave.cli.check.finding[]
return function(app, findings)
  if not app.entries then return end
  local warned = fsm.warnings(function()
    local is_done, err = pcall(check, app, findings)
    if not is_done then table.insert(findings, finding_of("fsm.lua", "replay", err)) end
  end)

  -- A made-up integer may be a time in milliseconds where the app expects seconds. The previous
  -- stage has no such integers, so it confirms a real mistake.
  for _, one in ipairs(warnings.report(warned, findings)) do
    if one.rule == "time" and not app.scenario_path then
      one.note, one.text = true, one.text .. MADE_UP
    end
  end
  health.report(app.replay and app.replay.unhealthy or {}, findings)
end
