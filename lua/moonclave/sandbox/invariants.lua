-- Checks the declaration fsm.invariants, for schema.lua. It looks only at the text, so that no
-- release of SQLite decides whether an app loads.
local declaration = require "moonclave.sandbox.declaration"
local tokens_of = require "moonclave.sandbox.sql_tokens"

local fail = declaration.fail

local M = { LEVEL = 8 }

local COUNT_MAX, NAME_BYTES_MAX = 100, 100
local BEGINNINGS = { select = true, values = true, with = true }

---Returns a statement without the semicolons and comments at its end, so that it can be nested.
---@param place string
---@param statement any
---@return string
local function nestable(place, statement)
  local tokens, last = tokens_of(type(statement) == "string" and statement or ""), 0
  if not (tokens[1] and BEGINNINGS[tokens[1].source:lower()]) then
    fail(place, " must be a SELECT, which returns the rows that break the invariant")
  end
  for _, token in ipairs(tokens) do
    if token.kind == "P" then
      fail(
        place,
        " has the parameter %s, but nothing gives an invariant arguments",
        token.source
      )
    end
    if token.kind ~= ";" then last = token.last end
  end
  return statement:sub(1, last)
end

---Returns the SELECTs by name, or nil if there are none. Raises an error that names a mistake.
---@param declared any
---@return table<string, string>?
function M.declare(declared)
  local names = declaration.names_of(declared == nil and {} or declared)
  if not names then return fail("invariants", ' must have names: { NAME = "SELECT ..." }') end
  if #names > COUNT_MAX then fail("invariants", ": an app has at most %d", COUNT_MAX) end

  local statements = {}
  for _, name in ipairs(names) do
    local place = "invariants." .. name
    if #name > NAME_BYTES_MAX or not name:find "^%a[%w_.]*$" then
      fail(
        place,
        ": a name is a letter, and up to %d letters, digits and _",
        NAME_BYTES_MAX - 1
      )
    end
    statements[name] = nestable(place, declared[name])
  end
  return names[1] and statements
end

return M
