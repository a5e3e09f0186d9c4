-- documents(draw, levels) returns the canonical JSON of a random document with exactly that many
-- levels of arrays and objects. `draw` comes from generator.lua. The levels are reached through the
-- key `k` of an object, or the first element of an array. Some documents have nothing else, so that
-- the state packs many of their levels into one record.
local LEAVES = { "true", "-7", "0.5", '"é"', "null", "[]", "{}", '"' .. ("x"):rep(300) .. '"' }

return function(draw, levels)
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
