-- Prints a summary of the results of peers.lua. The project's README shows some of its rows.
local kit = require "scripts.bench.support.kit"

local PEERS = { "etcd", "tarantool", "script", "redis", "dqlite", "postgres" }
local WRITES = { script = " with an equivalent script", redis = " with `SET`" }

-- Noise makes more than three significant digits meaningless.
local function rounded(n) return kit.number(tonumber(("%.3g"):format(n))) end

-- `measured` has results of kit.alternate by the keys below, and `titles` the name and version of
-- each peer. sizes: { scale, branches, rows, keys }. Rows that were not measured are left out.
return function(measured, titles, sizes)
  local rows = { { "Measurement", "Moonclave", "Other systems" } }
  local function add(title, results, field, unit, notes)
    if not results then return end
    local function figure(name) return rounded((kit.median(results[name], field))) .. unit end
    local others = {}
    for _, name in ipairs(PEERS) do
      if results[name] then
        local peer = titles[name == "script" and "redis" or name] .. (notes[name] or "")
        table.insert(others, peer .. ": " .. figure(name))
      end
    end
    table.insert(rows, { title, figure "moonclave", table.concat(others, ". ") })
  end
  local pgbench = "pgbench transactions per second, scale %d, data in %s"
  local in_sql = pgbench:format(sizes.branches, "SQL tables, without TLS")
  local import = ("Import of %s rows of 150 bytes from CSV, without TLS"):format(
    kit.number(sizes.rows)
  )
  local memory = ("Memory of the leader with %s values of 256 bytes"):format(
    kit.number(sizes.keys)
  )
  local local_reads = { redis = ", which asks no other node" }
  add("Writes of 256 bytes per second", measured.puts, "rate", "", WRITES)
  add("Writes per second, without TLS", measured.plain_puts, "rate", "", WRITES)
  add("Writes per second of one client, without TLS", measured.one_writer, "rate", "", {})
  add("CPU time of the leader per write", measured.puts, "leader_us", " µs", WRITES)
  add("Linearizable reads per second", measured.gets, "rate", "", local_reads)
  add(pgbench:format(sizes.scale, "memory"), measured.pgbench, "rate", "", {})
  add(in_sql, measured.accounts, "client_rate", "", {})
  add(import, measured.import, "seconds", " s", { postgres = " with `COPY`" })
  add(memory .. ", without TLS", measured.memory, "mib", " MiB", {})
  add(
    "Time from `kill -9` of an idle leader to the next write",
    measured.failover,
    "ms",
    " ms",
    {}
  )
  kit.markdown(rows)
end
