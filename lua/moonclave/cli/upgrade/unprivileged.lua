-- Loads a cluster's api.lua and policy.lua for `upgrade check`. api.lua has no sandbox, and whoever
-- can deploy has written it. It therefore runs in a child process, which is never root, has no
-- connection to the cluster, and cannot end the check.
local channel = require "moonclave.channel"
local fail = require "moonclave.base.errors".fail
local loading = require "moonclave.cli.check.bundle.loading"
local process = require "moonclave.process"
local program = require "moonclave.program"

local POLL_S = 1

---Returns the child's result, or nil and the child's end if it has sent none.
---@param body fun(): table
---@return table? result
---@return { status: integer?, signal: integer? }? ended
local function in_child(body)
  local child = process.start(function(send) send(channel.pack(body())) end)
  local message, ended
  repeat
    process.wait({ child }, POLL_S)
    message, ended = child:take(), child:ended()
  until message or ended
  child:kill()
  return message and channel.unpack(message)[1], ended
end

---Loads api.lua, the worker halves of the modules, and policy.lua. Raises an error if root cannot
---give up its privileges.
---@param node table
---@param app { bundle: string, config: any }
---@param names table the result of machine:names()
---@param problem fun(kind: string, text: string) is called for each file that does not load
---@return { route_types: table?, secrets: string[]?, rules: table? } api what api.lua declares
return function(node, app, names, problem)
  local ports = {}
  for _, method in ipairs { "status", "members", "config" } do
    local bytes = channel.pack(node:rpc(method))
    ports[method] = function() return bytes end
  end
  local config = channel.pack(app.config or channel.object {})

  local result, ended = in_child(function()
    local is_confined, why = process.confine()
    if not is_confined then return { unconfined = why } end
    program.setenv("MOONCLAVE_TOKEN", "")
    local failures = {}
    local function note(file, text) failures[#failures + 1] = { file = file, why = text } end
    local secrets, rules, report = loading.load_scripts(app.bundle, config, names, ports, note)
    local route_types = (report or {}).route_types
    return { failures = failures, secrets = secrets, rules = rules, route_types = route_types }
  end)

  if not result then
    assert(ended)
    local how = ended.signal and "signal " .. ended.signal or "exit code " .. ended.status
    problem("api", "api.lua does not load: it ends its process with " .. how)
  elseif result.unconfined then
    local text = "the cluster's api.lua must not run as root, and this process cannot become the "
      .. "user nobody (%s): run the check as another user"
    fail("forbidden", text, result.unconfined)
  else
    for _, one in ipairs(result.failures) do
      problem(one.file:match "^%a+", ("%s does not load: %s"):format(one.file, one.why))
    end
  end
  return result or {}
end
