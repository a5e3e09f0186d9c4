-- Real clusters in which single nodes halt or cannot load api.lua.
local cluster = require "support.cluster"
local json = require "moonclave_client.json"
local uv = require "luv"

local M = {}

local FSM = [[
return { commands = { add = function(state) state.count = (state.count or 0) + 1 end } }
]]
local API = [[
assert(not io.open(%q .. require("moonclave.cluster").status().id), "this node is broken")
return { routes = {
  ["GET /hello"] = function() return 200, "hello" end,
  ["POST /exit"] = function() os.execute "kill -9 $PPID" end,
} }
]]

-- Returns a cluster of three nodes that is not yet started.
function M.new(options)
  local c = cluster.new(options)
  c.app = c.folder .. "/app"
  assert(uv.fs_mkdir(c.app, 448))
  cluster.write_file(c.app .. "/fsm.lua", FSM)
  cluster.write_file(c.app .. "/api.lua", API:format(c.folder .. "/broken-"))
  return c
end

-- Sends a command to a node, and returns true if it has succeeded.
function M.add(c, name)
  local response = c:http(name, "POST", "/v1/command/add", "{}")
  return response and response.status == 200
end

-- Returns a number from the top level of a node's status.
function M.status(c, name, key) return json.decode(c:status(name))[key] end

-- Kills the node's worker. Later workers of that node cannot load api.lua until `mend_api`.
function M.break_api(c, name)
  cluster.write_file(c.folder .. "/broken-" .. name, "")
  c:http(name, "POST", "/exit")
end

function M.mend_api(c, name) assert(os.remove(c.folder .. "/broken-" .. name)) end

-- Restarts the leader as if a command had crashed it twice (src/node/process/disk/crash_marker.c).
-- It is the only running node with that command, so it must win the election. Returns its name and
-- the name of the sound node once it has won. The third node stays down.
function M.elect_halted(c)
  local halted = c:leader()
  local sound, down = table.unpack(c:others(halted))
  c:kill(sound)
  cluster.eventually("a command succeeds", function() return M.add(c, halted) end)
  local index = M.status(c, halted, "applied_index")
  c:kill(halted, down)
  local marker <close> = assert(io.open(c.nodes[halted].data .. "/applying", "r+b"))
  marker:seek("set", 8)
  assert(marker:write(("<I8I8I8"):pack(0, index, 2)):flush())
  local logged = #c:log(halted)
  c:launch(halted, sound)
  cluster.eventually(
    "the halted node leads",
    function() return c:log(halted):find("leads in term", logged, true) end
  )
  return halted, sound
end

return M
