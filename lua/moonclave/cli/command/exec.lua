local check_release = require "moonclave.cli.cluster".check_release
local exec = require "moonclave.cli.exec"
local flags = require "moonclave.cli.shell.flags"
local format = require "moonclave.base.format"

local function read_code(path)
  if path == "-" then return io.read "a" end
  local file <close>, why = io.open(path, "rb")
  if not file then flags.usage("%s: give a file, or the code itself with -e", why) end
  local code, problem = file:read "a"
  return code or flags.usage("%s: %s", path, problem)
end

return {
  summary = "run Lua as one transaction, to repair data without a deploy",
  usage = "FILE | -e CODE [--dry-run] [--reason TEXT] [flags] | --abandon",
  help = [[
Runs a piece of Lua on the cluster as one command. The code has `state` and `ctx`, and calls the
commands and queries of the app and its modules as `command.NAME {...}` and `query.NAME {...}`. If it
fails, or reads a name that does not exist, nothing changes. The FILE `-` is the standard input.

  moonclave exec -e 'ctx.sql.update("orders", { id = 1100 }, { ref = "A-7b" })'
  moonclave exec repair.lua --reason "ticket 4711"

The command first shows what the code would change, and asks for confirmation. If the real run would
change other rows, keys or values, it is rejected. The command needs the role `admin`. The preview
also shows what the code returns and prints. Of many changes, it shows the first ten, and the last
five unless there are over 20,000. The real run is applied once, even if the leader fails.

With --each, the code runs once for each `row` of an SQL table, or for each `item_key` and `item`
of a map in the state, in key order. In that table it may change or delete only what it was given.
`row` is a copy, so write it with ctx.sql.

  moonclave exec --each orders -e 'row.ref = row.ref:lower() ctx.sql.put("orders", row)'
  moonclave exec --each state.users -e 'item.plan = item.plan or "free"'

Each batch is a transaction of its own, and only the first is previewed. The cluster stores the
position. After an interruption or an error, no other run can start until you choose --resume,
--restart or --abandon. If a deploy, a rollback or a restore has come since the run began, --resume
names it and changes nothing, until you add --accept-deploy with its index. Repeating the code of
the latest run needs --restart too.

A backup has the position together with the rows. `moonclave import` is rejected until the run has
ended, but a transaction without --each always works, for example to correct the row at which the
run stopped.
]],
  topic = "data",
  connects = true,
  arguments = { "FILE" },
  flags = {
    { "eval", "the code to run, instead of a file", value = "CODE", short = "e", list = true },
    { "dry-run", "show the effect, and change nothing" },
    { "reason", "why you make this change, for the event and the log", value = "TEXT" },
    {
      "max-rows",
      "how many rows it may change (as in the preview; with --each, any number per batch)",
      value = "N",
      min = 0,
      max = 1000000000,
    },
    {
      "max-keys",
      "the same for the keys of the state, timers and expiries",
      value = "N",
      min = 0,
      max = 1000000000,
    },
    { "skip-compare", "apply it even if the data has changed since the preview" },
    {
      "each",
      "run the code for each row of a table, or each item of state.NAME",
      value = "TABLE",
    },
    {
      "batch-size",
      "how many rows or items one transaction of --each handles (1000)",
      value = "N",
      min = 1,
      max = 10000,
    },
    {
      "stable-keys",
      "with --each on a map whose keys are 1 to n: its items never move to other keys",
      unstable = true,
    },
    { "resume", "continue the unfinished run of --each, also with corrected code" },
    {
      "accept-deploy",
      "with --resume: the code suits the app that was deployed or restored at this index",
      value = "INDEX",
      min = 1,
    },
    { "restart", "start --each from the beginning again; nothing is undone" },
    { "abandon", "instead of code: end the unfinished run; nothing is undone" },
    { "yes", "do not ask for confirmation" },
  },
  check = function(options)
    if options.abandon and not (options[1] or options.eval) then
      options.code = ""
      return
    end
    if (options[1] == nil) == (options.eval == nil) then
      flags.usage "give either a FILE, or -e CODE"
    end
    local code = options.eval and table.concat(options.eval, "\n") or read_code(options[1])
    options.code =
      format.without_header(format.require_utf8(code, options[1] ~= "-" and options[1]))
    if not options.code:find "%S" then flags.usage "the code is empty" end
  end,
  run = function(options, cluster)
    local status = cluster:rpc "status"
    check_release(status)
    cluster.require_app(status)
    return exec.run(cluster, options.code, options)
  end,
}
