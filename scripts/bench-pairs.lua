-- Compares clusters of three local nodes under `moonclave bench`, in alternation. Each ratio is taken within one round,
-- against the first variant; the table has the medians. Rounds are short, because a shared machine's speed drifts.
--   make bench-pairs                                            without a secret, and with one
--   make bench-pairs BENCH="old/moonclave build/moonclave --reads=100 --rounds=15"
-- A variant is a program, or PROGRAM+secret. Other flags are those of `moonclave bench`.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local uv = require "luv"

local variants, flags, rounds = {}, { "--json", "--clients=256", "--seconds=1", "--warmup=1" }, 31
for _, word in ipairs(arg) do
  local name, value = word:match "^(%-%-[%w-]+)=?(.*)"
  if name == "--rounds" then
    rounds = assert(math.tointeger(value), "--rounds needs a number")
  elseif name then
    local at = 1
    while flags[at] and flags[at]:match "^[^=]*" ~= name do at = at + 1 end
    flags[at], flags[name] = word, true
  else
    variants[#variants + 1] = word
  end
end
if #variants == 0 then variants = { cluster.program, cluster.program .. "+secret" } end

-- Starts a cluster, and adds it to the list. Its `measure` returns operations per second.
local function start(variant, list)
  local program, closed = variant:gsub("%+secret$", "")
  local c = cluster.new { wrap = function(_, _, _, arguments) return program, arguments end }
  list[#list + 1] = c
  local words, addresses = { "bench", table.unpack(flags) }, {}
  if closed > 0 then
    cluster.write_file(c.folder .. "/secret", secret.make())
    assert(uv.fs_chmod(c.folder .. "/secret", tonumber("600", 8)))
    c.flags[1] = "--secret-file=" .. c.folder .. "/secret"
  end
  c:start()
  for i, name in ipairs(c.names) do
    addresses[i] = "127.0.0.1:" .. c.nodes[name][flags["--http"] and "http_port" or "port"]
  end
  words[#words + 1] = "--addr=" .. table.concat(addresses, ",")
  words[#words + 1] = c.flags[1]
  function c.measure()
    local code, text = cluster.execute(program, words, { limit_ms = 600000 })
    assert(code == 0, text)
    local rate = 0
    for one in text:gmatch '"throughput":([%d.]+)' do rate = rate + one end
    return rate
  end
end

local function median(list)
  table.sort(list)
  return (list[(#list + 1) // 2] + list[#list // 2 + 1]) / 2
end

cluster.run(function()
  local rates, ratios = {}, {}
  local clusters <close> = setmetatable({}, { __close = function(list)
    for _, c in ipairs(list) do c:close() end
  end })
  for i, variant in ipairs(variants) do
    rates[i], ratios[i] = {}, {}
    start(variant, clusters)
  end
  for round = 1, rounds do
    for turn = 1, #variants do
      local i = (turn + round) % #variants + 1
      rates[i][round] = clusters[i].measure()
    end
    for i = 1, #variants do ratios[i][round] = rates[i][round] / rates[1][round] end
  end
  print "per second  ratio  least   most  variant"
  for i, variant in ipairs(variants) do
    local ratio = median(ratios[i])
    print(("%10.0f  %5.2f  %5.2f  %5.2f  %s"):format(median(rates[i]), ratio, ratios[i][1], ratios[i][rounds], variant))
  end
end)
