-- Colliding integer keys on each way into a real node. The rule itself is tested in
-- spec/unit/node/host/requests/collisions_spec.lua.
local base = require "native.base"
local cluster = require "support.cluster"
local json = require "moonclave.json"
local shell = require "support.shell"
local sockets = require "support.clients.sockets"

local FILES = {
  ["fsm.lua"] = [[
local fsm = require "moonclave.fsm" {}
local function count(_, args)
  local keys = 0
  for _ in pairs(args.v) do keys = keys + 1 end
  return "keys: " .. keys
end
fsm.commands.count, fsm.queries.count = count, count
return fsm]],
  ["api.lua"] = [[
local cluster = require "moonclave.cluster"
local api = { routes = {} }
api.routes["POST /by-number"] = function(request)
  local v = {}
  for key, value in pairs(request:json().v) do v[tonumber(key)] = value end
  return 200, cluster.command("count", { v = v })
end
return api]],
}

local function multiples(step, key_of)
  local v = {}
  for i = 1, 1000 do
    v[key_of(i * step)] = 1
  end
  return { v = v }
end

cluster.it("colliding integer keys are rejected over RPC and from a handler", function()
  local app <close> = shell.folder()
  shell.write_files(app.path, FILES)
  local c <close> = cluster.started { nodes = 1, app = app.path }
  local crowd <close> = sockets.crowd()

  local function rpc(method, step)
    local message = base.pack { 0, 1, method, { multiples(step, math.tointeger) } }
    return (
      crowd
        :open(c.nodes.n1.port, message)
        :read_until(function(text) return text:find "keys: 1000" or text:find "pairs" end)
    )
  end
  for _, method in ipairs { "count", "command/count", "query/count", "live/count" } do
    assert.matches("keys: 1000", rpc(method, 1024))
    assert.matches("bad_request.*collide", rpc(method, 1023))
  end

  local function post(path, step)
    return c:http("n1", "POST", path, json.encode(multiples(step, tostring)))
  end
  assert.equal('"keys: 1000"', post("/v1/command/count", 1023).body) -- JSON has only strings.
  assert.matches("keys: 1000", post("/by-number", 1024).body)
  assert.equal(400, post("/by-number", 1023).status)
end)
