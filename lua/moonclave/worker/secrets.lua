-- Implements api.secrets and moonclave.secret. The node reads the values
-- (src/node/server/app_secrets.c), and this worker caches them. report("secret/NAME") returns the
-- value, false if the node has none, or true if it is saved as UTF-16. It raises an error if the
-- code does not run on a node.
local report = ...
local M = {}

local values = {}
local listed -- the set of api.secrets; nil until api.lua has returned

local function check(name)
  if
    type(name) ~= "string"
    or #name > 64
    or not name:find "^%u[%u%d_]*$"
    or name:find "^MOONCLAVE_"
  then
    error(
      (
        "%s cannot name a secret: use capitals, digits and _, as in PAY_KEY, "
        .. "and do not begin with MOONCLAVE_"
      ):format(tostring(name)),
      0
    )
  end
end

local function read(name)
  check(name)
  if values[name] then return values[name] end
  local answered, value = pcall(report, "secret/" .. name)
  if not answered and not value:find "the node gave no answer" then error(value, 0) end
  if not answered then value = ("a stand-in for %s, which only the nodes have"):format(name) end
  if not value then
    error(
      (
        "api.lua: this node lacks the secret %s: set it in the node's environment, "
        .. "or put a file of that name into "
        .. "the folder of --app-secrets"
      ):format(name),
      0
    )
  end
  values[name] = value
  return value
end

local function unlisted(name)
  return ('list the secret: api.secrets = { "%s" }'):format(tostring(name))
end

---Implements moonclave.secret.
function M.get(name)
  if listed and not listed[name] then error(unlisted(name), 2) end
  local value = read(name)
  if value == true then
    error(("the secret %s is saved as UTF-16 on this node: save it as UTF-8"):format(name), 2)
  end
  return value
end

---Reads all secrets in api.secrets, so that a missing secret is reported at load time instead of
---during a request.
function M.declare(names)
  listed = {}
  for i, name in pairs(names) do
    if type(i) ~= "number" then
      error('api.secrets is a list of names, without their values: { "PAY_KEY" }', 0)
    end
    read(name)
    listed[name] = true
  end
  for name in pairs(values) do
    if not listed[name] then error("api.lua: " .. unlisted(name), 0) end
  end
end

return M
