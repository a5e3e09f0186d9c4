return {
  summary = "find mistakes in an app",
  usage = "APP [flags]",
  help = [[
Reads the app's files, loads them as a node does, and replays commands. Prints who may call each command, query and
route. Then prints each finding with its file and line, and what to do about it:

  not there     a global that state machines do not have: os, io, print ...
  global        an assignment to a global in the state machine, or in a handler or task of api.lua
  order         __lt without __le: `<=` differs between builds of Lua
  kept outside  a variable outside the state that a function changes after loading
  syntax, loading, sim.lua, raises   code that does not compile or load; errors raised by commands of sim.lua
  never done    a command or query that always fails
  status        an HTTP status of an error that is not a number from 400 to 599
  action        a workflow's call whose name differs slightly from one in api.actions
  json type     a result that is a JSON array in one call and an object in another
  unread        a field of fsm.lua or api.lua that nodes do not use
  undeclared    a command that is open to the public or to users, and has no entry in fsm.arguments
  diverges      machines that disagree

The replay draws commands as `moonclave sim` does (from APP/sim.lua, or with made-up arguments) and applies them to
three machines: one is left alone, one also answers queries, one is restored from its snapshot every few entries. A
line that ends in `-- check: ignore` is not reported; `-- check: ignore file` leaves out the whole file, for example a
bundled library. Exits with 1 if there are findings. A note is not a finding: the app may be right.

  moonclave check examples/kv
  moonclave check counter.lua --entries 100000 --seed 7
]],
  arguments = { "APP" },
  flags = {
    {
      "entries",
      "how many commands to replay (2000; 0: none)",
      value = "N",
      min = 0,
      max = 10000000,
      default = 2000,
    },
    {
      "seed",
      "the seed they are drawn from (1)",
      value = "S",
      min = 0,
      max = math.maxinteger,
      default = 1,
    },
    { "json", "one JSON object: {files, entries, findings, access}" },
  },
  run = function(options)
    options.app = options[1]
      or require "moonclave.cli.shell.flags".usage(
        "which app? `%s check APP`, a folder with an fsm.lua or a .lua file",
        arg[0]
      )
    return nil, nil, require "moonclave.cli.check.command".main(options)
  end,
}
