-- Lets `require` find this library inside the program, and other modules beside the program.
-- src/replicated/vm/library.c runs this in the Lua states of commands and of api.lua.
--   folder      the folder of the program's executable, or nil if it is unknown or not trusted
--   search      the searcher for the library
local folder, search = ...

-- These folders exist beside a program that is installed or built. No wrapper script sets the
-- paths.
if folder then
  local function beside(paths) return (paths:gsub("@", { ["@"] = folder })) end
  package.path = beside(
    "@/../share/lua/5.4/?.lua;@/../share/lua/5.4/?/init.lua;"
      .. "@/../lua/?.lua;@/../lua/?/init.lua;"
  ) .. package.path
  package.cpath = beside "@/../lib/lua/5.4/?.so;@/lua/?.so;" .. package.cpath
end

table.insert(package.searchers, 2, search)
