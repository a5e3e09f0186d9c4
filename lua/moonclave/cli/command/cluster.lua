local channel = require "moonclave.channel"
local children = require "moonclave.cli.nodes.children"
local credentials = require "moonclave.client.credentials"
local flags = require "moonclave.cli.shell.flags"
local moonclave = require "moonclave"
local setup = require "moonclave.cli.nodes.setup"
local sleep = require "moonclave.cli.cluster".sleep
local tty = require "moonclave.tty"

local NAMES_SHOWN = 3
local ASK_S, POLL_S = 3.0, 0.02

-- ---- the welcome text ----

-- Returns the names that clients may call. A node knows them when it has loaded api.lua, shortly
-- after it is ready.
local function names_at(address)
  local client <close> =
    moonclave.connect { addresses = { address }, timeout = ASK_S, session = false }
  local deadline = channel.clock() + ASK_S
  while true do
    local app = client and client:call "app" or {}
    if not app.roles_unknown or channel.clock() > deadline then return app end
    sleep(POLL_S)
  end
end

-- Sorts the app's own names before those of modules, which contain a dot.
local function own_first(a, b)
  return (a:find "%." and "2" or "1") .. a < (b:find "%." and "2" or "1") .. b
end

local function how_to_try(is_kv, address, http_ports, redis_port)
  local lines = { "\nThe cluster is ready. Try it in another terminal, on any node:\n" }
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
  add("  %s http://127.0.0.1:%d/v1/status", curl, http_ports[1])
  add("  %s status --addr %s%s\n", arg[0], address, secret or "")
  if not (is_kv or redis_port) then
    add "Arguments: JSON after -d for commands, ?name=value for queries."
  end
  return table.concat(lines, "\n")
end

return {
  summary = "run a local cluster for development",
  usage = "APP [flags]",
  help = [[
Starts nodes of the app on this machine and shows their logs, each line prefixed with its node's name,
until Ctrl-C or SIGTERM. At a terminal there is a prompt once all nodes are ready (`moonclave help
repl`). The logs then continue in a file, and the nodes stop when the prompt ends. All data is removed
at the end, unless --data is given.

The prompt can also break things: kill "n2", start "n2", pause "n2", partition "n2", heal(). For
partitions, RPC and the nodes' own traffic pass through a relay, so measure speed with --no-repl.

  moonclave cluster examples/kv
  moonclave cluster counter.lua --nodes 5 --data data
]],
  arguments = { "APP" },
  flags = {
    { "nodes", "number of nodes (3)", value = "N", min = 1, max = 9, default = 3 },
    {
      "port",
      "port of n1 for nodes and RPC; n2 has the next one, and so on (5001)",
      value = "PORT",
      min = 1,
      max = 65000,
    },
    {
      "http-port",
      "HTTP port of n1; n2 has the next one, and so on (9091)",
      value = "PORT",
      min = 1,
      max = 65000,
    },
    {
      "redis-port",
      "port of n1 for Redis clients; n2 has the next one, and so on (none)",
      value = "PORT",
      min = 1,
      max = 65000,
    },
    {
      "data",
      "keep data in DIR/n1 ... (a temporary folder, removed at the end)",
      value = "DIR",
    },
    {
      "log-level",
      "of every node: debug, info, warn, error (info)",
      value = "LEVEL",
      one_of = { "debug", "info", "warn", "error" },
    },
    { "config", "a Lua config file for every node", value = "FILE" },
    { "no-repl", "do not open a prompt, only show the logs" },
    { "relay", hidden = true, value = "TEXT" }, -- runs the relay of one node instead
  },
  settings = true,
  run = function(options)
    if options.relay then
      return nil, nil, require "moonclave.cli.nodes.relay".run(options.relay)
    end
    flags.check_settings(options.settings)
    local is_kv = setup.read_app(options[1], options)
    local ports, http_ports = setup.choose_ports(options)
    setup.read_config(options)
    local folder <close> = setup.make_folder(options.data)
    local log, prompt =
      folder.path .. "/cluster.log", not options.no_repl and tty.isatty(0) and tty.isatty(1)
    local nodes = setup.plan_nodes(options, folder.path, ports, http_ports, prompt)
    print(
      ("starting %d node%s of %s; data in %s%s"):format(
        #nodes,
        #nodes == 1 and "" or "s",
        options[1] or "the default app",
        folder.path,
        folder.is_temporary and ", removed at the end" or ""
      )
    )
    io.stdout:flush()
    return nil,
      nil,
      children.run {
        nodes = nodes,
        log = log,
        prompt = prompt,
        stop_s = (options.settings.stop_timeout_ms or 10000) / 1000,
        ready = function()
          print(how_to_try(is_kv, nodes[1].address, http_ports, options.redis_port))
          print(
            prompt and ("Or here. The nodes' logs continue in\n  %s\n"):format(log)
              or "Ctrl-C ends it.\n"
          )
          io.stdout:flush()
        end,
      }
  end,
}
