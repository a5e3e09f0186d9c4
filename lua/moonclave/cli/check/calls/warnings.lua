-- Turns the warnings of a running state machine (src/replicated/vm/sandbox/warnings.h) into
-- findings.
local finding_of = require "moonclave.cli.check.reporter".of_error

local M = {}

---@param warning string  "FILE:LINE: text [rule]"
---@return moonclave.cli.check.finding
function M.finding(warning)
  local text, rule = warning:match "^(.*) %[(%l+)%]$"
  return finding_of("fsm.lua", rule, text or warning)
end

---Adds a finding for each new warning, and returns those findings.
---@param lines string  from fsm.warnings
---@param findings moonclave.cli.check.finding[]
---@return moonclave.cli.check.finding[]
function M.report(lines, findings)
  local count = #findings
  local seen, in_source = {}, {}
  for _, one in ipairs(findings) do
    if one.unknown then in_source[one.file .. one.unknown] = true end
    seen[("%s:%d: %s [%s]"):format(one.file, one.line, one.text, one.rule)] = true
  end

  for warning in lines:gmatch "[^\n]+" do
    -- ../rules/arguments.lua may have found a surplus argument too, in another line of the same
    -- call.
    local file, argument = warning:match "^(.-):%d+: (argument %d+ of %S+)"
    local is_known = seen[warning] or argument and in_source[file .. argument]
    if not is_known then findings[#findings + 1] = M.finding(warning) end
    seen[warning] = true
  end
  return table.move(findings, count + 1, #findings, 1, {})
end

return M
