-- A node at its connection limit still admits operators, and any client with a higher role than the
-- connected ones.
local cluster = require "support.cluster"
local expect = require "support.expect"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local FOREVER = 4102444800

-- Fills a node with idle connections and with event streams of a `read` token, and checks who can
-- still connect.
local function stays_open(options, streams)
  local c <close> = cluster.new(options)
  local file, node = c.folder .. "/secret", c.nodes.n1
  shell.must("umask 077; '%s' secret >'%s'", cluster.program, file)
  table.insert(c.flags, "--secret-file=" .. file)
  c:start()
  local function bearer(role)
    return "Bearer " .. assert(secret.token(file, role, role, FOREVER))
  end
  local function run(...)
    local arguments = { ... }
    table.move(
      { "--addr", c:address "n1", "--secret-file", file },
      1,
      4,
      #arguments + 1,
      arguments
    )
    return cluster.execute(cluster.program, arguments)
  end
  local crowd <close> = sockets.crowd()
  local request, last =
    "GET /v1/events HTTP/1.1\r\nauthorization: " .. bearer "read" .. "\r\n\r\n", nil
  for _ = 1, streams do
    last = crowd:open(node.http_port, request):read_until "\r\n\r\n"
  end
  for _ = 1, 60 do
    crowd:open(node.http_port)
    crowd:open(node.port)
  end
  assert.equal(200, assert(c:http("n1", "GET", "/healthz")).status)
  assert.matches("^HTTP/1.1 503", last)
  assert.matches("connections", (select(2, run "health")))
  local status = "\x94\0\1\xa6status\x90"
  assert.matches(
    "applied_index",
    (crowd:open(node.data .. "/control.sock", status):read_until "applied_index")
  )
  local written =
    assert(c:http("n1", "PUT", "/kv/a", "1", { headers = { authorization = bearer "write" } }))
  assert.equal(200, written.status, written.body)
  expect.exit(0, run("token", "--revoke", "read"))
  expect.exit(0, run "snapshot")
end

describe("operators and clients with higher roles can connect", function()
  cluster.it(
    "when the streams of a read token have reached clients_max",
    function() stays_open({ nodes = 1, flags = { "--clients-max=8" } }, 24) end
  )

  cluster.it("when the streams of a read token use all file descriptors", function()
    stays_open({
      nodes = 1,
      wrap = function(_, _, program, arguments)
        return "/bin/sh",
          { "-c", 'ulimit -n 128; exec "$0" "$@"', program, table.unpack(arguments) }
      end,
    }, 150)
  end)
end)

describe("a node at its connection limit", function()
  cluster.it("keeps an idle connection of the unix socket open", function()
    local c <close> = cluster.started { nodes = 1, flags = { "--clients-max=2" } }
    local node, status = c.nodes.n1, "\x94\0\1\xa6status\x90"
    local crowd <close> = sockets.crowd()
    local repl = crowd:open(node.data .. "/control.sock", status)
    repl:read_until "applied_index"
    cluster.sleep(100)
    local remote = crowd:open(node.port, status)
    remote:read_until "applied_index"
    cluster.sleep(10200) -- A connection may be evicted when it has been idle for ten seconds.
    crowd:open(node.port, status):read_until "applied_index"
    repl.text = ""
    repl.stream:write(status)
    assert.is_false((select(2, repl:read_until "applied_index")))
    assert.is_true((select(2, remote:read_until())))
  end)
end)

describe("a node with a secret at its connection limit", function()
  cluster.it("evicts strangers in the order in which they fell silent", function()
    local c <close> = cluster.new { nodes = 1, flags = { "--clients-max=24" } }
    local file, port = c.folder .. "/secret", c.nodes.n1.http_port
    shell.must("umask 077; '%s' secret >'%s'", cluster.program, file)
    table.insert(c.flags, "--secret-file=" .. file)
    c:start()
    local bearer = "authorization: Bearer "
      .. secret.token(file, "read", "read", FOREVER)
      .. "\r\n"
    local crowd <close> = sockets.crowd()
    local function ask(one, path, header)
      cluster.sleep(3) -- The node's clock counts milliseconds.
      one.text = ""
      one.stream:write(("GET %s HTTP/1.1\r\n%s\r\n"):format(path, header or ""))
      assert.matches("^HTTP/1.1 200", (one:read_until "\r\n\r\n"))
      return one
    end

    -- The first three show a token. One of them goes on without it, and so is a stranger again.
    for i = 1, 24 do
      ask(crowd:open(port), "/healthz", i <= 3 and bearer or nil)
    end
    local order = {}
    for i = 1, 22 do
      order[i] = ask(crowd[3 + i * 7 % 22], "/healthz")
    end

    for _, victim in ipairs(order) do
      ask(crowd:open(port), "/healthz")
      assert.is_true(select(2, victim:read_until()))
    end
    ask(crowd[1], "/v1/status", bearer)
    ask(crowd[2], "/v1/status", bearer)
  end)
end)
