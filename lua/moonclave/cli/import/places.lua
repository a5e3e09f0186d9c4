-- Names the positions in the file of an import, for messages.
--
-- A position is the number that --from takes. It is a line, unless the reader counts rows, as in a
-- JSON array or a database. The rows of a database are counted through all its tables.

---@class ImportPlaces
---@field unit "line"|"row"
---@field tables? { name: string, first: integer }[] of a database, with their first positions
---@field is_sorted? boolean whether the numbers count the rows in another order (order.lua)
---@field fingerprint? string changes if any row or its position does
local M = {}
M.__index = M

---@return ImportPlaces
function M.new() return setmetatable({ unit = "line" }, M) end

---@param fingerprint string?
---@return ImportPlaces
function M.sorted(fingerprint)
  return setmetatable({ unit = "row", is_sorted = true, fingerprint = fingerprint }, M)
end

--- Returns a text such as "line 17", "row 17" or "row 17 of orders".
---@param number integer
---@return string
function M:name(number)
  if number < 1 then return "the beginning" end
  if self.is_sorted then return ("position %d of the sorted file"):format(number) end
  for i = #(self.tables or {}), 1, -1 do
    local found = self.tables[i]
    if found.first <= number then
      return ("row %d of %s"):format(number - found.first + 1, found.name)
    end
  end
  return ("%s %d"):format(self.unit, number)
end

--- Returns a text such as "lines 17 to 20".
---@param first integer
---@param last integer
---@return string
function M:span(first, last)
  first = math.max(first, 1)
  if self.is_sorted then
    return ("the rows from position %d to %s"):format(first, self:name(last))
  end
  if not self.tables then return ("%ss %d to %d"):format(self.unit, first, last) end
  return ("the rows from %s to %s"):format(self:name(first), self:name(last))
end

return M
