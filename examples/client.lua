-- A client of the key-value store (examples/kv): connects, writes, reads.
-- Start a cluster with `build/moonclave dev examples/kv`. Then run this in another terminal:
--   export LUA_PATH='lua/?.lua;lua/?/init.lua' LUA_CPATH='build/lua/?.so'
--   lua5.4 examples/client.lua [ADDRESS ...]
local moonclave = require "moonclave"

local addresses = #arg > 0 and { table.unpack(arg) }
  or { "127.0.0.1:5001", "127.0.0.1:5002", "127.0.0.1:5003" }
local client <close> = assert(moonclave.connect { addresses = addresses, timeout = 5 })

-- A command is applied exactly once, even if connections break or leaders crash.
local written = assert(client:command("put", { key = "greeting", value = "hello" }))
print("written at revision " .. written.revision)

-- Errors at run time are returned as nil and an error, which has a code for programs and a text for
-- people.
local done, err =
  client:command("cas", { key = "greeting", expected = "bye", value = "good evening" })
if not done then print("rejected: " .. err.code .. ", it is " .. err.value) end

-- A query reads the newest state. A stale query reads one node's state: it costs less, and may be
-- older.
local item = assert(client:query("get", { key = "greeting" }))
print("read: " .. item.value)
assert(client:query("get", { key = "greeting" }, { consistency = "stale" }))

print("the leader is " .. tostring(client:leader()))
for _, node in ipairs(client:nodes()) do
  print(("%s at %s: %s"):format(node.id, node.address, node.role))
end
