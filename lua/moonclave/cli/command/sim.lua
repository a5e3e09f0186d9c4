local config = require "moonclave.cli.shell.config"
local outputs = require "moonclave.base.outputs"
local start = require "moonclave.cli.command.start"

return {
  topic = "testing",
  summary = "test an app in simulated clusters with faults",
  usage = "APP [flags]",
  help = [[
Tests the app in simulated clusters with a virtual clock, network and disk. The simulator crashes
nodes, loses and delays messages, partitions the network, fills and breaks disks, and makes clocks
jump. A seed determines all of these faults, so the same seed always produces the same run. Each run
checks that no acknowledged write is lost, that the nodes agree, that responses are linearizable,
and that the cluster recovers once the faults end. It also fails if a SELECT of fsm.invariants
returns a row, or if a command, a query, a timer or a function of sim.lua raises a Lua error.

If the app has a policy.lua, each seed also runs that policy while nodes join, die and return. The
seed fails if the policy raises an error, wants to remove a live member, never stops changing the
members, or breaks an invariant of sim.lua. See `moonclave help members/write-and-test-a-policy`.

APP/sim.lua defines the clients' requests, a model that checks the responses, and invariants of the
state. `moonclave new` writes an example. Without that file, every command and query is called with
generated arguments. If a function is internal, or does not declare its arguments, they may make no
sense, so its Lua errors are only listed.

With --deploy NEXT, each run also deploys the app NEXT at a random moment. The run fails if the
deploy is rejected, for example because fsm.migrate fails, or if an invariant no longer holds
afterwards.

A failing run is reduced to a short sequence of events, and printed with a command that repeats it.
The exit code is 0 if all runs pass, 1 if there is a violation or the app does not load, and 2 for
an invalid command line.

  moonclave sim examples/kv                       100 seeds
  moonclave sim examples/kv --seeds 1000 --nodes 5
  moonclave sim examples/kv --minutes 30 --all    as many seeds as fit, with a list of all that fail
  moonclave sim counter.lua --faults crash,pause  only these faults; --faults=-stop: all except one
  moonclave sim apps/v1 --deploy apps/v2          an upgrade, in 100 seeds
  moonclave sim examples/kv --seed 7 --trace t.html
  moonclave sim examples/kv --coverage lcov.info  which lines ran; `genhtml lcov.info` makes pages of it
]],
  arguments = { "APP" },
  flags = {
    config.APP_FLAG,
    { "seeds", "number of seeds (100; 1 with --seed)", value = "N", min = 1, max = 1000000000 },
    { "seed", "the first seed (1)", value = "S", min = 0, max = math.maxinteger - 1000000000 },
    {
      "minutes",
      "run seeds for this long",
      value = "M",
      min = 1,
      max = 100000,
      unstable = true,
    },
    {
      "nodes",
      "cluster size, 1 to 7 (drawn: 3 or 5)",
      value = "N",
      min = 1,
      max = 7,
      unstable = true,
    },
    {
      "faults",
      "only these faults: crash,partition; all except one: -stop; `list` lists them",
      value = "LIST",
      unstable = true,
    },
    { "deploy", "the app's next version: each seed deploys it at some moment", value = "NEXT" },
    {
      "jobs",
      "number of processes (one per core)",
      value = "J",
      min = 1,
      max = 256,
      unstable = true,
    },
    {
      "trace",
      "write the failing run, or the first one, as an HTML page",
      value = "FILE",
      unstable = true,
    },
    {
      "coverage",
      "show which lines of the state machine never ran, and write all counts in lcov's format",
      value = "FILE",
    },
    { "situations", "show which faults and situations occurred", unstable = true },
    { "all", "run all seeds, even if some fail", unstable = true },
    {
      "shrink-seconds",
      "how long to search for a shorter run (20; 0: not at all)",
      value = "S",
      min = 0,
      max = 86400,
      unstable = true,
    },
    { "replay", "with --seed: repeat a printed failure", value = "TEXT" },
    { "json", "one JSON object" },
  },
  excludes = { replay = "minutes seeds" },
  run = function(options)
    outputs.check_replaceable(options.coverage, "coverage")
    outputs.check_replaceable(options.trace, "trace")
    options.app = options[1]
    options.app_config = start.read_app_config(options.config)
    return nil, nil, require "moonclave.kit.sim.command".main(options)
  end,
}
