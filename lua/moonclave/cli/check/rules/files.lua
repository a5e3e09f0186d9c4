-- Finds the mistakes that concern a file as a whole.
local names = require "moonclave.base.names"
local parser = require "moonclave.kit.source.parser"
local policy = require "moonclave.cli.check.bundle.policy"
local reporter = require "moonclave.cli.check.reporter"
local tree = require "moonclave.kit.source.tree"

local M = {}

local function loaded_files(app)
  return (tree.reached(tree.own_files(app.files), "fsm.lua", "api.lua", "policy.lua"))
end

---@param app check.app
---@param report check.report
function M.check_syntax(app, report)
  for _, path in ipairs(names.of(tree.own_files(app.files))) do
    local _, problem = load(path:find "%.lua$" and app.files[path] or "", "@" .. path, "t")
    if problem then
      local at, text = reporter.locate(path, problem)
      if text:find "near '<\\25[45]>'$" then text = text .. ": save the file as UTF-8" end
      report(at, "syntax", text, { is_unused = not loaded_files(app)[path] })
    end
  end
end

---@param app check.app
---@param report check.report
function M.check_encoding(app, report)
  for path, text in pairs(loaded_files(app)) do
    local line, problem = parser.find_other_encoding(tree.parse(path, text) and text or "")
    if problem then report({ path = path, line = line }, "encoding", problem) end
  end
end

---@param app check.app
---@param report check.report
function M.check_policy(app, report)
  local mistake = app.files["policy.lua"] and policy.find_mistake(app.bundle)
  if not mistake then return end
  local at, text = reporter.locate("policy.lua", mistake)
  report(at, "raises", text)
end

return M
