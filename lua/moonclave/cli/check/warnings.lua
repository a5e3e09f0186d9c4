-- Turns the warnings of a running state machine (src/replicated/vm/sandbox/warnings.h) into
-- findings.
local finding_of = require "moonclave.cli.check.source".finding_of
local reader = require "moonclave.cli.check.reader"

local M = {}

---Returns the finding for a warning, or nil if a comment in the app suppresses it.
---@param warning string  "FILE:LINE: text [rule]"
---@param files table<string, string>  the app's files by path
---@return table?
function M.finding(warning, files)
  local text, rule = warning:match "^(.*) %[(%l+)%]$"
  local finding = finding_of("fsm.lua", rule, text or warning)
  for line, comment in pairs(reader.read(files[finding.file] or "", {})) do
    if comment:find(line == finding.line and "check: ignore" or "check: ignore file") then
      return nil
    end
  end
  return finding
end

---Adds a finding for each distinct warning.
---@param lines string  from fsm.warnings
---@param files table<string, string>
---@param findings table[]
function M.report(lines, files, findings)
  local seen, in_source = {}, {}
  for _, one in ipairs(findings) do
    if one.unknown then in_source[one.file .. one.unknown] = true end
  end

  for warning in lines:gmatch "[^\n]+" do
    -- misspellings.lua may have found a surplus argument too, in another line of the same call.
    local file, argument = warning:match "^(.-):%d+: (argument %d+ of %S+)"
    local is_known = seen[warning] or argument and in_source[file .. argument]
    if not is_known then findings[#findings + 1] = M.finding(warning, files) end
    seen[warning] = true
  end
end

return M
