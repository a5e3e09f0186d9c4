-- Turns the warnings of a running state machine (src/replicated/vm/sandbox/warnings.h) into
-- findings.
local finding_of = require "moonclave.cli.check.source".finding_of
local reporter = require "moonclave.cli.check.reporter"

local M = {}

---Returns the finding for a warning, or nil if a comment in the app suppresses it.
---@param warning string  "FILE:LINE: text [rule]"
---@param files table<string, string>  the app's files by path
---@return table?
function M.finding(warning, files)
  local text, rule = warning:match "^(.*) %[(%l+)%]$"
  return reporter.without_ignored({ finding_of("fsm.lua", rule, text or warning) }, files)[1]
end

---Adds a finding for each distinct warning.
---@param lines string  from fsm.warnings
---@param files table<string, string>
---@param findings table[]
function M.report(lines, files, findings)
  local seen, in_source = {}, {}
  for _, one in ipairs(findings) do
    if one.unknown then in_source[one.file .. one.unknown] = true end
    seen[("%s:%d: %s [%s]"):format(one.file, one.line, one.text, one.rule)] = true
  end

  for warning in lines:gmatch "[^\n]+" do
    -- rules/arguments.lua may have found a surplus argument too, in another line of the same call.
    local file, argument = warning:match "^(.-):%d+: (argument %d+ of %S+)"
    local is_known = seen[warning] or argument and in_source[file .. argument]
    if not is_known then findings[#findings + 1] = M.finding(warning, files) end
    seen[warning] = true
  end
end

return M
