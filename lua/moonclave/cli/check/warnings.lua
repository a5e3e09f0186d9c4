-- Turns the warnings of a running state machine (src/replicated/vm/sandbox/warnings.h) into
-- findings.
local finding_of = require "moonclave.cli.check.source".finding_of
local tree = require "moonclave.cli.check.tree"

local M = {}

local UNIGNORABLE = { loading = true, syntax = true }

local function is_ignored(finding, files)
  local text = not UNIGNORABLE[finding.rule] and files[finding.file] or ""
  local file = text:find "check: ignore" and tree.parse(finding.file, text)
  return file and tree.is_ignored(file.comments, finding.line)
end

---Returns the findings that no comment in the app suppresses.
---@param findings table[]
---@param files table<string, string>  the app's files by path
---@return table[]
function M.without_ignored(findings, files)
  local list = {}
  for _, one in ipairs(findings) do
    if not is_ignored(one, files) then list[#list + 1] = one end
  end
  return list
end

---Returns the finding for a warning, or nil if a comment in the app suppresses it.
---@param warning string  "FILE:LINE: text [rule]"
---@param files table<string, string>  the app's files by path
---@return table?
function M.finding(warning, files)
  local text, rule = warning:match "^(.*) %[(%l+)%]$"
  local finding = finding_of("fsm.lua", rule, text or warning)
  return not is_ignored(finding, files) and finding or nil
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
    -- misspellings.lua may have found a surplus argument too, in another line of the same call.
    local file, argument = warning:match "^(.-):%d+: (argument %d+ of %S+)"
    local is_known = seen[warning] or argument and in_source[file .. argument]
    if not is_known then findings[#findings + 1] = M.finding(warning, files) end
    seen[warning] = true
  end
end

return M
