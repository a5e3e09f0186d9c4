-- How long short requests wait beside long queries, on three nodes and in elapsed time.
local cluster = require "support.cluster"
local kit = require "scripts.bench.support.kit"
local requests = require "scripts.bench.support.requests"
local systems = require "scripts.bench.support.systems"

---@class features.Wait
---@field [1] string the title
---@field at "leader"|"followers" where the long queries go, from one client for each node
---@field long number the seconds of one long query
---@field repeats integer how many of them each client sends, without a pause
---@field medium? number the seconds of the measured query. Otherwise short requests are measured

local M = {
  { "longest wait beside a query of 3 s at the leader", at = "leader", long = 3, repeats = 1 },
  { "longest wait beside a stream of queries of 1 s", at = "leader", long = 1, repeats = 4 },
  {
    "longest query of 50 ms, while the followers run queries of 3 s",
    at = "followers",
    long = 3,
    repeats = 1,
    medium = 0.05,
  },
}
local FLAGS = "--query-steps-max=40000000000,--request-timeout-ms=60000,"

---@param client table
---@param steps number
local function spin(client, steps)
  local count = math.ceil(steps)
  local sum = requests.send(client, "/v1/query/spin", ('{"count":%d}'):format(count))
  assert(sum == (count + 1) // 2, "a long query has a wrong result")
end

---Returns the steps of the query `spin` in a second of processor time.
---@param c table
---@param name string a follower
---@return number
local function steps_per_second(c, name)
  local client, steps, before = c:client(name), kit.shrunk(10000000), kit.processor_seconds(c)
  spin(client, steps)
  client:close()
  return steps / (kit.processor_seconds(c) - before)
end

---Returns the longest wait in milliseconds. Fails if the leader changes.
---@param row features.Wait
---@param program string
---@param options table
---@return number
function M.measure(row, program, options)
  local c <close> = systems.moonclave {
    nodes = 3,
    app = "scripts/bench/features/app",
    flags = kit.split(FLAGS .. options.flags),
    program = program,
  }
  local leader = c:start():leader()
  local speed = steps_per_second(c, c:others(leader)[1]) / options.shrink

  local probes, longest, loads = {}, 0, {}
  if row.medium then
    probes[1] = { leader, function(client) spin(client, speed * row.medium) end }
  else
    for _, name in ipairs(c.names) do
      table.insert(
        probes,
        { name, function(client) requests.send(client, "/v1/query/fired") end }
      )
      table.insert(probes, { name, function(client) requests.command(client, "fire", {}) end })
    end
  end
  for i, name in ipairs(row.at == "leader" and { leader } or c:others(leader)) do
    loads[i] = function()
      local client = c:client(name)
      for _ = 1, row.repeats do
        spin(client, speed * row.long)
      end
      client:close()
    end
  end

  cluster.with_clients(#probes, function(i, going)
    local name, probe = table.unpack(probes[i])
    local client = c:client(name)
    while going() do
      local began = kit.now()
      probe(client)
      longest = math.max(longest, kit.now() - began)
      cluster.sleep(10)
    end
    client:close()
  end, function() cluster.all(loads) end)
  assert(c:leader() == leader, "a long query has caused an election")
  return longest * 1000
end

return M
