-- The three limits of client_memory_max: clients that stall hold a bounded amount of memory, and
-- the others are still served.
local base = require "native.base"
local cluster = require "support.cluster"
local container = require "support.faults.container"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local MIB = 1 << 20
local APP = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return { writes = 0, holds = 0 } end
function fsm.commands.hold(state)
  state.holds = state.holds + 1
  return state.writes
end
function fsm.queries.holds(state) return state.holds end
function fsm.commands.write(state, args)
  state.writes = state.writes + 1
  return #(args.text or "")
end
function fsm.commands.fetch(state)
  state.writes = state.writes + 1
  return ("v"):rep(1 << 20) .. state.writes
end
function fsm.queries.writes(state) return state.writes end
function fsm.queries.text(_, args) return ("v"):rep(tonumber(args.size)) .. (args.last or "") end
function fsm.queries.newest(state) return ("v"):rep(1 << 20) .. state.writes .. "." end
return fsm
]]

local API_WITH_USERS = [[
return {
  access = { ["*"] = "user" },
  authenticate = function(request) return { id = request.headers.authorization } end,
}
]]

-- The handler answers after the next write.
local API_THAT_HOLDS = [[
local cluster = require "moonclave.cluster"
return { routes = { ["POST /hold"] = function()
  local before = cluster.command "hold"
  while cluster.query "writes" == before do sleep(20) end
  return 200, "released"
end } }
]]

local node = {}
node.__index = node

function node:metric(name)
  return tonumber(
    assert(self.c:http("n1", "GET", "/metrics")).body:match("\nmoonclave_" .. name .. " (%d+)")
  )
end

function node:used() return self:metric 'limit_used{limit="client_memory"}' end

function node:peak_bytes()
  return 1024
    * cluster
      .read_file("/proc/" .. self.c.nodes.n1.process.pid .. "/status")
      :match "VmHWM:%s*(%d+)"
end

function node:grew_less(bytes)
  if os.getenv "LD_PRELOAD" then return end -- AddressSanitizer keeps what was freed
  local grown = self:peak_bytes() - self.began_bytes
  assert.is_true(grown < bytes, ("the node grew by %.1f MiB"):format(grown / MIB))
end

function node:closes_some()
  cluster.eventually(
    "stalled clients are closed",
    function() return self:metric "client_evictions_total" > 0 end
  )
end

function node:logs(pattern)
  cluster.eventually("the log says why", function() return self.c:log("n1"):find(pattern) end)
end

-- Sends the request until it is no longer rejected with 429, and returns the answer's body.
function node:insist(method, path, body)
  local answer
  cluster.eventually("the request is accepted", function()
    answer = self.c:http("n1", method, path, body)
    return answer and answer.status ~= 429
  end)
  return answer.body
end

function node:write(size)
  local answer, why =
    self.c:http("n1", "POST", "/v1/command/write", ('{"text":"%s"}'):format(("w"):rep(size)))
  assert.equal(tostring(size), answer and answer.body or why)
end

function node:read(size, last)
  local answer, why =
    self.c:http("n1", "GET", ("/v1/query/text?size=%d&last=%s"):format(size, last))
  assert(
    answer and answer.body == '"' .. ("v"):rep(size) .. last .. '"',
    answer and answer.body:sub(1, 300) or why
  )
end

-- Sends a request to API_THAT_HOLDS, and returns its connection once the handler runs. The bytes
-- after the request stay in the node's memory, although the client does not count as stalled.
function node:hold(crowd)
  local function holds() return tonumber(self.c:http("n1", "GET", "/v1/query/holds").body) end
  local before = holds()
  local one = crowd:open(self.http, "POST /hold HTTP/1.1\r\n\r\n" .. ("x"):rep(60000))
  cluster.eventually("the handler runs", function() return holds() > before end)
  return one
end

function node:serves_others()
  self:write(1)
  self:write(300000)
  self:read(300000, "other")
end

-- Like serves_others, while a crowd is stalling. The crowd's pipelined requests fill the memory
-- again whenever some is free, and large requests are rejected until those clients have stalled
-- and been closed too. If they were never closed, the rejections would never end.
function node:serves_others_in_the_end()
  self:write(1)
  local text = ("w"):rep(300000)
  assert.equal("300000", self:insist("POST", "/v1/command/write", '{"text":"' .. text .. '"}'))
  assert.equal(300002, #self:insist("GET", "/v1/query/text?size=300000"))
end

-- Runs `body` with n1 of a cluster, and with a crowd of raw connections. `options` may have
-- `nodes`, `budget` and `api`.
local function scenario(title, body, options)
  options = options or {}
  cluster.it(title, function()
    cluster.in_folder(function(folder)
      cluster.write_file(folder .. "/fsm.lua", APP)
      if options.api then cluster.write_file(folder .. "/api.lua", options.api) end
      local c <close> = cluster.started {
        nodes = options.nodes or 1,
        app = folder,
        flags = {
          "--user-rate-max=0",
          "--client-memory-max=" .. (options.budget or "8MiB"),
          "--value-bytes-max=2MiB",
          "--request-timeout-ms=60s",
          "--follower-reads=off",
        },
      }
      local crowd <close> = sockets.crowd()
      local self =
        setmetatable({ c = c, http = c.nodes.n1.http_port, rpc = c.nodes.n1.port }, node)
      self.began_bytes = self:peak_bytes()
      body(self, crowd)
      crowd:close()
      cluster.eventually(
        "all memory is free again",
        function() return self:used() < 65536, self:used() end
      )
    end)
  end)
end

local function get(query, headers)
  return ("GET /v1/query/%s HTTP/1.1\r\n%s\r\n"):format(query, headers or "")
end

local function call(id, method, arguments) return base.pack { 0, id, method, { arguments } } end

describe("readers that stall", function()
  scenario(
    "share one copy of a live result, and then get the newest #extra",
    function(self, crowd)
      for _ = 1, 40 do
        crowd:open(self.http, get "newest?live"):read_until "data: "
      end
      for _ = 1, 5 do
        self:write(1)
      end
      assert.is_true(self:used() < 12 * MIB, self:used())
      self:grew_less(24 * MIB)
      local text = crowd[1]:read_until 'v5."\n\n'
      assert.is_truthy(text:find('data: "' .. ("v"):rep(MIB) .. '0."\n\nid: ', 1, true))
      assert.equal(0, self:metric "client_evictions_total")
    end,
    { budget = "64MiB" }
  )

  scenario("share one copy of identical responses on both ports #extra", function(self, crowd)
    for _ = 1, 10 do
      crowd:open(self.http, get("text?size=" .. MIB)):read_until "vvv"
      crowd:open(self.rpc, call(1, "text", { size = MIB })):read_until "vvv"
    end
    self:grew_less(20 * MIB)
    local whole = base.pack(("v"):rep(MIB))
    assert.is_true(
      crowd[2]:read_until(function(text) return #text > #whole end):sub(-#whole) == whole
    )
  end, { budget = "64MiB" })

  local requests = {
    ["HTTP"] = function(self, i) return self.http, get(("text?size=%d&last=%d"):format(MIB, i)) end,
    ["HTTP, after the last answer of a connection #extra"] = function(self, i)
      return self.http, get(("text?size=%d&last=%d"):format(MIB, i), "connection: close\r\n")
    end,
    ["msgpack-RPC #deep"] = function(self, i)
      local calls = {}
      for id = 1, 10 do
        calls[id] = call(id, "text", { size = MIB, last = i .. "." .. id })
      end
      return self.rpc, calls
    end,
  }
  for protocol, request in pairs(requests) do
    scenario("are closed when others need their memory, on " .. protocol, function(self, crowd)
      for i = 1, 50 do
        crowd:open(request(self, i))
      end
      self:closes_some()
      self:logs "stopped reading or sending.*config set client_memory_max"
      self:serves_others_in_the_end()
      self:grew_less(36 * MIB)
    end)
  end

  scenario(
    "are closed if command results pile up, and the commands remain applied #extra",
    function(self, crowd)
      for _ = 1, 60 do
        crowd:open(self.http, "POST /v1/command/fetch HTTP/1.1\r\n\r\n")
      end
      cluster.eventually(
        "all commands are done",
        function() return self.c:http("n1", "GET", "/v1/query/writes").body == "60" end
      )
      self:closes_some()
      self:grew_less(40 * MIB)
    end
  )
end)

describe("the client memory limit", function()
  scenario("of a connection is logged when it pauses a pipeline #extra", function(self, crowd)
    local reader = crowd:open(self.rpc)
    local batch = call(1, "text", { size = 10000 }):rep(100)
    cluster.eventually("the log says why", function()
      reader.stream:write(batch)
      -- Waits for the node. Otherwise a slow one would accept so many batches at once that their
      -- answers fill all of its memory, and it might close this connection.
      self:read(1, "other")
      return self.c
        :log("n1")
        :find "the client 127.0.0.1:%d+ does not read its answers.*config set client_memory_max"
    end)
    reader.stream:write(call(2, "text", { size = 1, last = "resumed" }))
    assert.is_truthy(reader:read_until("vresumed"):find("vresumed", 1, true))
  end, { budget = "16MiB" })

  scenario(
    "of a connection rejects its large results until it has read the others #extra",
    function(self, crowd)
      local calls = {}
      for id = 1, 10 do
        calls[id] = call(id, "text", { size = MIB, last = tostring(id) })
      end
      local reader = crowd:open(self.rpc, table.concat(calls))
      cluster.eventually(
        "all results are ready before the client reads",
        function() return (self:metric 'app_calls_total{kind="query",name="text"}' or 0) >= 10 end
      )
      self:serves_others()
      reader:read_until "more than an eighth of client_memory_max"
      reader.stream:write(call(11, "text", { size = 100000, last = "again" }))
      assert.is_truthy(reader:read_until "vagain":find("vagain", 1, true))
      assert.is_truthy(
        reader.text:find "an eighth of client_memory_max.-config set client_memory_max"
      )
    end,
    { budget = "16MiB" }
  )

  scenario(
    "of a user rejects only that user, until the stalled connections end #extra",
    function(self, crowd)
      local function status(user)
        local answer = assert(
          self.c:http(
            "n1",
            "GET",
            "/v1/query/text?size=1",
            nil,
            { headers = { authorization = user } }
          )
        )
        return answer.status, answer.body
      end
      local function stall()
        local path = ("text?size=%d&last=%d"):format(MIB, #crowd + 1)
        local one = crowd:open(self.http, get(path, "authorization: ann\r\n"))
        return one:read_until "\r\n\r\n"
      end

      -- The kernel may pass some output on at any time, which brings the user below the limit
      -- again. So each attempt stalls one more connection.
      cluster.eventually("both a large and a small result are rejected", function()
        assert(#crowd < 24, "the user holds 24 MiB, and is still served")
        return stall():find "^HTTP/1.1 429" and status "ann" == 429
      end)
      assert.matches(
        "user or address hold more than a quarter",
        (crowd[#crowd]:read_until "}}")
      )
      assert.equal(200, (status "bob"))
      crowd:close()
      cluster.eventually("the user is served again", function() return status "ann" == 200 end)
    end,
    { budget = "32MiB", api = API_WITH_USERS }
  )

  scenario(
    "of all clients rejects large requests and results, but not small ones",
    function(self, crowd)
      while self:used() < 8 * MIB + 200000 do
        self:hold(crowd)
      end
      local why = "hold all of client_memory_max.*config set client_memory_max"
      local head = "POST /v1/command/write HTTP/1.1\r\ncontent-length: 200000\r\n\r\n"
      local text = ("x"):rep(100000)
      for _, row in ipairs {
        { self.http, { head, text }, "^HTTP/1.1 429.*" },
        {
          self.rpc,
          { "\x94\0\1\xa5write\x91\xdb" .. (">I4"):pack(200000), text },
          "overloaded.*",
        },
        { self.http, get "text?size=100000", "^HTTP/1.1 429.*" },
        { self.rpc, call(1, "text", { size = 100000 }), "overloaded.*" },
      } do
        assert.matches(row[3] .. why, (crowd:open(row[1], row[2]):read_until "--addr NODE"))
      end
      self:read(1000, "small")
      self:write(1)
      crowd:close()
      cluster.eventually("the memory is free", function() return self:used() < MIB end)
      self:serves_others()
    end,
    { api = API_THAT_HOLDS }
  )
end)

describe("uploads that stall", function()
  local text = ("x"):rep(1500000)
  local uploads = {
    ["HTTP"] = { "http", "POST /v1/command/write HTTP/1.1\r\ncontent-length: 1500001\r\n\r\n" },
    ["HTTP in chunks #extra"] = {
      "http",
      "POST /a HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n200000\r\n",
    },
    ["msgpack-RPC #extra"] = { "rpc", "\x94\0\1\xa5write\x91\xdb" .. (">I4"):pack(#text + 1) },
  }
  for protocol, upload in pairs(uploads) do
    scenario("do not keep out other uploads, on " .. protocol, function(self, crowd)
      for _ = 1, 30 do
        crowd:open(self[upload[1]], { upload[2], text })
      end
      self:closes_some()
      self:serves_others_in_the_end()
      self:grew_less(20 * MIB)
    end)
  end

  scenario("do not get a client closed that waits for its answer #extra", function(self, crowd)
    local waiting = self:hold(crowd)
    for _ = 1, 6 do
      crowd:open(self.http, { uploads.HTTP[2], text })
    end
    self:closes_some()
    self:write(1)
    assert.matches("^HTTP/1.1 200.*released", (waiting:read_until "released"))
  end, { api = API_THAT_HOLDS })
end)

describe("clients that together need more than client_memory_max", function()
  scenario(
    "are all served if they retry, even when requests are forwarded #extra",
    function(self)
      local clients = {}
      for i = 1, 18 do
        clients[#clients + 1] = function()
          local body = ('{"text":"%s"}'):format(("w"):rep(400000))
          assert.equal("400000", self:insist("POST", "/v1/command/write", body))
        end
        clients[#clients + 1] = function()
          local body = self:insist("GET", "/v1/query/text?size=800000&last=" .. i)
          assert(body == '"' .. ("v"):rep(800000) .. i .. '"', body:sub(1, 300))
        end
      end
      if self.c:leader() == "n1" then
        self.c:http("n1", "POST", "/v1/admin/transfer", '{"id":"n2"}')
      end
      cluster.all(clients)
    end,
    { nodes = 3 }
  )

  scenario("cannot make the node decode JSON that would not fit", function(self)
    local answer =
      assert(self.c:http("n1", "POST", "/v1/command/write", "[" .. ("1,"):rep(1000000) .. "1]"))
    assert.equal(413, answer.status)
    assert.matches("client_memory_max", answer.body)
    self:grew_less(16 * MIB)
  end)
end)

describe("a JSON body", function()
  cluster.it("with too many values is rejected before it is parsed", function()
    local c <close> = cluster.new { nodes = 1 }
    c:start()
    local function post(body) return assert(c:http("n1", "POST", "/v1/query/get", body)) end
    local unfinished = "[" .. ("0,"):rep(270000) -- The parser would reject this with 400.
    local answer = post(unfinished)
    assert.equal(413, answer.status)
    assert.matches("more than 262144 JSON values.*entry_bytes_max", answer.body)
    assert.equal(400, post('["' .. unfinished .. '"').status, "commas in a string do not count")
    assert.equal(
      200,
      c:http("n1", "POST", "/v1/admin/config", '{"entry_bytes_max":"4194304"}').status
    )
    assert.equal(400, post(unfinished).status)
  end)
end)

describe("a large answer", function()
  cluster.it("reaches a follower even if it exceeds frame_bytes_max #extra", function()
    local c <close> = cluster.new {
      flags = { "--frame-bytes-max=3MiB", "--value-bytes-max=4MiB", "--follower-reads=off" },
    }
    c.app = c.folder .. "/app.lua"
    cluster.write_file(c.app, APP)
    c:start()
    local answer =
      c:http(c:others(c:leader())[1], "GET", "/v1/query/text?size=4000000&timeout=60")
    assert.same({ 200, 4000002 }, { answer.status, #answer.body })
  end)

  cluster.it("with too many floats for JSON is an error, even in a stream", function()
    local c <close> = cluster.new { nodes = 1 }
    c.app = c.folder .. "/app.lua"
    cluster.write_file(
      c.app,
      [[local function halves(_, args)
        local list = {}
        for i = 1, tonumber(args.n) do list[i] = 0.5 end
        return list
      end
      return { commands = { fill = halves }, queries = { halves = halves } }]]
    )
    c:start()
    local path = "/v1/query/halves?timeout=60&n="
    assert.equal(4 * 262144 + 1, #c:http("n1", "GET", path .. 262144).body)
    local answer = c:http("n1", "GET", path .. 262145)
    assert.equal(413, answer.status)
    assert.matches('"too_large".*more than 262144 floats.*msgpack%-RPC', answer.body)
    assert.not_matches("was applied", answer.body)
    answer = c:http("n1", "POST", "/v1/command/fill?timeout=60", '{"n":262145}')
    assert.matches('"internal".*more than 262144 floats', answer.body)
    local curl = cluster.process("curl", {
      "-sN",
      "--noproxy",
      "*",
      "http://127.0.0.1:" .. c.nodes.n1.http_port .. path .. "262145&live",
    })
    cluster.eventually(
      "the stream reports it",
      function()
        return cluster
          .read_file(curl.log)
          :find 'event: failed\ndata: {"code":"too_large","message":"[^"]* floats'
      end
    )
    c:close()
    cluster.wait(curl)
    os.remove(curl.log)
  end)

  cluster.it("arrives complete over TLS, even if the connection then closes", function()
    local c <close> = cluster.new { nodes = 1 }
    shell.must(
      "cd '%s' && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 "
        .. "-nodes -subj /CN=node "
        .. "-keyout key -out certificate 2>&1 && chmod 600 key && seq 150000 >sent",
      c.folder
    )
    c.flags =
      { "--tls-cert=" .. c.folder .. "/certificate", "--tls-key=" .. c.folder .. "/key" }
    c:launch()
    local function curl(flags)
      local line = "cd '%s' && curl -sSfk --noproxy '*' https://127.0.0.1:%d/kv/a %s"
      local code, text =
        cluster.execute("sh", { "-c", line:format(c.folder, c.nodes.n1.http_port, flags) })
      return code == 0, text
    end
    cluster.eventually(
      "the value is stored",
      function() return curl "-X PUT --data-binary @sent" end
    )
    assert(curl "-o kept && cmp sent kept")
    assert(curl "-H 'connection: close' -o closed && cmp sent closed")
  end)
end)

describe("the default memory limits", function()
  cluster.it(
    "follow the node's control group, unless they are set explicitly #extra",
    function()
      if not container.is_available() then
        return require "busted".pending "this machine has no mount namespaces for users"
      end
      local c <close> = cluster.started {
        nodes = 1,
        flags = { "--log-cache-bytes-max=50MiB" },
        wrap = container.wrap(512),
      }
      local function value(name)
        return tonumber(
          c:http("n1", "GET", "/v1/config").body:match('"' .. name .. '":.-"value":(%d+)')
        )
      end
      assert.same({ 64 * MIB, 32 * MIB, 50 * MIB, 192 * MIB }, {
        value "client_memory_max",
        value "uncommitted_bytes_max",
        value "log_cache_bytes_max",
        value "api_memory_max",
      })
      for _, change in ipairs { { "100MiB", 100 * MIB }, { "default", 64 * MIB } } do
        assert.equal(
          200,
          c:http(
            "n1",
            "POST",
            "/v1/admin/config",
            '{"client_memory_max":"' .. change[1] .. '"}'
          ).status
        )
        assert.equal(change[2], value "client_memory_max")
      end
    end
  )
end)
