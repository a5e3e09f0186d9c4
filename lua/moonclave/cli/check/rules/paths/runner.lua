-- Runs an app's source on formulas instead of data (values.lua), and tells the rules of its calls
-- and assignments. It takes both sides of each branch, runs the body of a loop once, and follows
-- calls into the app's own functions. So it reaches code that no made-up argument would reach.
--
-- None of the app's code is executed. The runner does not follow metatables, recursion or the code
-- of rocks, and a value that it cannot follow causes no finding.
local PROTECTORS = require "moonclave.kit.source.program".PROTECTORS
local collections = require "moonclave.base.collections"
local maps = require "moonclave.cli.check.rules.paths.maps"
local paths = require "moonclave.cli.check.rules.paths.path"
local values = require "moonclave.cli.check.rules.paths.values"

local M = {}

local NIL, constant, formula, nth = values.NIL, values.constant, values.formula, values.nth
local STEPS_MAX = 20000 -- After so many expressions, a command's further calls are not followed.
-- With a longer table, or after more steps, one round of a loop stands for all.
local ITEMS_MAX, ROUNDS_STEPS_MAX = 16, 2000
-- A variable with a deeper formula counts as unknown, because the rules walk a formula at each use.
local DEPTH_MAX = 64
local WORDS = { ["nil"] = NIL, ["true"] = constant(true), ["false"] = constant(false) }
local ACCEPT_NIL = { ["not"] = true, ["=="] = true, ["~="] = true }
local ITERATORS = { ipairs = true, pairs = true, range = true }

---@class moonclave.cli.check.run
---@field path moonclave.cli.check.path?  nil after an error, a `return` or a `break`
---@field frame table  the running function: its locals, and the paths that have left it
---@field steps integer
---@field is_running table<table, boolean>  by the node of a function; nil if it has never run
---@field functions moonclave.cli.check.value[]  all that the code has created
---@field library fun(callee: table, arguments: table[]): table?  the result, if it is known
---@field tell fun(event: string, node: table, ...)

local evaluate, run_body

-- ---- calls ----

local function declare(run, variable, value)
  local cell = { value = value or NIL }
  run.frame.locals[variable] = cell
  if variable.assigned[1] and run.path then
    paths.set(run.path, "variables", cell, cell.value)
  end
end

---Runs a function of the app, and returns its results.
---@param run moonclave.cli.check.run
---@param callee moonclave.cli.check.value
---@param arguments table  a list of values, as evaluate_all returns it
---@return moonclave.cli.check.value[]
function M.invoke(run, callee, arguments)
  local node, outer = callee.node, run.frame
  if run.is_running[node] or run.steps > STEPS_MAX then
    run.path.marks = {} -- The function may do whatever a rule waits for.
    return { is_open = true }
  end

  local locals = setmetatable({}, { __index = callee.locals })
  local frame = { locals = locals, returns = {} }
  frame.rest = { table.unpack(arguments, #node.scope.parameters + 1) }
  run.frame, run.is_running[node] = frame, true
  for i, parameter in ipairs(node.scope.parameters) do
    declare(run, parameter, arguments[i] or arguments.is_open and values.unknown())
  end

  run_body(run, node.body)
  run_body(run, { { kind = "return", values = {} } })
  run.frame, run.is_running[node] = outer, false
  run.path = paths.join_all(collections.pluck(frame.returns, "path"))
  run.path = run.path and paths.copy(run.path) -- The results keep the paths of their `return`s.
  return paths.results_of(frame.returns)
end

-- Returns the values of a list of expressions. With `is_open`, further values may follow.
local function evaluate_all(run, nodes)
  local list = {}
  for i, node in ipairs(nodes) do
    local first, all = evaluate(run, node)
    list[i] = first
    if all and i == #nodes then
      list[i], list.is_open = nil, all.is_open
      table.move(all, 1, #all, i, list)
    end
  end
  return list
end

-- Returns true for one of the app's functions that is chosen at run time, as in `RULES[kind]`.
local function is_chosen_function(callee)
  for _, one in ipairs(values.alternatives(callee)) do
    if one.kind == "function" or one.kind == "index" and one[1].fields then return true end
  end
  return false
end

local function call(run, node, callee, arguments)
  local name = values.name_of(callee)
  if not run.path or name == "error" then
    run.path = nil
    return {}
  elseif callee.kind == "function" then
    return M.invoke(run, callee, arguments)
  elseif PROTECTORS[name] and arguments[1] then
    local before = paths.copy(run.path)
    local rest = { is_open = arguments.is_open, table.unpack(arguments, PROTECTORS[name]) }
    call(run, node, arguments[1], rest)
    run.path = paths.join(before, run.path)
    return { is_open = true }
  elseif name == "assert" and arguments[1] then
    paths.assume(run.path, arguments[1], true)
    return arguments
  end

  if is_chosen_function(callee) then run.path.marks = {} end -- It may do what a rule waits for.
  run.tell("call", node, name, arguments, callee)
  if name and name:find "^string%." and arguments[1] then
    paths.assume(run.path, arguments[1], true)
  end
  local result = run.library(callee, arguments)
  return { result or formula("call", callee, table.unpack(arguments)), is_open = true }
end

-- ---- expressions ----

-- `node` is the value's expression. One that ends with `or nil` leaves the field out on purpose.
local function store(run, base, key, value, node)
  if not base.fields[key] then table.insert(base.keys, key) end
  base.fields[key] = value
  while node and node.operand and not node.operator do
    node = node.operand
  end
  local is_stated = node and node.operator == "or" and node.right.word == "nil"
  base.may_lack[key] = not is_stated and run.path and paths.may_be_nil(run.path, value)
end

local function note_home(target, value)
  for _, one in ipairs(values.alternatives(value)) do
    if one.fields and not (one.home and values.place_of(one)) then one.home = target end
  end
end

-- Notes that an operation would have raised an error for nil.
local function used(run, value)
  if run.path and value.kind ~= "constant" then paths.assume(run.path, value, true) end
  return value
end

local function evaluate_logic(run, node)
  local left, goes_on = evaluate(run, node.left), node.operator == "and"
  local before = run.path
  if not before then return left end
  local truth = paths.truth(before, left)
  if truth == goes_on then return (evaluate(run, node.right)) end
  if truth ~= nil then return left end

  run.path = paths.copy(before)
  paths.assume(run.path, left, goes_on)
  paths.assume(before, left, not goes_on)
  local right = evaluate(run, node.right)
  local value = run.path and formula(node.operator, left, right) or left
  run.path = paths.join(before, run.path)
  return value
end

local expression = {}

function expression.value(_, node)
  local number = node.type == "number" and tonumber(node.value)
  return constant(number and (math.tointeger(number) or number) or node.value)
end

function expression.name(run, node)
  if not node.variable then return formula("global", constant(node.name)) end
  local cell = run.frame.locals[node.variable]
  local value = cell and (run.path and maps.get(run.path.variables, cell) or cell.value)
  return value and (value.depth or 0) <= DEPTH_MAX and value or values.unknown()
end

local function base_and_key(run, node)
  local base = used(run, (evaluate(run, node.base)))
  return base, node.subscript and evaluate(run, node.subscript) or constant(node.key)
end

function expression.index(run, node)
  local base, key = base_and_key(run, node)
  -- Code that reads arguments by computed names is a validator, which stands for a declaration.
  if base == values.ARGUMENTS and not node.key and run.path then
    run.path.declared = run.path.declared or {}
  end
  return values.index(base, key)
end

function expression.call(run, node)
  local callee = evaluate(run, node.target)
  local arguments = evaluate_all(run, node.arguments)
  if node.method then
    table.insert(arguments, 1, used(run, callee))
    callee = values.index(callee, node.method)
  end
  local results = call(run, node, callee, arguments)
  return nth(results, 1), results
end

function expression.table(run, node)
  local built, count = values.table(), 0
  for _, item in ipairs(node.items) do
    count = count + (item.field and 0 or 1)
    local key, value = constant(item.field or count), evaluate(run, item)
    store(run, built, key, value, item)
    note_home(formula("index", built, key), value)
  end
  return built
end

expression["function"] = function(run, node)
  local closure = { kind = "function", node = node, locals = run.frame.locals }
  table.insert(run.functions, closure)
  return closure
end

function expression.other(run, node)
  local operator, rest = node.operator, run.frame.rest
  if node.word == "..." then return rest[1] or values.unknown(), rest end
  if not operator then return WORDS[node.word] or (evaluate(run, node.operand)) end
  if operator == "and" or operator == "or" then return evaluate_logic(run, node) end

  local a = evaluate(run, node.left or node.operand)
  local b = node.right and evaluate(run, node.right)
  if not ACCEPT_NIL[operator] then used(run, a) end
  if not b then return formula(operator, a) end
  if not ACCEPT_NIL[operator] then used(run, b) end
  if operator == "*" and math.type(a.constant) and math.type(b.constant) then
    return constant(a.constant * b.constant) -- 60 * 1000 is the same duration as 60000.
  end
  return formula(operator, a, b)
end

-- Returns an expression's value. For a call or `...`, it also returns the list of all values.
function evaluate(run, node)
  run.steps = run.steps + 1
  return expression[node.kind](run, node)
end

-- ---- statements ----

local statement = { call = evaluate }

statement["local"] = function(run, node)
  local list = evaluate_all(run, node.values)
  for i, variable in ipairs(node.variables) do
    declare(run, variable, nth(list, i))
  end
end

local function assign_field(run, node, value, source)
  local base, key = base_and_key(run, node)
  if not run.path then return end
  local target = formula("index", base, key)
  run.tell("assign", node, target, value)
  if base.fields then store(run, base, key, value, source) end
  note_home(target, value)
  paths.set(run.path, "facts", target, value ~= NIL)
  if value ~= NIL and paths.may_be_nil(run.path, value) then
    paths.set(run.path, "facts", target, nil)
  end
end

function statement.assign(run, node)
  local list = evaluate_all(run, node.values)
  for i, target in ipairs(node.targets) do
    local cell = target.variable and run.frame.locals[target.variable]
    if target.kind == "index" then
      assign_field(run, target, nth(list, i), node.values[i])
    elseif cell and run.path then
      cell.value = nth(list, i)
      paths.set(run.path, "variables", cell, cell.value)
    end
  end
end

statement["return"] = function(run, node)
  local list = evaluate_all(run, node.values)
  if run.path then table.insert(run.frame.returns, { values = list, path = run.path }) end
  run.path = nil
end

-- The state and the rows may have changed since an earlier test, but the request has not.
local function may_change(part)
  return part.kind == "call"
    or part.kind == "unknown" and part ~= values.CONTEXT and part ~= values.ARGUMENTS
end

-- Returns a copy of the path on which the condition has this outcome, or nil if it cannot have it.
-- A constant decides nothing, so that a helper's `if ttl` counts as a choice for all its callers.
local function where(path, condition, outcome)
  if condition.kind == "not" then return where(path, condition[1], not outcome) end
  if maps.get(path.facts, condition) == not outcome and condition.kind ~= "constant" then
    if not values.has(condition, may_change) then return nil end
  end
  path = paths.copy(path)
  paths.assume(path, condition, outcome)
  local depth = path.tested and path.tested.depth + 1 or 1
  path.tested = { condition = condition, earlier = path.tested, depth = depth }
  return path
end

statement["if"] = function(run, node)
  local ends = {}
  for _, branch in ipairs(node.branches) do
    local condition = branch.condition and evaluate(run, branch.condition)
    local otherwise = run.path and condition and where(run.path, condition, false)
    if run.path and condition then run.path = where(run.path, condition, true) end
    run_body(run, branch.body)
    ends[#ends + 1], run.path = run.path, otherwise
  end
  run.path = paths.join_all(ends, run.path)
end

-- Runs the body of a loop once. The marks are those after the body, because a second loop often
-- finishes what a first one has begun, and then both run or neither does.
local function iterate(run, node, condition)
  local frame, before = run.frame, run.path
  if not before then return end
  local outer = frame.loop
  frame.loop, run.path = {}, paths.copy(before)
  if condition then paths.assume(run.path, condition, true) end
  run_body(run, node.body)
  if node.kind == "repeat" then evaluate(run, node.condition) end

  local after = paths.join(run.path, paths.join_all(frame.loop))
  if after then before.marks = {} end
  frame.loop, run.path = outer, paths.join(before, after)
end

statement["for"] = function(run, node)
  local walk, locals = evaluate_all(run, node.values)[1] or NIL, run.frame.locals
  local walked = not node.values[2]
    and walk.kind == "call"
    and ITERATORS[values.name_of(walk[1])]
    and walk[2]
  -- A table that the code has written out, such as a list of rules, is walked item by item.
  local keys = walked and run.steps < ROUNDS_STEPS_MAX and walked.keys or {}
  local is_unrolled = keys[1] and #keys <= ITEMS_MAX
  for _, key in ipairs(is_unrolled and { table.unpack(keys) } or { values.unknown() }) do
    if node.values[2] then key.is_position = true end -- of a numeric loop
    local item = walked and values.index(walked, key) or nil
    run.frame.locals = setmetatable({}, { __index = locals })
    for i, variable in ipairs(node.variables) do
      declare(run, variable, i == 1 and key or i == 2 and item or values.unknown())
    end
    iterate(run, node, item)
  end
  run.frame.locals = locals
end

statement["while"] = function(run, node) iterate(run, node, (evaluate(run, node.condition))) end
statement["repeat"] = iterate
statement["do"] = function(run, node) run_body(run, node.body) end

-- A `goto` nearly always goes to the end of a loop's body.
statement["goto"] = function(run)
  local loop = run.frame.loop or {}
  loop[#loop + 1], run.path = run.path, nil
end
statement["break"] = statement["goto"]

function run_body(run, body)
  for _, node in ipairs(body) do
    if not run.path then return end
    statement[node.kind](run, node)
  end
end

return M
