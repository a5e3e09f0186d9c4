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
  run = function(_, cluster)
    local response = cluster:snapshot()
    return response, ("snapshot at index %d, %d bytes"):format(response.index, response.size)
  end,
}
