-- Traefik reads its routes from Moonclave, and follows their changes with blocking queries.
local cluster = require "support.cluster"
local shell = require "support.shell"
local testbed = require "testbed"
local uv = require "luv"

local TRAEFIK = shell.here .. "/build/consul-clients/bin/traefik"
-- Traefik's blocking queries last for 15 s, so a change must arrive well before that.
local LIMIT_MS = 10000

-- Starts a web server that answers every request with `text`, and returns its URL.
local function serve(text)
  local server = uv.new_tcp()
  assert(server:bind("127.0.0.1", 0))
  server:listen(16, function()
    local socket = uv.new_tcp()
    server:accept(socket)
    socket:read_start(function()
      socket:try_write(("HTTP/1.0 200 OK\r\ncontent-length: %d\r\n\r\n%s"):format(#text, text))
      socket:close()
    end)
  end)
  return "http://127.0.0.1:" .. server:getsockname().port
end

testbed.run(function(bed)
  local port = bed:free_port()
  local function put(key, value)
    local answer = bed.cluster:http("n1", "PUT", "/v1/kv/traefik/http/" .. key, value)
    assert(answer.status == 200, answer.body)
  end
  local function change_route(what, limit_ms)
    put("services/shop/loadbalancer/servers/0/url", serve(what))
    local since = uv.now()
    cluster.eventually(
      "Traefik follows " .. what,
      function() return testbed.get(port, "/shop") == what end,
      limit_ms
    )
    print(("Traefik follows %s in %d ms"):format(what, uv.now() - since))
  end

  put("routers/shop/rule", "Path(`/shop`)")
  put("routers/shop/service", "shop")
  bed:spawn("traefik", {
    TRAEFIK,
    "--global.checkNewVersion=false",
    "--entryPoints.web.address=127.0.0.1:" .. port,
    "--providers.providersThrottleDuration=10ms",
    "--providers.consul.endpoints=" .. bed:proxy().address,
    "--providers.consul.token=" .. bed:token "traefik",
  })
  change_route "the first route"
  change_route("a change", LIMIT_MS)
  bed:kill_leader()
  change_route("a change after a kill of the leader", LIMIT_MS)
  bed:deploy()
  change_route("a change after a deploy", LIMIT_MS)
end)
