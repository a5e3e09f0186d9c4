local masks = require "moonclave.cli.deploy.report.mask"

return {
  summary = "find out whether this program can take over a running cluster",
  usage = "[flags]",
  help = [[
Run this command with the new program, before you upgrade any node. It fetches the oldest snapshot
and the log that the node at --addr has kept, replays them in this process, and compares the results
with the node's. It then loads the deployed app, prepares its SELECTs, and looks for calls of
functions that this program lacks. It also compares the compatibility levels, and the releases of
Lua and SQLite. If this program has a higher level, it makes the dry run of `upgrade finalize` too.

A node may have flags, a config file or an APP with which this program does not start. The check
names them, but it can read them only on that node's machine. It also warns of the other upgrade
steps that show in the flags, the labels or the app, such as what would stop the next deploy.

The report lists problems, warnings, and the parts of the app that the check could not cover. The
exit code is 1 if there is a problem. The cluster keeps serving, and its data is not changed.

The history and a copy of the state are kept in memory. If the node's machine has little to spare,
use another one with the same libraries. On a busy cluster, give the address of a follower.

If the replay stops or differs, run the check with the old program too, but not as root, because
1.1.0 keeps root's privileges for api.lua. If that also fails, this node's history is at fault, so
try another node. Otherwise, keep the old release, and report a bug. To find the command, run
`moonclave backup FILE --history`, and compare `inspect replay FILE` of both programs.

If the problem is in the app, use the old program to deploy a version that works with both releases.
A line that can never run may end with `-- check: ignore` instead. Level 7 rejects a range on an
optional column that has a `to` without a `from`; `from = 0` leaves out the rows without a value. If
api.lua needs a module in C, install it on this machine, where the user nobody can read it.

The cluster's api.lua and its start function run on this machine, with placeholders for secrets. They
run as you, or as the user nobody if you are root. A token of the role operate is enough.

  moonclave upgrade check --addr 127.0.0.1:5002
]],
  connects = true,
  flags = { masks.FLAG },
  run = function(options, cluster)
    local start = require "moonclave.cli.command.start"
    local report = require "moonclave.cli.upgrade.check"(cluster, options, start)
    return report, require "moonclave.cli.upgrade.report".text(report), report.passed and 0 or 1
  end,
}
