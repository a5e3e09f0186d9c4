return {
  summary = "test an app in simulated clusters with faults",
  usage = "APP [flags]",
  help = [[
Runs the app in whole clusters on a virtual clock, network and disk. Nodes crash and lose unsynced writes; the network
drops, duplicates and delays messages and splits; disks fill up and fail; clocks jump. Everything is drawn
from the seed: the same seed always gives the same run. Each run checks that acknowledged writes are never lost, that
replicas agree, that answers are linearizable, and that a healed majority makes progress.
The members never change, and the app's policy.lua does not run.

APP/sim.lua defines what clients ask, a model that judges the answers, and invariants of the state (copy
examples/kv/sim.lua to start). Without it, every command and query is called with made-up arguments.

--deploy NEXT tests an upgrade: each seed deploys NEXT at some moment. A rejected deploy (its
migrate fails on some state) counts as a violation, and so does an invariant that no longer holds
afterwards.

A failing seed is shrunk to a short schedule and printed, with a command that repeats it. Exit codes: 0 no violation, 1
a violation (or an app or sim.lua that does not load), 2 wrong usage.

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
    { "seeds", "number of seeds (100; 1 with --seed)", value = "N", min = 1, max = 1000000000 },
    { "seed", "the first seed (1)", value = "S", min = 0, max = math.maxinteger - 1000000000 },
    { "minutes", "run seeds for this long", value = "M", min = 1, max = 100000 },
    { "nodes", "cluster size, 1 to 7 (drawn: 3 or 5)", value = "N", min = 1, max = 7 },
    {
      "faults",
      "only these faults: crash,partition; all except one: -stop; `list` lists them",
      value = "LIST",
    },
    { "deploy", "the app's next version: each seed deploys it at some moment", value = "NEXT" },
    { "jobs", "number of processes (one per core)", value = "J", min = 1, max = 256 },
    { "trace", "write the failing run, or the first one, as an HTML page", value = "FILE" },
    {
      "coverage",
      "show which lines of the state machine never ran, and write all counts in lcov's format",
      value = "FILE",
    },
    { "situations", "show which faults and situations occurred" },
    { "all", "run all seeds, even if some fail" },
    { "no-shrink", "print the failing run without shrinking it" },
    {
      "shrink-seconds",
      "how long to search for a shorter run (20)",
      value = "S",
      min = 1,
      max = 86400,
    },
    { "replay", "with --seed: repeat a printed failure", value = "TEXT" },
    { "json", "one JSON object" },
  },
  run = function(options)
    options.app = options[1]
    return nil, nil, require "moonclave.sim.command".main(options)
  end,
}
