-- Ranges of the primary keys of one table. A key is a list of values, so renames do not affect it.
--
-- A range has the keys between `after` and `before`, without these two. Either is nil if the range
-- has no such bound. In encoded form (src/replicated/rows/keys.h, with an empty name for the
-- table), these are the keys from `low` on and below `high`, which may exclude further keys that
-- are known to have no row. The ranges of a list are sorted, and do not overlap.
local row_formats = require "moonclave.rows"

local M = {}

-- Returns a key in encoded form, which sorts as the rows of the table do.
function M.encode(key) return row_formats.key("", key) end

-- No key lies between two consecutive integers, so such a range must turn out empty.
local function lowest_after(key)
  local last = key[#key]
  if math.type(last) ~= "integer" or last == math.maxinteger then
    return M.encode(key) .. row_formats.ABOVE
  end
  local following = { table.unpack(key) }
  following[#key] = last + 1
  return M.encode(following)
end

-- Returns the range between two keys. Without arguments, it has all keys.
function M.between(after, before)
  return {
    after = after,
    before = before,
    low = after and lowest_after(after) or "",
    high = before and M.encode(before) or row_formats.ABOVE,
  }
end

-- Returns the first range of a list that has an encoded key from `low` on and below `high`, or nil.
function M.overlapping(list, low, high)
  local first, last = 1, #list
  while first <= last do
    local middle = (first + last) // 2
    if list[middle].high <= low then
      first = middle + 1
    else
      last = middle - 1
    end
  end
  return list[first] and list[first].low < high and list[first] or nil
end

-- Returns the range of a list that has a key, or nil.
function M.find(list, key)
  local low = M.encode(key)
  return M.overlapping(list, low, low .. row_formats.ABOVE)
end

-- Returns the list of the keys that are in both lists. Adjacent ranges are joined.
function M.intersect(one, other)
  local common, i, j = {}, 1, 1
  while one[i] and other[j] do
    local from = one[i].low > other[j].low and one[i] or other[j]
    local to = one[i].high < other[j].high and one[i] or other[j]
    if from.low < to.high then
      if common[1] and common[#common].high == from.low then from = table.remove(common) end
      common[#common + 1] =
        { after = from.after, before = to.before, low = from.low, high = to.high }
    end
    if to == one[i] then
      i = i + 1
    else
      j = j + 1
    end
  end
  return common
end

-- Returns the list of the keys outside of all `runs`, each of which has the keys from `first` to
-- `last`. They must not overlap, and are sorted in place.
function M.outside(runs)
  table.sort(runs, function(a, b) return M.encode(a.first) < M.encode(b.first) end)
  local list = {}
  for i = 0, #runs do
    list[i + 1] = M.between(runs[i] and runs[i].last, runs[i + 1] and runs[i + 1].first)
  end
  return list
end

return M
