-- Formats the differences between two states or two tables, for the reports of deploys and of
-- one-off transactions. stored/changes.lua describes a difference.
local printer = require "moonclave.base.printer"

local M = {}

local SHOWN_MAX = 100

M.SIGNS = { added = "+", removed = "-", changed = "~" }

---Shortens a long text.
function M.cut(text)
  if #text <= SHOWN_MAX then return text end
  return text:sub(
    1,
    (utf8.len(text) and utf8.offset(text, 0, SHOWN_MAX + 1) or SHOWN_MAX + 1) - 1
  ) .. " ..."
end

-- Formats one value of a difference. Returns nil if it is absent.
local function shown(one, name)
  local keys = one[name .. "_keys"]
  if keys then return ("{ %d keys }"):format(keys) end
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
