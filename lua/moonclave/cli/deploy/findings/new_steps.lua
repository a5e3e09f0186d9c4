-- Finds the steps that a new version adds to `migrate`, although no version rises to run them.
--
-- A *step* is an assignment to a field, a call, or the return of a new table. It stands in a
-- function named `migrate`, or in code that only such a function uses. Steps are compared without
-- their order, their conditions, their layout and the names of locals. So neither tidying a
-- migration nor removing its old steps adds one.
local collections = require "moonclave.base.collections"
local programs = require "moonclave.kit.source.program"
local reporter = require "moonclave.cli.check.reporter"
local tree = require "moonclave.kit.source.tree"

local M = {}

local APP = "" -- its name among the versions, as in inexact.lua
local NO_OWNERS = collections.set { "commands", "queries", "declare", "define" }
local NO_STEPS = collections.set { "assert", "error", "log", "print" }
local TEXT = "`migrate` has a new step, which would not run, because the version stays as it is: "
  .. "raise `version`, and put the step under a new `if from_version < ...`. If the data of this "
  .. "cluster does not need the step, end its line with `-- check: ignore`"

-- ---- the code of the migrations ----

-- Returns the node with which an expression such as `a.b[c](d)` begins.
local function head_of(node)
  local inner = node.base or node.target
  return inner and head_of(inner) or node
end

-- Returns the expressions that are the field `migrate` of the app or of a module.
local function migrations_in(program, only_of_app)
  local body = (program.roots["fsm.lua"] or { body = {} }).body
  local app = ((body[#body] or {}).values or {})[1]
  return collections.filter(program.fsm.named.migrate, function(value)
    local is_app = app and program:resolve(app) == program:resolve(value.owner)
    return not NO_OWNERS[tree.name_of(value.owner)] and (is_app or not only_of_app)
  end)
end

-- Returns { uses, code } for each variable and each required file. `code` has the nodes that define
-- it, such as `function steps.to_cents() ... end`, and `uses` has the other nodes that mention it.
local function definitions_in(program)
  local definitions, defined_by = {}, {}
  for _, node in ipairs(program.fsm.nodes) do
    local head = node.targets and head_of(node.targets[1])
    if head and head.variable and head.variable.scope == node.within.scope then
      defined_by[head] = node
    end

    local thing = node.variable or select(2, tree.required_by(node, program.roots))
    if thing then
      local one = definitions[thing]
        or { uses = {}, code = { thing.body and thing or thing.value } }
      table.insert(defined_by[node] and one.code or one.uses, defined_by[node] or node)
      definitions[thing] = one
    end
  end
  return definitions
end

-- Returns a set with the nodes of the migrations, and with the variables that only they use.
local function code_of(program, only_of_app)
  local code, definitions = {}, definitions_in(program)
  local function include(nodes)
    for _, root in ipairs(nodes) do
      tree.walk(root, function(node) code[node] = true end)
    end
  end
  local function is_private(definition)
    local function is_outside(use) return not code[use] end
    return definition.uses[1] and not collections.find(definition.uses, is_outside)
  end

  include(migrations_in(program, only_of_app))
  repeat
    local is_complete = true
    for thing, definition in pairs(definitions) do
      if not code[thing] and is_private(definition) then
        code[thing], is_complete = true, false
        include(definition.code)
      end
    end
  until is_complete
  return code
end

-- ---- steps ----

-- Returns a text that is the same for two spellings of an expression.
local function shape_of(node)
  if not node then return "" end
  if tree.value_of(node).base then node = tree.value_of(node) end -- A local may name a field.
  if node.variable then return "_" end
  if node.type == "number" then return tostring(tonumber(node.value)) end

  local parts = {}
  for i, part in ipairs(node.arguments or node.items or {}) do
    parts[i] = (part.field or i) .. "=" .. shape_of(part)
  end
  table.sort(parts)
  return ("%s(%s,%s,%s)"):format(
    node.key
      or node.name
      or node.value
      or node.word
      or node.operator
      or node.method
      or node.kind,
    shape_of(node.base or node.target or node.left or node.operand),
    shape_of(not node.key and node.subscript or node.right),
    table.concat(parts, ",")
  )
end

-- The steps of a helper count instead of its call, so that steps can move into a helper.
local function calls_helper(call, code)
  local head = head_of(call)
  local value = tree.value_of(head)
  local is_required = tree.required_by(value)
  return code[head.variable]
    and (is_required or value.kind == "function" or value.kind == "table")
end

-- Returns a list of { node, shape }.
local function steps_of(program, only_of_app)
  local code, steps = code_of(program, only_of_app), {}
  local function add_statement(node)
    local function add(shape) steps[#steps + 1] = { node = node, shape = shape } end
    for _, target in ipairs(node.targets or {}) do
      if target.base and target.new_value.kind ~= "function" then
        add(shape_of(target) .. "=" .. shape_of(target.new_value))
      end
    end
    if node.kind == "return" and (node.values[1] or {}).fields then
      add(shape_of(node.values[1]))
    end
    local is_step = node.kind == "call" and not NO_STEPS[node.target.name]
    if is_step and not calls_helper(node, code) then add(shape_of(node)) end
  end

  for _, node in ipairs(program.fsm.nodes) do
    for _, statement in ipairs(code[node] and node.parent and node.body or {}) do
      add_statement(statement)
    end
  end
  return steps
end

---Returns a finding for the first new step that would not run, in a list.
---@param old table<string, string>  the files of the running app
---@param new table<string, string>  those of the new one
---@param from table<string, integer>  the versions of the data, as in inexact.lua
---@param to table<string, integer>  those of the new app
---@return table[]
function M.find(old, new, from, to)
  if from[APP] ~= to[APP] then return {} end

  -- The source does not tell to which module a `migrate` belongs.
  local only_of_app = false
  for name, version in pairs(to) do
    only_of_app = only_of_app or version ~= from[name]
  end

  local known, report, findings = {}, reporter.new(new)
  for _, step in ipairs(steps_of(programs.of(old))) do
    known[step.shape] = (known[step.shape] or 0) + 1
  end
  for _, step in ipairs(steps_of(programs.of(new), only_of_app)) do
    known[step.shape] = (known[step.shape] or 0) - 1
    if known[step.shape] < 0 then report(step.node, "version", TEXT) end
  end
  return { findings[1] }
end

return M
