-- Who sends a request in the test kit, the simulator and `moonclave check`. A sender is a table
-- with the optional fields `user` and `caller`, which the app sees in ctx.
local names = require "moonclave.base.names"

local M = {}

local ROLES =
  { anonymous = true, read = true, write = true, operate = true, admin = true, internal = true }

---Returns the sender's ctx.caller. Raises an error if `sender.caller` is malformed.
---@return moonclave.caller
function M.of(sender)
  local caller = sender.caller
  if caller == nil then
    return type(sender.user) == "table" and { role = "user", name = sender.user.id }
      or { role = "write", name = "test" }
  end
  if
    type(caller) ~= "table"
    or not ROLES[caller.role]
    or type(caller.name or "") ~= "string"
  then
    local text = 'a caller is like { role = "write", name = "billing" }, with one of the roles %s; '
      .. "for a user, give the option `user`"
    error(text:format(table.concat(names.of(ROLES), ", ")), 0)
  end
  return { role = caller.role, name = caller.name or "" }
end

---Returns a result of M.of as the log has it: "ROLE.NAME", or nil for a user's own call.
function M.encode(caller)
  return caller.role ~= "user" and caller.role .. "." .. caller.name or nil
end

---The reverse of M.encode.
function M.decode(text)
  local role, name = (text or ""):match "^(%a+)%.(.*)$"
  return role and { role = role, name = name }
end

---The caller of simulated workers. Only the caller that has taken a job may report on it.
M.WORKER = { role = "write", name = "test" }

---Sets the `user` and `caller` that sim.lua chooses for a request, and returns the request.
---@param scenario moonclave.sim.scenario  of app:scenario()
---@param request { client: integer, kind: string, name: string, arguments: any }
---@param fixed? moonclave.caller  the caller that the request's generator demands instead
function M.choose(scenario, random, request, fixed)
  request.caller = fixed
  if fixed then return request end
  request.caller = scenario.caller and scenario.caller(random, request) or nil
  request.user = scenario.user and scenario.user(random, request)
  request.caller = M.of(request)
  return request
end

return M
