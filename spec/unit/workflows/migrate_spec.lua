-- A backup of 1.0.0-rc1 may have dormant data of version 1, which a deploy can bring back.
local support = require "support.fsm"

local MODULE = 'local flows = require "moonclave.workflows"("flows")'
local MIGRATION = [[
local data = flows.init()
data.groups.g = { fate = "cancel" }
data.runs.suspended.failed = { id = "failed", failed_call = "1" }
data.runs.suspended.held = { id = "held" }
data.calls.h = { id = "held", lane = key("mail", "group"), timer = 7, hold_timer = 7 }
data.runs.running.waiting = { id = "waiting", refused_at = 5 }
data.refused = { [key(5, "waiting")] = { count = 1 } }
data.calls.r = { id = "waiting", refusals = 2 }
data.retrying.first = "r"
data = flows.migrate(data)
data.postponed = data.postponed[key(5, "waiting")] -- A packed key is hard to compare.
return data
]]

describe("the workflows module", function()
  it("converts the data of its version 1", function()
    local data = support.value(MIGRATION, { before = MODULE })
    assert.same({ for_held = "cancel" }, data.groups.g)
    assert.is_true(data.runs.suspended.failed.is_exhausted)
    assert.is_true(data.runs.suspended.held.is_exhausted)
    assert.same({ id = "waiting", postponed_at = 5 }, data.runs.running.waiting)
    assert.same({ count = 1 }, data.postponed)
    assert.is_nil(data.refused)
    assert.same({ id = "waiting", postponed = 2 }, data.calls.r)
  end)
end)
