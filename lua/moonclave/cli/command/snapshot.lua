local prompt = require "moonclave.base.prompt"

local POLL_S = 0.1

-- Raises an error unless the node responds, and has applied all that is committed.
local function require_current(options)
  local cluster <close> = require "moonclave.cli.shell.terminal".connect(options)
  if not select(2, cluster:current_status()) then cluster.fail_unconfirmed() end
end

local function await_node(options)
  local deadline = prompt.clock() + options.timeout
  while true do
    local is_current, err = pcall(require_current, options)
    if is_current then return end
    local may_pass = err.code == "unavailable" or err.code == "timeout"
    if not may_pass or prompt.clock() >= deadline then error(err, 0) end
    require "moonclave.cli.cluster".sleep(POLL_S)
  end
end

return {
  summary = "take a snapshot now",
  usage = "[flags]",
  help = [[
The node at --addr writes a snapshot of its applied state and deletes the log before it. Nodes do
this by themselves when the log is long (snapshot_log_bytes), and sooner when they are idle or stop.
The command waits until the snapshot is on disk, and prints its index and size.

  moonclave snapshot --addr 127.0.0.1:5002
]],
  connects = true,
  flags = { { "wait", "first wait until the node has started and caught up", unstable = true } },
  check = function(options)
    if options.wait then await_node(options) end
  end,
  run = function(_, cluster)
    local response = cluster:snapshot()
    return response, ("snapshot at index %d, %d bytes"):format(response.index, response.size)
  end,
}
