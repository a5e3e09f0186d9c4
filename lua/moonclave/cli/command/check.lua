local config = require "moonclave.cli.shell.config"
local rocks = require "moonclave.base.rocks"
local start = require "moonclave.cli.command.start"

return {
  summary = "find mistakes in an app",
  usage = "APP [flags]",
  help = [[
Looks for mistakes in an app by reading its files, loading them as a node does, and running its
commands. The output first lists who may call each command, query and route. It then lists each
finding with its file, its line and advice. These are the kinds of findings:

  not there     a global that does not exist, such as io in a state machine or json in api.lua
  global        an assignment to a global in the state machine, or in a handler or task of api.lua
  argument      an argument that a function such as ctx.sql.delete or http.request does not take
  call          an `assert` or a second variable for the error of a function that raises its errors
  option        something that is ignored, such as `references` in the type of an argument
  unused        a declared argument that neither its SELECT nor the check of that query uses
  select        a SELECT that is not valid, or that has LIKE or GLOB on a bytes column
  time          a time in microseconds for ctx.at or expire, which take milliseconds
  order         __lt without __le: `<=` differs between builds of Lua
  kept outside  a variable outside the state that a function changes after loading
  shared        a table that is stored in two places in the state, where it becomes two copies
  holes         a nil element in a stored list, or the length of a table with nil elements
  expiry        an assignment that makes an expiring key permanent
  expiring element   an element of a stored list that expires, and so leaves a hole
  prefix        a range whose prefix can be nil, so that it reads other users' data
  bound         a `to` or `after` that has fewer parts than the table's keys
  null in range a `to` without a `from` on an optional column of an index
  limit         two rate limits that have the same name and different windows
  timer         a repeating timer that each deploy would set again
  response      a response of http.request whose status is never read
  late status   a 429 or 503 that a handler or middleware returns after a command was applied
  decode        json.decode of a request, which lets NaN through
  patch         a PATCH route that cannot tell null from an omitted field
  encoding      a string that is not UTF-8, which clients would get as bytes
  file name     a file that is not used because of its letter case, such as API.lua or Public/
  syntax, loading, sim.lua, raises   code that does not compile or load; errors raised by commands of sim.lua
  never done    a command or query that always fails (one note for all whose arguments were guessed)
  health        a health function that raises an error, or does not return a list of problems
  status        an HTTP status of an error that is not a number from 400 to 599
  action        a workflow's call whose name differs slightly from one in api.actions; options for
                an action that nothing calls; a name that is both a command and an action
  json type     a result that is a JSON array in one call and an object in another, or an object
                that always has the keys 1 to n
  undeclared    a command that is open to the public or to users, and declares no arguments
  access        a command that timers or workflows use, and that declares no access
  alias         a second name for a restricted command or query that declares no access
  too large     an app that exceeds entry_bytes_max, which --config can set
  body          a route that allows a larger body than entry_bytes_max or http_body_bytes_max
  diverges      machines that disagree
  unchecked     a rule that has failed on this app, or has taken too long

To test that the app is deterministic, the check generates commands as `moonclave sim` does, and
applies them to three copies of the state machine. The first copy only applies the commands, the
second also runs queries, and the third is restored from its snapshot every few entries. All three
must agree. Without --entries, a limit on their steps may end the commands early. The functions of policy.lua are called on made-up members, to find misspelled fields and
invalid results.

Most findings also stop a deploy. The exceptions are `call`, `health`, `status`, `sim.lua`, `raises`
in a command, and `never done` if other arguments or data could avoid the error.

To suppress a finding, end its line with `-- check: ignore`. To skip a whole file, such as a bundled
library, use `-- check: ignore file`. The exit code is 1 if there are findings. Notes point to code
that may well be correct, so they do not affect the exit code. Notes with the same cause are printed
as one, with a count, and --json lists each of them.

  moonclave check examples/kv
  moonclave check counter.lua --entries 100000 --seed 7
]],
  arguments = { "APP" },
  flags = {
    config.APP_FLAG,
    {
      "entries",
      "how many commands to replay (up to 2000, fewer if they are slow; 0: none)",
      value = "N",
      min = 0,
      max = 10000000,
    },
    {
      "seed",
      "the seed they are drawn from (1)",
      value = "S",
      min = 0,
      default = 1,
      unstable = true,
    },
    { "json", "one JSON object: {files, entries, findings, access}" },
  },
  run = function(options)
    options.app = options[1]
      or require "moonclave.cli.shell.flags".usage(
        "which app? `%s check APP`, a folder with an fsm.lua or a .lua file",
        arg[0]
      )
    rocks.add_to_cpath(options.app)
    options.app_config = start.read_app_config(options.config)
    return nil, nil, require "moonclave.cli.check.command".main(options)
  end,
}
