-- Calls an app's commands and queries with made-up arguments, for the findings that stop a deploy.
--
-- Only the sandbox runs the app's code here. sim.lua and the simulated workers of modules stay out,
-- because they run with the operator's rights, and workers run the actions of api.lua. Nor does the
-- cluster keep a sim.lua, so the running version could not be tried in the same way.
local failing = require "moonclave.cli.check.failing"
local fields = require "moonclave.kit.sim.fields"
local fsm = require "moonclave.fsmcore"
local modules = require "moonclave.kit.sim.modules"
local names = require "moonclave.base.names"
local replay = require "moonclave.cli.check.replay"
local tallies = require "moonclave.kit.sim.tally"
local warnings = require "moonclave.cli.check.warnings"

local ENTRIES_MIN, ENTRIES_PER_NAME, ENTRIES_MAX = 200, 15, 1000
local NAME_S = 0.1 -- A name is no longer called once its calls have taken this processor time.
local TOTAL_S = 2 -- This limit also covers timers, and the copies of a large state.

-- Returns the requests as kit/sim/app.lua lists them.
local function requests_of(files, served)
  local list, guessed = {}, fields.of(files)
  for _, kind in ipairs { { "command", "commands" }, { "query", "queries" } } do
    for _, name in ipairs(served[kind[2]]) do
      if not modules.hides(served.modules and served.modules.list or {}, name) then
        local draw =
          fields.plain_generator(guessed[kind[2]][name], (served.declare or {})[name])
        list[#list + 1] = { kind = kind[1], name = name, draw = draw, weight = 1 }
      end
    end
  end
  return list
end

---Adds the findings of the calls. It makes none if the first state cannot be created, as when init
---needs a config that is not known.
---@param app moonclave.cli.check.subject
---@param options { effort: number?, is_alone: boolean? }  `effort` multiplies the number of calls
---  and their time. With `is_alone` only one machine runs them, so no divergence is found.
---@param findings moonclave.cli.check.finding[]
return function(app, options, findings)
  local files, served, effort = app.files, app.machine:names(), options.effort or 1
  local scenario =
    { list = requests_of(files, served), settings = {}, user = fields.users(files, served) }
  local entries =
    math.min(math.max(ENTRIES_MIN, ENTRIES_PER_NAME * #scenario.list), ENTRIES_MAX)
  local job = {
    bundle = app.bundle,
    config = app.config,
    settings = app.settings,
    level = app.level,
    is_alone = options.is_alone,
    name_s = NAME_S * effort,
    total_s = TOTAL_S * effort,
    scenario = function() return scenario end,
  }

  local has_run, differs, failures, tally
  local warned = fsm.warnings(function()
    has_run, differs, failures, tally = pcall(replay.run, job, entries * effort, 1)
  end)
  if has_run then
    findings[#findings + 1] = differs and replay.finding(differs)
    for _, name in ipairs(names.of(failures)) do
      failing.forbidden(failures[name], findings)
    end
    failing.check(tallies.never_done(tally), files, app.config ~= nil, findings)
  end
  warnings.report(warned, files, findings)
end
