---@meta
-- luacheck: ignore 111 112 113 131 212
--[[
## In sim.lua and specs

An app's `sim.lua` tells [the simulator](testing.md) which requests to send, and how to check the
results. Its functions receive a generator named `random`, which you can call like `math.random`,
and which has the methods that are listed below. To keep runs repeatable, take random values only
from `random` or from `math.random`, which follows the seed, and do not depend on the order of
`pairs`, which differs between processes. For JSON's null, use `require("moonclave.sim").null`.

In busted tests, `require "moonclave.sim"` loads the [test kit](test-kit.md), which also adds
`assert.linearizable`.
]]

---@class luassert
local luassert = {}

---Asserts that a history of requests is linearizable, which means that its results could have come
---from executing the requests one at a time, each between its start and its response. Call it as
---`assert.linearizable(cluster:history())`.
---@param history moonclave.model.operation[] The requests and their results, as returned by
---  `cluster:history()`.
---@param model? moonclave.model The model that defines the correct results. The default is the
---  model in the app's `sim.lua`.
function luassert.linearizable(history, model) end

return luassert
