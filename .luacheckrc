std = "lua54"
max_line_length = 120
exclude_files = { "build", "build-*" }

-- State machines run in a sandbox: no os, io, coroutine or debug, and a few functions of their own.
stds.fsm = {
  read_globals = {
    "range", "at", "rank", "key", "unkey",
    "assert", "error", "getmetatable", "ipairs", "log", "math", "next", "pairs", "pcall", "require",
    "select", "setmetatable", "string", "table", "tonumber", "tostring", "type", "utf8", "xpcall",
    "expire", "expires",
    "count", "copy", "load", "moonclave", "null", "rawequal", "rawget", "rawlen", "rawset",
  },
}
files["examples/**/fsm.lua"] = { std = "fsm" }
files["examples/redis"] = { std = "fsm" }
files["examples/counter"] = { std = "fsm" }
files["lua/moonclave/cli/new"] = { std = "+fsm+busted" }
files["scripts/bench/tpcb"] = { std = "fsm" }
files["spec"] = { std = "+busted" }
files["spec/support/ledger"] = { std = "fsm" }
files["spec/sim/timed/fsm.lua"] = { std = "fsm" }
files["spec/sim/timed/alarms.lua"] = { std = "fsm" }
