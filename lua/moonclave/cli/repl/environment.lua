-- The globals of the user's inputs: Lua's own, the REPL's functions and the program's commands.
-- app.lua adds the app's functions.
local collections = require "moonclave.base.collections"
local cluster = require "moonclave.cli.cluster"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local functions = require "moonclave.cli.repl.functions"
local help = require "moonclave.cli.repl.help"
local hints = require "moonclave.cli.repl.hints"
local internal = require "moonclave.cli.repl.internal"
local libraries = require "moonclave.cli.repl.libraries"
local names = require "moonclave.base.names"
local nodes = require "moonclave.cli.repl.functions.nodes"
local program = require "moonclave.program"
local shell = require "moonclave.cli.repl.shell"
local state = require "moonclave.cli.repl.state"

local M = {}

local LIBRARIES =
  { "coroutine", "debug", "io", "math", "os", "package", "string", "table", "utf8" }

---@param session table
---@return table
local function new_environment(session)
  local env = { _VERSION = _VERSION, collectgarbage = collectgarbage, warn = warn }
  for _, name in ipairs(names.LUA_FUNCTIONS) do
    env[name] = _G[name]
  end
  for _, name in ipairs(LIBRARIES) do
    env[name] = _G[name]
  end
  env._G = env
  env.os = collections.merge({}, os)
  function env.os.execute(line) return os.execute(line and shell.with_job_control(line)) end

  -- Code that an input loads has the REPL's globals, unless it is given others.
  function env.load(code, name, mode, ...) return load(code, name, mode, ... or env) end
  function env.loadfile(path, mode, ...)
    local file <close> = path and not ... and io.open(path)
    -- A pipe, which cannot seek, can be read only once.
    local text = file and file:seek "set" and file:read "a"
    if text and not text:find "^\27Lua" then format.require_utf8(text, path) end
    hints.reject_flags_as_comments(session, text or "")
    return loadfile(path, mode, ... or env)
  end
  function env.dofile(path)
    local chunk, problem = env.loadfile(path or error("dofile takes the name of a file", 2))
    return (chunk or error(problem, 0))()
  end
  return env
end

---Returns advice about an unknown global.
---@param name string
---@param known string[]  the globals that exist
---@return string
function M.advice(name, known)
  if help.row(nodes.rows, name) then return "only the REPL of `moonclave dev` has it" end
  if help.row(help.functions, "member." .. name) then
    return ("did you mean member.%s?"):format(name)
  end
  if name == "ctx" then return 'only a transaction has it (see help "transaction")' end
  if name == "expires" then
    return "`moonclave export` shows expiry times, and a query of the app can return them"
  end

  local meant = program.nearest(name, known)
  return meant and ("did you mean %s?"):format(meant)
    or ('assign it first, or write "%s" if it is a text'):format(name)
end

---Gives the environment its `fallbacks`, which are the globals that the app's own names replace.
---Reading a global that was never assigned is an error from now on.
---@param session table
---@param fallbacks table
local function close_environment(session, fallbacks)
  local env, assigned = session.environment, {}
  setmetatable(fallbacks, {
    __index = function(_, name)
      if assigned[name] or type(name) ~= "string" then return nil end
      local app = session:ask_app { timeout = 1.0 } -- a deploy may just have added the name
      if rawget(env, name) then return rawget(env, name) end
      if not (app and next(app.commands)) then
        local status = session.client:rpc("status", nil, { timeout = 1.0 })
        cluster.require_app(status or {})
        if not (status and status.ready) then
          fail(
            "unavailable",
            "%s may be a function of the app, which is not known now: see health()",
            name
          )
        end
      end

      internal.reject(session, name)

      local known = names.of(env)
      for other in pairs(fallbacks) do
        known[#known + 1] = other
      end
      error(("there is no name %s: %s"):format(name, M.advice(name, known)), 2)
    end,
  })

  setmetatable(env, {
    __index = fallbacks,
    __newindex = function(_, name, value)
      assigned[name] = true
      rawset(env, name, value)
    end,
  })
end

---Sets the session's `environment`, its `shell` (shell.lua), and `reserved`, which has the globals
---as they are before the app's names replace any.
---@param session table
---@param nodes_folder string?  has the mailbox of a local cluster
---@param app_folder string?  where `require` searches
function M.install(session, nodes_folder, app_folder)
  local env = new_environment(session)
  session.environment = env
  env.print = function(...)
    local parts = table.pack(...)
    for i = 1, parts.n do
      parts[i] = type(parts[i]) == "string" and format.printable(parts[i])
        or session:render(parts[i])
    end
    session.print_line(table.concat(parts, "\t"))
  end

  local fallbacks
  session.shell, fallbacks = shell.functions(session)
  functions.install(session, env, nodes_folder)
  env.next = state.next
  libraries.install(env, app_folder or ".")
  collections.merge(fallbacks, state.ranges)

  -- The table `repl` has the globals of Lua and of the REPL, whichever names the app has.
  local own = collections.merge(collections.merge({}, fallbacks), env)
  internal.guard(session, env, fallbacks)
  session.reserved = collections.merge({}, env)
  env.repl = setmetatable({}, { __index = own })

  close_environment(session, fallbacks)
end

return M
