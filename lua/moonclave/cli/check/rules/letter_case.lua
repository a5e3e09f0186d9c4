-- Finds the files that are not used because of the letter case of their names, such as API.lua.
-- Such an app comes from a system that ignores case. This is no rule of the bundle, because a node
-- must still start with the folder of an app that is already deployed.
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local names = require "moonclave.base.names"
local tree = require "moonclave.kit.source.tree"

local ROCKS = "lua_modules/share/lua/5.4/"
local NOT_LOADED = "this file is not loaded, because letter case counts: rename it to %s"
local NOT_SERVED = "this folder is not served, because letter case counts: rename it to public/, "
  .. "or to another name if its files are private"
local SECRETS = "this file would go into the log and into every backup: name secrets in "
  .. "api.secrets, or rename the file if it has none"

---@param app check.app
---@param report check.report
return function(app, report)
  local files, paths = app.files, names.of(app.files)
  if app.path then
    local bundle, left_out = fsm.bundle(app.path, true)
    collections.append(paths, collections.matches(bundle and left_out or "", "[^\n]+"))
  end

  -- `wanted` has the paths that the app looks for in vain, by their spelling in lower case.
  local loaded, absent = tree.reached(files, "fsm.lua", "api.lua", "policy.lua")
  local wanted = { ["sim.lua"] = "sim.lua" }
  for _, path in ipairs(absent) do
    wanted[path:lower()] = not files[ROCKS .. path] and path or nil
  end

  for _, path in ipairs(paths) do
    local lower, at = path:lower(), { path = path, line = 0 }
    local is_source = path:find "%.lua$" or path:find "%.md$"
    if lower == "secrets.lua" and files[path] then
      report(at, "file name", SECRETS)
    elseif wanted[lower] and wanted[lower] ~= path and not loaded[path] then
      report(at, "file name", NOT_LOADED:format(wanted[lower]))
    elseif lower:find "^public/" and not path:find "^public/" and not is_source then
      report({ path = path:match "^[^/]*/", line = 0 }, "file name", NOT_SERVED)
    end
  end
end
