local deploy = require "moonclave.cli.command.deploy"
local dormant = require "moonclave.cli.deploy.dormant"
local flags = require "moonclave.cli.shell.flags"
local fsm = require "moonclave.fsm"

return {
  summary = "list or drop the data that a rollback has set aside",
  usage = "[--drop [--dry-run] [-y]] [flags]",
  help = [[
Lists the tables, columns, modules and timers that are dormant. They became dormant in a rollback or
in a deploy with --keep-data, because the app that runs now does not know them. They return with a
version that does.

The app cannot delete dormant data, not even to erase a person. So once you know that you will not
need it, delete all of it with --drop. That deploys the running app again, and needs the role `admin`.

  moonclave dormant
  moonclave dormant --drop
]],
  topic = "roll-back",
  connects = true,
  flags = {
    { "drop", "delete everything that is dormant" },
    { "dry-run", "only show what would change" },
    { "force", "even if the dry run finds likely problems" },
    { "skip-dry-run", "do not fetch the state: for a state that is too large" },
    { "yes", "do not ask for confirmation" },
  },
  check = function(options)
    if options.drop then return deploy.check_flags(options) end
    if options.dry_run or options.force or options.skip_dry_run then
      flags.usage "--dry-run, --force and --skip-dry-run need --drop"
    end
  end,
  run = function(options, cluster)
    local status, node = cluster:current_status()
    if not status.dormant then return fsm.object {}, "nothing is dormant" end
    if not options.drop then
      return status.dormant, table.concat(dormant.list(status.dormant), "\n")
    end
    options[1], options.bundle = "the running app", (node or cluster):rpc("app/bundles").running
    options.drop_dormant, options.replaces = true, status.app.hash
    return deploy.run(options, cluster)
  end,
}
