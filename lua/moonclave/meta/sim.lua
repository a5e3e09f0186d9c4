---@meta
-- luacheck: ignore 111 112 113 131 212
--[[
## In sim.lua and specs

`sim.lua` tells [the simulator](apps.md#test-it-with-faults) what clients ask, and which answers are
right. Its functions get `random`, which is called like `math.random` and has the methods below.

`require "moonclave.sim"` is the [test kit](../../sim/README.md). It adds one function to busted's
`assert`.
]]

---@class luassert
local luassert = {}

---Is the history linearizable? Uses the model of the app's sim.lua, unless another is given.
---@param history moonclave.model.operation[]  cluster:history()
---@param model? moonclave.model
function luassert.linearizable(history, model) end

return luassert
