-- /v1/client.js, as a node serves it. client_js.mjs has the cases, which run in Node.js.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"
local uv = require "luv"

local function start(nodes)
  local c = cluster.new {
    nodes = nodes,
    app = uv.cwd() .. "/spec/support/apps/inboxes",
    flags = {
      "--heartbeat-ms=20",
      "--election-timeout-ms=300",
      "--user-rate-max=0",
      "--user-body-bytes-max=8MiB",
    },
  }
  local file = c.folder .. "/secret"
  cluster.write_file(file, secret.make() .. "\n")
  shell.must("chmod 600 '%s'", file)
  table.insert(c.flags, "--secret-file=" .. file)
  c.headers =
    { authorization = "Bearer " .. assert(secret.token(file, "read", "spec", 4102444800)) }
  return c
end

describe("/v1/client.js", function()
  cluster.it(
    "is served with its type declarations, to any origin and without a token",
    function()
      local c <close> = start(1)
      c:start()
      local options = { headers = { origin = "https://shop.test" } }
      local module = c:http("n1", "GET", "/v1/client.js", nil, options)
      assert.equal(cluster.read_file "src/clients/javascript/client.js", module.body)
      assert.matches("^text/javascript", module.headers["content-type"])
      assert.equal("*", module.headers["access-control-allow-origin"])
      assert.matches(
        "export function connect",
        c:http("n1", "GET", "/v1/client.d.ts", nil, options).body
      )
    end
  )

  cluster.it("passes its cases in Node.js #extra", function()
    local c <close> = start(3)
    c:start()
    cluster.write_file(c.folder .. "/client.mjs", c:http("n1", "GET", "/v1/client.js").body)
    local leader = c:leader()
    local words = {
      "--expose-gc",
      "--test-reporter=tap",
      "spec/system/node/apps/client_js.mjs",
      c.folder .. "/client.mjs",
      secret.operator(c.folder .. "/secret"),
      c.nodes[leader].process.pid,
    }
    for _, name in ipairs { leader, table.unpack(c:others(leader)) } do
      words[#words + 1] = c.nodes[name].http_port
    end
    local process = cluster.process("node", words, { log = c.folder .. "/node.log" })
    local _ <close> = setmetatable(
      {},
      { __close = function() cluster.signal(process, "sigkill") end }
    )
    local code = cluster.wait(process)
    assert.equal(0, code, cluster.read_file(process.log))
    assert.matches("# pass 25\n", cluster.read_file(process.log))
  end)
end)
