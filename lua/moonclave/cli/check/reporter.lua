-- Makes findings, and decides which of them the app's comments suppress. `check: ignore` at the end
-- of a line ignores that line, and `check: ignore file` ignores the file, for example a library.
local collections = require "moonclave.base.collections"
local tree = require "moonclave.kit.source.tree"

local M = {}

---@class moonclave.cli.check.finding
---@field file string
---@field line integer  0 if it is not known
---@field rule string
---@field text string
---@field note? boolean the code may well be correct
---@field identity? string stands for the text when two versions are compared
---@field unknown? string the global, command, query or argument that does not exist, if that is the
---  finding
---@field raises? "always"|"maybe" whether a function of api.lua rejects the argument when it runs
---@field is_unused? boolean the file does not compile, but nothing requires it
---@field origin? string the rule of analyser.lua that has found it

---Takes the arguments of M.finding, and adds that finding unless it is repeated or suppressed.
---Returns the finding if it has added it.
---@alias check.report fun(at: table?, rule: string, text: string, more: table?): table?

local UNIGNORABLE = { loading = true, syntax = true }

---@param at? { path: string, line: integer }  such as a node; nil stands for the whole app
---@param rule string
---@param text string
---@param more? table  further fields of the finding
---@return moonclave.cli.check.finding
function M.finding(at, rule, text, more)
  at = at or { path = "fsm.lua", line = 0 }
  return collections.merge({ file = at.path, line = at.line, rule = rule, text = text }, more)
end

---Splits an error such as "fsm.lua:3: what is wrong" into its position and its text.
---@param path string  the file of an error that has no position
---@param message any
---@return { path: string, line: integer }
---@return string
function M.locate(path, message)
  local file, line, text = tostring(message):match "^(.-%.lua):(%d+): (.*)$"
  return { path = file or path, line = math.tointeger(line) or 0 }, text or tostring(message)
end

---Turns such an error into a finding.
---@param path string
---@param rule string
---@param message any
---@return moonclave.cli.check.finding
function M.of_error(path, rule, message)
  local at, text = M.locate(path, message)
  return M.finding(at, rule, text)
end

---Says what the comments of a file ignore.
---@param files table<string, string>
---@param path string
---@param line integer
---@return boolean is_line_ignored
---@return boolean is_file_ignored
function M.ignores(files, path, line)
  local text = files[path] or ""
  local file = text:find("check: ignore", 1, true) and tree.parse(path, text)
  local is_line, is_file = false, false
  for at, comment in pairs(file and file.comments or {}) do
    local of_file = comment:find "check: ignore file" ~= nil
    is_line = is_line or at == line and not of_file and comment:find "check: ignore" ~= nil
    is_file = is_file or of_file
  end
  return is_line, is_file
end

---Returns the findings that no comment in the app suppresses.
---@param findings moonclave.cli.check.finding[]
---@param files table<string, string>
---@param with_libraries? boolean  whether to disregard `check: ignore file`
---@return moonclave.cli.check.finding[]
function M.without_ignored(findings, files, with_libraries)
  return collections.filter(findings, function(one)
    local is_line, is_file = M.ignores(files, one.file, one.line)
    return UNIGNORABLE[one.rule] or not (is_line or is_file and not with_libraries)
  end)
end

---Returns the function with which a rule reports, and the list that gets its findings.
---@param files table<string, string>
---@param with_libraries? boolean  as for M.without_ignored
---@return check.report
---@return moonclave.cli.check.finding[]
function M.new(files, with_libraries)
  local findings, seen = {}, {}
  return function(...)
    local one = M.finding(...)
    local key = ("%s:%d: %s"):format(one.file, one.line, one.text)
    local added = not seen[key] and M.without_ignored({ one }, files, with_libraries)[1] or nil
    findings[#findings + 1], seen[key] = added, true
    return added
  end,
    findings
end

return M
