-- Lets the tools that load api.lua find the C modules in an app's lua_modules. `moonclave start`
-- does not look there, because a node runs the cluster's app, whatever its own folder contains.
local program = require "moonclave.program"

local M = {}

-- Adds the app's folder of C modules to the search path of the Lua states and the processes that
-- are created from now on.
function M.add_to_cpath(app)
  if not program.folder(app) then return end
  local entry = program.path(app) .. "/lua_modules/lib/lua/5.4/?.so;"
  local others = os.getenv "LUA_CPATH_5_4" or os.getenv "LUA_CPATH" or ";" -- ";;" is the default.
  assert(program.setenv("LUA_CPATH_5_4", entry .. others))
end

return M
