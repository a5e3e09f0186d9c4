local backups = require "moonclave.cli.backups"
local flags = require "moonclave.cli.shell.flags"
local history = require "moonclave.cli.history"
local program = require "moonclave.program"
local terminal = require "moonclave.cli.shell.terminal"
local tty = require "moonclave.tty"

return {
  summary = "write the cluster's state to a file",
  usage = "FILE [--addr HOST:PORT] [flags]",
  help = [[
Copies the state, the app with its config, the settings and the sessions from any node, as of one log index. The node
keeps serving. Everything is checked as it arrives. The file is called FILE.partial until it is complete and on disk.
`-` writes to stdout. `moonclave restore` restores it.

  moonclave backup kv.backup --addr 127.0.0.1:5002
  moonclave backup - | ssh store 'cat > kv.backup'
  moonclave backup --verify kv.backup

Exit code 70: the file is damaged.
]],
  connects = true,
  arguments = { "FILE" }, needs = 1,
  flags = {
    { "consistency", "linearizable: everything acknowledged before is in it (the default); stale: what the node " ..
      "has, even without a leader", value = "WORD", one_of = { "linearizable", "stale" }, default = "linearizable" },
    { "history", "add an older state and the log since, for `moonclave inspect replay FILE`" },
    { "json", "print what is in it as JSON" },
    { "timeout", "how long the node may take to begin (60)", value = "SECONDS", min = 1, max = 86400,
      default = 60 },
    { "verify", "check an existing FILE; asks no node" },
  },
  check = function(options)
    local path = options[1]
    if options.verify then return backups.verify(terminal.alone(options), path) end
    if program.folder(path) then flags.usage("%s is a folder: name a file, as in %s/kv.backup", path, path) end
    if path == "-" and tty.isatty(1) then
      flags.usage "stdout is a terminal: name a FILE, or send it somewhere"
    end
  end,
  run = function(options, cluster)
    local path = options[1]
    local file <close> = backups.create(path)
    local node, past = backups.one_node(cluster), nil
    local _ <close>, about, size = backups.fetch(node, { what = "backup", consistency = options.consistency,
      timeout = options.timeout, keep = function(bytes) file:write(bytes) end })
    if options.history then
      past = history.fetch(node)
      local head = backups.history_head(past.bytes)
      file:write(head)
      file:write(past.bytes)
      about.history, size = past:range(about.index), size + #head + #past.bytes
    end
    file:keep()
    local text = ("%s: index %d, %s, %s"):format(path == "-" and "backup" or path, about.index, backups.items(about),
      backups.bytes(size)) .. (past and "; history: " .. about.history or "")
    if path ~= "-" then return about, text end
    io.stderr:write(text, "\n") -- stdout is the file
  end,
}
