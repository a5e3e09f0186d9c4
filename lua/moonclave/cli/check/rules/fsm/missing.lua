-- Finds the names that a state machine's source takes from the program, and that this program
-- lacks. Loading the app does not find them, because Lua looks a name up only when its line runs.
--
-- A name is an expression, such as `moonclave.try`, `ctx.sql.get` or
-- `require("moonclave.json").encode`. Locals that hold a name are followed. The shipped modules
-- need every name that they mention. The app's own files may test for a name, so only their calls
-- count. Rocks often have code for other versions of Lua, so only their calls of Moonclave count.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local programs = require "moonclave.kit.source.program"
local reporter = require "moonclave.cli.check.reporter"
local tree = require "moonclave.kit.source.tree"

local M = {}

-- A module must be required while the app loads, so each name gets its own app.
local PROBE = [[
local function find(ctx) return %s end
pcall(find)
return { commands = { has = function(_, _, ctx) return find(ctx) ~= nil end } }]]

-- Returns the name that an expression stands for, or nil if its value is the app's own.
local function name_of(node, files)
  node = tree.value_of(node)
  local module, text = tree.required_by(node, files)
  if module then
    return not text and module:find "^moonclave%.[%w_.]+$" and ("require(%q)"):format(module)
  end
  if node.key == "ctx" or node.name == "ctx" and not (node.variable or {}).value then
    return "ctx"
  end
  local base = node.key and node.key:find "^[%a_][%w_]*$" and name_of(node.base, files)
  return base and base .. "." .. node.key or tree.global_of(node)
end

local function is_defined(name, defined)
  return name ~= nil
    and name ~= "ctx"
    and (defined[name] or is_defined(name:match "^(.*)%.", defined))
end

---Returns the first use of each name in fsm.lua and the files that it requires.
---@param bundled table<string, string>  the app's files by path
---@return { name: string, file: string, line: integer }[]
function M.uses(bundled)
  local files, own = tree.reached(tree.with_rocks(bundled), "fsm.lua"), tree.own_files(bundled)
  local program, defined, uses = programs.of(files), {}, {}
  for _, node in ipairs(program.fsm.nodes) do
    if node.new_value then defined[(name_of(node, files) or ""):gsub("^_G%.", "")] = true end
    -- moonclave.fsm adds fields to the ctx of a module.
    local field = node.path == "moonclave/fsm.lua" and node.field
    if field and field ~= "sql" then defined["ctx." .. field] = true end
  end

  local seen = {}
  local function add(name, node, is_shipped)
    if not name or seen[name] or is_defined(name, defined) then return end
    local is_ignored, is_library = reporter.ignores(files, node.path, node.line)
    local is_rock = not is_shipped and (is_library or not own[node.path])
    if is_ignored or is_rock and not name:find "moonclave" then return end
    uses[#uses + 1], seen[name] = { name = name, file = node.path, line = node.line }, true
  end

  for _, node in ipairs(program.fsm.nodes) do
    local is_shipped = not own[node.path] and node.path:find "^moonclave/"
    local call, mentioned = program.calls[node], is_shipped and name_of(node, files)
    if call and not node.method then add(name_of(call.callee, files), node, is_shipped) end
    if call and call.protector then add(name_of(node.target, files), node, is_shipped) end
    if mentioned and not mentioned:find "^ctx%." then add(mentioned, node, true) end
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
  return collections.filter(uses, function(use) return not exists(use.name, level) end)
end

---Takes a result of M.select for `level`. Returns a message if the newest level has that name.
function M.level_needed(use, level)
  if not exists(use.name, channel.level_max) then return nil end
  local text = "uses %s, which level %d lacks: it works only after `moonclave upgrade finalize`"
  return text:format(use.name, level)
end

---Finds the names that only a later level has. The other rules know those of the newest level.
---@param app check.app
---@param report check.report
function M.check_level(app, report)
  local level = app.level or channel.level_max
  for _, use in ipairs(level < channel.level_max and M.select(M.uses(app.files), level) or {}) do
    local at, text = { path = use.file, line = use.line }, M.level_needed(use, level)
    if text then report(at, "not there", text, { unknown = use.name }) end
  end
end

return M
