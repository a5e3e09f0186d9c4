-- Clients that each hold a lease with one value, and renew it over their own connection to the
-- leader, or one client that renews all those leases together. They send what each system's client
-- libraries send.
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
