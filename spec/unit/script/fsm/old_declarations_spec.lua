-- The declarations of release 0.6.0 made fields optional by default. They must not load.
local support = require "support.fsm"

local function module_with(field)
  return ('fsm.use("m", { commands = { take = print }, %s })'):format(field)
end

describe("an app fails to load, with the new spelling in its error,", function()
  local ARGUMENTS =
    "write fsm.declare.NAME = { arguments = { ... } }, where a field is required"
  for _, case in ipairs {
    {
      'fsm.arguments.take = { n = "integer" }',
      "fsm.lua:3: nothing reads `arguments`: " .. ARGUMENTS,
    },
    {
      'fsm.arguments.take.n = "integer"',
      "fsm.lua:3: nothing reads `arguments`: " .. ARGUMENTS,
    },
    { "fsm.arguments = { take = {} }", ARGUMENTS },
    { "fsm = { commands = { take = print }, arguments = { take = {} } }", ARGUMENTS },
    { 'fsm = require "moonclave.fsm" { arguments = {} }', ARGUMENTS },
    { 'fsm.access = { take = "admin" }', "write fsm.declare.NAME = { access = ... }" },
    { 'fsm.results = { take = "any" }', "write fsm.declare.NAME = { result = ... }" },
    { module_with "arguments = { take = {} }", "write declare.NAME = { arguments = ... }" },
    { module_with 'access = { take = "admin" }', "write declare.NAME = { access = ... }" },
    {
      'fsm.declare.take = { result = { type = "any", required = true } }',
      "remove `required`",
    },
    {
      'fsm.declare.take = { result = { type = "any", nullable = true } }',
      "remove `nullable`",
    },
  } do
    it("if it has " .. case[1], function()
      local source =
        'local fsm = require "moonclave.fsm" {}\nfsm.commands.take = print\n%s return fsm'
      assert.error_matches(
        function() support.machine(source:format(case[1])) end,
        case[2],
        1,
        true
      )
    end)
  end
end)
