-- One scenario for each row of the table of limits. A scenario approaches its limit and sees the
-- warning, exceeds the limit and sees an error that names the remedy, and then recovers while the
-- node keeps running.
--
-- A limit on a single request warns only in the status, and never in the health report.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shim = require "support.faults.shim"
local sockets = require "support.clients.sockets"

local APP = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return {} end
function fsm.commands.put(state, args) state[args.key] = args.size and ("v"):rep(args.size) end
function fsm.commands.text(_, args) return ("v"):rep(args.size or 0) end
function fsm.queries.spin(_, args) for _ = 1, tonumber(args.steps) do end end
fsm.commands.count = fsm.queries.spin
function fsm.queries.texts(_, args)
  local list = {}
  for i = 1, tonumber(args.count) do list[i] = ("v"):rep(1000) .. i end
  for _ = 1, 200000 do end
  return args.returns and list
end
function fsm.queries.two_lists(state, args)
  fsm.queries.texts(state, args)
  fsm.queries.texts(state, args)
end
return fsm
]]

local RAISES = {
  OR_RAISE = ", or raise the limit with `moonclave config set %s=...`",
  OR_RAISE_ON_NODE = ", or raise the limit on each node with `moonclave config set "
    .. "%s=... --addr NODE`",
}

local ON_ONE_REQUEST = {
  command_size = true,
  command_steps = true,
  query_memory = true,
  query_steps = true,
  value_size = true,
}

-- The remedy for each limit, by the limit's name.
local WAYS_OUT = {}
local TABLE = cluster.read_file "src/base/limits.h"
for name, rest in TABLE:gmatch '\n +X%([%u_]+, +"([%l_]+)",[^"]+"[^"]+", ([^\n]+)' do
  local macro, setting = rest:match "(OR_RAISE[%u_]*)%(([%l_]+)%)"
  WAYS_OUT[name] = rest:match '^"([^"]+)"' .. (RAISES[macro] or ""):format(setting)
end

-- Helper methods for a scenario. They test the limit `name` on the node `node` of the cluster `c`.
local limit = {}
limit.__index = limit

function limit:http(...) return assert(self.c:http(self.node, ...)) end

function limit:command(name, json, headers)
  return self:http("POST", "/v1/command/" .. name, json, { headers = headers })
end

function limit:query(name, arguments)
  return self:http("GET", "/v1/query/" .. name .. "?" .. arguments)
end

function limit:set(assignment)
  expect.exit(
    0,
    cluster.moonclave("config", "set", assignment, "--addr", self.c:address(self.node))
  )
end

-- Returns the current use and the maximum, according to the metrics.
function limit:use()
  local metrics = self:http("GET", "/metrics").body
  local function value(kind)
    return tonumber(metrics:match(('limit_%s{limit="%s"} (%%d+)'):format(kind, self.name)))
  end
  return value "used", value "max"
end

-- Returns the text of the limit's problem in the health report, or nil. A limit on a single request
-- must not be in that report, and has its warning in the status.
function limit:warning()
  local warning = ON_ONE_REQUEST[self.name]
    and self.c:status(self.node):match('"' .. self.name .. '":{[^}]*"warning":"(.-)"')
  local report = self:http("GET", "/v1/health").body
  local problem = report:match('"code":"' .. self.name .. '".-"text":"(.-)"}')
  if not ON_ONE_REQUEST[self.name] then return problem end
  assert.is_nil(problem)
  return warning
end

function limit:warns()
  local warning = cluster.eventually(
    "the node warns of " .. self.name,
    function() return self:warning() end
  )
  assert.matches(WAYS_OUT[self.name], warning, 1, true)
  local used, max = self:use()
  assert.is_true(used >= 0.8 * max and max > 0, used .. " of " .. max)
  self.warned = true
end

function limit:is_quiet()
  cluster.eventually(
    "the node is quiet about " .. self.name,
    function() return not self:warning(), self:warning() end
  )
end

-- `text` is the body of an error response, or a log.
function limit:names_way_out(text)
  assert.matches(WAYS_OUT[self.name], text, 1, true)
  self.rejected = true
end

function limit:rejects(status, answer)
  assert.equal(status, answer.status, answer.body)
  self:names_way_out(answer.body)
end

local function succeeds(answer) assert.equal(200, answer.status, answer.body:sub(1, 500)) end

local scenarios = {}

-- `options` are those of cluster.new. The cluster has one node and runs APP, unless they say
-- otherwise.
local function scenario(name, options, body)
  scenarios[name] = true
  cluster.it(name .. " warns first, names its remedy, and clears without a restart", function()
    cluster.in_folder(function(folder)
      cluster.write_file(folder .. "/fsm.lua", APP)
      if options.api then cluster.write_file(folder .. "/api.lua", options.api) end
      options.nodes, options.app = options.nodes or 1, options.app or folder
      local c <close> = cluster.started(options)
      local self = setmetatable({ name = name, c = c, node = c:leader() }, limit)
      local process = c.nodes[self.node].process
      assert.is_nil(self:warning())
      body(self)
      self:is_quiet()
      assert.is_true(self.warned and self.rejected and not process.exited)
    end)
  end)
end

describe("the limit", function()
  -- Stalled readers are closed when memory is short, so the spec fills it with requests that cannot
  -- be closed: commands that wait for a paused follower.
  local small =
    { "--client-memory-max=64KiB", "--entry-bytes-max=10000", "--election-timeout-ms=2000" }
  scenario("client_memory", { nodes = 2, flags = small }, function(self)
    local follower = self.node == "n1" and "n2" or "n1"
    local body = ('{"padding":"%s"}'):format(("v"):rep(9000))
    local request = string.format(
      "POST /v1/command/text?timeout=60 HTTP/1.1\r\ncontent-length: %d\r\n\r\n%s",
      #body,
      body
    )
    local crowd <close> = sockets.crowd()
    self.c:signal(follower, "sigstop")
    for _ = 1, 7 do
      crowd:open(self.c.nodes[self.node].http_port, request)
    end
    self:warns()
    cluster.eventually(
      "all wait",
      function() return self.c:status(self.node):find '"waiting":7' end
    )
    self:rejects(429, self:command("text", body))
    self:set "client_memory_max=1MiB"
    self:is_quiet()
    self.c:signal(follower, "sigcont")
    succeeds(self:command("text", body))
  end)

  scenario("connections", { flags = { "--clients-max=5" } }, function(self)
    local crowd <close> = sockets.crowd()
    for _ = 1, 5 do
      crowd
        :open(self.c.nodes.n1.http_port, "GET /v1/events HTTP/1.1\r\n\r\n")
        :read_until "retry:"
    end
    self:warns()
    self:rejects(503, self:command("text", "{}"))
    self:set "clients_max=100"
    succeeds(self:command("text", "{}"))
  end)

  scenario(
    "live_results",
    { flags = { "--client-memory-max=200000", "--entry-bytes-max=10000" } },
    function(self)
      local crowd <close> = sockets.crowd()
      local request = "GET /v1/query/texts?count=85&returns=1&live HTTP/1.1\r\n\r\n"
      crowd:open(self.c.nodes.n1.http_port, request):read_until 'v85"]'
      self:warns()
      self:rejects(429, self:query("texts", "count=20&returns=1&wait=1s"))
      self:set "client_memory_max=16MiB"
      succeeds(self:query("texts", "count=20&returns=1&wait=1s"))
    end
  )

  scenario("waiting_requests", { flags = { "--waiting-requests-max=16" } }, function(self)
    local crowd <close> = sockets.crowd()
    local request = "GET /v1/query/spin?steps=1&live HTTP/1.1\r\n\r\n"
    for _ = 1, 14 do
      crowd:open(self.c.nodes.n1.http_port, request):read_until "data: null"
    end
    self:warns()
    cluster.eventually("all wait", function() return self:use() == 14 end)
    self:rejects(429, self:query("spin", "steps=1&wait=1s"))
    succeeds(self:command("text", "{}")) -- live queries leave a part of the limit to other requests
    self:set "waiting_requests_max=100"
    succeeds(self:query("spin", "steps=1&wait=1s"))
  end)

  scenario(
    "query_memory",
    { flags = { "--query-memory-max=1MiB", "--value-bytes-max=64KiB" } },
    function(self)
      succeeds(self:query("texts", "count=500"))
      -- The first list is garbage when the second is built, so it causes no warning.
      for count = 400, 600, 20 do
        succeeds(self:query("two_lists", "count=" .. count))
      end
      assert.is_nil(self:warning())
      succeeds(self:query("texts", "count=900"))
      self:warns()
      self:rejects(500, self:query("texts", "count=1100"))
      self:set "query_memory_max=4MiB"
      succeeds(self:query("texts", "count=1100"))
    end
  )

  scenario("command_size", { flags = { "--entry-bytes-max=10000" } }, function(self)
    local function send(size)
      return self:command("text", ('{"padding":"%s"}'):format(("v"):rep(size)))
    end
    self:rejects(413, send(11000))
    assert.is_nil(self:warning())
    succeeds(send(9000))
    self:warns()
    self:set "entry_bytes_max=1MiB"
    succeeds(send(11000))
  end)

  scenario("command_steps", { flags = { "--command-steps-max=100000" } }, function(self)
    self:rejects(500, self:command("count", '{"steps":110000}'))
    assert.is_nil(self:warning())
    succeeds(self:command("count", '{"steps":90000}'))
    self:warns()
    self:set "command_steps_max=1000000"
    succeeds(self:command("count", '{"steps":110000}'))
  end)

  scenario("query_steps", { flags = { "--query-steps-max=100000" } }, function(self)
    self:rejects(500, self:query("spin", "steps=110000"))
    assert.is_nil(self:warning())
    succeeds(self:query("spin", "steps=90000"))
    self:warns()
    self:set "query_steps_max=1000000"
    succeeds(self:query("spin", "steps=110000"))
  end)

  -- spec/system/node/storage/disk_space_spec.lua has real file systems of a small size.
  scenario("disk", { wrap = shim.wrap, flags = { "--heartbeat-ms=10" } }, function(self)
    succeeds(self:command("put", '{"key":"a","size":1000}'))
    shim.set(self.c, self.node, { free_mib = 3 })
    self:warns()
    self:rejects(507, self:command("put", '{"key":"b","size":1000}'))
    succeeds(self:command("put", '{"key":"a"}'))
    shim.set(self.c, self.node, {})
    self:is_quiet()
    succeeds(self:command("put", '{"key":"b","size":1000}'))
  end)

  scenario("idempotency_keys", { flags = { "--idempotency-bytes-max=10000" } }, function(self)
    local function send(key, size)
      return self:command("text", '{"size":' .. size .. "}", { ["idempotency-key"] = key })
    end
    succeeds(send("a", 9000))
    self:warns()
    succeeds(send("b", 1000))
    self:rejects(429, send("c", 1))
    succeeds(send("a", 9000))
    for _, command in ipairs { "health", "status" } do
      local _, text = cluster.moonclave(command, "--addr", self.c:address(self.node))
      assert.matches("\nidempotency keys: 2, reaching back [%d.]+ m?s\n", text)
    end
    self:set "idempotency_bytes_max=1MiB"
    succeeds(send("c", 1))
  end)

  scenario("value_size", { flags = { "--value-bytes-max=100000" } }, function(self)
    succeeds(self:query("texts", "count=90&returns=1"))
    self:warns()
    self:rejects(500, self:query("texts", "count=110&returns=1"))
    self:rejects(500, self:command("text", '{"size":110000}'))
    self:set "value_bytes_max=1MiB"
    succeeds(self:query("texts", "count=110&returns=1"))
  end)

  scenario("session_replies", { flags = { "--session-bytes-max=100000" } }, function(self)
    local session, sequence =
      self:http("POST", "/v1/sessions", "").body:match '"session":(%d+)', 0
    local function send(size)
      sequence = sequence + 1
      return self:command(
        "text",
        '{"size":' .. size .. "}",
        { ["moonclave-session"] = session, ["moonclave-sequence"] = sequence }
      )
    end
    succeeds(send(90000))
    self:warns()
    succeeds(send(10000))
    self:rejects(429, send(1))
    succeeds(self:http("POST", "/v1/sessions/" .. session, '{"acknowledged":2}'))
    succeeds(send(90000))
    succeeds(send(10000))
    self:rejects(429, send(1))
    self:set "session_bytes_max=110000"
    succeeds(send(10000))
    self:rejects(429, send(1))
    succeeds(self:http("DELETE", "/v1/sessions/" .. session))
  end)

  scenario("sessions", { flags = { "--sessions-max=5" } }, function(self)
    local function open() return self:http("POST", "/v1/sessions", "") end
    for _ = 1, 4 do
      succeeds(open())
    end
    self:warns()
    self:rejects(
      429,
      cluster.eventually("a session is rejected", function()
        local answer = open()
        return answer.status ~= 200 and answer
      end)
    )
    cluster.eventually(
      "a leaked session is evicted",
      function() return open().status == 200 end
    )
    local session = cluster.eventually(
      "a session opens",
      function() return open().body:match '"session":(%d+)' end
    )
    succeeds(self:http("DELETE", "/v1/sessions/" .. session))
    succeeds(open())
    self:set "sessions_max=100"
    succeeds(open())
  end)

  scenario("state", { flags = { "--state-bytes-max=100000" } }, function(self)
    succeeds(self:command("put", '{"key":"a","size":90000}'))
    self:warns()
    self:rejects(507, self:command("put", '{"key":"b","size":20000}'))
    succeeds(self:command("put", '{"key":"a"}'))
    succeeds(self:command("put", '{"key":"b","size":20000}'))
  end)

  -- The leader's only follower is paused, so nothing is committed. The long election timeout keeps
  -- the leader from stepping down.
  local flags =
    { "--uncommitted-bytes-max=20000", "--entry-bytes-max=10000", "--election-timeout-ms=2000" }
  scenario("uncommitted", { nodes = 2, flags = flags }, function(self)
    local follower = self.node == "n1" and "n2" or "n1"
    local function send()
      return self:command("text?timeout=0.02", ('{"padding":"%s"}'):format(("v"):rep(8500)))
    end
    self.c:signal(follower, "sigstop")
    for _ = 1, 2 do
      assert.equal(504, send().status)
    end
    self:warns()
    self:rejects(429, send())
    self:set "uncommitted_bytes_max=30000"
    assert.equal(504, send().status)
    self.c:signal(follower, "sigcont")
    self:is_quiet()
    succeeds(self:command("text", "{}"))
  end)

  local api = [[
    local kept = {}
    return { routes = { ["POST /keep/:count"] = function(request)
      for i = 1, tonumber(request.params.count) do
        kept[#kept + 1] = ("v"):rep(1000):rep(100) .. i
        collectgarbage() -- Garbage counts too, and string.rep does not collect it before it fails.
      end
      return 200, tostring(#kept)
    end } }
  ]]
  scenario("worker_memory", { api = api, flags = { "--api-memory-max=64MiB" } }, function(self)
    succeeds(self:http("POST", "/keep/290"))
    self:warns()
    assert.equal(500, self:http("POST", "/keep/100").status)
    self:names_way_out(self.c:log(self.node))
    succeeds(self:http("POST", "/keep/1"))
    self:set "api_memory_max=256MiB"
    cluster.eventually(
      "a new worker serves",
      function() return self:http("POST", "/keep/0").body:match "^0" end
    )
    succeeds(self:http("POST", "/keep/390"))
  end)

  it("in every row of limits.h has a scenario", function()
    local missing = {}
    for name in pairs(WAYS_OUT) do
      if not scenarios[name] then missing[#missing + 1] = name end
    end
    assert.same({}, missing)
    assert.is_true(WAYS_OUT.state ~= nil)
  end)
end)
