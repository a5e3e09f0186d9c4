-- The arguments that a query takes from its URL, and the errors that a client gets for them.
local cluster = require "support.cluster"
local shell = require "support.shell"

local FSM = [[
local function echo(_, arguments) return arguments end
return {
  commands = {},
  queries = { typed = echo, free = echo },
  declare = { typed = { arguments = { ids = { type = "list?", items = "integer" }, name = "string?" } } },
}]]

cluster.it("a parameter of /v1/query is a list if it is repeated or declared as one", function()
  local c <close> = cluster.new { nodes = 1 }
  c.app = c.folder .. "/app"
  shell.write_files(c.app, { ["fsm.lua"] = FSM })
  c:start()
  local function get(path) return assert(c:http("n1", "GET", "/v1/query/" .. path)).body end
  c:leader()
  assert.equal('{"ids":[3,1],"name":"a"}', get "typed?ids=3&name=a&ids=1&consistency=lease")
  assert.equal('{"ids":[3]}', get "typed?ids=3")
  assert.equal('{"a":["","1"],"z":"2"}', get "free?a&timeout=9&z=2&a=1")
  assert.matches('"fields":[{"path":"name","rule":"type"}]', get "typed?name=a&name=b", 1, true)
end)
