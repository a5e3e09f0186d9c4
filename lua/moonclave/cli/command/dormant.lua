local deploy = require "moonclave.cli.command.deploy"
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local flags = require "moonclave.cli.shell.flags"
local fsm = require "moonclave.fsmcore"
local masks = require "moonclave.cli.deploy.report.mask"

return {
  summary = "list or drop the data that a deploy has set aside",
  usage = "[--drop [NAME...] [--dry-run] [-y]] [flags]",
  help = [[
Lists the tables, columns and modules that are dormant, because a deploy or a rollback has removed
them from the app. They return with a version that declares them. `moonclave sql` can read a
dormant table under its name, and a dormant column as _dormant_NAME.

  - A table keeps its rows until they reach its keep_ms. It must return with the same key.
  - A column keeps its value through a `put` or an `update`, and has none in new rows. Its indexes
    are dropped, and built again when it returns. It must return with the same type, and be optional
    or have a default both before and then. Only rows without a value get the new default.
  - A module's data leaves the state, its timers wait, and nothing in it expires. The outcomes of
    its running actions are lost, as in a crash. The time until it returns counts as its downtime.
  - A reference rejects no write, and `moonclave health` reports rows without a parent when it
    returns. Its `cascade` or `set_null` still acts, so that a new row does not inherit the children
    of a deleted one, except during an import or if the parent table has been given keep_ms. If only
    the referring column is dormant, `cascade` sets it to NULL instead of deleting the row. A
    default replaces those NULLs when the column returns, and a `fill` waits in `moonclave failures`
    until you retry it.

Once you know that you will not need the data, delete it with --drop. Each NAME is a table,
TABLE.COLUMN or a module. The tables of a module have names of their own. Without a name, --drop
deletes everything that is dormant. It deploys the running app again, and needs the role `admin`.
It warns you if a rollback to the previous app would need the data.

  moonclave dormant
  moonclave dormant --drop coupons orders.coupon
]],
  topic = "deploys",
  connects = true,
  arguments = { "NAME..." },
  flags = {
    { "drop", "delete the named data, or everything that is dormant" },
    { "dry-run", "only show what would change" },
    { "force", "even if the dry run finds likely problems" },
    masks.FLAG,
    { "skip-dry-run", "do not fetch the state: for a state that is too large" },
    { "yes", "do not ask for confirmation" },
  },
  check = function(options)
    if options.drop then return deploy.check_flags(options) end
    if options[1] then flags.usage "a NAME needs --drop" end
    if options.dry_run or options.force or options.skip_dry_run then
      flags.usage "--dry-run, --force and --skip-dry-run need --drop"
    end
  end,
  run = function(options, cluster)
    local status, node = cluster:current_status()
    cluster.require_app(status)
    if not node then cluster.fail_unconfirmed() end
    if options[1] then options.dropped_names = table.concat(options, " ") end
    local texts = options[1] and dormant.find(status.dormant, options)
      or dormant.list(status.dormant)
    if not status.dormant then return fsm.object {}, "nothing is dormant" end
    if not options.drop then return status.dormant, table.concat(texts, "\n") end
    local bundles = node:rpc "app/bundles"
    options[1], options.bundle, options.previous =
      "the running app", bundles.running, bundles.previous
    options.drop_dormant, options.drops, options.replaces = true, texts, status.app.hash
    options.replaces_index = status.app.index
    return deploy.run(options, node)
  end,
}
