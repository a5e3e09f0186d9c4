-- The RPC client: `require "moonclave"`. It connects to a cluster, sends commands and queries, and
-- follows the leader. client/README.md has a first script, and client/client.lua every call.
local channel = require "moonclave.channel"
local client = require "moonclave.client.client"

---@class moonclave
local M = {}

M._VERSION = "moonclave " .. channel.version

M.connect = client.connect

---From now on, this client's calls within coroutines yield to luv's loop instead of blocking.
---@param connected moonclave.client
---@return moonclave.client
function M.luv(connected) return connected:use_luv() end

---Marks a table as a map. Otherwise an empty table is sent as an array.
---@generic T: table
---@param table? T
---@return T
M.object = channel.object

---JSON's null within tables: `{ 1, moonclave.null, 3 }`. In Lua's conditions it counts as true.
M.null = channel.null

return M
