local channel = require "moonclave.channel"
local children = require "moonclave.cli.nodes.children"
local cluster = require "moonclave.cli.cluster"
local credentials = require "moonclave.client.credentials"
local fail = require "moonclave.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local fsm = require "moonclave.fsmcore"
local hints = require "moonclave.cli.dev.hints"
local plural = require "moonclave.base.format".plural
local program = require "moonclave.program"
local reloads = require "moonclave.cli.dev.reload"
local rocks = require "moonclave.base.rocks"
local setup = require "moonclave.cli.nodes.setup"
local shows = require "moonclave.cli.dev.show"
local start = require "moonclave.cli.command.start"
local tty = require "moonclave.tty"
local process = require "moonclave.process"

-- Without a display, xdg-open would start a text browser.
local OPEN =
  'if [ -n "$BROWSER$DISPLAY$WAYLAND_DISPLAY" ]; then ${BROWSER:-xdg-open} %s >/dev/null 2>&1 & fi'

local dev = {}
dev.__index = dev

-- Returns true if a new cluster could start with the app, and keeps the app in `bundle`.
function dev:loads()
  local fine, result = pcall(setup.read_app, self.options[1], self.options)
  if fine then
    self.bundle = result
    return true
  end
  self.show:problem(
    "error",
    result.message:gsub("^the app .- is not valid: ", ""),
    (fsm.bundle(self.options[1]))
  )
  self.show:say("waiting", "a new cluster needs an app that loads")
end

function dev:welcome()
  local options = self.options
  local dashboard = ("http://127.0.0.1:%d/ui/"):format(self.http_ports[1])
  local lines = {
    "The dashboard is at "
      .. dashboard
      .. (credentials.secret_file and " and needs a token" or ""),
    "Try the app in another terminal:",
    hints(
      self.bundle,
      self.reload.app_config,
      options,
      "127.0.0.1:" .. self.ports[1],
      self.http_ports
    ),
    (options.no_reload and "" or "Save a file to reload the app. ")
      .. ("Press Ctrl-%s to stop."):format(self.has_repl and "D" or "C"),
  }

  self.show:say("ready", table.concat(lines, "\n"))
  if self.opens_browser then os.execute(OPEN:format(dashboard)) end
  self.opens_browser = false
end

local function connect(options) return require "moonclave.cli.shell.terminal".connect(options) end

local function move_time_forward(addresses)
  local connected <close> = connect { addr = table.concat(addresses, ","), timeout = 2 }
  connected:admin("rewind", { forward = true })
end

-- Runs a cluster. Returns the exit code, or nil if the user wants a fresh state.
function dev:run_cluster()
  local folder <close> = setup.make_folder(self.options.data)
  local reload, show, addresses, held = self.reload, self.show, {}, {}
  local plan = {
    nodes = setup.plan_nodes(
      self.options,
      folder.path,
      self.ports,
      self.http_ports,
      self.has_repl
    ),
    app_folder = program.folder(self.options[1]) and self.options[1] or ".",
    stop_s = (self.options.settings.stop_timeout_ms or 10000) / 1000,
    has_repl = self.has_repl,
    is_reset = self.is_reset,
  }

  for i, node in ipairs(plan.nodes) do
    addresses[i] = node.address
    node.replays = program.folder(folder.path .. "/" .. node.id) ~= nil
  end

  -- Errors quote source lines only if the running version is known. Existing data has its own
  -- version until the first reload, and with --no-reload the user deploys other versions.
  local is_known = not (plan.nodes[1].replays or self.options.no_reload)
  reload.running, reload.rejected = is_known and self.bundle or nil, false
  reload.saved = nil -- makes the reloader deploy and check the present files

  -- After a stop of more than 30 days, the cluster rejects commands until its time is confirmed.
  local may_hold_time = plan.nodes[1].replays
  local function confirm_time()
    may_hold_time = may_hold_time and not pcall(move_time_forward, addresses)
  end

  function plan.ready()
    confirm_time()
    self:welcome()
  end

  local function show_line(node, line, replays)
    if reload.deploying then -- it is not yet known which version the line is about
      held[#held + 1] = { node, line, replays }
    elseif not (plan.all_ready and plan.kill_at) then
      show:log(node, line, reload.running, channel.clock(), replays)
    end
  end

  function plan.print(_, node, line)
    if line:find "^%S+ WARN +host +the replicated time is held" then
      may_hold_time = true
    else
      show_line(node, line, plan.nodes[node].replays or false)
    end
  end

  function plan.joiner(labels)
    local node = setup.plan_joiner(self.options, folder.path, addresses, labels)
    addresses[#addresses + 1] = node.address
    return node
  end

  function plan.reset()
    if self.options.data then
      return nil, ("reset does not delete --data: exit, and remove %s"):format(folder.path)
    end
    plan.must_restart = self:loads()
    if plan.must_restart then plan:stop() end
    return nil, "the state is kept, because the app does not load"
  end

  function plan.tick()
    show.out = plan.news or io.stdout
    confirm_time()
    reload:listen()
    while held[1] and not reload.deploying do
      show_line(table.unpack(table.remove(held, 1)))
    end
    if not self.options.no_reload and reload:is_saved() then
      reload:start(table.concat(addresses, ","))
    end
    if show.closed then plan:stop() end
  end

  show:say(
    "starting",
    ("%s on %s"):format(self.options[1], plural(#addresses, "node"))
      .. (self.options.data and ", with data in " .. folder.path or "")
  )
  local status = children.run(plan)

  show.out = io.stdout
  reload:cancel()
  if not plan.must_restart then return status end
  self.is_reset = true
end

-- Reads the nodes' config file, if there is one. From now on this process uses the secret that it
-- names.
local function read_config(options)
  local file = start.read_config(options)
  if file.secret_file then credentials.use(file.secret_file) end
end

local function deploy(options)
  local connected <close> = connect(options)
  return require "moonclave.cli.command.deploy".run(options, connected)
end

return {
  summary = "run an app on a local cluster, and reload it on save",
  usage = "APP [flags]",
  help = [[
Starts a cluster on this machine, and prints how to try the app. When you save a file of the app,
the new version is deployed and checked, and the state is kept. If the new version does not load,
the old one keeps running. The output shows what the app logs, and each error with its source line.

At a terminal, the command also opens the dashboard (with $BROWSER or xdg-open) and a REPL. In the
REPL you can call the app, read `state`, start again with reset, and cause failures with kill "n2",
pause "n2" or partition "n2". To make partitions possible, RPC traffic passes through a relay
process, so use --no-repl when you measure speed.

The data is removed at the end, unless --data names a folder outside the app. If the app's files
have changed since that data was last used, they are deployed as soon as the cluster is ready,
except with --no-reload.

  moonclave dev shop
  moonclave dev counter.lua --nodes 5 --data data
]],
  arguments = { "APP" },
  needs = 1,
  flags = {
    {
      "nodes",
      "number of nodes (3)",
      value = "N",
      min = 1,
      max = 9,
      default = 3,
      unstable = true,
    },
    {
      "port",
      "port of n1 for nodes and RPC; n2 has the next one, and so on (5001)",
      value = "PORT",
      min = 1,
      max = 65000,
      unstable = true,
    },
    {
      "http-port",
      "HTTP port of n1; n2 has the next one, and so on (9091)",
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
      "show the nodes' own log from this level: debug, info, warn, error (warn)",
      value = "LEVEL",
      one_of = { "debug", "info", "warn", "error" },
    },
    { "config", "a Lua config file for every node", value = "FILE" },
    { "no-reload", "do not deploy the app when a file is saved" },
    { "no-repl", "do not open a REPL", unstable = true },
    { "no-open", "do not open the dashboard in a browser" },
    flags.EXPERIMENTAL,
    { "relay", hidden = true }, -- runs the relay of one node, which the argument describes
  },
  settings = true,
  run = function(options)
    if options.relay then
      return nil, nil, require "moonclave.cli.nodes.relay".run(options[1])
    end

    flags.check_settings(options.settings)
    local bundle, code, problem = fsm.bundle(options[1])
    if not bundle then fail(code, "%s", problem) end
    rocks.add_to_cpath(options[1])
    read_config(options)
    setup.check_node_count(options)

    local show = shows.new(options[1], io.stdout, options)
    local at_terminal = tty.isatty(0) and tty.isatty(1)
    local self = setmetatable({
      options = options,
      show = show,
      reload = reloads.new(options[1], start.read_app_config(options.config), show, deploy),
      has_repl = not options.no_repl and at_terminal,
      opens_browser = not options.no_open and at_terminal,
    }, dev)

    if options.no_reload then self.bundle = setup.read_app(options[1], options) end
    while not (self.bundle or self.reload:is_saved() and self:loads()) do
      if process.take_signal() or show.closed then return end
      cluster.sleep(0.05)
    end

    self.ports, self.http_ports = setup.choose_ports(options, 1, options.nodes)
    local status
    repeat
      status = self:run_cluster()
    until status
    return nil, nil, status
  end,
}
