-- The connections of --public-http. rules_spec.lua tests who may call what on that port.
local base = require "native.base"
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local API = [[return {
  routes = { ["GET /hold"] = function() print "holding" sleep(3600 * 1000) end },
  format_error = function(err) return err.status, "formatted" end,
  authenticate = function(request)
    if request.headers.cookie then error { code = "unauthorized", message = "sign in again" } end
  end,
  access = { ["GET /*"] = "public", ["*"] = "public" } }]]
local FSM = [[return { commands = { set = function() end, closed = function() end },
  queries = { get = function() end }, declare = { closed = { access = "write" } } }]]
local GET = "GET %s HTTP/1.1\r\nhost: a\r\n\r\n"

describe("the public port", function()
  local c, port, peers

  -- Starts a cluster in which n1 has a public port.
  local function start(nodes, ...)
    c = cluster.new { nodes = nodes, flags = { ... } }
    c.app, port = c.folder .. "/app", cluster.free_port(c.claims)
    table.insert(c.flags, "--secret-file=" .. c.folder .. "/secret")
    c.options.wrap = function(_, name, program, arguments)
      if name == "n1" then table.insert(arguments, "--public-http=127.0.0.1:" .. port) end
      return program, arguments
    end
    cluster.write_file(c.folder .. "/secret", secret.make())
    shell.must("chmod 600 '%s/secret' && mkdir '%s'", c.folder, c.app)
    cluster.write_file(c.app .. "/fsm.lua", FSM)
    cluster.write_file(c.app .. "/api.lua", API)
    c:start()
  end

  local function connect(to, text, from)
    local peer = { socket = uv.new_tcp(), got = "" }
    peers[#peers + 1] = peer
    assert(peer.socket:bind(from or "127.0.0.1", 0))
    assert.is_nil(
      cluster.await(function(resume) peer.socket:connect("127.0.0.1", to, resume) end)
    )
    peer.socket:read_start(function(_, chunk)
      peer.got, peer.closed = peer.got .. (chunk or ""), not chunk
    end)
    if text then peer.socket:write(text) end
    return peer
  end

  -- Returns the bytes that have arrived since the last call, or "" if the node has hung up.
  local function receive(peer)
    cluster.eventually("the node responds", function() return peer.closed or peer.got ~= "" end)
    local got = peer.got
    peer.got = ""
    return got
  end

  before_each(function() peers = {} end)
  after_each(function()
    for _, peer in ipairs(peers) do
      peer.socket:close()
    end
    cluster.run(function() c:close() end)
  end)

  for place, held in pairs { ["the last free place"] = 3, ["a reserved connection"] = 4 } do
    cluster.it("lets no flood take " .. place .. " from a client of another port", function()
      start(1, "--clients-max=4")
      for i = 1, held do
        connect(port, GET:format "/hold", "127.0.1." .. i)
        cluster.eventually(
          "the handler runs",
          function() return select(2, c:log("n1"):gsub("holding", "")) == i end
        )
      end
      local status = base.pack { 0, 1, "status", {} }
      local operator = connect(c.nodes.n1.port, status)
      assert.matches("unauthorized", receive(operator))
      for _ = 1, 50 do
        connect(port)
      end
      assert.matches("^HTTP/1.1 200", receive(connect(port, GET:format "/readyz")))
      operator.socket:write(status)
      assert.matches("unauthorized", receive(operator))
    end)
  end

  cluster.it("formats the 404 for an operator's path like any other", function()
    start(1)
    local function get(path) return receive(connect(port, GET:format(path))) end
    cluster.eventually(
      "api.lua has loaded",
      function() return get("/missing"):find "formatted" end
    )
    assert.matches("^HTTP/1.1 404.*formatted$", get "/metrics")
  end)

  cluster.it("gives visitors the app's messages, but no advice for operators", function()
    start(1, "--user-rate-max=1")
    local function message(name, body, headers)
      local client = cluster.client(port)
      local answer = client:request("POST", "/v1/command/" .. name, body, { headers = headers })
      client:close()
      return answer.body:match '"message":"(.-)"'
    end
    cluster.eventually(
      "the node is ready",
      function() return receive(connect(port, GET:format "/readyz")):find "^HTTP/1.1 200" end
    )
    assert.equal("credentials are missing or not valid", message "closed")
    assert.equal("sign in again", message("set", nil, { cookie = "a=b" }))
    assert.equal("this request is not allowed", message("set", nil, { origin = "http://b" }))
    assert.equal("the request is too large: send less", message("set", (" "):rep(65537)))
    assert.is_nil(message("set", "{}" .. (" "):rep(65000)))
    assert.equal("too many requests: try again later", message "set")
    local stream = GET:format "/v1/query/get?live"
    assert.matches("\n: [^\n]*too many requests: try again", receive(connect(port, stream)))
  end)

  cluster.it("does not speak msgpack-RPC", function()
    start(1)
    assert.matches("^HTTP/1.1 400", receive(connect(port, base.pack { 0, 1, "status", {} })))
  end)

  cluster.it("names no node's address when the majority is lost #extra", function()
    start(2, "--request-timeout-ms=500")
    c:kill "n2"
    local client = cluster.client(port)
    for _, path in ipairs { "/v1/command/set", "/v1/query/get", "/v1/command/set" } do
      local answer = assert(client:request("POST", path, "{}"))
      assert.is_true(answer.status >= 503, answer.body)
      assert.not_matches("127%.0", answer.body)
    end
    client:close()
  end)

  cluster.it("is rejected without a secret, even with --insecure", function()
    c = cluster.new { nodes = 1, flags = { "--public-http=127.0.0.1:1", "--insecure" } }
    c:launch "n1"
    assert.equal(2, (cluster.wait(c.nodes.n1.process)))
    assert.matches("public%-http needs %-%-secret%-file", c:log "n1")
  end)
end)
