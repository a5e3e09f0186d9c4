-- Three nodes of Restate, as a cluster of spec/support/cluster.lua that is not yet started.
-- `http_port` is the ingress. Logs and partitions have two copies, so that the cluster survives the
-- loss of a node. All else is the default.
local cluster = require "support.cluster"
local shell = require "support.shell"

local CONFIGURATION = [[
node-name = "$name"
base-dir = "$data"
auto-provision = $is_first
default-replication = 2
disable-telemetry = true
listen-mode = "tcp"
bind-address = "127.0.0.1:$port"
advertised-address = "http://127.0.0.1:$port"
metadata-client.addresses = [$peers]
admin.bind-address = "127.0.0.1:$admin_port"
ingress.bind-address = "127.0.0.1:$http_port"
]]
local JSON = { headers = { ["content-type"] = "application/json" }, limit_ms = 5000 }

-- `packages` is the folder node_modules.
return function(packages)
  local program = shell
    .output("ls " .. packages .. "/@restatedev/restate-server-*/bin/restate-server")
    :match "[^\n]+"
  assert(program, "Restate is missing: run scripts/deps --restate")
  local peers = {}
  local c = cluster.new {
    wrap = function(c, name)
      local node = c.nodes[name]
      node.name, node.is_first, node.peers =
        name, tostring(name == "n1"), table.concat(peers, ", ")
      cluster.write_file(node.data .. ".toml", (CONFIGURATION:gsub("%$([%w_]+)", node)))
      -- If the user's environment asks for backtraces, they stall Restate for so long that its
      -- nodes lose each other.
      return "env", { "RUST_BACKTRACE=0", program, "--config-file", node.data .. ".toml" }
    end,
  }
  for i, name in ipairs(c.names) do
    c.nodes[name].admin_port = cluster.free_port(c.claims)
    peers[i] = ('"http://127.0.0.1:%d"'):format(c.nodes[name].port)
  end

  function c:ready(name)
    assert(not self.nodes[name].process.exited, self:log(name))
    local answer = self:http(name, "GET", "/restate/health", nil, JSON)
    return answer and answer.status == 200
  end

  -- Registers the service at a port.
  function c:register(port)
    cluster.eventually("Restate has registered the service", function()
      local admin = cluster.client(self.nodes.n1.admin_port)
      local answer, why = admin:request(
        "POST",
        "/deployments",
        ('{"uri":"http://127.0.0.1:%d"}'):format(port),
        JSON
      )
      admin:close()
      return answer and answer.status < 300, why or answer.body
    end)
  end
  return c
end
