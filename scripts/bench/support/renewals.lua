-- The section `renewals` of peers.lua: the processor time for one renewal of a lease.
--
-- Each of 1,000 clients has a lease with one value, and its own connection to the leader. It sends
-- what the system's client libraries send: an HTTP request with a token to Moonclave, and a message
-- on an open gRPC stream to etcd. The clients use no TLS, and etcd checks no credentials.
-- - The systems do different work. Moonclave commits each renewal to its log, so a deadline
--   survives a failover. etcd's renewals do not go through its log. They cost its followers and
--   disks nothing, and a new leader starts every lease again.
-- - One renewal each millisecond is the load of 1,000 agents with leases of 5 s. Few renewals then
--   share a sync, and the figure includes the nodes' periodic work. Renewals that arrive all at
--   once show the cost on a busy leader.
-- - In the last case, one client renews all 1,000 leases together: with one command
--   `leases.renew{ids}`, or with 1,000 keep-alives in one write to one stream. The figure is still
--   the time for each lease.
-- - Moonclave's clients renew five times in a lease's lifetime, and etcd's three times.
local cluster = require "support.cluster"
local connect = require "scripts.bench.support.batches"
local kit = require "scripts.bench.support.kit"
local systems = require "scripts.bench.support.systems"

local M = { APP = "scripts/bench/apps/leases" }
local TTL_S = 3600 -- The leases must outlast the turns of the other system.

-- For each system, a function that takes a lease. It returns the lease's id, a function that renews
-- it once, and a function that renews a list of ids together on the same connection.
local grant = {}

function grant.moonclave(c, connection, number)
  local function command(name, body)
    local headers = "\r\ncontent-type: application/json\r\nauthorization: Bearer %s\r\n"
    local request = systems
      .http("POST", "/v1/command/leases." .. name, body)
      :gsub("\r\n", headers:format(c.token), 1)
    return connection:exchange({ request }, "^HTTP/1.1 200 .*}")
  end
  local arguments = ('{"ttl_ms":%d,"values":{"agents/%d":"up"}}'):format(TTL_S * 1000, number)
  local id = command("grant", arguments):match '"id":(%d+)'
  local function renew_all(ids)
    assert(command("renew", '{"ids":[' .. table.concat(ids, ",") .. "]}"):find '"lost":%[%]')
  end
  return id, function() command("renew", '{"id":' .. id .. "}") end, renew_all
end

function grant.etcd(_, connection, id)
  local field, grpc = systems.field, systems.grpc
  connection:exchange { grpc("Lease/LeaseGrant", field(1, TTL_S) .. field(2, id), 0) }
  connection:exchange {
    grpc("KV/Put", field(1, "agents/" .. id) .. field(2, "up") .. field(3, id), 1),
  }
  local headers, renewal = systems.grpc_stream("Lease/LeaseKeepAlive", field(1, id), 2)
  local renewed = field(3, TTL_S) -- The response has no TTL if the lease has ended.
  connection:exchange({ headers .. renewal }, renewed)
  local function renew_all(ids)
    local messages = {}
    for i, one in ipairs(ids) do
      messages[i] = select(2, systems.grpc_stream("Lease/LeaseKeepAlive", field(1, one), 2))
    end
    connection:exchange(messages, renewed)
  end
  return id, function() connection:exchange({ renewal }, renewed) end, renew_all
end

-- Connects `count` clients to a started system, and sets c.renewals and c.renew_all. The
-- connections are added to `group`, which closes them.
function M.prepare(c, count, group)
  local port = c.nodes[c:leader()].http_port
  local ids, renew_all = {}, nil
  c.renewals = {}
  for i = 1, count do
    table.insert(group, connect(c, port))
    ids[i], c.renewals[i], renew_all = grant[c.name](c, group[#group], i)
  end
  function c.renew_all() renew_all(ids) end
  kit.settle(c)
end

-- Renews each lease `times` times. In each pass, the renewals are spread evenly over `spread_ms`.
-- Without that, one client sends them together. Returns the processor time in µs for the renewal of
-- one lease, as kit.by_role does.
function M.measure(c, times, spread_ms)
  local clients = {}
  for i, renew in ipairs(c.renewals) do
    clients[i] = function()
      cluster.sleep(spread_ms * i // #c.renewals)
      renew()
    end
  end
  local leader, stop = c:leader(), kit.stopwatch(c)
  for _ = 1, times do
    cluster.all(spread_ms and clients or { c.renew_all })
  end
  kit.settle(c)
  return kit.by_role(c, leader, stop(), times * #clients)
end

return M
