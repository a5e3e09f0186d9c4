-- Makes the app's commands and queries available as functions of the REPL.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local help = require "moonclave.cli.repl.help"
local internal = require "moonclave.cli.repl.internal"
local printer = require "moonclave.base.printer"
local state = require "moonclave.cli.repl.state"
local workflows = require "moonclave.cli.repl.workflows"

local M = {}

-- The app's functions take one table. Any other argument would be ignored, and an unquoted name
-- would be nil, so both are errors.
local function check_call(app, kind, name, ...)
  local arguments, options = ...
  local fields, given = help.fields(app, kind, name), select("#", ...)
  local wrong = #fields > 0
    and given > 0
    and (type(arguments) ~= "table" or arguments[1] ~= nil)
  if not wrong and (options == nil or type(options) == "table") and given <= 2 then return end
  local value = arguments ~= nil
      and type(arguments) ~= "table"
      and options == nil
      and printer.lua(arguments)
    or nil
  fail("usage", "%s takes one table: %s", name, help.call(app, name, value))
end

-- Returns the function for a name that both the REPL and the app define. The app's functions always
-- take a table, so calls such as status() and kill "n2" keep their meaning with every app. So do
-- calls such as next(state.items), because reading the state must never run a command.
local function shared(own, builtin)
  return function(...)
    if type((...)) == "table" and not state.is_handle((...)) then return own(...) end
    return builtin(...)
  end
end

-- Like `shared`, for count, range and the like. These need arguments, so count() calls the app.
local function shared_with_range(own, builtin)
  return function(...) return (state.is_handle((...)) and builtin or own)(...) end
end

-- Returns an empty table for the functions of a module.
local function module_table(session, module)
  return setmetatable({}, {
    __index = function(_, own)
      if type(own) ~= "string" then return nil end
      internal.reject(session, module .. "." .. own)
      fail(
        "usage",
        '%s.%s does not exist: help "%s" lists what you can call',
        module,
        own,
        module
      )
    end,
  })
end

-- Makes each command and query a global, and each module a table of its functions, as in
-- `locks.take`. They replace the REPL's own globals, which remain in the table `repl`, but never a
-- variable that the user has assigned.
function M.install(session, env, app)
  local reserved, globals = session.reserved, {}
  for kind, names in pairs { query = app.queries, command = app.commands } do
    for name in pairs(reserved[kind]) do
      reserved[kind][name] = nil
    end
    for _, name in ipairs(names) do
      reserved[kind][name] = function(...)
        check_call(app, kind, name, ...)
        return session[kind](session, name, ...)
      end
    end
  end
  workflows.install(session, reserved, app)
  for _, kind in ipairs { "query", "command" } do
    for name, f in pairs(reserved[kind]) do
      globals[name] = type(reserved[name]) == "function" and shared(f, reserved[name])
        or state.ranges[name] and shared_with_range(f, state.ranges[name])
        or f
      local module, own = name:match "^([%a_][%w_]*)%.(.+)$"
      if
        module and not (rawget(reserved.query, module) or rawget(reserved.command, module))
      then
        globals[module] = globals[module] or module_table(session, module)
        globals[module][own] = f
      end
    end
  end
  globals.repl = nil

  -- `installed` maps each value that a call has set to its name, even if Ctrl-C has stopped that.
  local installed = session.installed
  for name in pairs(collections.merge(collections.merge({}, session.app_names), globals)) do
    local current, new = rawget(env, name), globals[name]
    if new then installed[new] = name end
    if current == nil or rawequal(current, reserved[name]) or installed[current] == name then
      rawset(env, name, new or reserved[name])
    end
  end
  session.app_names = globals
end

return M
