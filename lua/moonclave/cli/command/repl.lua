local flags = require "moonclave.cli.shell.flags"

return {
  topic = "debugging",
  summary = "call the app and manage the cluster in a Lua REPL",
  usage = "[ADDR | DATA_FOLDER] [-e EXPR ... | -f FILE] [-y] [flags]",
  help = [[
Opens a Lua REPL that is connected to a cluster. Each command and query of the app is a function, as
in put{ key = "a", value = "1" }, and `state` is the cluster's state, read-only. Type help() to see
what else is available. ADDR is the address of any node, or several addresses separated by commas.
The default is 127.0.0.1:5001.

If you give the data folder of a running node instead, your input runs on the node itself, which
makes loops over a large state faster. Each input then has the sandbox and the limits of a query.
The node applies no commands while an input runs, so choose a follower for long loops.

To run a script, give its file with -f, or send it to standard input. A script is Lua, in which each
expression shows its value, and may also have any other input of the REPL. With -e, each argument is
one input. The REPL then stops at the first error, and operations that need confirmation fail unless
you add -y. The exit code is 0 for success, 1 if an input failed or no node responds, and 2 for an
invalid command line. A file with a syntax error does not run at all. From a pipe, each statement
runs when it has arrived, but everything from the first `local` on waits for the end of the input.

An input that begins with SELECT, WITH or EXPLAIN is SQL, and ends with a semicolon or, at a
terminal, an empty line. `require` searches the folder of the app that `moonclave dev` runs, or else
the current folder. Tab completes names, help topics, files and settings. pcall does not catch
Ctrl-C, and if that key has no effect, Ctrl-\ ends the program.

  moonclave repl
  moonclave repl -e 'put{ key = "a", value = "1" }' -e 'get{ key = "a" }'
  moonclave repl -f repair.lua -y
  moonclave repl --json -e 'members()' | jq '.[].id'
  moonclave repl data/n1 -e 'count(state.items)'

Scripts can rely on -e, -y, --json, the exit codes, calls of the app, `state`, `sql` and `member`.
Text output and the other functions may change: see `moonclave help stability`.

At a terminal, the REPL first runs the script ~/.moonclave_repl.lua, and keeps its history in
~/.moonclave_history. MOONCLAVE_REPL_STARTUP and MOONCLAVE_REPL_HISTORY name other files, or none if
they are empty. Set NO_COLOR to turn colours off.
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
    {
      "file",
      "run this script, and exit; same as -f, and may be repeated",
      short = "f",
      list = true,
      value = "FILE",
      unstable = true,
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
  check = function(options)
    if options.eval and options.file then
      flags.usage "-e cannot be used with -f: run the script with -e '\\i FILE'"
    end
  end,
  run = function(options)
    options.address, options.expressions = options[1] or options.addr, options.eval
    return nil, nil, 0, { repl = options }
  end,
}
