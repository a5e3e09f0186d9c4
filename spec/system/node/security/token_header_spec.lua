-- api.token_header on a node that is starting. rules_spec.lua covers whom the header admits.
local cluster = require "support.cluster"
local secret = require "moonclave.secret"
local shell = require "support.shell"

local API = [[
return { token_header = "x-token", start = function() assert(not io.open(%q), "not yet") end }]]

describe("a large request with a token in api.token_header", function()
  cluster.it(
    "is told to try again, and not that it is too large, until api.lua loads",
    function()
      local c <close> = cluster.new { nodes = 1 }
      local gate = c.folder .. "/gate"
      c.app, c.flags = c.folder .. "/app", { "--secret-file=" .. c.folder .. "/secret" }
      shell.write(c.folder .. "/secret", secret.make())
      shell.must("chmod 600 '%s/secret'", c.folder)
      local token = assert(secret.token(c.folder .. "/secret", "write", "test", 4102444800))
      local fsm = "return { commands = { put = function() end } }"
      shell.write_files(c.app, { ["fsm.lua"] = fsm, ["api.lua"] = API:format(gate) })
      c:start()
      local options = { headers = { ["x-token"] = token } }
      local function status()
        local body = ('{"a":"%s"}'):format(("x"):rep(70000))
        local answer = c:http("n1", "POST", "/v1/command/put", body, options)
        return answer and answer.status
      end
      assert.equal(200, status())
      c:stop "n1"
      shell.write(gate, "")
      c.app = false
      c:launch()
      assert.equal(503, cluster.eventually("the node responds", status))
    end
  )
end)
