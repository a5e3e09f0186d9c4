-- The sequence that looks for an app's mistakes. `moonclave check` and `moonclave dev` print its
-- findings, and gate.lua decides which of them stop a deploy, a restore or a new cluster.
local fsm = require "moonclave.fsmcore"
local reporter = require "moonclave.cli.check.reporter"
local warnings = require "moonclave.cli.check.calls.warnings"

local M = {}

-- Each stage is a function(app, findings). All but the first need an app that loads.
local STAGES = {
  (require "moonclave.cli.check.stages.source"),
  require "moonclave.cli.check.stages.doubled_timers".in_app,
  (require "moonclave.cli.check.stages.made_up"),
  (require "moonclave.cli.check.stages.scenario"),
}

---A version of an app, what is known about the place where it will run, and how to check it.
---@class moonclave.cli.check.subject
---@field bundle string
---@field files table<string, string>
---@field path? string  the folder that the bundle was read from, if it is on this machine
---@field machine? table  one of moonclave.fsmcore that has loaded the app, unless that fails
---@field api? { route_types: table?, actions: string[]? }  as in the report of worker/load.lua
---@field rules? table  the effective access rules
---@field config? table  the app_config
---@field settings? table
---@field level? integer  the compatibility level, by default the newest
---@field old_member? { id: string, version: string }  a member that runs 1.1 or an earlier release
---@field warned? string  the warnings of the sandbox in a dry run
---@field with_libraries? boolean  see analyser.apply
---@field origins? table<string, true>  see analyser.find
---@field effort? integer  multiplies the made-up calls; 0 for none
---@field is_alone? boolean  only one machine gets the calls, so that no divergence is found
---@field seed? integer
---@field entries? integer  for the last stage, which is left out without it
---@field is_brief? boolean  that stage may stop before `entries`
---@field scenario_path? string  the sim.lua for that stage
---@field in_source? moonclave.cli.check.finding[]  set by the first stage
---@field overflows? table<string, string>  those of the made-up calls
---@field replay? moonclave.cli.check.replay  set by the stages that make calls

---Returns the findings of all stages, with the sandbox's warnings among them.
---@param app moonclave.cli.check.subject
---@param findings? moonclave.cli.check.finding[]  those of loading the app
---@return moonclave.cli.check.finding[]
function M.run(app, findings)
  findings = findings or {}
  for _, stage in ipairs(STAGES) do
    warnings.report(fsm.warnings(function() stage(app, findings) end), findings)
    if not app.machine then break end
  end
  warnings.report(app.warned or "", findings)
  return reporter.without_ignored(findings, app.files)
end

return M
