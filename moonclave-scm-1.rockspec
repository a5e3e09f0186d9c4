rockspec_format = "3.0"
package = "moonclave"
version = "scm-1"
-- The clone, which must be the current folder. LuaRocks has no URL for a local folder, and would
-- run git in a temporary one. However, it neither copies nor unpacks a local Lua file, and builds
-- in `dir`, relative to that file. A release has an archive instead (scripts/package/release).
source = {
  url = "file://lua/moonclave/init.lua",
  dir = "../..",
}
description = {
  summary = "A scriptable consensus host: a Lua module becomes a replicated, linearizable service",
  detailed = [[
Moonclave runs the Raft protocol and SQLite persistence on libuv, and loads the replicated state machine and the API for
clients from Lua scripts. The rock installs the program `moonclave`, which finds its modules wherever the tree is, and
for Lua programs `moonclave.sim`: whole clusters on a virtual clock, network and disk, to test a state machine with.]],
  license = "MIT",
  labels = { "raft", "consensus", "replication", "distributed", "testing" },
}
supported_platforms = { "linux" }
dependencies = {
  "lua >= 5.4, < 5.5",
}
-- make checks the C libraries first (scripts/needs). `external_dependencies` would stop at the
-- first missing one without naming its package, and cannot express a version or an alternative.
build = {
  type = "make",
  build_target = "rock",
  variables = {
    CFLAGS = "$(CFLAGS)",
    LUA_INCDIR = "$(LUA_INCDIR)",
    LUA_LIBDIR = "$(LUA_DIR)/lib", -- LuaRocks does not always define LUA_LIBDIR.
  },
  -- Manual pages, completion and the unit are for systems: `moonclave help --man` and `--completion` print them.
  install_variables = {
    BINDIR = "$(BINDIR)",
    LUADIR = "$(LUADIR)",
    LIBDIR = "$(LIBDIR)",
    EXAMPLES = "$(PREFIX)/examples",
    DOCDIR = "$(PREFIX)/doc",
    MANDIR = "",
    BASHDIR = "",
    ZSHDIR = "",
    UNITDIR = "",
    LIST = "",
  },
}
test = {
  type = "command",
  -- Some specs start other Lua processes, which do not read the paths in .busted.
  command = "make all natives && LUA_PATH='lua/?.lua;lua/?/init.lua;spec/?.lua;;' "
    .. "LUA_CPATH='build/spec/?.so;build/lua/?.so;;' "
    .. "busted --lua=lua5.4 --exclude-tags=extra,deep",
}
