-- Parses the path of a table of the state, as printer.path writes it. Examples are `items`,
-- `dbs[1].keys`, `seats[key(1, 10)]` and `["my table"]`.
local flags = require "moonclave.cli.shell.flags"
local ranges = require("moonclave.fsmcore").ranges

-- Returns the list of keys, which is empty without a text. Raises a usage error.
return function(text)
  local keys, recorder = {}, {}
  if not text then return keys end

  setmetatable(recorder, {
    __index = function(_, key)
      keys[#keys + 1] = assert((type(key) == "string" or math.type(key) == "integer") and key)
      return recorder
    end,
  })

  local expression = load(
    "return state" .. (text:find "^%[" and "" or ".") .. text,
    "=path",
    "t",
    { state = recorder, key = ranges.key, math = { huge = math.huge } }
  )
  if not expression or select(2, pcall(expression)) ~= recorder then
    flags.usage(
      "--table %s: write the path as in Lua, without `state`: items, "
        .. "dbs[1].keys or '[\"my table\"]'",
      text
    )
  end
  return keys
end
