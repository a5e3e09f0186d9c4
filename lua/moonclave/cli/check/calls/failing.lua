-- Judges the errors of commands and queries. Made-up arguments, users and states cause many errors
-- in a correct app, so a function counts as broken only if no data could have avoided its error.
local collections = require "moonclave.base.collections"
local programs = require "moonclave.kit.source.program"
local reporter = require "moonclave.cli.check.reporter"
local tallies = require "moonclave.kit.sim.tally"
local tree = require "moonclave.kit.source.tree"

local M = {}

---Adds a finding, unless its rule has one with the same identity, or else in the same line.
---@param findings moonclave.cli.check.finding[]
---@param finding moonclave.cli.check.finding
function M.add(findings, finding)
  local function key_of(one) return one.rule .. (one.identity or one.file .. one.line) end
  local function is_alike(one) return key_of(one) == key_of(finding) end
  if not collections.find(findings, is_alike) then table.insert(findings, finding) end
end

---Adds an error of the sandbox, which no arguments excuse. Returns false for any other error.
---
---The sandbox raises these errors as Lua strings, which an app or a module may catch, store and
---raise again. No code would survive that, so they are recognized by their texts.
---@param text string
---@param findings moonclave.cli.check.finding[]
---@return boolean
function M.forbidden(text, findings)
  local is_missing = text:find " not available in a state machine"
    or text:find " was not loaded with the app"
  local rule = text:find " outside the state" and "kept outside" or is_missing and "not there"
  if rule then M.add(findings, reporter.of_error("fsm.lua", rule, text)) end
  return rule ~= nil
end

---Adds what is a mistake in any replay: a divergence, and the sandbox's errors in commands. Returns
---the names of the commands that have raised other errors.
---@param run moonclave.cli.check.replay
---@param findings moonclave.cli.check.finding[]
---@return string[]
function M.check_run(run, findings)
  local text = run.divergence
  if text then M.add(findings, reporter.finding(nil, "diverges", text, { identity = "" })) end
  return collections.filter(
    collections.keys(run.failures),
    function(name) return not M.forbidden(run.failures[name], findings) end
  )
end

-- ---- functions that never succeed ----

---Returns the finding for an element of tally.never_done.
---@param one { what: string, tried: integer, raised: boolean, text: string }
---@param advice string  is appended to the text
---@return moonclave.cli.check.finding
function M.never_done(one, advice)
  local at, text = reporter.locate("fsm.lua", one.text)
  text = tallies.describe(one, text .. advice)
  return reporter.finding(at, "never done", text, { identity = one.what })
end

local function is_within(node, root)
  while node and node ~= root do
    node = node.parent
  end
  return node ~= nil
end

-- Returns true if the app may set a field of this name anywhere but in the failing line.
local function may_set(nodes, key, definition, line)
  for _, node in ipairs(nodes) do
    if (node.fields or {})[key] then return true end
    if node.value == key and node.parent.subscript ~= node then return true end
    for _, target in ipairs(node.targets or {}) do
      local is_failing = target.line == line and is_within(node, definition)
      local is_computed = not target.key and target.base and target.base.name
      if target.key == key and not is_failing then return true end
      if is_computed == definition.scope.parameters[1].name then return true end
    end
  end
  return false
end

-- Returns true if the error is about nil, and its line reads a state field that nothing sets.
local function reads_unset_field(nodes, definition, failure)
  local state, named =
    definition.scope.parameters[1], failure.text:match "nil value %(%a+ '(.*)'%)"
  if not state or not failure.text:find "%f[%w]nil%f[%W]" then return false end
  return tree.has(definition, function(node)
    local value = tree.value_of(node)
    return (failure.line == 0 or node.line == failure.line)
      and value.key
      and value.base.variable == state
      and (not named or named == (node.key or node.name))
      and (named or not (node.parent.operator or ""):find "^%l" and node.parent.condition ~= node)
      and not may_set(nodes, value.key, definition, failure.line)
  end)
end

-- Returns true if the error names an SQL table or column that the function spells out.
local function misspells_sql(definition, text)
  local table_name, column = text:match "has no table '(.*)'", text:match "has no column '(.*)'"
  return tree.has(
    definition,
    function(node) return table_name and node.value == table_name or (node.fields or {})[column] end
  )
end

local function calls_nothing(text)
  local kind, name = text:match "^attempt to call a nil value %((%a+) '([%w_]+)'%)"
  return kind == "field" or kind == "method" and not string[name]
end

-- Returns true if a function begins by raising a text. A table may be meant as a rejection.
local function only_raises(definition)
  local first = definition.body[1] or {}
  local raised = first.target and first.target.name == "error" and first.arguments[1]
  return raised
    and (raised.type == "string" or raised.operator == ".." or raised.method == "format")
end

local function uses_only_state(definition)
  local inputs = collections.set { table.unpack(definition.scope.parameters, 2) }
  local function is_input(node) return inputs[node.variable] or node.word == "..." end
  return not tree.has(definition, is_input)
end

-- Returns true if other code assigns to a field that the function reads. Made-up arguments may
-- never have led there.
local function reads_assigned_field(nodes, definition)
  local keys = {}
  for _, node in ipairs(nodes) do
    if node.new_value and node.key and not is_within(node, definition) then
      keys[node.key] = true
    end
  end
  return tree.has(definition, function(node) return keys[node.key] end)
end

-- Returns true if an init function reads the app's config, and then whether it returns that table.
local function use_of_config(nodes)
  local reads, returns = false, false
  for _, node in ipairs(nodes) do
    local scope = node.variable and node.variable.scope
    if scope and scope.parameters[1] == node.variable and (scope.name or ""):find "init$" then
      reads, returns = true, returns or node.parent.kind ~= "index"
    end
  end
  return reads, returns
end

---Adds the findings of M.check_run, and one for each command and query that has never succeeded,
---and that other data cannot help.
---@param run moonclave.cli.check.replay
---@param app moonclave.cli.check.subject
---@param findings moonclave.cli.check.finding[]
function M.check(run, app, findings)
  M.check_run(run, findings)
  local never, program, has_config =
    tallies.never_done(run.tally), programs.of(app.files), app.config
  local nodes, definitions = program.fsm.nodes, program.handlers
  local reads_config, passes_config = use_of_config(nodes)

  -- A command that has not accepted its made-up arguments may be the one that prepares the state.
  local is_state_complete = has_config or not reads_config
  for _, one in ipairs(never) do
    local definition = definitions[one.what]
    if one.what:find "^command" and not (definition and uses_only_state(definition)) then
      is_state_complete = false
    end
  end

  local function is_certain(one)
    local failure = reporter.of_error("fsm.lua", "", one.text)
    local text, definition = failure.text, definitions[one.what]
    if text:find "^a query cannot " or text:find "a function is not plain data$" then
      return true
    end
    if calls_nothing(text) or text:find "^integer overflow" then return true end
    if not definition then return false end

    if only_raises(definition) or misspells_sql(definition, text) then return true end

    -- Any other error that the app raises itself may be its way to reject a call.
    if not (text:find "^attempt to " or text:find "^bad argument ") then return false end
    if is_state_complete and uses_only_state(definition) then
      if not reads_assigned_field(nodes, definition) then return true end
    end
    return (has_config or not passes_config) and reads_unset_field(nodes, definition, failure)
  end

  for _, one in ipairs(never) do
    if not M.forbidden(one.text, findings) and one.raised and is_certain(one) then
      findings[#findings + 1] = M.never_done(one, "")
    end
  end
end

return M
