-- A client with a token, which measures how long it waits during a flood. It is a process of its
-- own, so that the flood's sender does not delay it. It prints "ready" when it has connected, and
-- its figures as JSON after SIGTERM.
--
--   lua5.4 scripts/bench/support/probe.lua PID RPC_PORT HTTP_PORT TOKEN http|https get|put
local cluster = require "support.cluster"
local flood = require "scripts.bench.support.flood"
local json = require "moonclave.json"
local native = require "native.bench"
local systems = require "scripts.bench.support.systems"
local uv = require "luv"

local pid, rpc_port, http_port, token, scheme, method = table.unpack(arg)
local PAUSE_MS = 10
local figures = { served = 0, failed = 0, wall_ms = 0, net_ms = 0 }
local is_over = false

-- Returns how long the main thread of a process has been runnable without a processor (proc(5)).
local function queued_ms(process)
  return cluster.read_file(("/proc/%s/schedstat"):format(process)):match "^%d+ (%d+)" / 1e6
end

local function ask(client)
  local began_ns, queued = uv.hrtime(), queued_ms(pid) + queued_ms "self"
  local outcome
  client.link:exchange(
    client.protocol,
    client.request(),
    1,
    function(found) outcome = found end
  )
  local wall_ms = (uv.hrtime() - began_ns) / 1e6
  local net_ms = wall_ms - (queued_ms(pid) + queued_ms "self" - queued)
  return outcome == client.expect, wall_ms, net_ms
end

local function keep_asking(client)
  repeat
    local is_served, wall_ms, net_ms = ask(client)
    local count = is_served and "served" or "failed"
    figures[count] = figures[count] + 1
    figures.wall_ms = math.max(figures.wall_ms, wall_ms)
    figures.net_ms = math.max(figures.net_ms, net_ms)
    cluster.sleep(PAUSE_MS)
  until is_over
end

cluster.run(function()
  local rpc = {
    link = flood.connect(tonumber(rpc_port), "127.0.0.1", native.tls(token)),
    protocol = "rpc",
    request = function() return systems.rpc(method, { key = "a", value = figures.served }) end,
    expect = "result",
  }
  local get = "GET /v1/query/get?key=a HTTP/1.1\r\nhost: a\r\nauthorization: Bearer %s\r\n\r\n"
  local http = {
    link = flood.connect(
      tonumber(http_port),
      "127.0.0.1",
      scheme == "https" and native.tls() or nil
    ),
    protocol = "http",
    request = function() return get:format(token) end,
    expect = "200",
  }
  assert(ask(rpc) and ask(http), "the node does not serve the token")

  local signal = uv.new_signal()
  signal:start("sigterm", function() is_over = true end)
  print "ready"
  io.stdout:flush()
  cluster.all { function() keep_asking(rpc) end, function() keep_asking(http) end }

  signal:close()
  rpc.link:close()
  http.link:close()
end)
print(json.encode(figures))
