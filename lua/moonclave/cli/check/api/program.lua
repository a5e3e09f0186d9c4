-- Links the trees of an app's own files, so that a rule can follow a name through locals, tables
-- and `require`. Nothing is run, so a name that is computed or assigned twice leads nowhere.
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local source = require "moonclave.cli.check.source"
local tree = require "moonclave.cli.check.tree"

local M = {}

local GLOBAL_LIBRARIES = collections.set { "moonclave", "string", "table" }
-- The functions that call their first argument, with the position of that call's first argument.
local PROTECTORS = { pcall = 2, xpcall = 3, ["moonclave.try"] = 2 }

---@class moonclave.cli.check.api.call
---@field node table
---@field callee? table  the expression that is called, after `resolve`
---@field name? string  of a library's function, such as "http.request" or "assert"
---@field arguments table[]  including the object of a method
---@field protector? string  the name of the function, such as `pcall`, through which it is called

---@class moonclave.cli.check.api.program
---@field nodes table[]  of api.lua and the files that it requires
---@field fsm_nodes table[]  of the other files of the state machine
---@field declare table  the app's declarations of commands and queries
---@field route_types table  the declared types of the routes, by pattern
---@field roots table<string, table>  the files, by path
---@field members table<table, table>  the values that are assigned into each table, by key
---@field globals table<string, table>  the values that are assigned to globals
---@field resolving table<table, true>  the names that are being followed, which may form a circle
---@field uses table<table, table[]>  the names that read each variable
---@field calls table<table, moonclave.cli.check.api.call>  by node
---@field callers table<table, moonclave.cli.check.api.call[]>  by function
local Program = {}
Program.__index = Program

---Returns the position of a node in a list, or nil.
---@param list? table[]
---@param node table
---@return integer?
function M.position_in(list, node)
  for position, item in ipairs(list or {}) do
    if item == node then return position end
  end
end

---@param node table
---@return moonclave.cli.check.tree
function M.file_of(node) return node.parent and M.file_of(node.parent) or node.file end

-- ---- names ----

local function member_of(self, owner, key)
  return key and ((self.members[owner] or {})[key] or (owner.fields or {})[key])
end

-- An assignment such as `n = n + 1` or `status = 503` defines nothing that a rule could follow.
local function definition(value)
  return value and value.kind ~= "other" and value.kind ~= "value" and value or nil
end

-- Returns the value of a variable that is declared first, and assigned once later.
local function only_assignment(variable)
  local statement = not variable.value and not variable.assigned[2] and variable.assigned[1]
  local is_parameter = M.position_in(variable.scope.parameters, variable)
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
---@param node table
---@return table
function Program:resolve(node)
  node = tree.value_of(node)
  if self.resolving[node] then return node end
  self.resolving[node] = true
  local module, root = tree.required_by(node, self.roots)
  local value
  if module then
    value = export_of(root)
  elseif node.kind == "name" then
    value = node.variable and only_assignment(node.variable)
      or not node.variable and self.globals[node.name]
  elseif node.kind == "index" then
    value = member_of(self, self:resolve(node.base), node.key)
  elseif not node.operator then
    value = node.operand
  end
  value = value and self:resolve(value)
  self.resolving[node] = nil
  return value or node
end

-- Returns the name of a global or of a library's function, without the prefix of a shipped module.
local function library_name(self, node)
  if node.kind == "name" then return not node.variable and node.name or nil end
  local base = node.kind == "index" and node.key and self:resolve(node.base)
  if not base then return nil end
  local library = (tree.required_by(base) or ""):match "^moonclave%.(.*)"
    or not base.variable and GLOBAL_LIBRARIES[base.name] and base.name
  return library and library .. "." .. node.key or nil
end

local function read_call(self, node)
  local call = { node = node, callee = self:resolve(node.target), arguments = node.arguments }
  if node.method then
    local method = member_of(self, call.callee, node.method)
    call.callee = method and self:resolve(method)
    call.arguments = { node.target, table.unpack(node.arguments) }
    return call
  end

  call.name = library_name(self, call.callee)
  if PROTECTORS[call.name] and node.arguments[1] then
    call.protector, call.callee = call.name, self:resolve(node.arguments[1])
    call.arguments = { table.unpack(node.arguments, PROTECTORS[call.name]) }
    call.name = library_name(self, call.callee)
  end
  return call
end

-- ---- what the code contains ----

---Returns the values in a table, from its constructor and from assignments, in no fixed order.
---@param node table
---@return table[]
function Program:values_in(node)
  local owner, list = self:resolve(node), {}
  for _, value in pairs(self.members[owner] or {}) do
    list[#list + 1] = value
  end
  return collections.append(list, owner.items or {})
end

---Returns the set of the nodes in some expressions or statements, and in the functions and tables
---that they name, directly or not.
---@param starts table[]
---@return table<table, true>
function Program:reach(starts)
  local set, rest = {}, { table.unpack(starts) }
  local function visit(node)
    if set[node] then return false end
    set[node] = true
    local value = self:resolve(node)
    if node.kind == "table" then collections.append(rest, self:values_in(node)) end
    if node.method and self.calls[node].callee then
      rest[#rest + 1] = self.calls[node].callee
    end
    if value == node or value.kind ~= "function" and value.kind ~= "table" then return true end
    rest[#rest + 1] = value
    return false -- `a.b` does not name the other members of `a`.
  end
  while rest[1] do
    tree.walk(table.remove(rest), visit)
  end
  return set
end

---Returns the values in the tables with this name, such as those in api.actions.
---@param name string
---@return table[]
function Program:values_under(name)
  local list = {}
  for _, node in ipairs(self.nodes) do
    local owner = (node.fields or {})[name]
    for position, target in ipairs(node.targets or {}) do
      if target.key == name then owner = node.values[position] end
      if target.base and target.base.key == name then
        list[#list + 1] = node.values[position]
      end
    end
    if owner then collections.append(list, self:values_in(owner)) end
  end
  return list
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

---Returns the routes as a list of { pattern, node }, without a pattern if that is computed.
---@return table[]
function Program:routes()
  local list, seen = {}, {}
  local function add(key, value)
    local pattern = key and key:match "^%u+ /.*"
    if not value or seen[value] or key and not pattern then return end
    list[#list + 1], seen[value] = { pattern = pattern, node = value }, true
  end
  for _, node in ipairs(self.nodes) do
    for _, key in ipairs(names.of(node.fields or {})) do
      add(key, node.fields[key])
    end
    for position, target in ipairs(node.targets or {}) do
      if target.key then add(target.key, node.values[position]) end
    end
  end
  for _, value in ipairs(self:values_under "routes") do
    add(nil, value)
  end
  return list
end

-- ---- reading ----

local function add_to(lists, key, item)
  lists[key] = lists[key] or {}
  table.insert(lists[key], item)
end

local function note_assignment(self, target, value)
  if target.kind == "index" then
    local owner = self:resolve(target.base)
    if owner == target.base then return end -- The table is not known.
    self.members[owner] = self.members[owner] or {}
    self.members[owner][target.key or target] = value
  elseif not target.variable then
    self.globals[target.name] = value
  end
end

local function parse(self, files, first)
  local nodes = {}
  for _, file in ipairs(source.trees(files, first)) do
    if not self.roots[file.path] then
      self.roots[file.path], file.root.file = file.root, file
      collections.append(nodes, file.nodes)
    end
  end
  return nodes
end

---@param files table<string, string>
---@param declare table
---@param route_types table
---@return moonclave.cli.check.api.program
function M.read(files, declare, route_types)
  local self = setmetatable({ declare = declare, route_types = route_types }, Program)
  self.roots, self.members, self.globals, self.resolving = {}, {}, {}, {}
  self.uses, self.calls, self.callers = {}, {}, {}
  self.nodes = parse(self, files, "api.lua")
  self.fsm_nodes = parse(self, files, "fsm.lua")
  local all = collections.append(collections.append({}, self.nodes), self.fsm_nodes)

  -- The second pass knows the tables that a later file assigns.
  for _ = 1, 2 do
    for _, node in ipairs(all) do
      for position, target in ipairs(node.targets or {}) do
        note_assignment(self, target, definition(node.values[position]))
      end
    end
  end

  for _, node in ipairs(all) do
    if node.variable and not M.position_in(node.parent.targets, node) then
      add_to(self.uses, node.variable, node)
    elseif node.kind == "call" then
      local call = read_call(self, node)
      self.calls[node] = call
      if call.callee then add_to(self.callers, call.callee, call) end
    end
  end
  return self
end

return M
