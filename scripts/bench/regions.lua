-- Measures linearizable reads at a follower that is far from the leader, beside etcd. Every node is
-- a region of its own: all connections between nodes pass through relays that delay them.
--
-- `make bench WHAT=regions` has the sections `three` and `five`, for that many voters. A relay
-- delays all traffic between two nodes by 35 ms in each direction (`--distance`). Clients are next
-- to their node, and use HTTP on both systems.
--
-- - A figure is the median of `--rounds` linearizable reads at one follower, which begin at random
--   moments.
-- - "Beside other readers", four more clients keep reading at that follower, and four at the
--   leader.
-- - The bytes are those that pass the relays during reads of a value of 200 kB, minus those of an
--   equally long idle time.
-- - The relays limit no bandwidth and lose no packets. They run in the benchmark's process, so a
--   busy machine adds to the delay.
local cluster = require "support.cluster"
local delays = require "support.faults.delays"
local kit = require "scripts.bench.support.kit"
local systems = require "scripts.bench.support.systems"

local options = kit.options {
  { "rounds", 25, "how many reads make one figure" },
  { "distance", 70, "the round-trip time between any two nodes, in milliseconds" },
  { "without", "", "leave out this system: etcd" },
}
local OTHER_READERS = 8 -- half of them at the follower, and half at the leader
local LARGE = ("x"):rep(200000)

-- ---- the systems: `put` and `get` return the method, path and body of a request ----

local moonclave = { name = "Moonclave" }

function moonclave.new(voters, links)
  local c = systems.moonclave { nodes = voters, flags = kit.split(options.flags) }
  local addresses, peers = {}, {}
  for i, name in ipairs(c.names) do
    addresses[name] = "127.0.0.1:" .. links.to(c.nodes[name].port, c.claims)
    peers[i] = name .. "=" .. addresses[name]
  end
  function c.peers() return table.concat(peers, ",") end
  function c.options.wrap(_, name, program, arguments)
    table.insert(arguments, "--advertise=" .. addresses[name])
    return program, arguments
  end
  return c
end

function moonclave.put(key, value) return "PUT", "/kv/" .. key, value end
function moonclave.get(key) return "GET", "/kv/" .. key end

-- etcd takes keys and values in base64. Those of this benchmark are valid base64 as they are.
local etcd = { name = "etcd" }

function etcd.new(voters, links) return systems.etcd { nodes = voters, relay = links.to } end

function etcd.put(key, value)
  return "POST", "/v3/kv/put", ('{"key":"%s","value":"%s"}'):format(key, value)
end

function etcd.get(key) return "POST", "/v3/kv/range", ('{"key":"%s"}'):format(key) end

-- ---- measuring ----

-- Reads a key, and returns the milliseconds that the read took.
local function read(system, client, key, value)
  local began, method, path, body = kit.now(), system.get(key)
  local answer = assert(client:request(method, path, body, { chunked = true }))
  assert(answer.status == 200 and #answer.body >= #value, answer.body)
  assert(answer.body:find(value:sub(1, 100), 1, true), "a read has returned another value")
  return (kit.now() - began) * 1000
end

-- Returns the median time of reads that begin at random moments, and do not overlap.
local function median_ms(system, client)
  local reads = {}
  for i = 1, options.rounds do
    cluster.sleep(options.distance + math.random(2 * options.distance))
    reads[i] = { ms = read(system, client, "tiny", "tinyness") }
  end
  return (kit.median(reads, "ms"))
end

-- Returns the bytes that one large read adds to the traffic of an equally long idle time.
local function added_bytes(system, client, links)
  local began, before = kit.now(), links.bytes
  for _ = 1, options.rounds do
    read(system, client, "huge", LARGE)
  end
  local busy = links.bytes - before
  cluster.sleep(math.ceil((kit.now() - began) * 1000))
  local idle = links.bytes - before - busy
  return (busy - idle) / options.rounds
end

local function measure(system, voters)
  local links <close> = delays.links(options.distance)
  local c <close> = system.new(voters, links)
  local leader = c:start():leader()
  local follower = c:others(leader)[1]
  local client, figures = c:client(follower), {}
  for key, value in pairs { tiny = "tinyness", huge = LARGE } do
    assert(assert(c:http(leader, system.put(key, value))).status == 200, "a write has failed")
    read(system, client, key, value)
  end
  figures.occasional = median_ms(system, client)
  figures.bytes = added_bytes(system, client, links)
  cluster.with_clients(OTHER_READERS, function(number, going)
    local other = c:client(number % 2 == 0 and follower or leader)
    while going() do
      read(system, other, "tiny", "tinyness")
      cluster.sleep(math.random(options.distance))
    end
    other:close()
  end, function() figures.beside = median_ms(system, client) end)
  client:close()
  assert(c:leader() == leader, "the leader has changed during the measurement")
  return figures
end

local rows = { { "voters", "at a follower", "Moonclave", "etcd", "ratio" } }

local function compare(voters)
  local ours = measure(moonclave, voters)
  local theirs = options.without ~= "etcd" and measure(etcd, voters) or {}
  for _, row in ipairs {
    { "occasional", "an occasional read, ms" },
    { "beside", "a read beside other readers, ms" },
    { "bytes", "bytes between regions for a read of 200 kB" },
  } do
    local field, title = table.unpack(row)
    local ratio = field ~= "bytes" and theirs[field] and ours[field] / theirs[field]
    rows[#rows + 1] = { voters, title, ours[field], theirs[field] or "", ratio or "" }
  end
end

kit.main({
  { "three", function() compare(3) end },
  { "five", function() compare(5) end },
}, function()
  print(("%s. Round trips of %d ms"):format(kit.machine(), options.distance))
  kit.markdown(rows)
end)
