local format = require "moonclave.base.format"
local program = require "moonclave.program"

-- Returns a shell command that prepends entries to a search path of Lua 5.4. An empty entry stands
-- for the default path. The variable with the version in its name is used because only Lua 5.4
-- reads it, so LuaJIT, Neovim and nginx, which read the unversioned variable, are not affected.
local function list(name, entries)
  return ('export %s_5_4=%s";${%s_5_4:-${%s:-;}}"'):format(
    name,
    format.shell_word(entries),
    name,
    name
  )
end

-- Returns the absolute path of the folder whose moonclave/ has this module as a file.
local function folder_of(module, paths, variable)
  local file = package.searchpath(module, paths)
  if not file then
    error {
      code = "not_found",
      message = (
        "the test kit is missing (no %s in %s): run `make` in Moonclave's source folder, "
        .. "or see `moonclave help install`"
      ):format(module, variable),
    }
  end
  return program.path(file):match "^(.*)/[^/]*/[^/]*$"
end

return {
  summary = "print the variables that let other Lua programs find the library",
  usage = "",
  help = [[
Prints shell commands that set PATH, LUA_PATH_5_4 and LUA_CPATH_5_4. You need them if Moonclave is
not installed where Lua looks for modules, for example in a source tree. After you run the line
below, `moonclave` refers to this program, and `require "moonclave.sim"` works in lua5.4 and busted.
Other versions of Lua are not affected.

  eval "$(moonclave env)"
]],
  run = function()
    local lua = folder_of("moonclave.sim", package.path, "LUA_PATH")
    local compiled = folder_of("moonclave.simcore", package.cpath, "LUA_CPATH")
    local own = program.path():match "^(.*)/"
    return nil,
      table.concat({
        ('export PATH=%s:"$PATH"'):format(format.shell_word(own)),
        list("LUA_PATH", lua .. "/?.lua;" .. lua .. "/?/init.lua"),
        list("LUA_CPATH", compiled .. "/?.so"),
      }, "\n")
  end,
}
