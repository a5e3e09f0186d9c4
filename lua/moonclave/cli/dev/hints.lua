-- Builds the example commands that `moonclave dev` prints when the cluster is ready.
local channel = require "moonclave.channel"
local credentials = require "moonclave.cli.client.credentials"
local moonclave = require "moonclave"
local sleep = require "moonclave.cli.cluster".sleep

local NAMES_SHOWN = 2
local ASK_S, POLL_S = 3.0, 0.02

-- Returns the names that clients may call. A node knows them when it has loaded api.lua, shortly
-- after it is ready.
local function names_at(address)
  local client <close> =
    moonclave.connect { addresses = { address }, timeout = ASK_S, session = false }
  local deadline = channel.clock() + ASK_S
  while true do
    local app = client and client:rpc "app" or {}
    if not app.roles_unknown or channel.clock() > deadline then return app end
    sleep(POLL_S)
  end
end

-- Sorts the app's own names before those of modules, which contain a dot.
local function own_first(a, b)
  return (a:find "%." and "2" or "1") .. a < (b:find "%." and "2" or "1") .. b
end

-- Returns the commands as text, one on each line. `is_kv` is true if the app serves /kv/KEY.
return function(is_kv, address, http_ports, redis_port)
  local lines = {}
  local function add(text, ...) lines[#lines + 1] = text:format(...) end
  local secret = credentials.secret_file and " --secret-file " .. credentials.secret_file
  local curl = secret and 'curl --oauth2-bearer "$token"' or "curl"
  if secret then add("  token=$(%s token --name me --role admin%s)", arg[0], secret) end
  if redis_port then
    add("  redis-cli -p %d%s", redis_port, secret and ' -a "$token"' or "")
  elseif is_kv then
    add("  %s -X PUT --data-binary hello http://127.0.0.1:%d/kv/greeting", curl, http_ports[1])
    add("  %s http://127.0.0.1:%d/kv/greeting", curl, http_ports[#http_ports])
  else
    local names = names_at(address)
    for _, kind in ipairs {
      { "commands", curl .. " -d '{}'", "command" },
      { "queries", curl, "query" },
    } do
      local list = names[kind[1]] or {}
      table.sort(list, own_first)
      for i = 1, math.min(#list, NAMES_SHOWN) do
        add("  %s http://127.0.0.1:%d/v1/%s/%s", kind[2], http_ports[1], kind[3], list[i])
      end
    end
  end
  add("  %s status --addr %s%s", arg[0], address, secret or "")
  return table.concat(lines, "\n")
end
