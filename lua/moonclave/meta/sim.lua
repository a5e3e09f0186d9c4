---@meta
-- luacheck: ignore 111 112 113 131 212
--[[
## In specs

`require "moonclave.sim"` is the [test kit](../sim/README.md). It adds one function to busted's `assert`.
]]

---@class luassert
local luassert = {}

---Is the history linearizable? Uses the model of the app's sim.lua, unless another is given.
---@param history moonclave.model.operation[]  cluster:history()
---@param model? moonclave.model
function luassert.linearizable(history, model) end

return luassert
