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

describe("when many requests have waited for api.authenticate", function()
  local FLOOD = 100
  local BODY = "[[" .. ("1.5,"):rep(15000) .. "1]]" -- It takes milliseconds to decode.
  local FSM = [[
local function one() return 1 end
local open = { access = "user" }
return {
  commands = {},
  queries = { flood = one, visit = one },
  declare = { flood = open, visit = open },
}]]
  -- The run for the visitor, who has key 0, ends after all that have begun before it.
  local API = [[
local api, begun, ended, is_open = { routes = {} }, 0, 0, false
function api.authenticate(request)
  local id, earlier = request.headers.authorization, begun
  begun = begun + 1
  repeat sleep(5) until is_open and (id ~= "Key 0" or ended == earlier)
  ended = ended + 1
  return { id = id }
end
api.routes["GET /open"] = function() is_open = true return 200 end
return api]]
  local ADMIN = { headers = { authorization = "Bearer mct1.admin.dev" } }

  for title, step in pairs { ["one shared run"] = 0, ["a run for each"] = 1 } do
    cluster.it("another address is not served last, after " .. title, function()
      local flags = { "--access-log", "--api-stall-ms=60000", "--user-rate-max=0" }
      local c <close> = cluster.new { nodes = 1, flags = flags }
      c.app = c.folder .. "/app"
      shell.write_files(c.folder, { ["app/fsm.lua"] = FSM, ["app/api.lua"] = API })
      c:start()
      c:leader()
      local crowd <close> = sockets.crowd()

      local function send(name, number, body, from)
        local headers = ("authorization: Key %d\r\ncontent-length: %d\r\n"):format(
          number * step,
          #body
        )
        local head = request("POST", "/v1/query/" .. name, headers)
        crowd:open(c.nodes.n1.http_port, head .. body, from)
      end
      local function await_used(bytes)
        cluster.eventually("the node holds the requests", function()
          local text = assert(c:http("n1", "GET", "/metrics", nil, ADMIN)).body
          return tonumber(text:match 'limit_used{limit="client_memory"} (%d+)') >= bytes
        end)
      end
      for i = 1, FLOOD do
        send("flood", i, BODY, "127.0.0.1")
        await_used(i * #BODY)
      end
      send("visit", 0, "[]", "127.0.0.2")
      assert.equal(200, c:http("n1", "GET", "/open", nil, ADMIN).status)

      for _, socket in ipairs(crowd) do
        assert.matches("^HTTP/1.1 200", (socket:read_until "\r\n\r\n"))
      end
      local log = cluster.eventually("the log has all requests", function()
        local text = c:log "n1"
        return count(text, "/v1/query/") > FLOOD and text
      end)
      assert.matches('"name":"visit".*"name":"flood"', log)
    end)
  end
end)
