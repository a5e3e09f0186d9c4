-- Finds the files that are not used because of the letter case of their names, such as API.lua.
-- Such an app comes from a system that ignores case. This is no rule of the bundle, because a node
-- must still start with the folder of an app that is already deployed.
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local names = require "moonclave.base.names"
local source = require "moonclave.cli.check.source"

local ROCKS = "lua_modules/share/lua/5.4/"
local NOT_LOADED = "this file is not loaded, because letter case counts: rename it to %s"
local NOT_SERVED = "this folder is not served, because letter case counts: rename it to public/, "
  .. "or to another name if its files are private"
local SECRETS = "this file would go into the log and into every backup: name secrets in "
  .. "api.secrets, or rename the file if it has none"

---@param path string
---@return boolean
local function is_source(path) return (path:find "%.lua$" or path:find "%.md$") ~= nil end

---Returns the set of the files that the app loads, and the paths that it looks for in vain, by
---their spelling in lower case.
---@param files table<string, string>
---@return table<string, true> loaded
---@return table<string, string> wanted
local function uses_of(files)
  local loaded, wanted = {}, { ["sim.lua"] = "sim.lua" }
  for _, first in ipairs { "fsm.lua", "api.lua", "policy.lua" } do
    local reached, absent = source.reached(files, first)
    collections.merge(loaded, reached)
    for _, path in ipairs(absent) do
      wanted[path:lower()] = not files[ROCKS .. path] and path or nil
    end
  end
  return loaded, wanted
end

---@param files table<string, string>  the files of the app's bundle
---@param app? string  the app's path, if it is on this machine
---@return moonclave.cli.check.finding[]
return function(files, app)
  local paths = names.of(files)
  if app then
    local bundle, left_out = fsm.bundle(app, true)
    collections.append(paths, collections.matches(bundle and left_out or "", "[^\n]+"))
  end

  local loaded, wanted = uses_of(files)
  local texts = {}
  for _, path in ipairs(paths) do
    local lower = path:lower()
    if lower == "secrets.lua" and files[path] then
      texts[path] = SECRETS
    elseif wanted[lower] and wanted[lower] ~= path and not loaded[path] then
      texts[path] = NOT_LOADED:format(wanted[lower])
    elseif lower:find "^public/" and not path:find "^public/" and not is_source(path) then
      texts[path:match "^[^/]*/"] = NOT_SERVED
    end
  end

  local findings = {}
  for i, path in ipairs(names.of(texts)) do
    findings[i] = { file = path, line = 0, rule = "file name", text = texts[path] }
  end
  return findings
end
