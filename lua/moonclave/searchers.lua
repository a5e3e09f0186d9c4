-- Lets `require` find this library inside the program, and other modules beside the program.
-- src/script/library.c runs this in the Lua states of commands and of api.lua.
--   folder         the folder of the program's executable, or nil if it is unknown
--   is_static      true if the program cannot load C modules
--   library(file)  returns a file of the library as a function. `library` is nil in a stock Lua
--                  interpreter, which finds the files through its own paths.
local folder, is_static, library = ...

-- These folders exist beside a program that is installed or built. No wrapper script sets the
-- paths.
if folder then
  local function beside(paths) return (paths:gsub("@", { ["@"] = folder })) end
  package.path = beside(
    "@/../share/lua/5.4/?.lua;@/../share/lua/5.4/?/init.lua;"
      .. "@/../lua/?.lua;@/../lua/?/init.lua;"
  ) .. package.path
  package.cpath = is_static and ""
    or beside "@/../lib/lua/5.4/?.so;@/lua/?.so;" .. package.cpath
end

-- "moonclave.sim" is moonclave/sim.lua or moonclave/sim/init.lua.
local function search(name)
  if name ~= "moonclave" and not name:find "^moonclave%." then
    return is_static and "this program is static: for modules in C use the ordinary one" or nil
  end
  local stem = name:gsub("%.", "/")
  for _, path in ipairs { stem .. ".lua", stem .. "/init.lua" } do
    local chunk = library(path)
    if chunk then return chunk, path end
  end
  return ("no file '%s.lua' in the program"):format(stem)
end

if library then table.insert(package.searchers, 2, search) end
