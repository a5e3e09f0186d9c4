-- A backup of 1.0.0-rc1 may have dormant data of version 1, which a deploy would bring back.
local fsm = require "moonclave.fsmcore"
local workflows = require "support.units.workflows"

local OF_VERSION_1 = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("flows", function() return { kind = "workflows", version = 1 } end)
return fsm
]]

describe("the workflows module", function()
  it("still compares a large input with the fingerprint that 1.0.0-rc1 has stored", function()
    local app = workflows.new [[
      local history, sha256 = require "moonclave.workflows.history", require "moonclave.sha256"
      function fsm.queries.fits(_, letter)
        local old = "#" .. sha256.digest('"' .. ("a"):rep(40) .. '"'):sub(1, 12)
        return history.has_input({ fingerprint = old }, letter:rep(40))
      end]]
    assert.same({ true, false }, { app:query("fits", "a"), (app:query("fits", "b")) })
  end)

  it("rejects data of its version 1, and says how to drop it", function()
    local machine = fsm.new()
    local old = fsm.bundle { ["fsm.lua"] = OF_VERSION_1 }
    assert.equal("ok", (machine:load(old, {}, { index = 1, term = 1 })))
    local new = fsm.bundle { ["fsm.lua"] = workflows.source "" }
    local code, text = machine:upgrade(new, { index = 2, term = 1 })
    assert.not_equal("ok", code)
    assert.matches("module flows has version 1, .* dormant %-%-drop flows", text)
  end)
end)
