-- Builds the example commands that `moonclave dev` prints when the cluster is ready.
local channel = require "moonclave.channel"
local credentials = require "moonclave.client.credentials"
local find_calls = require "moonclave.cli.dev.calls"
local fsm = require "moonclave.fsmcore"
local moonclave = require "moonclave"
local printer = require "moonclave.base.printer"
local process = require "moonclave.process"
local shell_word = require "moonclave.base.format".shell_word
local sleep = require "moonclave.cli.cluster".sleep

local ROUTES_SHOWN = 4
local ASK_S, POLL_S = 3.0, 0.02
local SEARCH_S = 5.0 -- how long the app's functions are tried

-- Returns what clients may call, or nil if the node does not say in time. A node knows that when it
-- has loaded api.lua, shortly after it is ready.
local function app_at(address)
  local client <close> =
    moonclave.connect { addresses = { address }, timeout = ASK_S, session = false }
  local deadline = channel.clock() + ASK_S
  repeat
    local app = client and client:rpc "app"
    if not (app and app.roles_unknown) then return app end
    sleep(POLL_S)
  until channel.clock() > deadline
end

-- Returns curl's arguments for a call. Queries also accept a body, which can hold any arguments.
local function request_of(call, port)
  local url = ("http://127.0.0.1:%d/v1/%s/%s"):format(port, call.kind, call.name)
  if call.kind == "query" and not next(call.arguments) then return url end
  return ("-d '%s' %s"):format(printer.json(call.arguments):gsub("'", [['\'']]), url)
end

-- Returns curl's arguments for the example calls, or an empty list if they are not found in time. A
-- child process tries the calls, because the app's functions may run for minutes.
local function find_requests(app, bundle, app_config, settings, port)
  local child = process.start(function(send)
    for _, call in ipairs(find_calls(app, bundle, app_config, settings)) do
      send(request_of(call, port))
    end
  end)

  local requests, deadline = {}, channel.clock() + SEARCH_S
  repeat
    process.wait({ child }, POLL_S)
    for request in child.take, child do
      requests[#requests + 1] = request
    end
  until child:ended() or channel.clock() > deadline
  child:kill()
  return requests
end

-- Routes are only named, because trying one could have any effect.
local function describe_routes(app)
  local routes = printer.sorted_keys(app.access.routes)
  if not routes[1] then return nil end
  return "The app's routes: "
    .. table.concat(routes, ", ", 1, math.min(#routes, ROUTES_SHOWN))
    .. (#routes > ROUTES_SHOWN and (", and %d more"):format(#routes - ROUTES_SHOWN) or "")
end

-- Returns true if the app restricts one of its own functions or routes to operators or admins.
local function has_restriction(app)
  for _, list in ipairs { "commands", "queries", "routes" } do
    for name, role in pairs(app.access[list]) do
      if (role == "operate" or role == "admin") and not name:find "^[%w_]+%." then
        return true
      end
    end
  end
  return false
end

-- Returns the commands as text, one on each line, and then a line that names the app's routes.
-- `options` are the flags of `moonclave dev`.
return function(bundle, app_config, options, address, http_ports)
  local is_kv = (fsm.files(bundle)["api.lua"] or ""):find('"PUT /kv/:key"', 1, true)
  local app = app_at(address)
  local lines = {}
  local function add(text, ...) lines[#lines + 1] = text:format(...) end

  local secret = credentials.secret_file
    and " --secret-file " .. shell_word(credentials.secret_file)
  local curl = secret and 'curl --oauth2-bearer "$token"' or "curl"
  if secret then add("  token=$(%s token --name me --role admin%s)", arg[0], secret) end

  if is_kv then
    add("  %s -X PUT --data-binary hello http://127.0.0.1:%d/kv/greeting", curl, http_ports[1])
    add("  %s http://127.0.0.1:%d/kv/greeting", curl, http_ports[#http_ports])
  elseif app then
    local requests = find_requests(app, bundle, app_config, options.settings, http_ports[1])
    for _, request in ipairs(requests) do
      add("  %s %s", curl, request)
    end
  end

  add("  %s status --addr %s%s", arg[0], address, secret or "")
  lines[#lines + 1] = app and describe_routes(app)
  if app and not secret and has_restriction(app) then
    add "Every client is an admin. To test access rules, set secret_file in a file for --config."
  end
  return table.concat(lines, "\n")
end
