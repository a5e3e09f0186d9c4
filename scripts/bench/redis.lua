-- `make bench WHAT=redis`: examples/redis beside one Redis that syncs every write (README.md).
local kit = require "scripts.bench.support.kit"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"

local options = kit.options { { "rounds", 3, "how often each figure is measured" } }
local KEYS, SIZE, CLIENTS, JOBS =
  kit.shrunk(10000), 256, 256, kit.shrunk(math.ceil(3000 * options.seconds))
local ratios =
  { { "", "Redis per second", "3 nodes", "min to max", "at the leader", "1 node" } }
local details = {
  { "", "system", "per second", "p50 ms", "p99 ms", "servers' µs each", "clients' µs each" },
}

local function report(title, subjects, results)
  kit.add_details(details, title, subjects, results)
  local function ratio(name)
    return kit.number(kit.median(results[name], "rate", results.redis)) .. "x"
  end
  local _, min, max = kit.median(results.spread, "rate", results.redis)
  ratios[#ratios + 1] = {
    title,
    kit.median(results.redis, "rate"),
    ratio "spread",
    kit.number(min) .. " to " .. kit.number(max),
    ratio "leader",
    ratio "single",
  }
end

-- Each section has new servers. prepare(c) runs once for each of them, and measure(c) in each
-- round.
local function section(name, title, prepare, measure)
  return {
    name,
    function()
      local redis <close> = systems.redis()
      local spread <close> = systems.redis_app { flags = kit.split(options.flags) }
      local single <close> = systems.redis_app { flags = kit.split(options.flags), nodes = 1 }
      local leader = setmetatable(
        { name = "leader", title = "3 nodes, at the leader", only_leader = true },
        { __index = spread }
      )
      redis.name, redis.title = "redis", "Redis"
      spread.name, spread.title = "spread", "3 nodes"
      single.name, single.title = "single", "1 node"
      for _, c in ipairs { redis, spread, single } do
        prepare(c:start())
      end
      local subjects = { redis, spread, leader, single }
      report(title, subjects, kit.alternate(subjects, measure))
    end,
  }
end

local function requests(name, title, work)
  work.clients, work.keys, work.size = CLIENTS, KEYS, SIZE
  return section(
    name,
    title,
    function(c) kit.fill(c, KEYS, SIZE) end,
    function(c) return kit.measure(c, work) end
  )
end

local function jobs(name, title, queues, workers, depth)
  return section(name, title, kit.settle, function(c)
    local arguments = {
      "scripts/bench/support/bullmq.js",
      JOBS .. "",
      queues .. "",
      workers .. "",
      depth .. "",
    }
    for _, server in ipairs(kit.servers(c)) do
      arguments[#arguments + 1] = table.concat(server, ":")
    end
    local before = kit.processor_seconds(c)
    local text = kit.nodejs(arguments)
    local result = assert(load("return " .. text), text)()
    result.server_us = (kit.processor_seconds(c) - before) * 1e6 / result.jobs
    kit.settle(c)
    return result
  end)
end

kit.main({
  requests("set", "SET", {}),
  requests("get", "GET", { gets = true }),
  requests("pipelined-set", "SET, 16 deep", { pipeline = 16 }),
  requests("pipelined-get", "GET, 16 deep", { pipeline = 16, gets = true }),
  jobs("bullmq", "BullMQ jobs", 64, 96, 1),
  jobs("pipelined-bullmq", "BullMQ jobs, 9 connections", 1, 4, 64),
}, function()
  print(
    ("%s. Medians of %d rounds of %g s, or of %s jobs."):format(
      kit.machine(),
      options.rounds,
      options.seconds,
      kit.number(JOBS)
    )
  )
  print(
    ('Against one Redis %s with `appendfsync always`. The clients of "3 nodes" are %s.'):format(
      shell.output "redis-server --version":match "%d[%d.]+",
      options.leader and "at the leader" or "spread over them"
    )
  )
  kit.markdown(ratios)
  kit.markdown(details)
end)
