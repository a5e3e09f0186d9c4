-- Compares two texts line by line, with Myers's greedy algorithm ("An O(ND) Difference Algorithm
-- and Its Variations", 1986, section 4). For texts that have the same lines in a very different
-- order the search stops early, and all lines between the first and the last difference count as
-- replaced.
local collections = require "moonclave.base.collections"

local M = {}

local DISTANCE_MAX = 2000
local CONTEXT = 3

---The lines from `old` to before `old_end` are replaced with those from `new` to before `new_end`.
---@alias diff.Change { old: integer, old_end: integer, new: integer, new_end: integer }

---The lines after the first `x` of one list equal those after the first `y` of the other.
---@alias diff.Run { x: integer, y: integer, length: integer, before: diff.Run? }

---Lines include their newline, so that a missing one at the end is a difference.
---@param text string
---@return string[]
local function lines_of(text) return text == "" and {} or collections.matches(text, "[^\n]*\n?") end

---Returns the lines from `first` to `last` that `other` has too, and their numbers. Only those can
---match, and a rewritten file has few of them.
---@param lines string[]
---@param first integer
---@param last integer
---@param other string[]
---@return string[] shared
---@return integer[] numbers
local function shared_lines(lines, first, last, other)
  local is_shared, shared, numbers = collections.set(other), {}, {}
  for i = first, last do
    if is_shared[lines[i]] then
      shared[#shared + 1], numbers[#numbers + 1] = lines[i], i
    end
  end
  return shared, numbers
end

---Returns the last run of a longest common subsequence. reach[k] is the furthest line of `a` that
---`steps` edits can reach on the diagonal k (lines of `a` minus lines of `b`), by way of runs[k].
---@param a string[]
---@param b string[]
---@return diff.Run?
local function common_runs(a, b)
  local count_a, count_b, reach, runs = #a, #b, { [1] = 0 }, {}
  for steps = 0, (count_a == 0 or count_b == 0) and 0 or DISTANCE_MAX do
    for k = -steps, steps, 2 do
      local down = k == -steps or k ~= steps and reach[k - 1] < reach[k + 1]
      local start, run =
        down and reach[k + 1] or reach[k - 1] + 1, runs[down and k + 1 or k - 1]
      local x = start
      while x < count_a and a[x + 1] == b[x + 1 - k] do
        x = x + 1
      end
      if x > start then run = { x = start, y = start - k, length = x - start, before = run } end
      if x >= count_a and x - k >= count_b then return run end
      reach[k], runs[k] = x, run
    end
  end
end

---Returns the changes that turn `a` into `b`, the last one first.
---@param a string[]
---@param b string[]
---@return diff.Change[]
local function changes_of(a, b)
  local first, old_end, new_end = 1, #a + 1, #b + 1
  while a[first] and a[first] == b[first] do
    first = first + 1
  end
  while old_end > first and new_end > first and a[old_end - 1] == b[new_end - 1] do
    old_end, new_end = old_end - 1, new_end - 1
  end

  local changes = {}
  local function match(old, new)
    if old + 1 < old_end or new + 1 < new_end then
      changes[#changes + 1] =
        { old = old + 1, old_end = old_end, new = new + 1, new_end = new_end }
    end
    old_end, new_end = old, new
  end

  local shared_a, numbers_a = shared_lines(a, first, old_end - 1, b)
  local shared_b, numbers_b = shared_lines(b, first, new_end - 1, a)
  local run = common_runs(shared_a, shared_b)
  while run do
    for i = run.length, 1, -1 do
      match(numbers_a[run.x + i], numbers_b[run.y + i])
    end
    run = run.before
  end
  match(first - 1, first - 1)
  return changes
end

---Returns how many lines are added and removed between two texts.
---@param before string
---@param after string
---@return integer added
---@return integer removed
function M.count(before, after)
  local added, removed = 0, 0
  for _, change in ipairs(changes_of(lines_of(before), lines_of(after))) do
    added, removed = added + change.new_end - change.new, removed + change.old_end - change.old
  end
  return added, removed
end

---An empty range has the number of the line before it.
---@param first integer
---@param count integer
---@return string
local function range(first, count)
  return ("%d,%d"):format(count > 0 and first or first - 1, count)
end

---Returns the hunks that `diff -u` would print, each with a newline at its end.
---@param before string
---@param after string
---@return string
function M.unified(before, after)
  local a, b, out = lines_of(before), lines_of(after), {}
  local function add(sign, lines, first, stop)
    for i = first, stop - 1 do
      local is_whole = lines[i]:sub(-1) == "\n"
      out[#out + 1] = sign
        .. lines[i]
        .. (is_whole and "" or "\n\\ No newline at end of file\n")
    end
  end

  local changes = changes_of(a, b)
  while changes[1] do
    local head, change = #out + 1, table.remove(changes)
    local old = math.max(change.old - CONTEXT, 1)
    local new, at = change.new - (change.old - old), old
    out[head] = ""
    while true do
      add(" ", a, at, change.old)
      add("-", a, change.old, change.old_end)
      add("+", b, change.new, change.new_end)
      at = change.old_end
      if not changes[1] or changes[#changes].old - at > 2 * CONTEXT then break end
      change = table.remove(changes)
    end

    local context = math.min(CONTEXT, #a + 1 - at)
    add(" ", a, at, at + context)
    out[head] = ("@@ -%s +%s @@\n"):format(
      range(old, at + context - old),
      range(new, change.new_end + context - new)
    )
  end
  return table.concat(out)
end

return M
