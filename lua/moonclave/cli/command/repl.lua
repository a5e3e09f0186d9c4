local flags = require "moonclave.cli.shell.flags"

return {
  summary = "control a cluster from an interactive prompt",
  usage = "[ADDR | DATA_FOLDER] [-e EXPR ...] [-y] [flags]",
  help = [[
A Lua prompt with the cluster as functions: status(), members(), transfer"n2", and each command and query of the app by
its name: put{ key = "a", value = "1" }. ADDR is the address of any node, or several separated by commas (default:
127.0.0.1:5001). help() lists all functions. `state` is the cluster's state, read-only and in pages: state.items.a. The
commands of the shell are functions, too: export "state.jsonl".

With the data folder of a node, on its own machine, Lua runs on the node itself, where a loop over a large state is
faster. Each input is then a query, with the sandbox and the limits of one. The node applies no
commands while it runs, so choose a follower for long loops.

-e EXPR evaluates an expression and exits; you can give several. Input from a pipe works the same way. There are no
colours or questions then: dangerous operations need -y, and the first expression that fails ends it. Exit codes: 0
done, 1 an expression failed or no node answers, 2 wrong usage.

  moonclave repl
  moonclave repl -e 'put{ key = "a", value = "1" }' -e 'get{ key = "a" }'
  moonclave repl --json -e 'members()' | jq '.[].id'
  moonclave repl data/n1 -e 'count(state.items)'

The history is kept in ~/.moonclave_history. MOONCLAVE_HISTORY=FILE names another file; if it is empty, there is no
history. NO_COLOR is respected.
]],
  arguments = { "ADDR" },
  flags = {
    { "json", "print each result as a line of JSON, errors too (on standard error)" },
    { "yes", "do not ask for confirmation; same as -y" },
    flags.SECRET,
    flags.CONFIG,
    -- from nodes/children.lua
    { "nodes", hidden = true, value = "FOLDER" },
    {
      "expressions",
      hidden = true,
      short = "e",
      list = true,
      value = "EXPR",
      missing = "-e needs an expression: -e 'members()'",
    },
  },
  run = function(options)
    options.address = options[1] or options.addr
    return nil, nil, require "moonclave.cli.repl.main".main(options)
  end,
}
