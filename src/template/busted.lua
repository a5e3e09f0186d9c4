-- The test kit comes with the program, wherever that is installed, so the program is asked for
-- Lua's search paths.
local program = os.getenv "MOONCLAVE" or "@PROGRAM@"
local ask =
  [[paths=$('%s' env) && eval "$paths" && lua5.4 -e 'print(package.path) print(package.cpath)']]
local shell = assert(io.popen(ask:format((program:gsub("'", "'\\''")))))
local lpath, cpath = shell:read("*l", "*l")
shell:close()
if not cpath then os.exit(1) end -- the shell or the program has printed the reason

return {
  default = {
    ROOT = { "spec" },
    pattern = "_spec",
    lpath = "?.lua;?/init.lua;lua_modules/share/lua/5.4/?.lua;lua_modules/share/lua/5.4/?/init.lua;"
      .. lpath,
    cpath = cpath,
    lua = "lua5.4",
    helper = "moonclave.sim", -- lets `require` find modules such as moonclave.timezones
  },
}
