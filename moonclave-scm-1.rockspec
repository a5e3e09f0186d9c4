rockspec_format = "3.0"
package = "moonclave"
version = "scm-1"
-- The checkout that this file lies in; a release has an archive instead (scripts/package/release).
source = {
  url = "git+file://.",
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
-- The program also needs llhttp or http-parser. A rockspec cannot say "one of two", so make asks for that.
-- The C compiler must also compile C++17, for simdjson.
external_dependencies = {
  UV = { header = "uv.h", library = "uv" },
  SQLITE = { header = "sqlite3.h", library = "sqlite3" },
  MSGPACK = { header = "msgpack.h" },
  SIMDJSON = { header = "simdjson.h", library = "simdjson" },
  OPENSSL = { header = "openssl/ssl.h", library = "ssl" },
  CRYPTO = { header = "openssl/crypto.h", library = "crypto" },
  MPFR = { header = "mpfr.h", library = "mpfr" },
  ZLIB = { header = "zlib.h", library = "z" },
  XXHASH = { header = "xxhash.h" },
  CURL = { library = "curl" }, -- LuaRocks does not search the folder where Debian has curl/curl.h
}
build = {
  type = "make",
  build_target = "program",
  build_variables = {
    CFLAGS = "$(CFLAGS)",
    INCLUDE_DIRS = "$(LUA_INCDIR) $(UV_INCDIR) $(SQLITE_INCDIR) $(MSGPACK_INCDIR) "
      .. "$(SIMDJSON_INCDIR) $(OPENSSL_INCDIR) $(CRYPTO_INCDIR) $(ZLIB_INCDIR) $(XXHASH_INCDIR) "
      .. "$(MPFR_INCDIR)",
    LIBRARY_DIRS = "$(UV_LIBDIR) $(SQLITE_LIBDIR) $(SIMDJSON_LIBDIR) $(OPENSSL_LIBDIR) "
      .. "$(CRYPTO_LIBDIR) $(ZLIB_LIBDIR) $(MPFR_LIBDIR) $(CURL_LIBDIR)",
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
