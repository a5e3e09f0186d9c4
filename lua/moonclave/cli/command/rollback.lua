local deploy = require "moonclave.cli.command.deploy"
local fail = require "moonclave.base.errors".fail
local masks = require "moonclave.cli.deploy.report.mask"

local NO_PREVIOUS = "the cluster has no previous app. A deploy keeps the app that it replaces, "
  .. "and a rollback forgets it. To go back further, use `moonclave deploy APP --keep-data`"

return {
  summary = "return to the previous version of the app",
  usage = "[--dry-run] [-y] [flags]",
  help = [[
Deploys the app that ran before the last deploy. The cluster keeps that app, so you do not need its
files. The command shows the same report as `moonclave deploy`, and asks for confirmation. It
warns you if the previous app had errors, or if data that it needs has been dropped. Only the nodes
load its api.lua, so a dry run needs the role admin to show how the access rules change.

A rollback deletes nothing. Tables, columns and modules that the previous app does not know
become dormant, and return when you deploy a version that knows them. If the last deploy has raised
the app's `version`, the running app needs an fsm.rollback function that converts the state.

To undo a rollback, deploy the newer files again. A second rollback does not do that, so you can
safely repeat the command after a timeout.

  moonclave rollback --dry-run --diff
  moonclave rollback --addr 127.0.0.1:5002 -y
]],
  topic = "deploys",
  connects = true,
  flags = {
    { "diff", "also print the lines that would change", unstable = true },
    { "dry-run", "only show what would change" },
    { "force", "even if the dry run finds likely problems" },
    { "json", "print everything as one JSON object; needs --yes or --dry-run" },
    {
      "shorten-retention",
      "even if the previous app has a shorter keep_ms, which deletes rows",
    },
    masks.FLAG,
    { "skip-dry-run", "do not fetch the state: if it is too large, or the dry run fails" },
    { "yes", "do not ask for confirmation" },
  },
  check = deploy.check_flags,
  run = function(options, cluster)
    local status, node = cluster:current_status()
    cluster.require_app(status)
    local bundles = (node or cluster):rpc "app/bundles"
    if not (bundles.previous or node) then cluster.fail_unconfirmed() end
    if not bundles.previous then fail("not_found", NO_PREVIOUS) end
    options[1], options.bundle = "the previous app", bundles.previous
    options.rollback, options.replaces = true, bundles.hash
    options.replaces_index = status.app.index
    return deploy.run(options, node or cluster)
  end,
}
