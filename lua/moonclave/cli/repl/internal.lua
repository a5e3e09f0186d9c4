-- Keeps a call that is meant for an internal function of the app from reaching a tool of the same
-- name, such as `rollback`, and says how to call that function instead.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local names = require "moonclave.base.names"
local state = require "moonclave.cli.repl.state"

local M = {}

local ASK_S = 2.0

---Returns "command" or "query" if the running app has a function of this name, and false if it has
---none. Returns nil if no node responds. Only the statistics list the internal functions too.
---@param session table
---@param name string
---@return string|false|nil
local function kind_of(session, name)
  local stats = session.client:rpc("app/stats", nil, { timeout = ASK_S })
  for _, call in ipairs(stats and stats.calls or {}) do
    if call.name == name and (call.kind == "command" or call.kind == "query") then
      return call.kind
    end
  end
  return stats and false
end

---@param name string
---@param kind string
---@param ending? string  of the message
local function fail_internal(name, kind, ending)
  fail(
    "usage",
    "%s is an internal %s of the app. Call it through a route (help() lists them), or in a "
      .. "transaction, with its arguments in the table: `transaction return %s(%q, {}) end`%s",
    name,
    kind,
    kind,
    name,
    ending or ""
  )
end

---Raises an error if the app has a function of this name. The caller has not found it among those
---that clients can call.
---@param session table
---@param name string
function M.reject(session, name)
  local kind = kind_of(session, name)
  if kind then fail_internal(name, kind) end
end

---Returns a function that calls a tool, unless the call could be meant for the app. The app is
---asked each time, because it may just have been deployed. `is_own` is true for the REPL's own
---functions, whose calls without arguments are never the app's.
---@param session table
---@param name string
---@param tool function
---@param is_own boolean
---@return function
local function guarded(session, name, tool, is_own)
  return function(...)
    local has_table = type((...)) == "table" and not state.is_handle((...))
    if not has_table and (is_own or select("#", ...) > 0) then return tool(...) end

    local kind = kind_of(session, name)
    local how = (". For the program's own %s, write repl.%s"):format(name, name)
    if kind == nil then
      fail("unavailable", "no node responds, so %s could be a function of the app%s", name, how)
    end
    if not kind then return tool(...) end
    session:ask_app { timeout = ASK_S }
    local open = rawget(session.reserved[kind], name)
    if open then return open(...) end
    fail_internal(name, kind, how)
  end
end

---Guards the globals that have the names of the program's commands, in `env` and in `fallbacks`.
---Also makes the tables `command` and `query` explain the names that they lack.
---@param session table
---@param env table
---@param fallbacks table
function M.guard(session, env, fallbacks)
  for name in pairs(session.shell) do
    local globals = env[name] and env or fallbacks
    local tool = globals[name]
    if type(tool) == "function" then
      globals[name] = guarded(session, name, tool, globals == env)
    elseif tool then
      local group = {}
      for own in pairs(collections.merge(collections.merge({}, session.shell[name]), tool)) do
        group[own] = guarded(session, name .. "." .. own, tool[own], globals == env)
      end
      local function reject_unknown(_, own)
        M.reject(session, ("%s.%s"):format(name, own))
        fail("usage", "%s has no function %s%s", name, own, names.hint(own, names.of(group)))
      end
      globals[name] = setmetatable(group, { __index = reject_unknown })
    end
  end

  for _, kind in ipairs { "command", "query" } do
    setmetatable(env[kind], {
      __index = function(functions, name)
        if kind_of(session, name) ~= kind then return nil end
        session:ask_app { timeout = ASK_S }
        return rawget(functions, name) or fail_internal(name, kind)
      end,
    })
  end
end

return M
