local children = require "moonclave.shell.children"
local flags = require "moonclave.shell.flags"
local fsm = require "moonclave.fsm"
local program = require "moonclave.program"
local tty = require "moonclave.tty"

local fail = require "moonclave.cluster".fail

local NAMES_SHOWN = 3

-- ---- the app ----

-- Loads the app, so that an error is shown once, not by each node. Returns the names of its commands and queries, and
-- whether it serves /kv/KEY.
local function read_app(path, options)
  if not path then return {}, true end
  local bundle, code, problem = fsm.bundle(path)
  if not bundle then fail(code, "%s", problem) end
  local machine = fsm.new(options.settings)
  code, problem = machine:load(bundle, {}, { index = 1, term = 1 })
  if code ~= "ok" and not options.config then -- init may need what is in the config: then the nodes report errors
    fail(code, "the app %s is not valid: %s", path, problem)
  end
  local api = fsm.files(bundle)["api.lua"] or ""
  return code == "ok" and machine:names() or {}, api:find('"PUT /kv/:key"', 1, true) ~= nil
end

-- ---- ports and folders ----

-- Chooses free ports. A default port that is in use is replaced. A port from a flag is not, and neither are the ports
-- of existing data: it has them in its configuration.
local function choose_ports(options)
  local wanted, chosen = {}, {}
  for i = 1, options.nodes do
    wanted[#wanted + 1] = { flag = "port", port = (options.port or 5001) + i - 1, given = options.port }
    wanted[#wanted + 1] = { flag = "http-port", port = (options.http_port or 9091) + i - 1, given = options.http_port }
  end
  for i, one in ipairs(wanted) do chosen[i] = one.port end
  for i, found in ipairs(program.ports(chosen)) do
    local one, node = wanted[i], (i + 1) // 2
    local port, why = table.unpack(found)
    if why and (one.given or options.data) then
      fail("unavailable", "n%d cannot listen on 127.0.0.1:%d: %s: give another --%s", node, one.port, why, one.flag)
    elseif why then
      print(("port %d is taken: n%d uses %d for --%s"):format(one.port, node, port, one.flag))
    end
    chosen[i] = port
  end
  local ports, http_ports = {}, {}
  for i = 1, options.nodes do ports[i], http_ports[i] = chosen[2 * i - 1], chosen[2 * i] end
  return ports, http_ports
end

-- Deletes a file, or a folder with its contents; links are not followed.
local function remove(path)
  if os.remove(path) then return end
  for _, name in ipairs(program.folder(path) or {}) do
    if name ~= "." and name ~= ".." then remove(path .. "/" .. name) end
  end
  os.remove(path)
end

local temporary = { is_temporary = true, __close = function(folder) remove(folder.path) end }
temporary.__index = temporary

-- The data folder, for a variable with <close>: a temporary folder is then deleted.
local function make_folder(path)
  if path then
    local made, why, is_there = program.make_folder(path)
    if not made and not (is_there and program.folder(path)) then
      fail("io_error", "%s: the folder cannot be created: %s", path, is_there and "Not a directory" or why)
    end
    return setmetatable({ path = path }, { __close = function() end })
  end
  local made, why = program.temporary_folder "cluster"
  if not made then fail("io_error", "%s: set TMPDIR, or give --data", why) end
  return setmetatable({ path = made }, temporary)
end

local function plan_nodes(options, folder, ports, http_ports)
  local nodes, peers = {}, {}
  for i, port in ipairs(ports) do peers[i] = ("n%d=127.0.0.1:%d"):format(i, port) end
  for i, port in ipairs(ports) do
    local id, address = "n" .. i, "127.0.0.1:" .. port
    local words = { "moonclave", "start", "--id=" .. id, "--addr=" .. address, "--http-port=" .. http_ports[i],
      "--peers=" .. table.concat(peers, ","), "--data=" .. folder .. "/" .. id, "--stop-with-stdin" }
    if options[1] then table.insert(words, 3, options[1]) end
    if options.log_level then words[#words + 1] = "--log-level=" .. options.log_level end
    if options.config then words[#words + 1] = "--config=" .. options.config end
    for name, value in pairs(options.settings) do words[#words + 1] = ("--%s=%d"):format(name, value) end
    nodes[i] = { id = id, address = address, words = words }
  end
  return nodes
end

-- ---- the welcome text ----

local function how_to_try(names, is_kv, address, http_ports)
  local lines = { "\nThe cluster is ready. Try it in another terminal, on any node:\n" }
  local function add(text, ...) lines[#lines + 1] = text:format(...) end
  if is_kv then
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
  if not is_kv then add "Arguments: JSON after -d for commands, ?name=value for queries." end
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
    { "nodes", "number of nodes (3)", value = "N", least = 1, most = 9, default = 3 },
    { "port", "port of n1 for nodes and RPC; n2 has the next one, and so on (5001)", value = "PORT", least = 1,
      most = 65000 },
    { "http-port", "HTTP port of n1; n2 has the next one, and so on (9091)", value = "PORT", least = 1, most = 65000 },
    { "data", "keep data in DIR/n1 ... (a temporary folder, removed at the end)", value = "DIR" },
    { "log-level", "of every node: debug, info, warn, error (info)", value = "LEVEL",
      one_of = { "debug", "info", "warn", "error" } },
    { "config", "a Lua config file for every node", value = "FILE" },
    { "no-repl", "do not open a prompt, only show the logs" },
  },
  settings = true,
  run = function(options)
    flags.check_settings(options.settings)
    local names, is_kv = read_app(options[1], options)
    local ports, http_ports = choose_ports(options)
    local folder <close> = make_folder(options.data)
    local log, prompt = folder.path .. "/cluster.log", not options.no_repl and tty.isatty(0) and tty.isatty(1)
    local nodes = plan_nodes(options, folder.path, ports, http_ports)
    print(("starting %d node%s of %s; data in %s%s"):format(#nodes, #nodes == 1 and "" or "s",
      options[1] or "the default app", folder.path, folder.is_temporary and ", removed at the end" or ""))
    io.stdout:flush()
    return nil, nil, children.run {
      nodes = nodes, log = log, prompt = prompt, stop_s = (options.settings.stop_timeout_ms or 10000) / 1000,
      ready = function()
        print(how_to_try(names, is_kv, nodes[1].address, http_ports))
        print(prompt and ("Or here. The nodes' logs continue in\n  %s\n"):format(log) or "Ctrl-C ends it.\n")
        io.stdout:flush()
      end,
    }
  end,
}
