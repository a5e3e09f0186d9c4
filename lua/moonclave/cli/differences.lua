-- Formats the differences between two states or two tables, for the reports of deploys and of
-- one-off transactions. stored/changes.lua describes a difference.
local collections = require "moonclave.base.collections"
local printer = require "moonclave.base.printer"

local M = {}

local SHOWN_MAX = 100
local SHOWN_VALUES_MAX = 20 -- in a table of a preview
local SAME_BYTES_MAX, CONTEXT_BYTES = 60, 20 -- before the first difference between two strings

M.FIRST, M.LAST = 10, 5 -- how many differences a preview shows from each end
M.SIGNS = { added = "+", removed = "-", changed = "~" }

---Shortens a long text.
function M.cut(text)
  if #text <= SHOWN_MAX then return text end
  return text:sub(
    1,
    (utf8.len(text) and utf8.offset(text, 0, SHOWN_MAX + 1) or SHOWN_MAX + 1) - 1
  ) .. " ..."
end

-- Counts the values in a table at any depth. An empty table counts as one.
local function count_values(value)
  if type(value) ~= "table" then return 1 end
  local total = 0
  for _, inner in pairs(value) do
    total = total + count_values(inner)
  end
  return math.max(total, 1)
end

-- Leaves out a long common prefix of two strings, which would look equal once they are cut.
local function from_first_difference(old, new)
  local same = 0
  while same < #old and old:byte(same + 1) == new:byte(same + 1) do
    same = same + 1
  end
  if same <= SAME_BYTES_MAX then return old, new end
  local first = same - CONTEXT_BYTES + 1
  if utf8.len(old) then first = utf8.offset(old, 0, first) end
  return "... " .. old:sub(first), "... " .. new:sub(first)
end

---Takes differences whose values are whole, as in the preview of a one-off transaction. Returns a
---copy with shorter values.
function M.shorten(list)
  local short = {}
  for i, whole in ipairs(list) do
    local one = collections.merge({}, whole)
    short[i] = one
    if type(one.before) == "string" and type(one.after) == "string" then
      one.before, one.after = from_first_difference(one.before, one.after)
    end
    for _, side in ipairs { "before", "after" } do
      local values = count_values(one[side])
      if values > SHOWN_VALUES_MAX then
        one[side], one[side .. "_keys"] = nil, values
      end
    end
  end
  return short
end

-- Formats one value of a difference. Returns nil if it is absent.
local function shown(one, name, is_literal)
  local keys, bytes = one[name .. "_keys"], one[name .. "_bytes"]
  if keys then return ("{ %d keys }"):format(keys) end
  if bytes then return ("a string of %d bytes"):format(bytes) end
  if one[name] ~= nil then return printer.line(one[name], true, is_literal) end
end

---Returns a list of differences with each path and value as text. `is_literal` is as for
---printer.path.
function M.texts(list, is_literal)
  local texts = {}
  for i, one in ipairs(list) do
    local before, after = shown(one, "before", is_literal), shown(one, "after", is_literal)
    if one.becomes then
      before, after =
        one.becomes == "array" and "a JSON object" or "a JSON array", "a JSON " .. one.becomes
    elseif before == after and one.before then -- The values differ only in a JSON type.
      before, after = printer.json(one.before), printer.json(one.after)
    end
    local path = printer.path(one.path, is_literal)
    texts[i] = { change = one.change, path = path, before = before, after = after }
    for name, text in pairs(one.has_labels and texts[i] or {}) do -- See deploy/report/mask.lua.
      texts[i][name] = text:gsub('"(<%l+ #[%d */]+>)"', "%1")
    end
  end
  return texts
end

local function add_lines(lines, list)
  for _, one in ipairs(M.texts(list)) do
    local values = one.change == "changed"
        and M.cut(one.before or "nil") .. " -> " .. M.cut(one.after or "nil")
      or M.cut(one.before or one.after)
    lines[#lines + 1] = ("          %s %s  %s"):format(
      M.SIGNS[one.change],
      M.cut(one.path),
      values
    )
  end
end

---Returns the lines of a preview. `changes` has `first` and `more`, and may have `last` and
---`skipped`, as in stored/changes.lua.
function M.lines(changes)
  local lines = {}
  add_lines(lines, changes.first)
  if changes.more and changes.skipped ~= 0 then
    lines[#lines + 1] = ("          ... %s more"):format(changes.skipped or "and")
  end
  add_lines(lines, changes.last or {})
  return lines
end

---Returns the list changes.first as a deploy's JSON has it, behind a mask (deploy/report/mask.lua).
---The list inherits the result of M.lines as `lines`, which JSON therefore omits.
function M.for_report(changes, mask)
  changes = collections.merge({}, changes)
  changes.first = mask:differences(changes.first)
  changes.last = mask:differences(changes.last or {})
  return setmetatable(M.texts(changes.first, true), { __index = { lines = M.lines(changes) } })
end

return M
