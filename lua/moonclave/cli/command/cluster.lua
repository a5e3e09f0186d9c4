local children = require "moonclave.cli.shell.children"
local config = require "moonclave.cli.shell.config"
local flags = require "moonclave.cli.shell.flags"
local setup = require "moonclave.cli.shell.setup"
local tty = require "moonclave.tty"

local NAMES_SHOWN = 3

-- ---- the welcome text ----

local function how_to_try(names, is_kv, address, http_ports, redis_port)
  local lines = { "\nThe cluster is ready. Try it in another terminal, on any node:\n" }
  local function add(text, ...) lines[#lines + 1] = text:format(...) end
  if redis_port then
    add("  redis-cli -p %d", redis_port)
  elseif is_kv then
    add("  curl -X PUT --data-binary hello http://127.0.0.1:%d/kv/greeting", http_ports[1])
    add("  curl http://127.0.0.1:%d/kv/greeting", http_ports[#http_ports])
  else
    for _, kind in ipairs { { "commands", "curl -d '{}'", "command" }, { "queries", "curl", "query" } } do
      local list = names[kind[1]] or {}
      for i = 1, math.min(#list, NAMES_SHOWN) do
        add("  %s http://127.0.0.1:%d/v1/%s/%s", kind[2], http_ports[1], kind[3], list[i])
      end
    end
  end
  add("  curl http://127.0.0.1:%d/v1/status\n  %s status --addr %s\n", http_ports[1], arg[0], address)
  if not (is_kv or redis_port) then add "Arguments: JSON after -d for commands, ?name=value for queries." end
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

  moonclave cluster examples/kv
  moonclave cluster counter.lua --nodes 5 --data data
]],
  arguments = { "APP" },
  flags = {
    { "nodes", "number of nodes (3)", value = "N", min = 1, max = 9, default = 3 },
    { "port", "port of n1 for nodes and RPC; n2 has the next one, and so on (5001)", value = "PORT", min = 1,
      max = 65000 },
    { "http-port", "HTTP port of n1; n2 has the next one, and so on (9091)", value = "PORT", min = 1, max = 65000 },
    { "redis-port", "port of n1 for Redis clients; n2 has the next one, and so on (none)", value = "PORT", min = 1,
      max = 65000 },
    { "data", "keep data in DIR/n1 ... (a temporary folder, removed at the end)", value = "DIR" },
    { "log-level", "of every node: debug, info, warn, error (info)", value = "LEVEL",
      one_of = { "debug", "info", "warn", "error" } },
    { "config", "a Lua config file for every node", value = "FILE" },
    { "no-repl", "do not open a prompt, only show the logs" },
  },
  settings = true,
  run = function(options)
    flags.check_settings(options.settings)
    local names, is_kv = setup.read_app(options[1], options)
    local ports, http_ports = setup.choose_ports(options)
    local secret_file = options.config and config.read(options.config).secret_file
    local folder <close> = setup.make_folder(options.data)
    local log, prompt = folder.path .. "/cluster.log", not options.no_repl and tty.isatty(0) and tty.isatty(1)
    local nodes = setup.plan_nodes(options, folder.path, ports, http_ports)
    print(("starting %d node%s of %s; data in %s%s"):format(#nodes, #nodes == 1 and "" or "s",
      options[1] or "the default app", folder.path, folder.is_temporary and ", removed at the end" or ""))
    io.stdout:flush()
    return nil, nil, children.run {
      nodes = nodes, log = log, prompt = prompt, stop_s = (options.settings.stop_timeout_ms or 10000) / 1000,
      secret_file = secret_file,
      ready = function()
        print(how_to_try(names, is_kv, nodes[1].address, http_ports, options.redis_port))
        print(prompt and ("Or here. The nodes' logs continue in\n  %s\n"):format(log) or "Ctrl-C ends it.\n")
        io.stdout:flush()
      end,
    }
  end,
}
