-- Compares two versions of an app: which files are new, removed or changed, and by how many lines.
--
-- Lines are counted by Myers's greedy algorithm ("An O(ND) Difference Algorithm and Its
-- Variations", 1986, section 4). It only needs the distance: the shortest edit script has
-- `distance` steps, each adding or removing a line, and the difference between added and removed
-- lines is known. For very different texts the search stops early: then all lines between the first
-- and the last difference count as replaced.
local sorted_keys = require "moonclave.base.printer".sorted_keys

local M = {}

local DISTANCE_MAX = 4000
local SHIPPED = "^lua_modules/share/lua/5%.4/moonclave/"

-- Lines include their newline, so that a missing one at the end is a difference.
local function lines_of(text)
  local list = {}
  for line in text:gmatch "[^\n]*\n?" do
    list[#list + 1] = line ~= "" and line or nil
  end
  return list
end

-- Returns the distance between the lines first..last_a of `a` and first..last_b of `b`. reach[k] is
-- the furthest line of `a` that can be reached in `steps` steps on the diagonal k (lines of `a`
-- minus lines of `b`).
local function distance(a, b, first, last_a, last_b)
  local count_a, count_b, reach = last_a - first + 1, last_b - first + 1, { [1] = 0 }
  for steps = 0, math.min(count_a + count_b, DISTANCE_MAX) do
    for k = -steps, steps, 2 do
      local down = k == -steps or k ~= steps and reach[k - 1] < reach[k + 1]
      local x = down and reach[k + 1] or reach[k - 1] + 1
      while x < count_a and x - k < count_b and a[first + x] == b[first + x - k] do
        x = x + 1
      end
      reach[k] = x
      if x >= count_a and x - k >= count_b then return steps end
    end
  end
  return count_a + count_b
end

-- Returns how many lines are added and removed between two texts.
function M.lines(before, after)
  local a, b, first = lines_of(before), lines_of(after), 1
  local last_a, last_b = #a, #b
  while first <= last_a and first <= last_b and a[first] == b[first] do
    first = first + 1
  end
  while last_a >= first and last_b >= first and a[last_a] == b[last_b] do
    last_a, last_b = last_a - 1, last_b - 1
  end
  local steps = distance(a, b, first, last_a, last_b)
  local removed = (steps + last_a - last_b) // 2
  return steps - removed, removed
end

-- Returns the files with those of each rock's folder joined into one text, under the folder's path.
-- Moonclave's own files come and go with a `require`, so they count only if the `other` version has
-- them too. They then differ only after an upgrade of Moonclave.
local function join_rocks(files, other)
  local joined = {}
  for _, path in ipairs(sorted_keys(files)) do
    local folder = path:match "^lua_modules/share/lua/5%.4/[^/]+/"
    if other[path] or not path:find(SHIPPED) then
      joined[folder or path] = folder and (joined[folder] or "") .. path .. " " .. files[path]
        or files[path]
    end
  end
  return joined
end

-- Returns { change, path, lines_added, lines_removed } for each file that differs. Both arguments
-- map paths to contents. A folder of a rock counts as one file.
function M.compare(before, after)
  before, after = join_rocks(before, after), join_rocks(after, before)
  local all, list = {}, {}
  for _, files in ipairs { before, after } do
    for path in pairs(files) do
      all[path] = true
    end
  end

  for _, path in ipairs(sorted_keys(all)) do
    local old, new = before[path], after[path]
    if old ~= new then
      local added, removed = M.lines(old or "", new or "")
      list[#list + 1] = {
        change = not old and "added" or not new and "removed" or "changed",
        path = path,
        lines_added = added,
        lines_removed = removed,
      }
    end
  end
  return list
end

return M
