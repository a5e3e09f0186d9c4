-- Callers without a token take turns in the event loop. The node is paused while the requests are
-- sent, so that all of them arrive at once, and the access log gives the order of the responses.
local base = require "native.base"
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local CONNECTIONS, PIPELINED = 400, 50

local function request(method, path, header)
  return ("%s %s HTTP/1.1\r\nhost: 127.0.0.1\r\n%s\r\n"):format(method, path, header or "")
end

local function count(text, part) return select(2, text:gsub(part, "")) end

-- Returns a node with a secret, and the header of an admin token.
local function start()
  local c = cluster.new { nodes = 1 }
  local file = c.folder .. "/secret"
  shell.must("'%s' secret > '%s'", cluster.program, file)
  c.flags = { "--secret-file=" .. file, "--access-log" }
  local token = assert(secret.token(file, "admin", "ann", os.time() + 86400))
  return c:start(), ("authorization: Bearer %s\r\n"):format(token)
end

-- Opens a connection that the node has already served once.
local function open(crowd, c, from, header)
  local socket = crowd:open(c.nodes.n1.http_port, request("HEAD", "/v1/status", header), from)
  socket:read_until "\r\n\r\n"
  socket.text = ""
  return socket
end

local function write(socket, bytes)
  cluster.await(function(resume) socket.stream:write(bytes, resume) end)
end

describe("when many requests of strangers arrive at once", function()
  cluster.it("a token and another address are served early, and no request is lost", function()
    local c <close>, header = start()
    local crowd <close>, flood = sockets.crowd(), {}
    for i = 1, CONNECTIONS do
      flood[i] = open(crowd, c, "127.0.0.1")
    end
    local visitor, holder = open(crowd, c, "127.0.0.2"), open(crowd, c, "127.0.0.1", header)

    c:signal("n1", "sigstop")
    for _, socket in ipairs(flood) do
      write(socket, request("HEAD", "/healthz"):rep(PIPELINED))
      socket.stream:shutdown()
    end
    write(visitor, request("GET", "/readyz/voter"))
    write(holder, request("GET", "/v1/members", header))
    c:signal("n1", "sigcont")

    for _, socket in ipairs(flood) do
      assert.equal(PIPELINED, count(socket:read_until(), "HTTP/1.1 "))
    end
    local log = cluster.eventually("the log has both requests", function()
      local text = c:log "n1"
      return text:find "/readyz/voter" and text:find "/v1/members" and text
    end)
    for _, path in ipairs { "/readyz/voter", "/v1/members" } do
      local earlier = count(log:sub(1, log:find(path, 1, true)), "/healthz")
      assert(earlier < CONNECTIONS * PIPELINED // 4, ("%s waited for %d"):format(path, earlier))
    end
  end)

  cluster.it("each RPC call before `auth` gets its response, in order", function()
    local c <close> = start()
    local crowd <close>, flood, calls = sockets.crowd(), {}, {}
    for id = 1, 3000 do
      calls[id] = base.pack { 0, id, "status", {} }
    end

    c:signal("n1", "sigstop")
    for i = 1, 20 do
      flood[i] = crowd:open(c.nodes.n1.port)
      write(flood[i], table.concat(calls))
      flood[i].stream:shutdown()
    end
    c:signal("n1", "sigcont")

    for _, socket in ipairs(flood) do
      local text, at = socket:read_until(), 1
      for id = 1, #calls do
        at = assert(text:find("\x94\x01" .. base.pack(id), at, true), id)
      end
    end
  end)
end)
