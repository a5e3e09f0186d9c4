-- The memory that clients without a token hold outside the node's own buffers.
local cluster = require "support.cluster"
local hellos = require "support.clients.hellos"
local secret = require "moonclave.secret"
local secure = require "native.secure"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local KIB = 1024
local API = [[return { access = { ["GET /*"] = "public" }, routes = {
  ["GET /large"] = function() return 200, ("x"):rep(300 * 1024) end,
  ["GET /hold"] = function() sleep(3600 * 1000) end } }]]

local node = {}
node.__index = node

function node:metric(name)
  local text = shell.must(
    "env -u LD_PRELOAD curl -sSk --noproxy '*' -H 'authorization: Bearer %s' "
      .. "%s://127.0.0.1:%d/metrics",
    self.token,
    self.scheme,
    self.http
  )
  return tonumber(text:match("\nmoonclave_" .. name .. " (%d+)"))
end

function node:used() return self:metric 'limit_used{limit="client_memory"}' end

function node:counts(bytes)
  cluster.eventually(
    "the memory is counted",
    function() return self:used() >= bytes, self:used() end
  )
end

function node:counts_less(bytes)
  cluster.eventually(
    "the memory is free",
    function() return self:used() < bytes, self:used() end
  )
end

function node:evicts()
  cluster.eventually(
    "strangers are closed",
    function() return self:metric "client_evictions_total" > 0 end
  )
end

-- Begins a handshake on --addr with the cluster's secret. Returns a function that finishes it, and
-- checks that a request is answered.
function node:begin_handshake(crowd)
  local tls = assert(secure.read(self.c.folder .. "/secret")):connect "node"
  local one, text, seen = crowd:open(self.rpc, tls:seal()), "", 0
  local function decrypt(received)
    text, seen = text .. assert(tls:open(received:sub(seen + 1))), #received
    return text
  end
  one:read_until(function(received) return decrypt(received) and tls:ready() end)
  return function()
    one.stream:write(tls:seal "\x94\0\1\xa6status\x90")
    one:read_until(function(received) return decrypt(received):find "applied_index" end)
    assert.matches("applied_index", text)
  end
end

-- Runs `body` with a node that has a secret, and with a crowd of raw connections.
local function scenario(title, scheme, flags, body)
  cluster.it(title, function()
    local c <close> = cluster.new { nodes = 1, flags = flags }
    local file = c.folder .. "/secret"
    c.app = c.folder .. "/app"
    shell.write_files(c.folder, {
      secret = secret.make(),
      ["app/api.lua"] = API,
      ["app/fsm.lua"] = "return { commands = {} }",
    })
    shell.must("chmod 600 '%s'", file)
    table.insert(c.flags, "--secret-file=" .. file)
    table.insert(c.flags, "--user-rate-max=0")
    if scheme == "https" then
      shell.must(
        "cd '%s' && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
          .. "-subj /CN=node -keyout key -out certificate 2>&1 && chmod 600 key",
        c.folder
      )
      table.insert(c.flags, "--tls-cert=" .. c.folder .. "/certificate")
      table.insert(c.flags, "--tls-key=" .. c.folder .. "/key")
    end
    c:launch()
    c:deploy_first()
    local n1 = c.nodes.n1
    cluster.eventually(
      "the node is ready",
      function()
        return shell.run(
          "env -u LD_PRELOAD curl -sfk --noproxy '*' %s://127.0.0.1:%d/readyz",
          scheme,
          n1.http_port
        ) == 0
      end
    )

    local token = assert(secret.token(file, "admin", "admin", 4102444800))
    local crowd <close> = sockets.crowd()
    body(
      setmetatable(
        { c = c, http = n1.http_port, rpc = n1.port, scheme = scheme, token = token },
        node
      ),
      crowd
    )
  end)
end

describe("unfinished handshakes", function()
  local begun = hellos.make(1):sub(1, 50)

  scenario("count as the memory of clients on both ports", "https", {}, function(self, crowd)
    for _, port in ipairs { self.http, self.rpc } do
      for _ = 1, 10 do
        crowd:open(port, begun)
      end
      self:counts(10 * 44 * KIB)
      local before = self:used()
      crowd:open(port, "\x16\3\1\0\4" .. hellos.make(1):sub(6, 9)) -- the first of several records
      self:counts(before + 173 * KIB)
      crowd:close()
      self:counts_less(32 * KIB)
    end
  end)

  scenario(
    "are closed when memory is short, unless they have shown a key",
    "https",
    { "--client-memory-max=8MiB" },
    function(self, crowd)
      local finish = self:begin_handshake(crowd)
      for i = 1, 200 do
        crowd:open(i % 2 == 0 and self.http or self.rpc, begun)
      end
      self:evicts()
      assert.is_true(select(2, crowd[2]:read_until()))
      finish()
    end
  )

  scenario(
    "leave memory for other clients, even before they have stalled",
    "http",
    { "--client-memory-max=8MiB" },
    function(self, crowd)
      -- Each of these counts as more than 170 KiB, and all of them arrive at once.
      local first_record = "\x16\3\1\0\4" .. hellos.make(1):sub(6, 9)
      self.c:signal("n1", "sigstop")
      for _ = 1, 44 do
        crowd:open(self.rpc, first_record)
      end
      self.c:signal("n1", "sigcont")

      -- They would all stall at the same time, but the newest ones are left open at first.
      local closed = cluster.eventually(
        "strangers are closed",
        function() return self.c:log("n1"):match "closed (%d+) connections" end
      )
      assert.is_true(tonumber(closed) < 44)
    end
  )

  scenario(
    "that have shown a key outlast silent connections at clients_max",
    "http",
    { "--clients-max=8" },
    function(self, crowd)
      local finish = self:begin_handshake(crowd)
      for _ = 1, 40 do
        crowd:open(self.rpc)
      end
      assert.is_true(select(2, crowd[2]:read_until()))
      finish()
    end
  )

  scenario(
    "have a deadline on both ports #extra",
    "https",
    { "--http-idle-ms=10s" },
    function(self, crowd)
      for _, one in ipairs { crowd:open(self.http, begun), crowd:open(self.rpc, begun) } do
        assert.is_true(select(2, one:read_until()))
      end
      assert.matches("did not finish its TLS handshake in time", self.c:log "n1")
    end
  )
end)

describe("a stranger's memory in the kernel", function()
  -- Returns the unacknowledged output of the node's HTTP sockets, including closed ones.
  local function kernel_output(self)
    local total = 0
    local pattern = (":%04X %%x+:%%x+ %%x+ (%%x+):"):format(self.http)
    for bytes in shell.read("/proc/net/tcp"):gmatch(pattern) do
      total = total + tonumber(bytes, 16)
    end
    return total
  end

  -- Requests a response that fits into the node's socket, and does not read it.
  local function request(self, crowd, version, from)
    return crowd:open(self.http, "GET /large HTTP/" .. version .. "\r\n\r\n", from)
  end

  scenario(
    "counts until the client has read it, also after the last response",
    "http",
    {},
    function(self, crowd)
      for i = 1, 12 do
        local one = request(self, crowd, i % 3 == 0 and "1.1" or "1.0")
        if i % 3 == 1 then one.stream:shutdown() end
      end
      cluster.eventually(
        "the kernel has the responses",
        function() return kernel_output(self) > 12 * 32 * KIB end
      )
      cluster.sleep(2500) -- A connection lingers for two seconds after its last response.

      -- While other sockets come and go, the kernel can list a socket twice, so measure repeatedly.
      cluster.eventually("the output in the kernel is counted", function()
        local in_kernel, counted = kernel_output(self), self:used()
        return in_kernel > 12 * 32 * KIB and counted >= in_kernel,
          ("%d of %d bytes"):format(counted, in_kernel)
      end, 20000)

      for _, one in ipairs(crowd) do
        assert.is_true(#one:read_until(function(text) return #text > 300 * KIB end) > 300 * KIB)
      end
      self:counts_less(4 * 80 * KIB) -- Four connections stay open, and keep an empty buffer.
    end
  )

  scenario(
    "is freed when memory is short",
    "http",
    { "--client-memory-max=8MiB" },
    function(self, crowd)
      for i = 1, 80 do
        request(self, crowd, "1.1", "127.0.1." .. i)
      end
      self:evicts()
      cluster.eventually(
        "what is left is counted, and within the limit",
        function() return kernel_output(self) <= math.min(self:used(), 8 * KIB * KIB) end
      )
    end
  )

  scenario(
    "includes the input of a connection that is not read",
    "http",
    {},
    function(self, crowd)
      local one = crowd:open(self.http, "GET /hold HTTP/1.1\r\n\r\n" .. ("x"):rep(70 * KIB))
      self:counts(70 * KIB)
      local before = self:used()
      one.stream:write(("x"):rep(60 * KIB))
      self:counts(before + 30 * KIB)
    end
  )
end)

describe("a connection that is closed at http_idle_ms", function()
  scenario(
    "still delivers the response that waits in the kernel",
    "http",
    { "--http-idle-ms=1s" },
    function(self, crowd)
      local one = crowd:open(self.http, "GET /large HTTP/1.1\r\nhost: localhost\r\n\r\n")
      self:counts(32 * KIB)
      cluster.eventually(
        "only the scrape is a client",
        function() return self:metric 'limit_used{limit="connections"}' <= 1 end
      )
      assert.equal(300 * KIB, #one:read_until():match "\r\n\r\n(.*)")
    end
  )
end)
