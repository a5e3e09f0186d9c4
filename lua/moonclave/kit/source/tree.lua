-- Gives a Lua file as a tree, and finds the files that it requires. parser.lua describes the nodes.
-- Here each node also gets these fields:
--   path       of its file
--   parent     the node that contains it
--   within     the innermost function around it, which may be the file's root
--   new_value  in the target of an assignment: the expression that it gets
-- A value that is assigned to `owner[field]` gets `owner` and `field`, like the items of a table
-- constructor, and has that target as its `place`. `field` is nil if the key is computed.
local collections = require "moonclave.base.collections"
local parser = require "moonclave.kit.source.parser"
local remembered = require "moonclave.kit.source.remembered"

local M = {}

local ROCKS = "lua_modules/share/lua/5.4/"
-- The fields that hold one node, and those that hold a list of nodes.
local SINGLE = { "base", "subscript", "target", "left", "right", "operand", "condition" }
local LISTS = { "arguments", "subscripts", "items", "targets", "values", "branches", "body" }

---@class source.tree
---@field path string
---@field root table  the file, as a node of the kind "function"
---@field nodes table[]  all statements and expressions, each before its parts
---@field stored table[]  the values that have an `owner`
---@field required string[]  the paths at which `require` would look for its modules
---@field comments table<integer, string>  by line

-- ---- nodes ----

---Calls `visit` for a node, and then for all nodes in it. It skips the parts of a node for which
---`visit` returns false.
---@param node table
---@param visit fun(node: table, parent: table?): boolean?
---@param parent? table
function M.walk(node, visit, parent)
  if visit(node, parent) == false then return end
  for i = 1, #SINGLE do
    local part = node[SINGLE[i]]
    if part then M.walk(part, visit, node) end
  end
  for i = 1, #LISTS do
    local parts = node[LISTS[i]]
    for at = 1, parts and #parts or 0 do
      M.walk(parts[at], visit, node)
    end
  end
end

---Calls `test` for a node and the nodes in it, and returns its first result that counts as true.
---@param root table
---@param test fun(node: table): any
---@return any
function M.has(root, test)
  local found
  M.walk(root, function(node)
    found = found or test(node)
    return not found
  end)
  return found
end

---Returns the position of a node in a list, or nil.
---@param list? table[]
---@param node table
---@return integer?
function M.position_in(list, node)
  for position, item in ipairs(list or {}) do
    if item == node then return position end
  end
end

---Follows locals that are never assigned again to the expression that initializes them. Returns any
---other node as it is.
---@param node table
---@return table
function M.value_of(node)
  local variable = node.variable
  local value = variable and not variable.assigned[1] and variable.value
  return value and value.kind ~= "walked" and M.value_of(value) or node
end

---Returns the variable that a `local` declares for a value, or the target of its assignment.
---@param node table
---@return table?
function M.holder_of(node)
  local parent = node.parent
  local holders = parent.kind == "local" and parent.variables or parent.targets
  return holders and holders[M.position_in(parent.values, node)]
end

---Returns the name of the variable or field that holds a table, if the source shows it.
---@param node table  the table's constructor, or an expression that reads it
---@return string?
function M.name_of(node)
  if node.kind ~= "table" then return node.key or node.name end
  return node.field or (M.holder_of(node) or {}).name
end

---Returns true if a table has this name, also behind a local.
---@param node table
---@param name string
---@return boolean
function M.is_named(node, name)
  return M.name_of(node) == name or M.name_of(M.value_of(node)) == name
end

---Returns the key of an index as ".name", or as "[...]" if it is not a name.
---@param node table
---@return string
function M.key_text(node)
  return (node.key or ""):find "^[%a_][%w_]*$" and "." .. node.key or "[...]"
end

---Returns an expression such as `a.b[c]` as a text, in which "..." stands for all but names.
---@param node table
---@return string
function M.text_of(node)
  return node.base and M.text_of(node.base) .. M.key_text(node) or node.name or "..."
end

---Returns the name of a global if a node is one.
---@param node table
---@return string?
function M.global_of(node) return not node.variable and node.name or nil end

---Returns true if the name of a function around a node, as it is written, matches a pattern.
---@param node table
---@param pattern string
---@return boolean
function M.is_within(node, pattern)
  local outer = node.within
  return outer ~= nil
    and ((outer.scope.name or ""):find(pattern) ~= nil or M.is_within(outer, pattern))
end

---If a node is a call of `require`, returns the name of the module, and its element of `by_path`.
---@param node table
---@param by_path? table<string, any>
---@return string?
---@return any
function M.required_by(node, by_path)
  local first = node.kind == "call" and node.target.name == "require" and node.arguments[1]
  if not (first and first.value) then return nil end
  local base = first.value:gsub("%.", "/")
  return first.value, by_path and (by_path[base .. ".lua"] or by_path[base .. "/init.lua"])
end

-- ---- files ----

local function add_node(file, node, parent)
  node.path, node.parent = file.path, parent
  node.within = parent and (parent.scope and parent or parent.within)
  table.insert(file.nodes, node)

  local position = parent and parent.targets and M.position_in(parent.targets, node)
  if position then
    -- A further result of a call has no expression of its own.
    local value = parent.values[position]
      or { kind = "other", path = file.path, line = node.line, within = node.within }
    node.new_value, value.owner, value.field, value.place = value, node.base, node.key, node
    file.stored[#file.stored + 1] = node.base and value
  elseif node.owner and not node.place then
    table.insert(file.stored, node)
  end

  local module = M.required_by(node)
  local base = module and module:gsub("%.", "/")
  if base then collections.append(file.required, { base .. ".lua", base .. "/init.lua" }) end
end

local trees_by_path = remembered(function() return {} end)

---Returns the tree of a file, or nil if the file does not compile. All callers share that tree, so
---nobody may change its nodes.
---@param path string
---@param text string
---@return source.tree?
function M.parse(path, text)
  local known = trees_by_path(text)
  if known[path] or not load(text, "=", "t") then return known[path] end
  local file = { path = path, nodes = {}, stored = {}, required = {} }
  file.root, file.comments = parser.parse(text)
  M.walk(file.root, function(node, parent) add_node(file, node, parent) end)
  known[path] = file
  return file
end

---Returns the app's own files, without its rocks and the runtime of TypeScriptToLua. An app uses
---only part of a library, so the source rules do not apply to libraries. Loading and replaying
---check the library code that the app actually reaches.
---@param files table<string, string>
---@return table<string, string>
function M.own_files(files)
  local own = {}
  for path, text in pairs(files) do
    if not path:find "^lua_modules/" and path ~= "lualib_bundle.lua" then own[path] = text end
  end
  return own
end

---Collects some files and everything that they require, directly or not.
---@param files table<string, string>
---@param ... string  the paths of the first files
---@return table<string, string> reached  a part of `files`
---@return string[] absent  the paths that were tried and do not exist
function M.reached(files, ...)
  local reached, absent, rest = {}, {}, { ... }
  while rest[1] do
    local path = table.remove(rest)
    if not files[path] then
      absent[#absent + 1] = path
    elseif not reached[path] then
      reached[path] = files[path]
      collections.append(rest, (M.parse(path, files[path]) or {}).required)
    end
  end
  return reached, absent
end

---Returns an app's own files and its rocks, each under the path by which `require` finds it.
---@param files table<string, string>
---@return table<string, string>
function M.with_rocks(files)
  local all = {}
  for path, text in pairs(files) do
    local short = path:sub(1, #ROCKS) == ROCKS and path:sub(#ROCKS + 1) or path
    all[short] = files[short] or text
  end
  return all
end

return M
