-- Formats the differences between two states or two tables, for the reports of deploys and of
-- one-off transactions. stored/changes.lua describes a difference.
local merge = require "moonclave.base.collections".merge
local printer = require "moonclave.base.printer"

local M = {}

local SHOWN_MAX = 100
local SHOWN_VALUES_MAX = 20 -- in a table of a preview
local SAME_BYTES_MAX, CONTEXT_BYTES = 60, 20 -- before the first difference between two strings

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

---Takes the changes in the preview of a one-off transaction, whose values are whole. Returns a copy
---of their list `first` with shorter values, for M.texts.
function M.shorten(changes)
  local first = {}
  for i, whole in ipairs(changes.first) do
    local one = merge({}, whole)
    first[i] = one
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
  return { first = first }
end

-- Formats one value of a difference. Returns nil if it is absent.
local function shown(one, name)
  local keys, bytes = one[name .. "_keys"], one[name .. "_bytes"]
  if keys then return ("{ %d keys }"):format(keys) end
  if bytes then return ("a string of %d bytes"):format(bytes) end
  if one[name] ~= nil then return printer.line(one[name], true) end
end

---Returns the list changes.first, with each path and value as text.
function M.texts(changes)
  local list = {}
  for i, one in ipairs(changes.first) do
    local before, after = shown(one, "before"), shown(one, "after")
    if one.becomes then
      before, after =
        one.becomes == "array" and "a JSON object" or "a JSON array", "a JSON " .. one.becomes
    elseif before == after and one.before then -- The values differ only in a JSON type.
      before, after = printer.json(one.before), printer.json(one.after)
    end
    list[i] =
      { change = one.change, path = printer.path(one.path), before = before, after = after }
  end
  return list
end

---Appends a line for each element of a result of M.texts.
function M.add_lines(lines, list)
  for _, one in ipairs(list) do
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

return M
