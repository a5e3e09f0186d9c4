return {
  summary = "find out whether this program can take over a running cluster",
  usage = "[flags]",
  help = [[
Run this command with the new program, before you upgrade any node. It fetches the oldest snapshot
and the log that the node at --addr has kept, replays them in this process, and compares the results
with the node's. It then loads the deployed app, prepares its SELECTs, and looks for calls of
functions that this program lacks. It also compares the compatibility levels, and the releases of
Lua and SQLite. If this program has a higher level, it makes the dry run of `upgrade finalize` too.

Nodes of 1.1.0 or earlier may have flags with which this program does not start. The check names
them, but it can read a node's flags only on that node's machine.

The report lists problems, warnings, and the parts of the app that the check could not cover. The
exit code is 1 if there is a problem. The cluster keeps serving, and its data is not changed.

The cluster's api.lua and its start function run on this machine, with placeholders for secrets. They
run as you, or as the user nobody if you are root. A token of the role operate is enough.

  moonclave upgrade check --addr 127.0.0.1:5002
]],
  connects = true,
  run = function(options, cluster)
    local report = require "moonclave.cli.upgrade.check"(cluster, options.timeout)
    return report, require "moonclave.cli.upgrade.report".text(report), report.passed and 0 or 1
  end,
}
