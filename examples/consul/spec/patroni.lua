-- Patroni manages two Postgres servers, while a client tries to insert rows into both in turn.
local cluster = require "support.cluster"
local shell = require "support.shell"
local testbed = require "testbed"
local uv = require "luv"

local POSTGRES = shell.must "ls -dv /usr/lib/postgresql/*/bin/initdb":match "([^\n]+)/initdb\n$"
local TTL_MS = 30000 -- Patroni's default
local LIMIT_MS = 4 * TTL_MS
local PROBE_MS = 100

-- With a short loop_wait, Patroni sends requests during every fault.
local CONFIG = [[
scope: shop
name: $name
restapi: { listen: "127.0.0.1:$api_port", connect_address: "127.0.0.1:$peer_port" }
bootstrap:
  dcs: { loop_wait: 2, postgresql: { use_pg_rewind: true } }
  initdb: [data-checksums, no-sync, auth: trust]
postgresql:
  listen: 127.0.0.1:$port
  connect_address: 127.0.0.1:$port
  bin_dir: $programs
  data_dir: $folder/data
  pgpass: $folder/pgpass
  authentication: { superuser: { username: postgres }, replication: { username: replicator } }
  parameters: { unix_socket_directories: $folder, shared_buffers: 16MB }
  basebackup: { checkpoint: fast }
watchdog: { mode: "off" }
]]

-- A replica does not promote itself while the primary's REST API answers, even if the leader key is
-- gone. That would hide a session that ends too early, so partitions also cut this connection.
local PEER_PROXY = [[
listen patroni
    bind 127.0.0.1:%d
    server api 127.0.0.1:%d
]]

local bed, primary, replica
local both_writable = 0

-- ---- servers ----

local function new_server(name)
  local server = {
    name = name,
    folder = bed:path(name),
    config = bed:path(name .. "/patroni.yml"),
    programs = POSTGRES,
    port = bed:free_port(),
    api_port = bed:free_port(),
    peer_port = bed:free_port(),
    inserted = 0,
    rejected = 0,
  }
  server.proxy = bed:proxy(PEER_PROXY:format(server.peer_port, server.api_port))
  local consul =
    testbed.from_guide "yaml":gsub("8500", server.proxy.port):gsub("TOKEN", bed:token(name))
  shell.make_folders(server.folder)
  shell.write(server.config, CONFIG:gsub("%$([%l_]+)", server) .. consul)
  return server
end

local function start(server)
  local words = { "patroni", server.config }
  if uv.getuid() == 0 then -- Postgres does not run as root.
    assert(bed:execute { "chmod", "a+x", "." })
    assert(bed:execute { "chown", "-R", "nobody", server.folder })
    words = {
      "setpriv",
      "--reuid=nobody",
      "--regid=nogroup",
      "--clear-groups",
      "--reset-env",
      table.unpack(words),
    }
  end
  server.process = bed:spawn(server.name, words)
end

local function crash(server)
  cluster.signal(server.process, "sigkill")
  uv.kill(tonumber(shell.read(server.folder .. "/data/postmaster.pid"):match "%d+"), "sigquit")
end

local function sql(server, statement)
  local url = ("postgres://postgres@127.0.0.1:%d"):format(server.port)
  return bed:execute { POSTGRES .. "/psql", "-XAtc", statement, url }
end

local function select_from(server, statement) return select(2, assert(sql(server, statement))) end

local function await(what, condition)
  return cluster.eventually(what, function()
    cluster.sleep(200)
    return condition()
  end, LIMIT_MS)
end

local function await_primary()
  await("a primary", function()
    primary, replica = replica, primary
    return testbed.get(primary.api_port, "/primary")
      and sql(primary, "CREATE TABLE IF NOT EXISTS probes (n serial)")
  end)
end

local function await_replica()
  await(
    "a streaming replica",
    function()
      return testbed.get(replica.api_port, "/replica")
        and select_from(primary, "SELECT state FROM pg_stat_replication") == "streaming\n"
    end
  )
end

-- ---- the client ----

local function probe(_, going)
  local server, other = primary, replica
  while going() do
    server.is_writable = sql(server, "INSERT INTO probes DEFAULT VALUES")
    if server.is_writable then
      server.inserted, server.inserted_at = server.inserted + 1, uv.now()
      if other.is_writable then both_writable = both_writable + 1 end
    else
      server.rejected = server.rejected + 1
    end
    server, other = other, server
    cluster.sleep(PROBE_MS)
  end
end

local function report(format, ...)
  assert(both_writable == 0, "both servers accepted inserts")
  print(format:format(...))
end

local function await_promotion(cause)
  await("a promotion after " .. cause, function() return replica.is_writable end)
  primary, replica = replica, primary
  local gap_s = (primary.inserted_at - replica.inserted_at) / 1000
  report("%s: %s takes over after %.1f s without a primary", cause, primary.name, gap_s)
end

-- ---- scenarios ----

local function routine_faults()
  local function leader_session()
    local answer = bed.cluster:http("n1", "GET", "/v1/kv/service/shop/leader")
    return assert(answer.body:match '"Session":%s*"([^"]+)"', "nobody holds the leader key")
  end
  local session = leader_session()
  bed:routine_faults(function(fault)
    local inserted = primary.inserted
    assert(primary.rejected == 0, "inserts failed during " .. fault)
    assert(leader_session() == session, "the primary lost its session during " .. fault)
    assert(
      inserted > 0 and tonumber(select_from(primary, "SELECT count(*) FROM probes")) >= inserted
    )
    report("%s: no failover, and all %d inserts so far succeeded", fault, inserted)
  end)
end

local function switchover()
  assert(bed:execute {
    "patronictl",
    "--config-file=" .. primary.config,
    "switchover",
    "--candidate=" .. replica.name,
    "--force",
  })
  await_promotion "a switchover"
  await_replica()
end

local function failover()
  crash(primary)
  await_promotion "a crash of the primary"
  start(replica)
  await_replica()
end

local function connect_peers(is_connected)
  testbed.set_reachable(primary.proxy, "patroni/api", is_connected)
  testbed.set_reachable(replica.proxy, "patroni/api", is_connected)
end

local function partition_with_primary(role, node)
  connect_peers(false)
  bed:partition { [node] = 1, [primary.proxy] = 1 }
  await_promotion(role .. " and the primary are cut off")
  connect_peers(true)
  bed:heal()
  await_replica()
end

local function partition_without_majority()
  connect_peers(false)
  bed:partition { n1 = 1, [primary.proxy] = 1, n2 = 2, [replica.proxy] = 2 }
  cluster.sleep(TTL_MS + 5000)
  assert(not primary.is_writable and not replica.is_writable, "a primary without a majority")
  connect_peers(true)
  bed:heal()
  await_primary()
  await_replica()
  report("all nodes are cut off: no primary, and %s after the partition", primary.name)
end

testbed.run(function(running)
  bed = running
  primary, replica = new_server "pg1", new_server "pg2"
  start(primary)
  start(replica)
  await_primary()
  await_replica()
  report("an election: %s is the primary, and %s streams from it", primary.name, replica.name)
  cluster.with_clients(1, probe, function()
    routine_faults()
    switchover()
    failover()
    partition_with_primary("the leader", bed.cluster:leader())
    -- Without an election, which extends sessions, the primary has the least time to step down.
    partition_with_primary("a follower", bed.cluster:others(bed.cluster:leader())[1])
    partition_without_majority()
  end)
  report(
    "never two writable primaries in %d rounds of inserts",
    primary.inserted + primary.rejected
  )
end)
