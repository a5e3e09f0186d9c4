-- Every problem code that the source can report has exactly one row in the table of remedies.
local collections = require "moonclave.base.collections"
local remedies = require "moonclave.node.monitor.remedies"
local shell = require "support.shell"

local function add_matches(set, text, pattern)
  for match in text:gmatch(pattern) do
    set[match] = true
  end
  return set
end

-- Returns the remedy of each code in this field of the table.
local function listed(field)
  local codes = {}
  for _, remedy in ipairs(remedies.LIST) do
    local own = field == "codes" and collections.matches(remedy.codes, "%S+")
      or collections.keys(remedy.module_codes or {})
    for _, code in ipairs(own) do
      assert.is_nil(codes[code], code .. " is listed twice")
      codes[code] = remedy.name
    end
  end
  return codes
end

local function assert_same_codes(real, field)
  local codes, wrong = listed(field), {}
  for code in pairs(real) do
    wrong[#wrong + 1] = not codes[code] and code .. " has no remedy" or nil
  end
  for code in pairs(codes) do
    wrong[#wrong + 1] = not real[code] and code .. " is never reported" or nil
  end
  assert(#wrong == 0, "lua/moonclave/node/monitor/remedies.lua: " .. table.concat(wrong, ", "))
end

describe("the table of remedies", function()
  it(
    "has exactly the codes of the rules, the limits, every app and `moonclave health`",
    function()
      local codes = {}
      for _, rule in ipairs(require "moonclave.node.monitor.rules") do
        if not rule[2]:find "limit" then codes[rule[1]] = true end
      end
      for _, scope in ipairs { "NODE", "CLUSTER" } do
        add_matches(
          codes,
          shell.read "src/base/limits.h",
          '\n +X%([%u_]+, +"([%l_]+)", +' .. scope
        )
      end
      local app = shell.read "lua/moonclave/node/monitor/app.lua"
      add_matches(codes, app, 'add%(%s*problems,%s*"([%l_]+)"')
      local command = shell.read "lua/moonclave/cli/command/health.lua"
      add_matches(codes, command, 'add_silent%(%s*report,%s*"([%l_]+)"')
      assert_same_codes(add_matches(codes, command, 'code = "([%l_]+)"'), "codes")
    end
  )

  -- A module's health function is in a file health.lua, or has that name.
  it("has exactly the codes of the shipped modules", function()
    local files = shell.must "find lua/moonclave/modules -name health.lua -exec cat {} +"
    local all = shell.must "find lua/moonclave/modules -name '*.lua' -exec cat {} +"
    for body in all:gmatch "function [%w_.]*health%(.-\nend\n" do
      files = files .. body
    end
    assert_same_codes(add_matches({}, files, 'code[%l., ]* = "([%l_]+)"'), "module_codes")
  end)

  it("has each remedy that a rule names for one of its causes", function()
    local rules = shell.read "lua/moonclave/node/monitor/rules.lua"
    local named = add_matches({}, rules, ',%s+"([%l_]+)"\n')
    assert.is_true(named.wait)
    for name in pairs(named) do
      assert(remedies.advice(name), name .. " is not a remedy")
    end
  end)
end)
