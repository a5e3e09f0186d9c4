local exec = require "moonclave.cli.exec"
local flags = require "moonclave.cli.shell.flags"
local json = require "moonclave.json"

local function read_code(path)
  if path == "-" then return io.read "a" end
  local file <close>, why = io.open(path, "rb")
  if not file then flags.usage("%s: give a file, or the code itself with -e", why) end
  local code, problem = file:read "a"
  return code or flags.usage("%s: %s", path, problem)
end

-- Skips a byte order mark and a shebang, as Lua does in a file. The line numbers stay the same.
local function without_header(code) return (code:gsub("^\u{FEFF}", ""):gsub("^#![^\n]*", "")) end

return {
  summary = "run Lua as one transaction, to repair data without a deploy",
  usage = "FILE | -e CODE [--dry-run] [--reason TEXT] [flags] | --abandon",
  help = [[
Runs a piece of Lua on the cluster as one command. The code has `state` and `ctx`, and calls the
commands and queries of the app and its modules as `command.NAME {...}` and `query.NAME {...}`. If it
fails, nothing changes. The FILE `-` is the standard input.

  moonclave exec -e 'ctx.sql.update("orders", { id = 1100 }, { ref = "A-7b" })'
  moonclave exec repair.lua --reason "ticket 4711"

The command first shows what the code would change, and asks for confirmation. If the real run would
change other rows, keys or values, it is rejected. The command needs the role `admin`.

With --batches, the code runs again and again until it returns nil. Each run is a transaction of its
own, and gets the result of the previous one as `cursor`. Only the first is previewed. The cluster
stores the progress. After an interruption or an error, no other batches can start until you choose
--resume, --restart or --abandon.
]],
  topic = "repair-data",
  connects = true,
  arguments = { "FILE" },
  flags = {
    { "eval", "the code to run, instead of a file", value = "CODE", short = "e", list = true },
    { "dry-run", "show the effect, and change nothing" },
    { "reason", "why you make this change, for the event and the log", value = "TEXT" },
    {
      "max-rows",
      "how many rows a run may change (as many as in the preview)",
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
    { "batches", "repeat the code until it returns nil" },
    { "cursor", "the `cursor` of the first run", value = "JSON" },
    { "resume", "continue the unfinished batches, also with corrected code" },
    { "restart", "start the batches from the beginning instead; nothing is undone" },
    { "abandon", "instead of code: end the unfinished batches; nothing is undone" },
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
    options.code = options.eval and table.concat(options.eval, "\n")
      or without_header(read_code(options[1]))
    if not options.code:find "%S" then flags.usage "the code is empty" end
    if not options.cursor then return end
    local cursor, why = json.decode(options.cursor)
    options.cursor = cursor or flags.usage("--cursor must be JSON: %s", why or "but not false")
  end,
  run = function(options, cluster) return exec.run(cluster, options.code, options) end,
}
