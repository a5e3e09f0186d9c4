-- Five ways in which a handler can fail, and an app that has them, for
-- spec/system/node/process/workers_spec.lua. `says` is the log's description of the fault.
-- `traced` is true if the fault is in Lua code, so that the log has a traceback.
local cluster = require "support.cluster"
local uv = require "luv"

local M = {
  { name = "pattern", says = "stalled", code = [[("a"):rep(1000000):find "(a)%1a*b"]] },
  {
    name = "loop",
    says = "stalled",
    traced = true,
    code = [[while 1 do pcall(coroutine.wrap(function() while {} do end end)) end]],
  },
  { name = "execute", says = "stalled", code = [[os.execute "sleep 60"]] },
  { name = "crash", says = "crashed", code = [[require "native.crash" ()]] },
  {
    name = "leak",
    says = "ran out of memory",
    traced = true,
    code = [[while true do kept[#kept + 1] = ("x"):rep(99999) end]],
  },
}

local FSM = [[
local function add(state, command)
  state[command.key] = (state[command.key] or 0) + 1
  return state[command.key]
end
return {
  commands = { add = add },
  queries = { get = function(state, query) return state[query.key] or 0 end },
  declare = { get = { access = "read" } },
}
]]

local API = [[
local cluster, routes, kept = require "moonclave.cluster", {}, {}
local api = { routes = routes }
routes["POST /add/:key"] = function(request) return 200, cluster.command("add", request.params) end
]]

-- Writes the app. `more` is code for its api.lua.
function M.write(folder, more)
  local text = API
  for _, fault in ipairs(M) do
    fault.line = select(2, text:gsub("\n", "")) + 1
    text = text
      .. ('routes["GET /%s"] = function() %s return 200 end\n'):format(fault.name, fault.code)
  end
  cluster.write_file(folder .. "/fsm.lua", FSM)
  cluster.write_file(folder .. "/api.lua", text .. (more or "") .. "\nreturn api\n")
end

-- Returns a cluster with that app, not yet started. `options` are as for cluster.new.
function M.cluster(options, more)
  local c = cluster.new(options)
  c.app = c.folder .. "/app"
  assert(uv.fs_mkdir(c.app, tonumber("700", 8)))
  M.write(c.app, more)
  table.insert(c.flags, "--api-memory-max=64MiB")
  return c
end

return M
