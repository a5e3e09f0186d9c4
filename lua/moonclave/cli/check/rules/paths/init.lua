-- Finds the mistakes with keys that only show when values are followed through an app's functions.
-- This file loads the app into runner.lua, and runs each of its functions for the rules.
local collections = require "moonclave.base.collections"
local paths = require "moonclave.cli.check.rules.paths.path"
local runner = require "moonclave.cli.check.rules.paths.runner"
local values = require "moonclave.cli.check.rules.paths.values"

---@type (fun(app: check.app, report: check.report): moonclave.cli.check.path_rule)[]
local RULES = {
  (require "moonclave.cli.check.rules.paths.expiries"),
  (require "moonclave.cli.check.rules.paths.limits"),
  (require "moonclave.cli.check.rules.paths.ranges"),
}
local CONTEXT, STATE, field, index = values.CONTEXT, values.STATE, values.field, values.index

---Where something happens in the source.
---@class moonclave.cli.check.site
---@field node table
---@field path moonclave.cli.check.path  It changes as the command goes on.
---@field is_migration boolean

---A rule has any of these functions.
---@class moonclave.cli.check.path_rule
---@field assign? fun(site: moonclave.cli.check.site, target: table, value: table)  to a field
---@field call? fun(site: moonclave.cli.check.site, name: string?, given: table[], callee: table)
---  of a function that is not the app's own
---@field succeed? fun(path: moonclave.cli.check.path)  at the end of a command
---@field finish? fun()  after all functions have run

-- ---- the functions whose results matter ----

local function load_file(run, path)
  if run.roots[path] and not run.loaded[path] then
    run.loaded[path], run.steps = values.unknown(), 0
    local chunk = { kind = "function", node = run.roots[path] }
    run.loaded[path] = runner.invoke(run, chunk, {})[1] or run.loaded[path]
  end
  return run.loaded[path]
end

local library = {}

function library.require(run, name)
  if type(name.constant) ~= "string" then return nil end
  -- A shipped module counts as a library even if the app has pinned a copy of it.
  if name.constant:find "^moonclave%." then return values.formula("global", name) end
  local base = name.constant:gsub("%.", "/")
  return load_file(run, base .. ".lua")
    or run.path and load_file(run, base .. "/init.lua")
    or values.formula("global", name)
end

library["moonclave.fsm"] = function(run, options)
  run.app = options.fields and options or values.table()
  for _, name in ipairs { "commands", "queries" } do
    run.app.fields[values.constant(name)] = field(run.app, name) or values.table()
  end
  for _, name in ipairs { "use", "command" } do
    run.app.fields[values.constant(name)] =
      values.formula("global", values.constant("fsm." .. name))
  end
  return run.app
end

library["fsm.use"] = function(run, name, module, options)
  if module and module.kind == "function" then
    module = runner.invoke(run, module, { name, options or values.table() })[1]
  end
  if field(module, "commands") then table.insert(run.modules, { name, module }) end
  return values.formula("module", name)
end

library["fsm.command"] = function(run, name, arguments)
  local command = field(field(run.app, "commands"), name.constant)
  if not (command and command.kind == "function") then return nil end
  return runner.invoke(run, command, { STATE, arguments or values.NIL, CONTEXT })[1]
end

function library.key(run, ...)
  for _, part in ipairs { ... } do
    paths.assume(run.path, part, true)
  end
  return values.formula("key", ...)
end

-- It raises an error for a column that is nil.
library["ctx.sql.get"] = function(run, _, key)
  for _, value in pairs(key and key.fields or {}) do
    paths.assume(run.path, value, true)
  end
end

local function first(_, value) return value end
library["moonclave.array"], library["moonclave.object"] = first, first

function library.setmetatable(_, value, metatable)
  local class = field(metatable, "__index")
  if value.fields and class and class.fields then value.class = class end
  return value
end

-- ---- running the app ----

local function start(run, declared)
  run.path, run.steps = { facts = {}, variables = {}, marks = {}, declared = declared }, 0
end

local function enter(run, callee, arguments, declared)
  if not (callee and callee.kind == "function") then return nil end
  start(run, declared)
  local result = runner.invoke(run, callee, arguments)[1]
  for _, rule in ipairs(run.path and run.rules or {}) do
    if rule.succeed then rule.succeed(run.path) end
  end
  return result
end

-- Runs the functions of the app, or those of one of its own modules.
local function enter_all(run, app, state, prefix, declare)
  run.is_migration = true
  local initial = enter(run, field(app, "init"), { values.unknown(), CONTEXT })
  if initial and initial.fields then initial.home = state end
  enter(run, field(app, "migrate"), { state, values.unknown(), CONTEXT })
  run.is_migration = false

  enter(run, field(app, "on_deploy"), { state, CONTEXT })
  enter(run, field(app, "health"), { state, CONTEXT })
  for _, kind in ipairs { "commands", "queries" } do
    local handlers = field(app, kind) or {}
    for _, name in ipairs(handlers.keys or {}) do
      local declared = (declare[prefix .. tostring(name.constant)] or {}).arguments
      enter(run, handlers.fields[name], { state, values.ARGUMENTS, CONTEXT }, declared)
    end
  end
end

-- Runs the functions that nothing has called, such as routes, or those in a table of operations.
-- Later ones come first, because they may call the earlier ones. A request stands in for `ctx`, as
-- both have the `user`.
local function enter_rest(run, is_api)
  local named = { ctx = CONTEXT, state = not is_api and STATE or nil }
  while run.functions[1] do
    local callee, arguments = table.remove(run.functions), {}
    for i, parameter in ipairs(callee.node.scope.parameters) do
      arguments[i] = named[parameter.name] or is_api and i == 1 and CONTEXT or values.unknown()
    end
    if run.is_running[callee.node] == nil then enter(run, callee, arguments) end
  end
end

local function new_run(roots, rules)
  local run = { roots = roots, rules = rules, loaded = {}, modules = {}, functions = {} }
  run.is_running = {}

  function run.library(callee, arguments)
    local known = library[values.name_of(callee)]
    return known and arguments[1] and known(run, table.unpack(arguments))
  end

  function run.tell(event, node, ...)
    local site = { node = node, path = run.path, is_migration = run.is_migration }
    for _, rule in ipairs(rules) do
      if rule[event] then rule[event](site, ...) end
    end
  end

  return run
end

---@param subject check.app
---@param report check.report
return function(subject, report)
  local rules = collections.map(RULES, function(new) return new(subject, report) end)
  local run, declare = new_run(subject.program.roots, rules), subject.served.declare or {}
  start(run)
  local app = load_file(run, "fsm.lua")
  run.app = field(app, "commands") and app or run.app
  enter_all(run, run.app, STATE, "", declare)
  for _, used in ipairs(collections.append({}, run.modules)) do
    enter_all(run, used[2], index(STATE, used[1]), tostring(used[1].constant) .. ".", declare)
  end
  enter_rest(run, false)

  start(run)
  load_file(run, "api.lua")
  enter_rest(run, true)

  for _, rule in ipairs(rules) do
    if rule.finish then rule.finish() end
  end
end
