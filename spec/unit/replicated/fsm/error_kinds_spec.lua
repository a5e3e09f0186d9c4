-- The program and the deployed modules each have their own code for the kinds of errors.
local deployed = require "moonclave.modules.failures"
local program = require "moonclave.sandbox.error_kinds"

local CODES =
  "paid overloaded command_failed no_such_command bad_request duplicate has_children missing_parent"
local EXPECTED = { paid = true, ["locks.duplicate"] = true }

-- Returns errors with every combination of the fields on which a kind depends.
local function errors()
  local list, statuses = {}, { "503", 429.5, false }
  for status = 398, 601 do
    table.insert(statuses, status)
  end
  for code in CODES:gmatch "%S+" do
    for _, status in ipairs(statuses) do
      for bits = 0, 15 do
        table.insert(list, {
          code = code,
          status = status or nil,
          fields = bits & 1 > 0 and {} or nil,
          table = bits & 2 > 0 and "orders" or nil,
          from_module = bits & 4 > 0 and "locks" or nil,
          from_cluster = bits & 8 > 0 or nil,
        })
      end
    end
  end
  return list
end

describe("the program and the shipped modules", function()
  it("agree on the kind of a raised value", function()
    for _, err in ipairs { "text", false, {}, { code = 1 }, table.unpack(errors()) } do
      if deployed.kind_of(err) ~= program.kind_of(err) then assert.is_nil(err) end
    end
  end)

  it("agree on the kind of an error that nothing has caught", function()
    for _, err in ipairs(errors()) do
      local kind, is_expected = program.kind_of_timer_error(err, "work", {}, EXPECTED)
      local other_kind, is_also_expected = deployed.kind_of(err, EXPECTED)
      if kind ~= other_kind or is_expected ~= is_also_expected then assert.is_nil(err) end
    end
  end)
end)
