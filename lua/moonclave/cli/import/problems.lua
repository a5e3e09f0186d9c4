-- Collects what keeps a file from being imported, so that one run can report all problems of its
-- header and all flags that its cells need.
local collections = require "moonclave.base.collections"
local format = require "moonclave.base.format"
local names = require "moonclave.cli.import.names"
local printer = require "moonclave.base.printer"

---@class ImportProblems
---@field private list { number: integer?, why: string }[]
---@field private flags string[] the names of the flags to add
---@field private values table<string, string> by flag
---@field private options table
local M = {}
M.__index = M

local ITEMS_SHOWN = 20

---@param options table
---@return ImportProblems
function M.new(options)
  return setmetatable({ list = {}, flags = {}, values = {}, options = options }, M)
end

--- Joins the first items of a list, and counts the others.
---@param items string[]
---@param separator string
---@return string
function M.brief(items, separator)
  local text = table.concat(items, separator, 1, math.min(#items, ITEMS_SHOWN))
  return #items > ITEMS_SHOWN and ("%s (and %d more)"):format(text, #items - ITEMS_SHOWN)
    or text
end

--- Adds a flag to the list. Returns false if it is there already.
---@param flag string
---@param value string
---@return boolean
function M:add_flag(flag, value)
  local earlier = self.values[flag]
  if not earlier then table.insert(self.flags, flag) end
  if flag == "--ignore-columns" then
    earlier = earlier or self.options.ignore_columns
    self.values[flag] = (earlier and earlier .. "," or "") .. value
    return true
  end
  if not earlier or earlier:find "|" then self.values[flag] = value end
  return not earlier
end

---@param number integer?
---@param why string
function M:add(number, why) table.insert(self.list, { number = number, why = why }) end

--- Adds the cells that a reader has deferred (cell_defer in src/tools/bindings/cells/cells.h).
---@param cells { number: integer, why: string, flags: string }[]
function M:add_cells(cells)
  for _, cell in ipairs(cells) do
    local is_new = false
    for flag, value in cell.flags:gmatch "([^ ,]+) ?([^,]*)" do
      is_new = self:add_flag(flag, value) or is_new
    end
    if is_new then self:add(cell.number, cell.why) end
  end
end

--- Adds names of the file for which the table has no column.
---@param number integer
---@param texts string[]
---@param declared table
---@param ignoring string? the value of --ignore-columns that leaves them out
function M:add_unknown(number, texts, declared, ignoring)
  local shown, columns = {}, collections.pluck(declared.columns, "name")
  for i, text in ipairs(texts) do
    local name = i <= ITEMS_SHOWN and names.propose({ text })[1]:match "^column_%d%d+$"
    shown[i] = printer.line(text) .. (name and (" (%s)"):format(name) or "")
  end
  local why = "the table %s has no column %s. Its columns are %s. Correct the file or the app"
  why = why:format(self.options.table, M.brief(shown, " or "), M.brief(columns, ", "))
  if ignoring then
    self:add_flag("--ignore-columns", ignoring)
    why = why
      .. ", or add --ignore-columns "
      .. format.argument(self.values["--ignore-columns"])
  end
  self:add(number, why)
end

---@return boolean
function M:is_empty() return not self.list[1] end

--- Rejects the file if it has any problems.
---@param sink ImportSink
---@param unit "line"|"row"
function M:raise(sink, unit)
  local list, lines, flags = self.list, {}, {}
  if not list[1] then return end
  for i, problem in ipairs(list) do
    lines[i] = (i > 1 and ("%s %d: "):format(unit, problem.number) or "") .. problem.why
  end
  for i, flag in ipairs(self.flags) do
    local value = self.values[flag]
    if flag == "--ignore-columns" then value = format.argument(value) end
    flags[i] = value == "" and flag or flag .. " " .. value
  end
  local text = M.brief(lines, "\n  ")
  if list[2] and flags[1] then
    text = ("%s\nThe flags to add are `%s`"):format(text, table.concat(flags, " "))
  end
  sink.reject(list[1].number, text)
end

--- Adds a line to the summary for the names that fill a column with other letters or digits.
---@param sink ImportSink
---@param texts string[]
---@param found table<integer, string|false> the column for each text, if any
function M.note_renamed(sink, texts, found)
  local renamed = {}
  for i, text in ipairs(texts) do
    if found[i] and found[i] ~= "" and names.key(found[i]) ~= names.key(text) then
      table.insert(renamed, ("%s as %s"):format(printer.line(text), found[i]))
    end
  end
  if renamed[1] then sink.note("reads: " .. M.brief(renamed, ", ")) end
end

return M
