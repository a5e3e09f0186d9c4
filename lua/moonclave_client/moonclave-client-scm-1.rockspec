rockspec_format = "3.0"
package = "moonclave-client"
version = "scm-1"
-- The clone's folder lua/moonclave_client, which must be the current one. LuaRocks builds in the
-- folder of a local Lua file. A release has an archive instead (scripts/package/release).
source = {
  url = "file://init.lua",
  dir = ".",
}
description = {
  summary = "A client for Moonclave in plain Lua, also for nginx and Neovim",
  detailed = [[
Commands, queries, live queries, feeds, locks and workers, with failover and safe retries. Calls yield inside
nginx's Lua module, HAProxy, Neovim, Tarantool, copas and cqueues. With LuaSocket, https needs the rock luasec.]],
  license = "MIT",
  labels = { "raft", "distributed", "openresty", "neovim" },
}
dependencies = {
  "lua >= 5.1, < 5.6",
  "luasocket >= 3.0",
}
build = {
  type = "builtin",
  modules = {
    moonclave_client = "init.lua",
    ["moonclave_client.clock"] = "clock.lua",
    ["moonclave_client.follow"] = "follow.lua",
    ["moonclave_client.gather"] = "gather.lua",
    ["moonclave_client.haproxy"] = "haproxy.lua",
    ["moonclave_client.http"] = "http.lua",
    ["moonclave_client.json"] = "json.lua",
    ["moonclave_client.lease"] = "lease.lua",
    ["moonclave_client.lock"] = "lock.lua",
    ["moonclave_client.loops"] = "loops.lua",
    ["moonclave_client.luasocket"] = "luasocket.lua",
    ["moonclave_client.neovim"] = "neovim.lua",
    ["moonclave_client.nginx"] = "nginx.lua",
    ["moonclave_client.nodes"] = "nodes.lua",
    ["moonclave_client.pool"] = "pool.lua",
    ["moonclave_client.renewal"] = "renewal.lua",
    ["moonclave_client.retry"] = "retry.lua",
    ["moonclave_client.sessions"] = "sessions.lua",
    ["moonclave_client.tarantool"] = "tarantool.lua",
    ["moonclave_client.token"] = "token.lua",
    ["moonclave_client.try"] = "try.lua",
    ["moonclave_client.worker"] = "worker.lua",
  },
}
