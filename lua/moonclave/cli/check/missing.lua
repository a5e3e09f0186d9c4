-- Finds the names that a state machine's source takes from the program, and that this program
-- lacks. Loading the app does not find them, because Lua looks a name up only when its line runs.
--
-- A name is an expression, such as `moonclave.try`, `ctx.sql.get` or
-- `require("moonclave.json").encode`. Locals that hold a name are followed. The shipped modules
-- need every name that they mention. The app's own files may test for a name, so only their calls
-- count. Rocks often have code for other versions of Lua, so only their calls of Moonclave count.
local channel = require "moonclave.channel"
local fsm = require "moonclave.fsmcore"
local reader = require "moonclave.cli.check.reader"
local sorted_keys = require "moonclave.base.printer".sorted_keys
local source = require "moonclave.cli.check.source"

local M = {}

local ROCKS = "lua_modules/share/lua/5.4/"

-- A module must be required while the app loads, so each name gets its own app.
local PROBE = [[
local function find(ctx) return %s end
pcall(find)
return { commands = { has = function(_, _, ctx) return find(ctx) ~= nil end } }]]

-- ---- one file ----

-- Returns the name of a module of the program that a call requires, or nil.
local function required(node, files)
  local name = node.target.name == "require" and node.arguments[1] and node.arguments[1].value
  if not name or not name:find "^moonclave%.[%w_.]+$" then return nil end
  local stem = name:gsub("%.", "/")
  if files[stem .. ".lua"] or files[stem .. "/init.lua"] then return nil end
  return ("require(%q)"):format(name)
end

-- Returns the name that an expression stands for, or nil if its value is the app's own.
local function name_of(node, files)
  if node.kind == "call" then return required(node, files) end
  if node.kind == "index" then
    if node.key == "ctx" then return "ctx" end
    local base = node.key and node.key:find "^[%a_][%w_]*$" and name_of(node.base, files)
    return base and base .. "." .. node.key
  end
  if node.kind ~= "name" then return nil end
  local variable = node.variable
  if not variable then return node.name end
  if variable.is_assigned then return nil end
  if variable.value then return name_of(variable.value, files) end
  return node.name == "ctx" and "ctx" or nil
end

-- Returns { nodes = the expressions, comments, fields = the set of the keys that the file sets }.
-- Adds the globals and members of libraries that the file sets to `defined`.
local function read(text, files, defined)
  local file, listener = { nodes = {}, fields = {} }, {}
  function listener.name(_, node) table.insert(file.nodes, node) end
  listener.index = listener.name
  function listener.call(_, node)
    table.insert(file.nodes, node)
    local callee = node.target.name == "pcall" and node.arguments[1] or node.target
    callee.is_called = not node.method
  end
  function listener.field(_, key) file.fields[key] = true end
  function listener.assign(_, target)
    if target.variable then target.variable.is_assigned = true end
    if target.key then file.fields[target.key] = true end
    defined[(name_of(target, files) or ""):gsub("^_G%.", "")] = true
  end
  file.comments = reader.read(text, listener)
  return file
end

-- ---- the app ----

local function is_defined(name, defined)
  return name ~= nil
    and name ~= "ctx"
    and (defined[name] or is_defined(name:match "^(.*)%.", defined))
end

-- `framework` is moonclave.fsm if the app uses it, which adds fields to the ctx of a module.
local function is_needed(name, node, file, framework)
  if (file.comments[node.line] or ""):find "check: ignore" then return false end
  if file.is_rock then return node.is_called and name:find "moonclave" end
  local field = name:match "^ctx%.([%w_]+)"
  if not field then return node.is_called or file.is_shipped end
  return node.is_called and (field == "sql" or not (framework and framework.fields[field]))
end

---Returns the first use of each name in fsm.lua and the files that it requires.
---@param bundled table<string, string>  the app's files by path
---@return { name: string, file: string, line: integer }[]
function M.uses(bundled)
  local files, own, parsed, defined = {}, source.own_files(bundled), {}, {}
  for path, text in pairs(bundled) do
    local short = path:sub(1, #ROCKS) == ROCKS and path:sub(#ROCKS + 1) or path
    files[short] = own[short] or text
  end

  for path in pairs(source.reached(files, "fsm.lua")) do
    local text = files[path]
    local file = read(load(text, "=", "t") and text or "", files, defined)
    file.is_shipped = not own[path] and path:find "^moonclave/"
    file.is_rock = not file.is_shipped and (not own[path] or text:find "check: ignore file")
    parsed[path] = file
  end

  local uses, seen = {}, {}
  for _, path in ipairs(sorted_keys(parsed)) do
    for _, node in ipairs(parsed[path].nodes) do
      local name = name_of(node, files)
      local is_new = name and not seen[name] and not is_defined(name, defined)
      if is_new and is_needed(name, node, parsed[path], parsed["moonclave/fsm.lua"]) then
        uses[#uses + 1], seen[name] = { name = name, file = path, line = node.line }, true
      end
    end
  end
  return uses
end

local function exists(name, level)
  local machine = fsm.new(nil, level)
  machine:load(fsm.bundle { ["fsm.lua"] = PROBE:format(name) }, {}, { index = 1, term = 1 })
  local code, is_there = machine:apply({ index = 2, term = 1 }, "has", {})
  return code == "ok" and is_there
end

---Returns those results of M.uses whose names the sandbox lacks at a compatibility level.
function M.select(uses, level)
  local list = {}
  for _, use in ipairs(uses) do
    if not exists(use.name, level) then list[#list + 1] = use end
  end
  return list
end

---Takes a result of M.select for `level`. Returns a message if the newest level has that name.
function M.level_needed(use, level)
  if not exists(use.name, channel.level_max) then return nil end
  local text = "uses %s, which level %d lacks: it works only after `moonclave upgrade finalize`"
  return text:format(use.name, level)
end

return M
