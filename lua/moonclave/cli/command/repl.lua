local flags = require "moonclave.cli.shell.flags"

return {
  summary = "call the app and manage the cluster in a Lua REPL",
  usage = "[ADDR | DATA_FOLDER] [-e EXPR ...] [-y] [flags]",
  help = [[
Opens a Lua REPL that is connected to a cluster. Each command and query of the app is a function, as
in put{ key = "a", value = "1" }, and `state` is the cluster's state, read-only. Type help() to see
what else is available. ADDR is the address of any node, or several addresses separated by commas.
The default is 127.0.0.1:5001.

If you give the data folder of a running node instead, your input runs on the node itself, which
makes loops over a large state faster. Each input then has the sandbox and the limits of a query.
The node applies no commands while an input runs, so choose a follower for long loops.

In a script, give one or more expressions with -e, or on standard input. The REPL then stops at the
first error, and operations that need confirmation fail unless you add -y. The exit code is 0 for
success, 1 if an expression failed or no node responds, and 2 for an invalid command line.

  moonclave repl
  moonclave repl -e 'put{ key = "a", value = "1" }' -e 'get{ key = "a" }'
  moonclave repl --json -e 'members()' | jq '.[].id'
  moonclave repl data/n1 -e 'count(state.items)'

Scripts can rely on -e, -y, --json, the exit codes, calls of the app, `state`, `sql` and `member`.
Text output and the other functions may change: see `moonclave help stability`.

The history is kept in ~/.moonclave_history. Set MOONCLAVE_REPL_HISTORY to use another file, or to
an empty value to keep no history. Set NO_COLOR to turn colours off.
]],
  arguments = { "ADDR" },
  flags = {
    { "addr", "the same as ADDR", value = "HOST:PORT,..." },
    {
      "eval",
      "run this expression, and exit; same as -e, and may be repeated",
      short = "e",
      list = true,
      value = "EXPR",
    },
    { "json", "print each result as a line of JSON, errors too (on standard error)" },
    { "yes", "do not ask for confirmation; same as -y" },
    flags.SECRET,
    flags.CONFIG,
    -- from nodes/children.lua
    { "app", hidden = true, value = "FOLDER" },
    { "nodes", hidden = true, value = "FOLDER" },
  },
  excludes = { addr = "ADDR" },
  run = function(options)
    options.address, options.expressions = options[1] or options.addr, options.eval
    return nil, nil, 0, { repl = options }
  end,
}
