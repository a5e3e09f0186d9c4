std = "lua54"
max_line_length = false -- spec/rules/layers_spec.lua checks the width
exclude_files = { "build", "build-*" }

-- State machines run in a sandbox: no clock, io, coroutine or debug, and a few functions of their own.
stds.fsm = {
  read_globals = {
    "range", "at", "rank", "key", "unkey",
    "assert", "error", "getmetatable", "ipairs", "log", "math", "next", "pairs", "pcall", "require",
    "select", "setmetatable", "string", "table", "tonumber", "tostring", "type", "utf8", "xpcall",
    "expire", "expires",
    "count", "copy", "load", "moonclave", "null", "rawequal", "rawget", "rawlen", "rawset",
    os = { fields = { "date", "time" } },
  },
}
files["examples/**/fsm.lua"] = { std = "fsm" }
files["examples/chat"] = { read_globals = { "key", "moonclave", "null" } }
files["examples/consul"] = { read_globals = { "moonclave", "null" } }
files["examples/streams/api.lua"] = { read_globals = { "moonclave" } }
files["examples/mcp"] = { read_globals = { "moonclave" } }
files["examples/mcp/tools.lua"] = { std = "fsm" }
files["examples/mcp/spec/fixtures"] = { globals = { "moonclave" } }
files["examples/counter"] = { std = "fsm" }
files["lua/moonclave/modules"] = { std = "fsm", read_globals = { debug = { fields = { "traceback" } } } }
files["src/template"] = { std = "+fsm+busted" }
files["scripts/bench/apps/tarantool.lua"] = { std = "luajit", read_globals = { "box" } }
files["scripts/bench/apps/bank.lua"] = { std = "fsm" }
files["scripts/bench/apps/bulk.lua"] = { std = "fsm" }
files["scripts/bench/apps/ledger.lua"] = { std = "fsm" }
files["scripts/bench/apps/pages.lua"] = { std = "fsm" }
files["scripts/bench/apps/ranges.lua"] = { std = "fsm" }
files["scripts/bench/apps/tpcb"] = { std = "fsm" }
files["scripts/bench/workflows/fsm.lua"] = { std = "fsm" }
files["scripts/bench/features/app/fsm.lua"] = { std = "fsm" }
files["lua/moonclave/modules/workflows"] = { read_globals = { "debug" } }
files["lua/moonclave/modules/runner/worker.lua"] = { std = "lua54", read_globals = { "moonclave", "sleep" } }
files["lua/moonclave/modules/runner/sim"] = { std = "lua54" }
files["lua/moonclave/modules/*/sim.lua"] = { std = "lua54" }
files["lua/moonclave/modules/*/meta.lua"] = { std = "lua54" }
files["scripts/verify/cluster/endurance/app/fsm.lua"] = { std = "fsm" }
files["scripts/verify/leases/public/api.lua"] = { read_globals = { "sleep" } }
files["examples/orders/payouts.lua"] = { std = "fsm" }
files["examples/orders/sim.lua"] = { read_globals = { "count" } }
files["lua/moonclave_client"] = { std = "min", read_globals = { "core", "ngx", "vim", math = { fields = { "type" } } } }
files["spec/search/modules/workflows/operator/fsm.lua"] = { std = "fsm" }
files["lua/moonclave_client/neovim.lua"] = { std = "luajit" }
files["spec"] = { std = "+busted" }
files["scripts/verify/sqlite"] = { std = "+busted" }
files["spec/search/modules/workflows/mixed"] = { std = "fsm" }
files["spec/system/clients/fsm.lua"] = { std = "fsm" }
files["spec/support/compatibility/kept/scenario/app/fsm.lua"] = { std = "fsm" }
files["scripts/verify/cluster/calls/fsm.lua"] = { std = "fsm" }
files["scripts/verify/cluster/soak/fsm.lua"] = { std = "fsm" }
files["spec/support/compatibility/upgrades/app/fsm.lua"] = { std = "fsm" }
files["spec/support/compatibility/upgrades/handlers/api.lua"] = { read_globals = { "moonclave" } }
files["spec/unit/tools/kit/idle/fsm.lua"] = { std = "fsm" }
files["spec/search/sim/operator/fsm.lua"] = { std = "fsm" }
files["spec/search/sim/timed/fsm.lua"] = { std = "fsm" }
files["spec/search/sim/timed/alarms.lua"] = { std = "fsm" }
files["spec/search/sim/cached/fsm.lua"] = { std = "fsm" }
