-- The test kit comes with the program, wherever that is installed, so the program is asked for
-- Lua's search paths.
local program = os.getenv "MOONCLAVE" or "@PROGRAM@"
local ask = [[eval "$('%s' env)" && lua5.4 -e 'print(package.path) print(package.cpath)']]
local shell = assert(io.popen(ask:format((program:gsub("'", "'\\''")))))
local lpath, cpath = shell:read("*l", "*l")
shell:close()

return {
  default = {
    ROOT = { "spec" },
    pattern = "_spec",
    lpath = "?.lua;?/init.lua;lua_modules/share/lua/5.4/?.lua;lua_modules/share/lua/5.4/?/init.lua;"
      .. (lpath or ""),
    cpath = cpath,
    lua = "lua5.4",
  },
}
