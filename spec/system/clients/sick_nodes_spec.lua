-- The client libraries with real nodes, of which the first is frozen, halted or broken.
local cluster = require "support.cluster"
local hosts = require "system.clients.plain.hosts_support"
local shell = require "support.shell"
local sick_nodes = require "system.clients.sick_nodes_support"
local support = require "system.clients.conformance_support"

describe("every client library #extra", function()
  local folder

  setup(function() folder = support.install() end)
  teardown(function() cluster.remove(folder) end)

  for title, case in pairs {
    ["a follower is frozen, with one name for all nodes #deep"] = {
      fault = "frozen",
      one_name = true,
    },
    ["the leader is frozen"] = { fault = "frozen", leads = true },
    ["its node has halted"] = { fault = "halted" },
    ["its node cannot load api.lua"] = { fault = "broken" },
  } do
    cluster.it("is served and keeps its lock and lease while " .. title, function()
      local function keeps_lock(ttl) return select(2, sick_nodes.run(folder, case, ttl)) end
      assert.is_true(keeps_lock(5) or keeps_lock(20)) -- A stalled machine may lose a short lease.
    end)
  end

  -- Sends a command from each of these clients to a name whose first address is a frozen node.
  local function reach_second_address(scheme, flags, clients, ca_file)
    local c <close> = cluster.new { app = "spec/system/clients/fsm.lua", flags = flags }
    local url = support.common_url(c, scheme)
    c:launch()
    cluster.eventually("n1 runs", function() return c:log("n1"):find "in term", c:log "n1" end)
    c:signal("n1", "sigstop")
    local _ <close> = support.one_name(url, { c.nodes.n1.http_port, c.nodes.n2.http_port })
    local addresses, bodies = { url }, {}
    for i, client in ipairs(clients) do
      bodies[i] = function()
        if (client == "neovim" or client == "tarantool") and not hosts.has(client) then
          return
        end
        local order = { verb = "command", name = "add", args = { name = client } }
        order.addresses, order.ca_file = addresses, ca_file
        local driver <close> = support.driver(client, folder, order)
        assert.equal(1, driver:await "result")
      end
    end
    cluster.all(bodies)
  end

  cluster.it(
    "tries each address of a name, in Neovim and Tarantool too",
    function() reach_second_address("http", {}, { "neovim", "tarantool" }) end
  )

  cluster.it(
    "tries each address of a name over TLS, with a certificate for the name",
    function()
      shell.must(
        "cd '%s' && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
          .. "-subj /CN=nodes -addext subjectAltName=DNS:%s -keyout key -out certificate",
        folder,
        support.NAME
      )
      local certificate = folder .. "/certificate"
      local flags = { "--tls-cert=" .. certificate, "--tls-key=" .. folder .. "/key" }
      reach_second_address(
        "https",
        flags,
        { "javascript", "python", "lua", "neovim" },
        certificate
      )
    end
  )
end)
