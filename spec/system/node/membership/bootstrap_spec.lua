-- Bootstrapping a cluster with the command lines that users type.
local cluster = require "support.cluster"
local moonclave = require "moonclave"

describe("three minimal `start` command lines", function()
  cluster.it("form a cluster with only addresses in --peers and the built-in app", function()
    local c <close> = cluster.new { app = false }
    local ids = { n1 = "node-aws-0", n2 = "node-aws-1", n3 = "node-aws-2" }
    function c:arguments(name)
      local node, peers = self.nodes[name], {}
      for _, peer in ipairs(self.names) do
        peers[#peers + 1] = "127.0.0.1:" .. self.nodes[peer].port
      end
      return {
        "start",
        "examples/kv",
        "--addr=127.0.0.1:" .. node.port,
        "--peers=" .. table.concat(peers, ","),
        "--id=" .. ids[name],
        "--http-port=" .. node.http_port,
      }
    end
    local start = c.launch
    function c:launch(...) -- in a folder of its own: the default data folder is ./data/ID
      local here = require "luv".cwd()
      require "luv".chdir(self.folder)
      start(self, ...)
      require "luv".chdir(here)
    end
    c:start()
    assert.are.equal(200, assert(c:http("n2", "PUT", "/kv/a", "1")).status)
    assert.are.equal("1", assert(c:http("n3", "GET", "/kv/a")).body)
    assert.are.equal(
      200,
      assert(c:http("n1", "POST", "/store", '{"key":"b","value":"<2>"}')).status
    )
    local page = assert(c:http("n2", "GET", "/inspect"))
    assert.are.equal(200, page.status)
    assert.is_truthy(page.body:find("&lt;2&gt;", 1, true), page.body)
    assert.is_truthy(page.headers["content-type"]:find("text/html", 1, true))
    local members = assert(c:http("n1", "GET", "/v1/members")).body
    for _, id in pairs(ids) do
      assert.is_truthy(members:find('"' .. id .. '"', 1, true), members)
    end
  end)
end)

describe("an uninitialized cluster", function()
  cluster.it("waits until every listed peer has answered", function()
    local c <close> = cluster.new()
    c:launch("n1", "n2")
    cluster.eventually("both are up", function()
      local a, b = c:http("n1", "GET", "/healthz"), c:http("n2", "GET", "/healthz")
      return a and b and a.status == 200 and b.status == 200
    end)
    cluster.sleep(1500) -- long enough for an election, which must not happen
    for _, name in ipairs { "n1", "n2" } do
      assert.are.equal(503, assert(c:http(name, "GET", "/readyz")).status)
      local status = assert(c:status(name))
      assert.is_truthy(status:find('"term":0', 1, true), status)
    end
    c:start("n3")
    for _, name in ipairs(c.names) do
      cluster.eventually(name .. " is ready", function() return c:ready(name) end)
    end
    assert.are.equal(200, assert(c:http("n3", "PUT", "/kv/a", "1")).status)
  end)

  cluster.it("answers or rejects every request for a report, although it has no app", function()
    local c <close> = cluster.new()
    c:launch "n1"
    cluster.eventually("it is up", function() return c:status "n1" end)
    for path in ("app app/stats config health members openapi.json overview"):gmatch "%S+" do
      assert.is_truthy(c:http("n1", "GET", "/v1/" .. path), path)
    end
    assert.matches('"commands":%[%]', c:http("n1", "GET", "/v1/app").body)
    local client <close> = assert(moonclave.connect { addresses = { c:address "n1" } })
    for _, method in ipairs { "log/commands", "state/page", "backup/history", "backup/log" } do
      client:rpc(method, { { from = 1 } }, { address = c:address "n1", timeout = 1 })
      assert.is_truthy(c:status "n1", method)
    end
  end)

  cluster.it("does not start if the lists of peers differ, and logs the reason", function()
    local c <close> = cluster.new { nodes = 2 }
    local arguments = c.arguments
    function c:arguments(name)
      local list = arguments(self, name)
      if name == "n2" then
        for i, flag in ipairs(list) do
          if flag:match "^%-%-peers=" then
            list[i] = flag .. ",n3=127.0.0.1:" .. cluster.free_port()
          end
        end
      end
      return list
    end
    c:launch()
    cluster.eventually(
      "it is said",
      function()
        return c:log("n1"):find("peers", 1, true) and c:log("n1"):find("differ", 1, true)
          or c:log("n2"):find("differ", 1, true)
      end
    )
    assert.are.equal(503, assert(c:http("n1", "GET", "/readyz")).status)
  end)

  cluster.it("of one node starts by itself", function()
    local c <close> = cluster.started { nodes = 1 }
    assert.are.equal(200, assert(c:http("n1", "PUT", "/kv/a", "1")).status)
  end)
end)

describe("the app", function()
  cluster.it(
    "in the log wins over a different app on the command line, with a warning",
    function()
      local c <close> = cluster.started { nodes = 1 }
      assert.are.equal(200, assert(c:http("n1", "PUT", "/kv/a", "1")).status)
      c:kill("n1")
      local other = c.folder .. "/other.lua"
      cluster.write_file(
        other,
        "return { version = 1, commands = {}, queries = {}, init = function() return {} end }"
      )
      c.app = other
      c:start("n1")
      assert.are.equal("1", assert(c:http("n1", "GET", "/kv/a")).body)
      assert.is_truthy(c:log("n1"):find("is not the cluster's", 1, true), c:log("n1"))
    end
  )

  cluster.it("serves its commands and queries without an api.lua", function()
    local c <close> = cluster.started { app = require "luv".cwd() .. "/examples/counter.lua" }
    for i = 1, 6 do
      local answer = assert(
        c:http("n" .. (i % 3 + 1), "POST", "/v1/command/add", '{"name":"apples","by":2}')
      )
      assert.are.same({ 200, tostring(2 * i) }, { answer.status, answer.body })
    end
    local read = assert(c:http("n2", "GET", "/v1/query/get?name=apples"))
    assert.are.same({ 200, "12" }, { read.status, read.body })
    assert.are.equal(404, assert(c:http("n1", "POST", "/v1/command/none", "{}")).status)
  end)
end)
