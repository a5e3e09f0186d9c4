-- Finds the traps in api.lua and the files that it requires.
--
-- These findings stop a deploy, so a rule reports nothing where it cannot follow a value.
local decoding = require "moonclave.cli.check.api.decoding"
local patches = require "moonclave.cli.check.api.patches"
local programs = require "moonclave.cli.check.api.program"
local responses = require "moonclave.cli.check.api.responses"
local statuses = require "moonclave.cli.check.api.statuses"
local tree = require "moonclave.cli.check.tree"

local RULES = { responses, statuses, decoding, patches }

---Adds a finding. The optional last argument identifies it, if its text can change with the app.
---@alias moonclave.cli.check.api.report fun(node: table, rule: string, text: string, id?: string)

---@param files table<string, string>
---@param served table machine:names(), or an empty table if fsm.lua does not load
---@param routes table the declared types of the routes, by pattern
---@return moonclave.cli.check.finding[]
return function(files, served, routes)
  if not files["api.lua"] then return {} end
  local program, findings, seen = programs.read(files, served.declare or {}, routes), {}, {}

  local function report(node, rule, text, identity)
    local file, count = programs.file_of(node), #findings
    local place = ("%s:%d: %s"):format(file.path, node.line, text)
    if not seen[place] then tree.report(findings, file, node.line, rule, text) end
    if findings[count + 1] then findings[count + 1].identity = identity end
    seen[place] = true
  end

  for _, rule in ipairs(RULES) do
    rule(program, report)
  end
  return findings
end
