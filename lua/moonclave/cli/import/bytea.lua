-- Finds Postgres' notation for bytes, such as "\\x00ff", in lines that have the form of an export
-- but were written by another program. In an export, such a string is itself the value.
local json = require "moonclave.json"

local M = {}
M.__index = M

local HEADER, TRAILER, BEGINNING = '{"export":', '{"end":', [["\\x]]

--- Returns a finder for one file, or nil if none of its values can be misread.
---@param schema table<string, table>
---@param options table
---@return table?
function M.new(schema, options)
  local tables = {}
  for name, declared in pairs(options.verbatim and {} or schema) do
    for _, column in ipairs(declared.columns) do
      if column.type == "bytes" and name == (options.keys[1] or name) then
        tables[name] = tables[name] or {}
        table.insert(tables[name], column.name)
      end
    end
  end
  return next(tables) and setmetatable({ tables = tables, is_in_export = false }, M)
end

---@param tables table<string, string[]>
---@param text string
---@return string?
local function objection(tables, text)
  local line = json.decode_plain(text)
  if type(line) ~= "table" or type(line.row) ~= "table" then return nil end
  for _, column in ipairs(tables[line.table] or {}) do
    local value = line.row[column]
    if type(value) == "string" and value:find "^\\x%x*$" and #value % 2 == 0 then
      return (
        "%s.%s is %.20s, which may be Postgres' notation for bytes: import the table as CSV or "
        .. "as plain rows to decode it, or add --verbatim to store these very characters"
      ):format(line.table, column, value)
    end
  end
end

--- Takes the next whole lines of the file. Returns the number of lines before the first one with
--- such a value, and a message.
---@param text string
---@return integer?, string?
function M:find(text)
  local mark = self.is_in_export and TRAILER or HEADER
  if
    not (text:find(mark, 1, true) or not self.is_in_export and text:find(BEGINNING, 1, true))
  then
    return nil
  end

  local count = 0
  for line, ending in text:gmatch "([^\n]*)(\n?)" do
    if ending == "" then break end -- It comes again with its end.
    if line:sub(1, #HEADER) == HEADER then self.is_in_export = true end
    if line:sub(1, #TRAILER) == TRAILER then self.is_in_export = false end
    local why = not self.is_in_export
      and line:find(BEGINNING, 1, true)
      and objection(self.tables, line)
    if why then return count, why end
    count = count + 1
  end
end

return M
