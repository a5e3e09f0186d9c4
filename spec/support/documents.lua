-- Random documents. They are JSON texts in the form in which a column stores them, so that
-- a comparison also sees nulls, the types of numbers, and the types of empty tables.
local json = require "moonclave.json"

local M = {}

local NUMBERS = { 0, -1, math.maxinteger, math.mininteger, 0.1, -0.0, 1.0, 5e-324, 1e19, 1 / 3 }
-- These are sorted bytewise, like the keys of a document.
local STRINGS = { "", '"\\\n\1', "$", "1", "10", "2", "[1]", "a", "a.b", "é😀" }

local function value_of(random, levels, kind)
  kind = kind or random(levels > 0 and 8 or 4)
  if kind == 1 then return ({ "null", "true", "false" })[random(3)] end
  if kind == 2 then return json.encode(NUMBERS[random(#NUMBERS)]) end
  if kind <= 4 then return json.encode(STRINGS[random(#STRINGS)]) end

  local is_map, parts, share = kind <= 6, {}, random(4) - 1
  for _, key in ipairs(STRINGS) do
    if random(8) <= share then
      local prefix = is_map and json.encode(key) .. ":" or ""
      parts[#parts + 1] = prefix .. value_of(random, levels - 1)
    end
  end
  return (is_map and "{%s}" or "[%s]"):format(table.concat(parts, ","))
end

-- Returns the text of an object. `random` comes from support.generator.
function M.random(random) return value_of(random, 4, 5) end

-- Returns the text of an object with this many levels.
function M.nested(levels) return ('{"a":'):rep(levels - 1) .. "{}" .. ("}"):rep(levels - 1) end

local LEAVES = { "true", "-7", "0.5", '"é"', "null", "[]", "{}", '"' .. ("x"):rep(300) .. '"' }

-- Returns the text of a random document with exactly that many levels of arrays and objects. They
-- are reached through the key `k` of an object, or the first element of an array. Some documents
-- have nothing else, so that the state packs many of their levels into one record.
function M.deep(draw, levels)
  local text, is_bare = "[1]", draw(3) == 1
  for _ = 2, levels do
    local leaf = not is_bare and draw(2) == 1 and LEAVES[draw(#LEAVES)]
    if draw(2) == 1 then
      text = ("[%s%s]"):format(text, leaf and "," .. leaf or "")
    else
      text = ('{"k":%s%s}'):format(text, leaf and ',"z":' .. leaf or "")
    end
  end
  return text
end

return M
