-- The systems that are measured: Moonclave, etcd and Redis. Each is a cluster of
-- spec/support/cluster.lua, not yet started, with these additions:
--   protocol, token          for moonclave.load
--   requests(key, value)     a put and a get, as bytes
--   acknowledgement          a pattern that occurs once in the answer to a put
--   write                    method, path and body of one put over HTTP
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local native = require "native.bench"
local secret = require "moonclave.secret"
local uv = require "luv"

local M = {}

local function rpc(method, arguments)
  return "\x94\0\xce\0\0\0\0" .. channel.pack(method) .. channel.pack { arguments }
end

-- options: nodes, flags, secret, app (default: the built-in kv), redis, program (default: this
-- build).
function M.moonclave(options)
  local c = cluster.new {
    nodes = options.nodes,
    app = options.app or false,
    patient = true,
    redis = options.redis,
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
  c.write, c.acknowledgement = { "PUT", "/kv/a", "1" }, "revision"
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

local function varint(n)
  return n < 128 and string.char(n) or string.char(n & 127 | 128) .. varint(n >> 7)
end
local function field(number, bytes) return varint(number << 3 | 2) .. varint(#bytes) .. bytes end
local function frame(kind, flags, bytes, id)
  return (">I3BBI4"):pack(#bytes, kind, flags, id or 0) .. bytes
end

-- Settings and a window that never hold the server back.
local PREFACE = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
  .. frame(4, 0, "\0\4\x7f\0\0\0")
  .. frame(4, 1, "")
  .. frame(8, 0, "\x7f\0\0\0")

-- The headers use HPACK's static table (RFC 7541): POST, http, :path, content-type. `serial` counts
-- the calls of a connection from 0.
local function grpc(method, message, serial)
  local id = serial and 2 * serial + 1
  local headers = ("c3s1c2s1"):pack(
    "\x83\x86\x04",
    "/etcdserverpb." .. method,
    "\x0f\x10",
    "application/grpc"
  )
  return frame(1, 4, headers, id)
    .. frame(0, 1, (">Bs4"):pack(0, message), id)
end

-- etcd serves gRPC and HTTP at `port`, so `http_port` is free for the other members.
function M.etcd()
  local function url(port) return "http://127.0.0.1:" .. port end
  local members = {}
  local c = cluster.new {
    wrap = function(c, name)
      local node = c.nodes[name]
      return "etcd",
        {
          "--name",
          name,
          "--data-dir",
          node.data,
          "--initial-cluster",
          table.concat(members, ","),
          "--listen-client-urls",
          url(node.port),
          "--advertise-client-urls",
          url(node.port),
          "--listen-peer-urls",
          node.peer,
          "--initial-advertise-peer-urls",
          node.peer,
        }
    end,
  }
  for i, name in ipairs(c.names) do
    local node = c.nodes[name]
    node.peer, node.http_port = url(node.http_port), node.port
    members[i] = name .. "=" .. node.peer
  end
  c.protocol, c.write = native.grpc, { "POST", "/v3/kv/put", '{"key":"YQ==","value":"MQ=="}' }
  function c.requests(key, value, serial)
    return grpc("KV/Put", field(1, key) .. field(2, value), serial),
      grpc("KV/Range", field(1, key))
  end
  -- a message that begins with a ResponseHeader
  c.greeting, c.acknowledgement = PREFACE, "\0\0\0\0.\n.\8"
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
    text = ("%s$%d\r\n%s\r\n"):format(text, #word, word)
  end
  return text
end

local function set_and_get(key, value) return resp("SET", key, value), resp("GET", key) end

-- Moonclave with examples/redis. options: nodes, flags, program.
function M.redis_app(options)
  local c = M.moonclave {
    nodes = options.nodes,
    flags = options.flags,
    app = "examples/redis",
    redis = true,
    program = options.program,
  }
  c.protocol, c.requests = native.resp, set_and_get
  return c
end

function M.redis(options)
  local c = cluster.new {
    nodes = 1,
    wrap = function(c, name)
      return "redis-server",
        {
          "--bind",
          "127.0.0.1",
          "--port",
          tostring(c.nodes[name].port),
          "--dir",
          c.folder,
          "--appendonly",
          "yes",
          "--appendfsync",
          "always",
          "--save",
          "",
        }
    end,
  }
  c.protocol, c.requests = native.resp, set_and_get
  c.acknowledgement = "\r\n"
  function c:ready(name) return self:log(name):find "Ready to accept connections" end
  function c.leader() return "n1" end
  return c
end

M.rpc, M.resp = rpc, resp

return M
