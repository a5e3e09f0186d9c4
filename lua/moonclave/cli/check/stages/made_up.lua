-- The third stage calls an app's commands and queries with made-up arguments, and reports only the
-- errors that other arguments could not avoid.
--
-- Only the sandbox runs the app's code here. sim.lua and the simulated workers of modules stay out,
-- because they run with the operator's rights, and workers run the actions of api.lua. Nor does the
-- cluster keep a sim.lua, so the running version could not be tried in the same way.
local failing = require "moonclave.cli.check.calls.failing"
local fields = require "moonclave.kit.sim.fields"
local modules = require "moonclave.kit.sim.modules"
local replay = require "moonclave.cli.check.calls.replay"

local ENTRIES_MIN, ENTRIES_PER_NAME, ENTRIES_MAX = 200, 15, 1000
local NAME_STEPS = 2000000 -- A name is no longer called once its calls have taken this many steps.
local TOTAL_STEPS = 30000000 -- This limit also covers timers, and the copies of a large state.

-- Returns a scenario as kit/sim/app.lua does.
local function scenario_of(files, served, steps)
  local list, guessed = {}, fields.of(files)
  for _, kinds in ipairs { "commands", "queries" } do
    for _, name in ipairs(served[kinds]) do
      if not modules.hides((served.modules or {}).list or {}, name) then
        table.insert(list, {
          kind = kinds == "commands" and "command" or "query",
          name = name,
          draw = fields.plain_generator(guessed[kinds][name], (served.declare or {})[name]),
          weight = 1,
          is_guessed = true,
          steps_left = steps,
        })
      end
    end
  end
  return { list = list, settings = {}, user = fields.users(files, served) }
end

---Makes no calls if the first state cannot be created, as when init needs a config that is not
---known. Without a sim.lua, the next stage continues this replay, and has half of its entries.
---@param app moonclave.cli.check.subject
---@param findings moonclave.cli.check.finding[]
return function(app, findings)
  local effort, is_continued = app.effort or 1, app.entries and not app.scenario_path
  if effort == 0 then return end
  local scenario = scenario_of(app.files, app.machine:names(), NAME_STEPS * effort)
  local entries = math.min(
    math.max(ENTRIES_MIN, ENTRIES_PER_NAME * #scenario.list),
    is_continued and app.entries // 2 or ENTRIES_MAX,
    ENTRIES_MAX
  )

  local has_run, run = pcall(function()
    local new = replay.new(app, is_continued)
    local function is_enough() return new.steps > TOTAL_STEPS * effort end
    return new:play(scenario, entries * effort, is_enough)
  end)
  if not has_run then return end
  failing.check(run, app, findings)
  app.replay, app.overflows = is_continued and run or nil, run.overflows
end
