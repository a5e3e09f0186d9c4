-- An app with a record in every possible place, and with names that generators confuse.
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"

local ID = { id = "integer" }
local NESTED = {
  id = "integer",
  owner = types.optional(ID),
  rows = types.list(ID),
  rows_item = types.optional(ID),
  by_name = types.map(types.list(ID)),
}

local function echo(_, args) return args end

for _, name in ipairs { "echo", "a_b", "aB", "ab", "get_last", "api", "2fa", "эхо" } do
  fsm.commands[name], fsm.queries[name] = echo, echo
  fsm.declare[name] = { arguments = NESTED, result = NESTED }
end

return fsm
