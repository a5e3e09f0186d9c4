local channel = require "moonclave.channel"
local children = require "moonclave.cli.nodes.children"
local cluster = require "moonclave.cli.cluster"
local credentials = require "moonclave.client.credentials"
local flags = require "moonclave.cli.shell.flags"
local fsm = require "moonclave.fsm"
local reloads = require "moonclave.cli.dev.reload"
local setup = require "moonclave.cli.nodes.setup"
local shows = require "moonclave.cli.dev.show"
local tty = require "moonclave.tty"
local process = require "moonclave.process"

local FLAGS = { { "no-open", "do not open the page in a browser" } }
for _, row in ipairs(require "moonclave.cli.command.cluster".flags) do
  if row[1] ~= "data" and row[1] ~= "log-level" and not row.hidden then
    table.insert(FLAGS, #FLAGS, row)
  end
end

-- Without a display, xdg-open would start a text browser.
local OPEN =
  'if [ -n "$BROWSER$DISPLAY$WAYLAND_DISPLAY" ]; then ${BROWSER:-xdg-open} %s >/dev/null 2>&1 & fi'

local dev = {}
dev.__index = dev

-- Returns true if a new cluster could start with the app.
function dev:loads()
  local fine, err = pcall(setup.read_app, self.options[1], self.options)
  if fine then return true end
  self.show:problem(
    "error",
    err.message:gsub("^the app .- is not valid: ", ""),
    (fsm.bundle(self.options[1]))
  )
  self.show:say("waiting", "a new cluster needs an app that loads")
end

function dev:welcome()
  local page = ("http://127.0.0.1:%d/ui/"):format(self.http_ports[1])
  local secret = credentials.secret_file and " --secret-file " .. credentials.secret_file
  local token = secret
    and ("\nThe page and curl need a token: %s token --name me --role admin%s"):format(
      arg[0],
      secret
    )
  self.show:say(
    "ready",
    page
      .. (token or "")
      .. "\nSave a file to reload. "
      .. (
        self.has_prompt and 'Type reset for a fresh state, or kill "n1" to try a failure.'
        or ("For a prompt: %s repl 127.0.0.1:%d%s\nCtrl-C ends it."):format(
          arg[0],
          self.ports[1],
          secret or ""
        )
      )
  )
  if not self.options.no_open and not self.opened then os.execute(OPEN:format(page)) end
  self.opened = true
end

-- Runs a new cluster. Returns the exit code, or nil if the user wants a fresh state.
function dev:run_cluster()
  local folder <close> = setup.make_folder()
  local reload, show, addresses, held, restart_wanted = self.reload, self.show, {}, {}, false
  local plan = {
    nodes = setup.plan_nodes(
      self.options,
      folder.path,
      self.ports,
      self.http_ports,
      self.has_prompt
    ),
    stop_s = 10,
    prompt = self.has_prompt,
  }
  for i, node in ipairs(plan.nodes) do
    addresses[i] = node.address
  end
  reload.running, reload.rejected = fsm.bundle(self.options[1]), false
  reload.saved = nil -- makes the reloader check this version, too
  function plan.ready() self:welcome() end
  local function show_line(node, line, replays)
    if reload.deploying then -- it is not yet known which version the line is about
      held[#held + 1] = { node, line, replays }
    elseif not (plan.all_ready and plan.kill_at) then
      show:log(node, line, reload.running, channel.clock(), replays)
    end
  end
  function plan.print(_, node, line) show_line(node, line, plan.nodes[node].replays or false) end
  function plan.reset()
    restart_wanted = self:loads()
    if restart_wanted then plan:stop() end
    return nil, "the state is kept, because the app does not load"
  end
  function plan.tick()
    show.out = plan.news or io.stdout
    reload:listen()
    while held[1] and not reload.deploying do
      show_line(table.unpack(table.remove(held, 1)))
    end
    if reload:is_saved() then reload:start(table.concat(addresses, ",")) end
    if show.closed then plan:stop() end
  end
  show:say(
    "starting",
    ("%s on %d node%s"):format(self.options[1], #addresses, addresses[2] and "s" or "")
  )
  local status = children.run(plan)
  show.out = io.stdout
  reload:cancel()
  if plan.signal or not restart_wanted then return status end
end

return {
  summary = "run an app while you write it, and reload it on save",
  usage = "APP [flags]",
  help = [[
Starts a local cluster, and opens its page with $BROWSER or xdg-open. When you save a file of the app, the new
version is deployed and checked. The state is kept; if `version` is higher, migrate converts it. All data is
removed at the end.

At a terminal there is a prompt, as in `moonclave cluster`: it calls the app, reads `state`, and kills, pauses and
partitions nodes. There, reset starts again with a fresh state, and Ctrl-D ends everything.

Errors are shown with file, line and source: those of loading, the findings of `moonclave check`, and failures of
commands, queries, timers, handlers and tasks. If the new version does not load, the old one keeps running.

  moonclave dev shop
  moonclave dev counter.lua --nodes 1 --no-open
]],
  arguments = { "APP" },
  needs = 1,
  flags = FLAGS,
  settings = true,
  run = function(options)
    flags.check_settings(options.settings)
    local bundle, code, problem = fsm.bundle(options[1])
    if not bundle then cluster.fail(code, "%s", problem) end
    setup.read_config(options)
    options.log_level = "debug" -- this level logs the failures of commands and queries
    local show = shows.new(options[1], io.stdout)
    local self = setmetatable({
      options = options,
      show = show,
      reload = reloads.new(options[1], show),
      has_prompt = not options.no_repl and tty.isatty(0) and tty.isatty(1),
    }, dev)
    while not (self.reload:is_saved() and self:loads()) do
      if process.take_signal() or show.closed then return end
      cluster.sleep(0.05)
    end
    self.ports, self.http_ports = setup.choose_ports(options)
    local status
    repeat
      status = self:run_cluster()
    until status
    return nil, nil, status
  end,
}
