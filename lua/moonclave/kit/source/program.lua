-- Links the trees of an app's own files, so that a name can be followed through locals, tables and
-- `require`, and so that a call looks the same however it is written. Nothing is run, so a name
-- that is computed or assigned twice leads nowhere.
local collections = require "moonclave.base.collections"
local remembered = require "moonclave.kit.source.remembered"
local tree = require "moonclave.kit.source.tree"

local add_to = collections.add_to

local M = {}

local GLOBAL_LIBRARIES = collections.set { "math", "moonclave", "os", "string", "table" }
---The functions that call their first argument, with the position of that call's first argument.
M.PROTECTORS = { pcall = 2, xpcall = 3, ["moonclave.try"] = 2 }
-- The position of ctx among the parameters of the app's own hooks.
local CTX_POSITIONS = { init = 2, migrate = 3, on_deploy = 2 }
local KINDS = { commands = "command ", queries = "query " }
local NO_LIST = {
  __index = function() return {} end,
}

---@class source.call
---@field node table
---@field callee table  the expression that is called, after `resolve`; empty if it is not known
---@field name? string  that of the callee, as Program:name_of gives it
---@field arguments table[]  including the object of a method
---@field protector? string  the name of the function, such as `pcall`, through which it is called
---@field method? string  for `a:b(...)`, and for a call that passes `a` after `a.b`
---@field object? table  the `a` of a method
---@field given? table[]  the arguments of a method after its object

---Some files, such as fsm.lua and those that it requires. The lists are in the order of the source.
---@class source.script
---@field files source.tree[]
---@field has table<string, true>  their paths
---@field nodes table[]
---@field calls source.call[]
---@field stored table[]  the values that are put into tables
---@field named table<string, table[]>  those values by their `field`; any other list is empty

---@class source.program
---@field fsm source.script
---@field api source.script
---@field all source.script  both of them
---@field loadable source.script  `fsm`, and the files that only a computed `require` can load
---@field handlers table<string, table>  the functions, by "command NAME" or "query NAME"
---@field roles table<table, string>  "state", "ctx" or "flow" for the parameters that are one
---@field roots table<string, table>  the files, by path
---@field uses table<table, table[]>  the names that read each variable
---@field mentions table<table, integer>  how many names and fields stand for each value
---@field calls table<table, source.call>  by node
---@field callers table<table, source.call[]>  by callee
---@field members table<table, table>  lists of the values that are assigned into each table, by
---  key; those with computed keys are under `true`
---@field globals table<string, table>  the values that are assigned to globals
---@field resolved table<table, table>  the results of resolve
---@field names table<table, string|false>  the results of name_of
local Program = {}
Program.__index = Program

-- ---- names ----

-- An assignment such as `n = n + 1` or `status = 503` defines nothing that a rule could follow.
local function definition(value)
  return value and value.kind ~= "other" and value.kind ~= "value" and value or nil
end

local function member_of(self, owner, key)
  local assigned = (self.members[owner] or {})[key]
  if not assigned then return (owner.fields or {})[key] end
  local last = assigned[#assigned]
  local is_constant = last == assigned[1] and not last.within.parent
  return is_constant and last or definition(last)
end

-- Returns the value of a variable that is declared first, and assigned once later.
local function only_assignment(variable)
  local statement = not variable.value and not variable.assigned[2] and variable.assigned[1]
  local is_parameter = tree.position_in(variable.scope.parameters, variable)
  return statement
    and not is_parameter
    and not statement.targets[2]
    and definition(statement.values[1])
end

local function export_of(root)
  local last = root and root.body[#root.body]
  return last and last.kind == "return" and last.values[1]
end

---Returns the expression that a name, a field or a `require` stands for, as far as that is known.
---A shipped module is not entered, even if the app has pinned a copy of it.
---@param node table
---@return table
function Program:resolve(node)
  node = tree.value_of(node)
  if self.resolved[node] then return self.resolved[node] end
  self.resolved[node] = node -- The names may form a circle.
  local module, root = tree.required_by(node, self.roots)
  local value
  if module then
    value = not module:find "^moonclave%." and export_of(root)
  elseif node.kind == "name" then
    value = node.variable and only_assignment(node.variable)
      or not node.variable and self.globals[node.name]
  elseif node.kind == "index" then
    value = member_of(self, self:resolve(node.base), node.key)
  elseif not node.operator then
    value = node.operand
  end
  self.resolved[node] = value and self:resolve(value) or node
  return self.resolved[node]
end

---Returns the text of the constant that an expression stands for.
---@param node? table
---@return string?
function Program:constant(node) return node and self:resolve(node).value end

local function find_name(self, node)
  local module = tree.required_by(node)
  if module then return module:match "^moonclave%.(.*)" end
  if node.kind == "call" then
    local callee = not node.method and self:name_of(node.target)
    return callee == "fsm" and "fsm" or callee == "fsm.use" and "module"
  end
  if node.variable then return self.roles[node.variable] end
  if not node.key or node.key == "ctx" then return node.key or node.name end

  local global = tree.global_of(self:resolve(node.base))
  local base = (not global or GLOBAL_LIBRARIES[global]) and self:name_of(node.base)
  return base and base .. "." .. node.key
end

---Returns the name under which the guide knows a value, whatever the app calls it: for example
---"assert", "os.time", "cluster.command", "ctx.sql.get" or "fsm.commands". A result of fsm.use is
---named "module". Returns nil for the app's own values.
---@param node table
---@return string?
function Program:name_of(node)
  if node.name == "fsm" then return "fsm" end
  node = self:resolve(node)
  if self.names[node] == nil then
    self.names[node] = false -- A name may be defined by itself.
    self.names[node] = find_name(self, node) or false
  end
  return self.names[node] or nil
end

-- ---- tables ----

---Returns the expressions that a table gets for a key, in its constructor and by assignments.
---@param node table
---@param key string|true  true stands for the computed keys of assignments
---@return table[]
function Program:values_at(node, key)
  local owner = self:resolve(node)
  return collections.append({ (owner.fields or {})[key] }, (self.members[owner] or {})[key])
end

---Returns true if an expression is an argument of a local function, which may change it.
---@param node table
---@return boolean
function Program:is_handed_over(node)
  local call = self.calls[node.parent]
  return call ~= nil
    and not call.name
    and call.node.target ~= node
    and call.node.target.variable
end

---Returns the items of a table constructor by key, or nil if the table may have others.
---@param node? table
---@return table<string, table>?
function Program:fields_of(node)
  if not node then return nil end
  local value = self:resolve(node)
  if not value.fields or self.members[value] then return nil end
  for _, item in ipairs(value.items) do
    if not item.field then return nil end
  end
  for _, use in ipairs(self.uses[node.variable] or {}) do
    if self:is_handed_over(use) then return nil end
  end
  return value.fields
end

---Returns the values in the tables that a script stores under a name, such as in api.actions.
---@param script source.script
---@param name string
---@param with_locals? boolean  whether the table of any local with that name counts too
---@return table[]
function Program:values_under(script, name, with_locals)
  local owners = {}
  for _, value in ipairs(script.named[name]) do
    owners[self:resolve(value)] = true
  end
  return collections.filter(script.stored, function(value)
    local owner = tree.value_of(value.owner)
    return owners[self:resolve(owner)]
      or (owner.key or owner.name) == name
      or with_locals and tree.is_named(value.owner, name)
  end)
end

-- ---- functions ----

---Returns the set of the nodes in some expressions or statements, and in the functions and tables
---that they name, directly or not.
---@param starts table[]
---@return table<table, true>
function Program:reach(starts)
  local set, rest = {}, collections.append({}, starts)
  local function visit(node)
    if set[node] then return false end
    set[node] = true
    for _, assigned in pairs(node.fields and self.members[node] or {}) do
      collections.append(rest, assigned)
    end
    if node.method then table.insert(rest, self.calls[node].callee) end

    local value = self:resolve(node)
    if value == node or value.kind ~= "function" and value.kind ~= "table" then return true end
    rest[#rest + 1] = value
    return false -- `a.b` does not name the other members of `a`.
  end
  while rest[1] do
    tree.walk(table.remove(rest), visit)
  end
  return set
end

---Returns true if a function runs only while its file loads. That is the case if it is used only in
---calls, and only from other such functions.
---@param node table
---@param loading table<table, true>  functions that are known to do so; it gets more elements
---@return boolean
function Program:only_loads(node, loading)
  if not node.parent or loading[node] then return true end
  loading[node] = true
  local holder, uses = tree.holder_of(node), { node }
  if holder then uses = self.uses[holder.variable or holder] end
  for _, use in ipairs(uses or {}) do
    local call = self.calls[use.parent] or {}
    local called = call.protector and use.parent.arguments[1] or use.parent.target
    if called ~= use or not self:only_loads(use.within, loading) then return false end
  end
  return uses ~= nil
end

---Returns the functions that a route or a piece of middleware consists of: itself, its `handler`,
---or those that it passes to a wrapper, as in `signed_in(function(request) ... end)`.
---@param node table
---@param depth? integer
---@return table[]
function Program:functions_of(node, depth)
  local value, list = self:resolve(node), {}
  if value.kind == "function" then return { value } end
  local handler = member_of(self, value, "handler")
  for _, part in ipairs((depth or 0) < 3 and (value.arguments or { handler }) or {}) do
    collections.append(list, self:functions_of(part, (depth or 0) + 1))
  end
  return list
end

---Returns the fields with this name that the state machine sets to a function.
---@param name string
---@return table[]
function Program:functions_named(name)
  return collections.filter(
    self.fsm.named[name],
    function(one) return self:resolve(one).scope end
  )
end

---Returns true if a call of `ctx.NAME` may be that of a table which the app itself calls `ctx`.
---@param call source.call
---@return boolean
function Program:may_be_own(call)
  local function is_own(value) return not value.place or value.owner.name == "ctx" end
  return collections.find(self:functions_named(call.name:sub(#"ctx." + 1)), is_own) ~= nil
end

---Returns the values of the routes. Each has its pattern as its `field`, unless that is computed.
---@return table[]
function Program:routes()
  local is_listed = collections.set(self:values_under(self.api, "routes"))
  return collections.filter(
    self.api.stored,
    function(value) return is_listed[value] or (value.field or ""):find "^%u+ /" end
  )
end

-- ---- linking ----

local function link_assignment(self, target)
  local owner = target.base and self:resolve(target.base)
  if owner and owner ~= target.base then
    self.members[owner] = self.members[owner] or {}
    add_to(self.members[owner], target.key or true, target.new_value)
  elseif tree.global_of(target) then
    self.globals[target.name] = definition(target.new_value)
  end
  self.resolved = {}
end

-- A parameter has a role because of its name, or of its position in a function that the host calls.
local function link_roles(self)
  local function give(role, value, position)
    local parameter = (self:resolve(value).scope or { parameters = {} }).parameters[position]
    if parameter then self.roles[parameter] = role end
  end

  for _, node in ipairs(self.loadable.nodes) do
    for position, parameter in ipairs(node.scope and node.scope.parameters or {}) do
      local name = parameter.name
      if name == "ctx" or name == "flow" or name == "state" and position == 1 then
        self.roles[parameter] = name
      end
    end
    if CTX_POSITIONS[node.field] and self:name_of(node.owner) == "fsm" then
      give("ctx", node, CTX_POSITIONS[node.field])
    end
  end

  for list, kind in pairs(KINDS) do
    for _, value in ipairs(self:values_under(self.loadable, list, true)) do
      local key = value.field and self:resolve(value).scope and kind .. value.field
      if key then self.handlers[key] = self.handlers[key] or self:resolve(value) end
      give("state", value, 1)
      give("ctx", value, 3)
    end
  end
  for _, value in ipairs(self:values_under(self.loadable, "define", true)) do
    give("flow", value, 1)
  end
  self.names = {}
end

-- Finds the `a.b` that is followed by `a`, as in `a.b(a)` and `moonclave.try(a.b, a)`.
local function link_method(self, call)
  local list = { call.node.target, table.unpack(call.node.arguments) }
  for i, item in ipairs(list) do
    local method = self:resolve(item)
    local object = method.key and self:resolve(method.base)
    for at = i + 1, object and math.min(i + 2, #list) or 0 do -- xpcall has its handler in between.
      local given = self:resolve(list[at])
      if (given.variable or given) == (object.variable or object) then
        call.method, call.object = method.key, list[at]
        call.given = { table.unpack(list, at + 1) }
        return
      end
    end
  end
end

local function link_call(self, node)
  local callee, call = node.target, { node = node, arguments = node.arguments }
  if node.method then
    call.method, call.object, call.given = node.method, callee, node.arguments
    call.arguments = { callee, table.unpack(node.arguments) }
    callee = member_of(self, self:resolve(callee), node.method) or {}
  else
    local name = self:name_of(callee)
    if M.PROTECTORS[name] and node.arguments[1] then
      call.protector, callee = name, node.arguments[1]
      call.arguments = { table.unpack(node.arguments, M.PROTECTORS[name]) }
    end
    call.name = self:name_of(callee)
    link_method(self, call)
  end
  call.callee, self.calls[node] = self:resolve(callee), call
  add_to(self.callers, call.callee, call)
end

-- Takes lists of paths, and keeps their order.
local function script_of(self, trees, ...)
  local script = { files = {}, has = {}, nodes = {}, stored = {} }
  for _, paths in ipairs { ... } do
    for _, path in ipairs(paths) do
      local file = not script.has[path] and trees[path]
      if file then
        script.has[path], self.roots[path] = true, file.root
        table.insert(script.files, file)
        collections.append(script.nodes, file.nodes)
        collections.append(script.stored, file.stored)
      end
    end
  end

  script.named = setmetatable({}, NO_LIST)
  for _, value in ipairs(script.stored) do
    if value.field then add_to(script.named, value.field, value) end
  end
  return script
end

local link = remembered(function(_, files)
  local self = setmetatable({ roots = {}, members = {}, globals = {}, resolved = {} }, Program)
  self.handlers, self.roles, self.names = {}, {}, {}
  self.uses, self.mentions, self.calls, self.callers = {}, {}, {}, {}

  local of_fsm = collections.keys((tree.reached(files, "fsm.lua")))
  local of_api = collections.keys((tree.reached(files, "api.lua")))
  local of_others = tree.reached(files, "api.lua", "policy.lua")
  local rest = collections.filter(
    collections.keys(files),
    function(path) return not of_others[path] end
  )

  -- The scripts must share their nodes, and tree.parse forgets some trees of a large app.
  local trees = {}
  for path, text in pairs(files) do
    trees[path] = tree.parse(path, text)
  end
  self.fsm, self.api = script_of(self, trees, of_fsm), script_of(self, trees, of_api)
  self.all = script_of(self, trees, of_api, of_fsm)
  self.loadable = script_of(self, trees, of_fsm, rest)
  local nodes = script_of(self, trees, of_api, of_fsm, rest).nodes

  -- The second pass knows the tables that a later file assigns.
  for _ = 1, 2 do
    for _, node in ipairs(nodes) do
      if node.new_value then link_assignment(self, node) end
    end
  end
  link_roles(self)
  for _, node in ipairs(nodes) do
    local value = (node.name or node.key) and not node.new_value and self:resolve(node)
    if value then self.mentions[value] = (self.mentions[value] or 0) + 1 end
    if value and node.variable then add_to(self.uses, node.variable, node) end
    if node.kind == "call" then link_call(self, node) end
  end

  for _, script in ipairs { self.fsm, self.api, self.all, self.loadable } do
    script.calls = collections.map(script.nodes, function(node) return self.calls[node] end)
  end
  return self
end)

---Returns the program that an app's own files form. It lacks the files that do not compile. All
---callers with the same source share it, so nobody may change it.
---@param files table<string, string>
---@return source.program
function M.of(files)
  local own, texts = tree.own_files(files), {}
  for i, path in ipairs(collections.keys(own)) do
    own[path] = path:find "%.lua$" and own[path]
    texts[i] = own[path] and string.pack("ss", path, own[path]) or ""
  end
  return link(table.concat(texts), own)
end

return M
