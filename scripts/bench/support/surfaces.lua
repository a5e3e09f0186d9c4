-- The floods of `make bench WHAT=strangers`: one row for each surface that a caller without a token
-- can reach. All requests are well-formed. The fields of a row:
--   name       for --rows, and in the report
--   request    the bytes, or a function of a serial number that returns them
--   expect     the outcome of a request that is not rejected by a limit: an HTTP status, "error"
--              for RPC, or "hello" or "alert" for TLS
--   is_excess  the node may refuse every connection, because the hello exceeds a limit
--   protocol   "http" (default), "rpc" or "tls"
--   port       "public_port" (default), "http_port" or "port", which is that of --addr
--   https      the node has a certificate. With `encrypts`, the flood completes its handshakes
--   clients    the number of connections at once (250)
--   pipeline   the number of requests that each sends at once (1)
--   manner     a connection sends requests until the flood ends, or only one with these manners:
--                "once"   it closes after the response
--                "leave"  it stays open after the response, and its client opens the next one
--                "hold"   it stays open until the node closes it, and is then replaced
--                "deaf"   it does not read the response, and is replaced after five seconds
--   is_full    the node has reached clients_max when the flood begins
--   units      the units of rate that an admitted request is charged (0)
--   work       "handshake" if each connection may cost a handshake; false if no bound applies
local cluster = require "support.cluster"
local native = require "native.bench"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local systems = require "scripts.bench.support.systems"
local uv = require "luv"

local function numbered(format, count, separator)
  local pieces = {}
  for i = 1, count do
    pieces[i] = format:format(i)
  end
  return table.concat(pieces, separator)
end

local function http(method, target, headers, body)
  local lines = table.concat(headers or {}, "\r\n") .. (headers and "\r\n" or "")
  local length = body and ("content-length: %d\r\n"):format(#body) or ""
  local format = "%s %s HTTP/1.1\r\nhost: a\r\n%s%s\r\n"
  return format:format(method, target, lines, length) .. (body or "")
end

-- Returns a row whose requests count against user_rate_max, as guide/security.md says.
local function charged(name, expect, method, target, headers, body, inflated)
  local header_bytes = #table.concat(headers or {}, "\r\n")
  local extra = math.min((#target + #(inflated or body or "")) // 1024, 64)
  return {
    name = name,
    request = http(method, target, headers, body),
    expect = expect,
    units = 1 + extra + header_bytes // 4096,
  }
end

local function with(row, fields)
  for name, value in pairs(fields) do
    row[name] = value
  end
  return row
end

-- Returns the hello that `openssl s_client` sends with these flags. A node does all the costly
-- arithmetic of a handshake when it answers the hello, so the flood can repeat the same bytes.
local function record_hello(...)
  local port, server, peer, bytes = cluster.free_port(), uv.new_tcp(), uv.new_tcp(), ""
  assert(server:bind("127.0.0.1", port))
  assert(server:listen(1, function()
    server:accept(peer)
    peer:shutdown() -- s_client sends its whole hello, and gives up when it reads the end
    peer:read_start(function(_, chunk) bytes = bytes .. (chunk or "") end)
  end))
  local address = "127.0.0.1:" .. port
  local _, output = cluster.execute("openssl", { "s_client", "-connect", address, ... })
  server:close()
  peer:close()

  local at = 1
  while bytes:byte(at) == 0x16 do -- an alert follows the records of the hello
    at = select(2, (">s2"):unpack(bytes, at + 3))
  end
  assert(at > 1, output)
  return bytes:sub(1, at - 1)
end

-- Returns the hello of a client with a token, in which the name of its key is offered `count`
-- times (RFC 8446, sections 4.1.2 and 4.2.11). The extension with the names is the last one.
local function hello_with_names(token, count)
  local bytes = native.tls(token):encrypt ""
  local random, session, suites, methods, rest = (">c34s1s2s1s2"):unpack(bytes, 10)
  local kind, content, at, last = nil, nil, 1, 1
  while at <= #rest do
    last = at
    kind, content, at = (">I2s2"):unpack(rest, at)
  end

  local name, binder = (">s2s2"):unpack(content)
  local names = (">s2s2"):pack(name:rep(count), binder:rep(count))
  local extensions = rest:sub(1, last - 1) .. (">I2s2"):pack(kind, names)
  local message = (">c34s1s2s1s2"):pack(random, session, suites, methods, extensions)
  return bytes:sub(1, 3) .. (">s2"):pack("\1" .. (">s3"):pack(message))
end

local function hello(name, bytes, fields)
  local row = { name = name, request = bytes, expect = "hello", protocol = "tls", https = true }
  return with(with(row, { manner = "once", clients = 600, work = "handshake" }), fields or {})
end

-- Returns a token of another cluster.
local function foreign_token(folder)
  local path = folder .. "/secret"
  cluster.write_file(path, secret.make())
  assert(uv.fs_chmod(path, tonumber("600", 8)))
  return assert(secret.token(path, "admin", "stranger", os.time() + 86400))
end

-- Each token has another signature, so that the node cannot reuse a result of api.authenticate.
local function jwt(serial)
  local head = "eyJhbGciOiJFUzI1NiIsInR5cCI6IkpXVCJ9" -- {"alg":"ES256","typ":"JWT"}
  local claims = "eyJzdWIiOiJhbm4iLCJleHAiOjQxMDI0NDQ4MDB9" -- {"sub":"ann","exp":4102444800}
  local token = ("%s.%s.%s%020dA"):format(head, claims, ("Q"):rep(65), serial)
  return http("GET", "/search?q=a", { "authorization: Bearer " .. token })
end

-- Returns the rows. `folder` is for temporary files. Must be called within cluster.run.
return function(folder)
  local token = foreign_token(folder)
  local log = ("GET /index.html 200 0.003\n"):rep(40000)
  cluster.write_file(folder .. "/log", log)
  shell.must("gzip -n %s/log", shell.quote(folder))
  local gzip = cluster.read_file(folder .. "/log.gz")

  local x25519 = record_hello("-groups", "X25519")
  local GET, LIVE = "/v1/query/get?key=a", "/v1/query/get?key=a&live"
  local items = '{"key":"a","items":['
    .. numbered('{"id":%d,"tags":["new"]}', 2000, ",")
    .. "]}"
  local part = '--B\r\ncontent-disposition: form-data; name="f%d"\r\n\r\nyes\r\n'
  local preflight = { "origin: https://shop.example", "access-control-request-method: POST" }
  local function typed(name) return { "content-type: " .. name } end

  -- stylua: ignore
  local rows = {
    hello("cluster-tls", hello_with_names(token, 1), { port = "port", expect = "alert" }),
    hello("key-names", hello_with_names(token, 5), { port = "port", is_excess = true }),
    hello("x25519", x25519),
    hello("p256", record_hello("-groups", "P-256")),
    hello("p384", record_hello("-groups", "P-384"), { work = false }),
    hello("ffdhe", record_hello("-groups", "ffdhe3072"), { work = false, is_excess = true }),
    hello("large-hello", record_hello("-alpn", numbered("protocol-%071d", 205, ",")),
      { is_excess = true }),
    hello("unfinished", x25519, { work = false, manner = "hold", clients = 1900 }),
    { name = "https", request = http("GET", "/readyz"), expect = "200", https = true,
      encrypts = true, manner = "once", work = "handshake" },

    { name = "rpc", request = systems.rpc("get", { key = "a" }), expect = "error",
      protocol = "rpc", port = "port", pipeline = 100 },
    { name = "rpc-auth", request = "\x94\0\0\xa4auth\x91\xda" .. (">s2"):pack(token),
      expect = "error", protocol = "rpc", port = "port" },

    with(charged("queries", "200", "GET", GET), { pipeline = 100 }),
    with(charged("operators", "401", "GET", "/v1/status"),
      { port = "http_port", pipeline = 100 }),
    charged("headers", "204", "GET", "/search?q=a",
      { numbered("x-h%d: " .. ("v"):rep(600), 90, "\r\n") }),
    charged("url", "204", "GET",
      "/search?q=a&" .. numbered("p%d=" .. ("a+b%%2C"):rep(20), 60, "&")),
    charged("json", "200", "POST", "/v1/query/get", typed "application/json", items),
    charged("gzip", "204", "POST", "/upload", { "content-encoding: gzip" }, gzip, log),
    charged("cookies", "204", "GET", "/cookies",
      { "cookie: " .. numbered("c%d=a%%20b", 4650, "; ") }),
    charged("form", "204", "POST", "/form", typed "application/x-www-form-urlencoded",
      numbered("f%d=" .. ("a+b%%2C"):rep(9), 1000, "&")),
    charged("multipart", "204", "POST", "/multipart", typed "multipart/form-data; boundary=B",
      numbered(part, 900) .. "--B--"),
    { name = "jwt", request = jwt, expect = "401", units = 1 },
    { name = "cors", request = http("OPTIONS", "/form", preflight), expect = "204",
      pipeline = 100 },

    { name = "static", request = http("GET", "/small.js"), expect = "200", pipeline = 10 },
    { name = "heads", request = http("HEAD", "/large.js"), expect = "200", pipeline = 100 },
    { name = "slow-readers", request = http("GET", "/large.js"), expect = "200", manner = "deaf",
      clients = 1000, work = false },

    with(charged("live", "200", "GET", LIVE), { manner = "once" }),
    with(charged("followers", "200", "GET", LIVE),
      { manner = "hold", clients = 1900, work = false }),
    { name = "full", request = http("GET", "/readyz"), expect = "200", manner = "leave",
      is_full = true },
  }

  for _, row in ipairs(rows) do
    local bytes = row.request
    if type(bytes) == "string" then row.request = function() return bytes end end
    row.protocol, row.port = row.protocol or "http", row.port or "public_port"
    row.clients, row.units = row.clients or 250, row.units or 0
  end
  return rows
end
