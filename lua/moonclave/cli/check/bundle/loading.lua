-- Loads api.lua and policy.lua outside a node, and says what they need and declare.
local access = require "moonclave.worker.access"
local channel = require "moonclave.channel"
local fsm = require "moonclave.fsmcore"
local names = require "moonclave.base.names"
local programs = require "moonclave.kit.source.program"
local scripts = require "moonclave.scripts"

local M = {}

---Returns the names that api.lua and its modules spell out in a list `secrets = { ... }`. None of
---their code runs.
---@param bundle string
---@return string[]
function M.listed_secrets(bundle)
  local program, found = programs.of((fsm.files(bundle))), {}
  for _, item in ipairs(program:values_under(program.api, "secrets")) do
    local name = not item.field and program:constant(item)
    if name and name:find "^%u[%u%d_]*$" then found[name] = true end
  end
  return names.of(found)
end

---Returns the effective access rules in a report of worker/load.lua, which is empty for an app
---without an API.
---@param report table
---@param served table  the result of machine:names()
---@return table
function M.rules_of(report, served)
  local effective = report.rules or access.resolve({}, served)
  for kind, by_name in pairs(effective) do
    effective[kind] = channel.object(by_name) -- a JSON object even if it is empty
  end
  return effective
end

---Loads api.lua, with its start(config), and policy.lua, each in the VM that runs it on a node.
---api.lua has no sandbox, so its author gets the rights of the user who runs this program.
---@param bundle string
---@param config string      msgpack
---@param served? table the app's commands and queries, from machine:names(); nil if not known
---@param ports table has log(text), and optionally status(), members() and config(), which return
---  msgpack
---@param problem fun(file: string, why: string)  called for a file that does not load
---@return string[] secrets  the names of the secrets that api.lua needs; it received placeholders
---@return table? rules  the effective access rules; nil without `served`, or if api.lua fails
---@return table? report  the whole report of worker/load.lua; nil if `rules` is
function M.load_scripts(bundle, config, served, ports, problem)
  local secrets = {}
  local function node(what, text)
    secrets[#secrets + 1] = what:match "^secret/(.*)"
    return ports[what] and ports[what](text)
  end
  local outline, _, why =
    scripts.check_api(bundle, config, served and channel.pack(served) or "", node)
  if not outline then
    local of_fsm = why:match "^fsm%.lua: (.*)" -- The access in fsm.declare is checked here too.
    problem(of_fsm and "fsm.lua" or "api.lua", of_fsm or why)
  end

  local fine, _, reason = scripts.check_policy(bundle)
  if not fine then problem("policy.lua", reason) end

  if not outline or not served then return secrets end
  local report = outline == "" and {} or channel.unpack(outline)[1]
  return secrets, M.rules_of(report, served), report
end

return M
