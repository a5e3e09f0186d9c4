-- A machine of moonclave.fsmcore, as `check` uses it, whose timer cannot read a row.
local fsm = require "moonclave.fsmcore"

local APP = [[return {
  sql = { tables = { t = { columns = { id = "integer" }, key = { "id" } } } },
  init = function(_, ctx) ctx.after(1000, "tick", {}) ctx.after(2000, "tick", {}) return {} end,
  commands = { tick = function(_, _, ctx) ctx.sql.get("t", { id = 1 }) end } }]]

describe("a timer that is interrupted because it cannot read a row", function()
  it("runs again with its own command, also if that call has another C stack", function()
    local machine = fsm.new()
    local bundle = fsm.bundle { ["fsm.lua"] = APP }
    assert.equal("ok", machine:load(bundle, {}, { index = 1, term = 1, time = 1000 }))
    machine:follow_rows(function() end, 1)

    local entry = { index = 2, term = 1, time = 5000 }
    assert.is_nil((machine:advance(entry)))
    assert.same({ true, true }, { pcall(pcall, machine.advance, machine, entry) })
  end)
end)
