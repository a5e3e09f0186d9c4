-- Generates arguments for an app without a sim.lua. The fields that a command or query reads are
-- found in its source. Wrong guesses are harmless, because the app rejects them.
local names = require "moonclave.base.names"
local programs = require "moonclave.kit.source.program"
local tree = require "moonclave.kit.source.tree"
local types = require "moonclave.sandbox.types"

local M = {}

local TIME_MS, YEAR_MS = 1700000000000, 365 * 86400000 -- `check` starts its clock at TIME_MS
local DRAWS_MAX = 50 -- A declaration may allow nothing but times.

-- Adds the fields that are read from a variable to a list, also in the locals and the app's
-- functions that get its value. `seen` is a set of those fields and variables.
local function add_fields(program, variable, list, seen)
  for _, use in ipairs(not seen[variable] and program.uses[variable] or {}) do
    seen[variable] = true
    local key, call = use.parent.base == use and use.parent.key, program.calls[use.parent]
    if key and not seen[key] then
      list[#list + 1], seen[key] = key, true
    end
    local scope = call and call.callee.scope
    local other = scope and scope.parameters[tree.position_in(call.arguments, use)]
    add_fields(program, other or tree.holder_of(use), list, seen)
  end
  return list
end

---@param files table<string, string>  the app's files
---@return { commands: table<string, string[]>, queries: table<string, string[]> } fields
---  the fields that each command and query reads; a name that is absent takes no arguments
function M.of(files)
  local program, found = programs.of(files), { commands = {}, queries = {} }
  local every, seen = {}, {}
  for _, what in ipairs(names.of(program.handlers)) do
    local kind, name = what:match "^(%a+) (.*)$"
    local parameter = program.handlers[what].scope.parameters[2]
    local fields = add_fields(program, parameter, {}, {})
    add_fields(program, parameter, every, seen)
    -- If the function only uses its arguments as a whole, any field that others read may be used.
    local is_unknown = not fields[1] and program.uses[parameter]
    found[kind == "query" and "queries" or "commands"][name] = is_unknown and every or fields
  end
  return found
end

---Returns the set of the functions whose source has no parameter for arguments, or names it `_`.
---Its keys are like "query overdue".
---@param files table<string, string>  the app's files
function M.without_arguments(files)
  local set = {}
  for what, handler in pairs(programs.of(files).handlers) do
    local parameter = handler.scope.parameters[2]
    set[what] = (not parameter or parameter.name == "_") and not handler.scope.is_vararg
  end
  return set
end

-- These kinds of modules give each user a different result.
local OWNED_BY_USERS = { leases = true, locks = true }

local function depends_on_user(files, served)
  for _, module in ipairs(served.modules and served.modules.list or {}) do
    if OWNED_BY_USERS[module.kind] then return true end
  end
  -- Linking takes time, and most files cannot read ctx.user. The shipped modules do so in any app.
  local readers = {}
  for path, text in pairs(tree.with_rocks(files)) do
    readers[path] = not path:find "^moonclave/" and text:find("user", 1, true) and text or nil
  end
  -- Without fsm.lua, the files that it shares with these scripts would count as theirs alone.
  readers["api.lua"], readers["policy.lua"] = nil, nil
  local program = programs.of(readers)
  for _, node in ipairs(program.loadable.nodes) do
    if node.key == "user" and program:name_of(node) == "ctx.user" then return true end
  end
  return false
end

---Returns a function that generates users if the app's source reads `ctx.user`, or if the app has
---locks or leases. Otherwise returns nil. The users' ids also occur in generated arguments.
---@param files table<string, string>  the app's files
---@param served table  the result of machine:names
---@return (fun(random: moonclave.sim.random): table)?
function M.users(files, served)
  if not depends_on_user(files, served) then return nil end
  return function(random) return { id = random:key() } end
end

-- Returns a plausible random value, which is sometimes nil.
local function value(random)
  local kind = random(20)
  if kind <= 9 then return random:key() end
  if kind <= 12 then return random:unique() end
  if kind <= 16 then return random(0, 10) end
  if kind == 17 then return random:boolean() end
  if kind == 18 then return random:string() end
  return nil
end

local function between(random, declared, min, span)
  min = declared.min or math.min(min, declared.max or min)
  local near = min <= math.maxinteger - span and min + span or math.maxinteger
  return random(min, math.min(declared.max or near, near))
end

local OF_TYPE = { any = value, boolean = function(random) return random:boolean() end }

-- Generates a value that satisfies a declaration in its normal form (sandbox/types.lua).
local function of_declared(random, declared)
  if declared.one_of then return declared.one_of[random(#declared.one_of)] end
  return OF_TYPE[declared.type](random, declared)
end

-- An integer may be a time, and ctx.at and expire reject small ones.
local function maybe_time(random, declared)
  if declared.max or random(8) > 1 then return nil end
  return math.max(TIME_MS + random(0, YEAR_MS), declared.min or 0)
end

function OF_TYPE.integer(random, declared)
  return maybe_time(random, declared) or between(random, declared, 0, 10)
end

function OF_TYPE.number(random, declared)
  local min = declared.min or math.min(0, declared.max or 0)
  return maybe_time(random, declared)
    or math.min(min + random(0, 100) / 4, declared.max or math.huge)
end

function OF_TYPE.string(random, declared)
  local text = random(3) == 1 and random:string() or random:key()
  local length, min = utf8.len(text) or #text, declared.min or 0
  local is_text = utf8.len(text) and not text:find "\0"
  if is_text and length >= min and length <= (declared.max or length) then return text end
  return random:key():sub(-1):rep(math.max(min, math.min(length, declared.max or length)))
end

function OF_TYPE.bytes(random, declared)
  local text, min = random(3) == 1 and random:string() or random:key(), declared.min or 0
  return (text .. ("x"):rep(min - #text)):sub(1, declared.max)
end

function OF_TYPE.list(random, declared)
  local items = {}
  for i = 1, between(random, declared, 0, 3) do
    repeat
      items[i] = of_declared(random, declared.items)
    until items[i] ~= nil
  end
  return items
end

function OF_TYPE.map(random, declared)
  local entries = {}
  for i, item in ipairs(OF_TYPE.list(random, declared)) do
    entries["key" .. i] = item
  end
  return entries
end

function OF_TYPE.record(random, declared)
  local fields = {}
  for _, name in ipairs(names.of(declared.fields)) do
    local field = declared.fields[name]
    local is_required = types.is_required(declared, field)
    if is_required or field.type == "any" or random(declared.patch and 2 or 20) > 1 then
      repeat
        fields[name] = of_declared(random, field)
      until fields[name] ~= nil or not is_required
    end
  end
  return fields
end

---Returns a function that generates arguments: those of an `entry` of the app's `declare`, or else
---the given `fields`.
---@param fields? string[]
---@param entry? table
---@return fun(random: moonclave.sim.random): table
function M.generator(fields, entry)
  local record = types.arguments_of(entry)
  return function(random)
    if record then return OF_TYPE.record(random, record) end
    local arguments = {}
    for _, name in ipairs(fields or {}) do
      arguments[name] = value(random)
    end
    return arguments
  end
end

local function has_time(arguments)
  if type(arguments) == "number" then return arguments >= TIME_MS end
  for _, item in pairs(type(arguments) == "table" and arguments or {}) do
    if has_time(item) then return true end
  end
  return false
end

---Returns the names of the generated arguments that are or contain a time, as one text.
---@param arguments table
---@return string
function M.times_in(arguments)
  local list = {}
  for _, name in ipairs(names.of(arguments)) do
    list[#list + 1] = has_time(arguments[name]) and name or nil
  end
  return table.concat(list, " ")
end

---Like M.generator, but avoids the arguments that make correct code look wrong: an undeclared field
---that is missing, and a time where the app may expect a duration or a count.
---@param fields? string[]
---@param entry? table
---@return fun(random: moonclave.sim.random): table
function M.plain_generator(fields, entry)
  local draw, undeclared = M.generator(fields, entry), not types.arguments_of(entry) and fields
  return function(random)
    local arguments, draws = draw(random), 1
    while has_time(arguments) and draws < DRAWS_MAX do
      arguments, draws = draw(random), draws + 1
    end
    for _, name in ipairs(undeclared or {}) do
      if arguments[name] == nil then arguments[name] = random:key() end
    end
    return arguments
  end
end

return M
