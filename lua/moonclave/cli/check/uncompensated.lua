-- Finds the calls of workflows that do not say what becomes of their effect. Such a call keeps each
-- failed workflow in `moonclave failures` for ever, even if it has only sent a mail.
local collections = require "moonclave.base.collections"
local source = require "moonclave.cli.check.source"
local tree = require "moonclave.cli.check.tree"

local M = {}

M.RULE = "compensation"

local MODULE_VERSION = 6 -- An app may pin an older module, which lacks `irreversible`.
local OPTIONS = { "compensation", "irreversible" }
local TEXT = "%s does not say what becomes of its effect if the workflow fails: give it the option "
  .. '{ compensation = "NAME" }, or { compensation = false } if the effect may stay, or '
  .. "{ irreversible = true } to have `moonclave failures` list it for a person"

---Returns the arguments after `flow` if a node is `flow:METHOD(...)`, or passes `flow.METHOD` and
---`flow` to a function such as moonclave.try. Also returns the expression for `flow`.
---@param node table
---@param method string
---@return table[]?, table?
local function arguments_of(node, method)
  if node.kind ~= "call" then return nil end
  if node.method == method then return node.arguments, node.target end
  local list = { node.target, table.unpack(node.arguments) }
  for i, item in ipairs(list) do
    if item.key == method and item.base.name then
      for at = i + 1, math.min(i + 2, #list) do -- xpcall has its handler in between.
        if list[at].name == item.base.name then
          return { table.unpack(list, at + 1) }, item.base
        end
      end
    end
  end
  return nil
end

---Returns false only if the source shows that the options have none of OPTIONS.
---@param arguments table[]
---@param is_set table<table, true> The variables that get such a field in an assignment.
---@return boolean
local function may_declare(arguments, is_set)
  local last = arguments[#arguments]
  if not arguments[3] then -- The last argument may stand for several.
    local is_call = last and last.kind == "call"
    return last ~= nil
      and (last.word == "..." or is_call and (#arguments == 1 or last.target.key == "unpack"))
  end
  local options = tree.value_of(arguments[3])
  if options.kind ~= "table" then return options.word ~= "nil" end
  for _, name in ipairs(OPTIONS) do
    if options.fields[name] and options.fields[name].word ~= "nil" then return true end
  end
  return options.subscripts[1] ~= nil or is_set[options] ~= nil
end

---Returns true if the statement after the one with this call is a flow:add_compensation.
---@param node table
---@return boolean
local function is_compensated_next(node)
  repeat
    for i, statement in ipairs(node.parent.body or {}) do
      local following = statement == node and (node.parent.body[i + 1] or {})
      if following then return arguments_of(following, "add_compensation") ~= nil end
    end
    node = node.parent
  until not node.parent
  return false
end

---@param node table?
---@return boolean
local function is_function(node) return node ~= nil and tree.value_of(node).kind == "function" end

---@param served table machine:names()
---@return boolean
local function has_workflows(served)
  for _, module in ipairs(served.modules and served.modules.list or {}) do
    if module.kind == "workflows" and module.version >= MODULE_VERSION then return true end
  end
  return false
end

---@param files table<string, string>
---@param served table machine:names()
---@return moonclave.cli.check.finding[]
function M.find(files, served)
  local trees = has_workflows(served) and source.trees(files, "fsm.lua") or {}
  local findings, is_set, has_own_call = {}, {}, false
  for _, file in ipairs(trees) do
    for _, node in ipairs(file.nodes) do
      has_own_call = has_own_call or is_function((node.fields or {}).call)
      for i, target in ipairs(node.targets or {}) do
        has_own_call = has_own_call or target.key == "call" and is_function(node.values[i])
        if collections.contains(OPTIONS, target.key or "") then
          is_set[tree.value_of(target.base)] = true
        end
      end
    end
  end

  for _, file in ipairs(trees) do
    for _, node in ipairs(file.nodes) do
      local arguments, flow = arguments_of(node, "call")
      local is_step = flow and (flow.name == "flow" or not has_own_call)
      if
        arguments
        and is_step
        and not (may_declare(arguments, is_set) or is_compensated_next(node))
      then
        local action = arguments[1] and tree.value_of(arguments[1]).value
        local subject = action and ("the call of `%s`"):format(action) or "this call"
        tree.report(findings, file, node.line, M.RULE, TEXT:format(subject))
      end
    end
  end
  return findings
end

return M
