-- Compares examples/redis with a real Redis, and writes examples/redis/COMMANDS.md if they agree.
--   make compare-redis ARGS="[REQUESTS] [FIRST SEED]"
-- The default is a million requests from seed 1. A shorter run, or one from another seed, leaves
-- the page as it is.
package.path = "scripts/verify/?.lua;" .. package.path

local cluster = require "support.cluster"
local compare = require "redis-diff.compare"
local pair_support = require "system.redis.pair_support"
local report = require "redis-diff.report"

local FULL, PAGE = 1000000, "examples/redis/COMMANDS.md"
local wanted, seed = tonumber(arg[1]) or FULL, tonumber(arg[2]) or 1
local writes, sent, failed = wanted >= FULL and seed == 1, 0, 0

cluster.run(function()
  local pair <close> = pair_support.start()
  local counts = {}
  while sent < wanted do
    local size, difference = compare.round(pair, seed, counts)
    if difference then print(difference) end
    sent, seed, failed = sent + size, seed + 1, failed + (difference and 1 or 0)
  end
  print(("%d requests, %d rounds with a difference"):format(sent, failed))
  if failed > 0 or not writes then return end
  local text, untried = report(pair, counts)
  assert(not untried[1], "grammar.lua has no form for " .. table.concat(untried, ", "))
  cluster.write_file(PAGE, text)
  print("wrote " .. PAGE)
end)
os.exit(failed == 0)
