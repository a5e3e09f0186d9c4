-- The systems that are measured: Moonclave, etcd, Redis and Tarantool. Each is a cluster of
-- spec/support/cluster.lua, not yet started, with these additions:
--   protocol, token          for moonclave.load, as is unverified_tls
--   certificate              the file that clients trust, if the system has one
--   requests(key, value)     a put and a get, as bytes
--   greeting                 the first bytes of a connection
--   success                  a pattern that occurs once in each successful response
--   write                    method, path and body of one put over HTTP
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local native = require "native.bench"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local M = {}

-- Returns the path of a program that `make bench` has installed from conda-forge, or nil.
function M.current(name)
  local folder = os.getenv "BENCH_PEERS"
  return folder and uv.fs_realpath(folder .. "/bin/" .. name)
end

-- Returns the version of the program that `env` runs with these arguments, or nil if it fails.
function M.version(...)
  local words = {}
  for i, word in ipairs { ... } do
    words[i] = shell.quote(word)
  end
  -- Postgres hangs if the sanitizers of the specs are preloaded.
  local code, text = shell.run("env -u LD_PRELOAD %s --version", table.concat(words, " "))
  return code == 0 and text:match "%d[%d.]+" or nil
end

local function rpc(method, arguments)
  return "\x94\0\xce\0\0\0\0" .. channel.pack(method) .. channel.pack { arguments }
end

-- Replaces cluster:http for the GET requests with which a cluster with a certificate is observed.
local function get_with_curl(c, name, _, path)
  local url = ("https://127.0.0.1:%d%s"):format(c.nodes[name].http_port, path)
  local header = "authorization: " .. c.headers.authorization
  local code, body = cluster.execute("curl", { "-fsk", "--noproxy", "*", "-H", header, url })
  return code == 0 and { status = 200, body = body } or nil
end

-- options: nodes, flags, secret, https (needs secret), app (default: examples/kv), program
-- (default: this build).
function M.moonclave(options)
  local c = cluster.new {
    nodes = options.nodes,
    app = options.app or "examples/kv",
    patient = true,
    stable = true,
    flags = { table.unpack(options.flags) },
    wrap = options.program
      and function(_, _, _, arguments) return options.program, arguments end,
  }
  if options.secret then
    local path = c.folder .. "/secret"
    cluster.write_file(path, secret.make())
    assert(uv.fs_chmod(path, tonumber("600", 8)))
    table.insert(c.flags, "--secret-file=" .. path)
    c.token = assert(secret.token(path, "admin", "bench", os.time() + 86400))
    c.headers = { authorization = "Bearer " .. c.token }
  end
  if options.https then
    local certificate, key = M.certificate(c.folder)
    table.insert(c.flags, "--tls-cert=" .. certificate)
    table.insert(c.flags, "--tls-key=" .. key)
    c.certificate, c.http = certificate, get_with_curl
  end
  c.write, c.success = { "PUT", "/kv/a", "1" }, "\x94\1\0\xc0"
  function c.requests(key, value)
    return rpc("put", { key = key, value = value }), rpc("get", { key = key })
  end
  return c
end

-- Returns the bytes of an HTTP request.
function M.http(method, path, body)
  local length = body and ("content-length: %d\r\n"):format(#body) or ""
  return ("%s %s HTTP/1.1\r\nhost: 127.0.0.1\r\n%s\r\n%s"):format(
    method,
    path,
    length,
    body or ""
  )
end

-- Returns a POST for the load generator, which needs a key in each request. The node ignores the
-- header that has it.
function M.keyed_post(path, body, key)
  return (M.http("POST", path, body):gsub("\r\n", "\r\nx-key: " .. key .. "\r\n", 1))
end

-- Makes the load go through the handlers of examples/kv/api.lua, over HTTP.
function M.use_handlers(c)
  c.over_http = true
  function c.requests(key, value)
    return M.http("PUT", "/kv/" .. key, value), M.http("GET", "/kv/" .. key)
  end
end

-- Writes server.crt and server.key for 127.0.0.1 into a folder, and returns their paths.
function M.certificate(folder)
  local certificate, key = folder .. "/server.crt", folder .. "/server.key"
  shell.must(
    "env -u LD_PRELOAD openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
      .. "-subj /CN=bench -addext subjectAltName=IP:127.0.0.1 -out %s -keyout %s",
    shell.quote(certificate),
    shell.quote(key)
  )
  return certificate, key
end

local function varint(n)
  return n < 128 and string.char(n) or string.char(n & 127 | 128) .. varint(n >> 7)
end

-- Encodes an integer or a string as a field of Protocol Buffers.
local function field(number, value)
  if math.type(value) then return varint(number << 3) .. varint(value) end
  return varint(number << 3 | 2) .. varint(#value) .. value
end

local function frame(kind, flags, bytes, id)
  return (">I3BBI4"):pack(#bytes, kind, flags, id or 0) .. bytes
end

-- Settings and a window that never hold the server back.
local PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
  .. frame(4, 0, "\0\4\x7f\0\0\0")
  .. frame(4, 1, "")
  .. frame(8, 0, "\x7f\0\0\0")

-- The headers use HPACK's static table (RFC 7541): POST, http, :path, content-type. `serial` counts
-- the calls of a connection from 0. Returns the frame that opens the call, and the frame of the
-- message, which can be sent repeatedly unless `is_last`.
local function grpc_stream(method, message, serial, is_last)
  local id = serial and 2 * serial + 1
  local headers = ("c3s1c2s1"):pack(
    "\x83\x86\x04",
    "/etcdserverpb." .. method,
    "\x0f\x10",
    "application/grpc"
  )
  return frame(1, 4, headers, id), frame(0, is_last and 1 or 0, (">Bs4"):pack(0, message), id)
end

local function grpc(method, message, serial)
  return table.concat { grpc_stream(method, message, serial, true) }
end

-- etcd serves gRPC and HTTP at `port`, so `http_port` is free for the other members. With
-- options.tls, the members use TLS, and so does the load, at `tls_port`. options.nodes is the
-- number of members. options.relay(port, claims) returns the port at which the others reach one.
function M.etcd(options)
  options = options or {}
  local function url(port, tls) return (tls and "https" or "http") .. "://127.0.0.1:" .. port end
  local c, members, tls_flags = cluster.new { nodes = options.nodes }, {}, {}
  if options.tls then
    local certificate, key = M.certificate(c.folder)
    c.certificate, c.unverified_tls = certificate, true
    tls_flags = { "--cert-file=" .. certificate, "--key-file=" .. key, "--peer-auto-tls" }
  end
  for i, name in ipairs(c.names) do
    local node = c.nodes[name]
    local port = node.http_port
    node.listen, node.http_port = url(port, c.unverified_tls), node.port
    node.peer = url(options.relay and options.relay(port, c.claims) or port, c.unverified_tls)
    node.tls_port = c.unverified_tls and cluster.free_port(c.claims)
    members[i] = name .. "=" .. node.peer
  end
  function c.options.wrap(_, name)
    local node = c.nodes[name]
    local urls = url(node.port) .. (node.tls_port and "," .. url(node.tls_port, true) or "")
    return "etcd",
      {
        "--name=" .. name,
        "--data-dir=" .. node.data,
        "--initial-cluster=" .. table.concat(members, ","),
        "--listen-client-urls=" .. urls,
        "--advertise-client-urls=" .. urls,
        "--listen-peer-urls=" .. node.listen,
        "--initial-advertise-peer-urls=" .. node.peer,
        table.unpack(tls_flags),
      }
  end
  c.protocol, c.write = native.grpc, { "POST", "/v3/kv/put", '{"key":"YQ==","value":"MQ=="}' }
  function c.requests(key, value, serial)
    return grpc("KV/Put", field(1, key) .. field(2, value), serial),
      grpc("KV/Range", field(1, key))
  end
  -- a message that begins with a ResponseHeader
  c.greeting, c.success = PREFACE, "\0\0\0\0.\n.\8"
  function c:ready(name)
    local answer = self:http(name, table.unpack(self.write))
    return answer and answer.status == 200
  end
  function c:status(name)
    local answer = self:http(name, "POST", "/v3/maintenance/status", "{}")
    local id = answer and answer.body:match '"member_id":("%d+")'
    return id and id == answer.body:match '"leader":("%d+")' and '{"role":"leader"}' or "{}"
  end
  return c
end

local function resp(...)
  local text = ("*%d\r\n"):format(select("#", ...))
  for _, word in ipairs { ... } do
    text = ("%s$%d\r\n%s\r\n"):format(text, #tostring(word), word)
  end
  return text
end

local function set_and_get(key, value) return resp("SET", key, value), resp("GET", key) end

local REDIS = [[
bind 127.0.0.1
dir %q
appendonly yes
appendfsync always
save ""
repl-diskless-sync-delay 0
]]

local REDIS_TLS = [[
port 0
tls-cert-file %q
tls-key-file %q
tls-ca-cert-file %q
tls-auth-clients no
tls-replication yes
tls-ciphersuites TLS_AES_128_GCM_SHA256
]]

-- options: program, tls, and replica, which adds n2 as an asynchronous replica of n1.
function M.redis(options)
  options = options or {}
  local c, tls = cluster.new { nodes = options.replica and 2 or 1 }, ""
  if options.tls then
    local certificate, key = M.certificate(c.folder)
    c.certificate, c.unverified_tls = certificate, true
    tls = REDIS_TLS:format(certificate, key, certificate)
  end
  function c.options.wrap(_, name)
    local node = c.nodes[name]
    uv.fs_mkdir(node.data, tonumber("700", 8))
    cluster.write_file(
      node.data .. ".conf",
      table.concat({
        REDIS:format(node.data) .. tls,
        (options.tls and "tls-port " or "port ") .. node.port,
        name == "n2" and "replicaof 127.0.0.1 " .. c.nodes.n1.port or "",
      }, "\n")
    )
    return options.program or "redis-server", { node.data .. ".conf" }
  end
  c.protocol, c.requests, c.success = native.resp, set_and_get, ":%-?%d+\r\n"
  function c:ready(name)
    if name == "n1" then return self:log(name):find "Ready to accept connections" end
    -- A replica rewrites its AOF after the first synchronization. Valkey reuses the snapshot.
    local log = self:log(name)
    return (log:find "AOF rewrite finished successfully" or log:find "Reused RDB file")
      and self:log("n1"):find "Synchronization with replica %S+ succeeded"
  end
  function c.leader() return "n1" end
  return c
end

-- Returns the call of a stored function in Tarantool's binary protocol.
local function iproto(name, ...)
  local body = "\x82\x22" .. channel.pack(name) .. "\x21" .. channel.pack { ... }
  return (">Bs4"):pack(0xce, "\x82\0\x0a\1\0" .. body)
end

-- The arguments of `env` that run the Tarantool that scripts/deps has unpacked.
M.TARANTOOL = {
  "LD_LIBRARY_PATH="
    .. shell.output "printf %s:%s build/unpacked/usr/lib/*-linux-* build/unpacked/lib/*-linux-*",
  "build/unpacked/usr/bin/tarantool",
}

-- n2 is an asynchronous replica of n1.
function M.tarantool()
  local c = cluster.new { nodes = 2 }
  function c.options.wrap(_, name)
    return "env",
      {
        "LUA_PATH=;;",
        "LUA_CPATH=;;",
        M.TARANTOOL[1],
        M.TARANTOOL[2],
        "scripts/bench/apps/tarantool.lua",
        c.nodes[name].data,
        c:address(name),
        name == "n2" and c:address "n1" or nil,
      }
  end
  c.protocol, c.success = native.iproto, "\x83\0\xce\0\0\0\0\1\xcf"
  function c.requests(key, value) return iproto("put", key, value), iproto("get", key) end
  function c:ready(name)
    assert(not self.nodes[name].process.exited, self:log(name))
    return self:log(name):find "the functions are defined"
      and (name == "n1" or self:log(name):find "subscribed")
  end
  function c.leader() return "n1" end
  return c
end

M.rpc, M.resp, M.iproto = rpc, resp, iproto
M.field, M.grpc, M.grpc_stream = field, grpc, grpc_stream

return M
