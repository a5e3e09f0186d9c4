-- Finds the header and the separator of a CSV file for which the app has no table yet, from the
-- shape of its first rows. The result only leads to a proposed declaration.
local COLUMNS_MAX = require "moonclave.sandbox.schema".COLUMNS_MAX
local csvrows = require "moonclave.csvrows"

local M = {}

local ROWS_MAX = 100

---@class SurveyedRows
---@field [integer] { at: integer, cells: string[], filled: integer } without the empty ones
---@field separator string
---@field width integer the most usual number of cells
---@field score integer the number of rows that have this width, if it is more than 1

---@param text string
---@param separator string
---@return SurveyedRows
local function split(text, separator)
  local rows, counts, at = { separator = separator, width = 1, score = 0 }, {}, 1
  while at <= #text and #rows < ROWS_MAX do
    local cells, after = csvrows.split(text, at, separator)
    local filled = 0
    for _, cell in ipairs(cells) do
      filled = filled + (cell ~= "" and 1 or 0)
    end
    if filled > 0 and not (at == 1 and text:find '^"?[sS][eE][pP]=') then
      table.insert(rows, { at = at, cells = cells, filled = filled })
      counts[#cells] = (counts[#cells] or 0) + 1
      if #cells > 1 and counts[#cells] >= rows.score then
        rows.width, rows.score = #cells, counts[#cells]
      end
    end
    at = text:find("[^\r\n]", after) or #text + 1
  end
  return rows
end

--- Returns the message for a file without a header, whose rows have this many cells.
---@param width integer
---@return string
function M.explain_no_header(width)
  local names = {}
  for i = 1, math.min(width, COLUMNS_MAX) do
    names[i] = "column_" .. i
  end
  return "the file has no header: name its columns, as in --header " .. table.concat(names, ",")
end

--- Returns the position of the header, its separator, the set of the columns that have text, and
--- the number of cells in a row. The position is nil if the first full row looks like data.
---@param text string
---@param separators string[] in the order of preference
---@return integer?, string?, table<integer, true>?, integer?
function M.find_header(text, separators)
  local best ---@type SurveyedRows
  for _, separator in ipairs(separators) do
    local rows = split(text, separator)
    if separator:find "[\t|]" then -- A quote may be a part of the text there.
      local plain = split(text:gsub('"', "'"), separator)
      if plain.score * #rows > rows.score * #plain then rows = plain end
    end
    if (rows.score * 2 < #rows or rows.score == 1 and #rows > 1) and rows.score < 10 then
      rows.width, rows.score = 1, 0
    end
    if
      not best
      or rows.score > best.score
      or rows.score == best.score and rows.width > best.width
    then
      best = rows
    end
  end

  local is_used, width = {}, 0
  for _, row in ipairs(best) do
    for i, cell in ipairs(row.cells) do
      if cell ~= "" and not is_used[i] and i <= best.width then
        is_used[i], width = true, width + 1
      end
    end
  end

  -- A title fills at most half of the cells. R and pandas leave the first name empty.
  for _, row in ipairs(best) do
    if (row.filled + (row.cells[1] == "" and 1 or 0)) * 2 > width then
      local first = row.cells[1]
      local is_data = first:find "^%-?%d[%d.,:/ -]*$" and not first:find "^[12]%d%d%d$"
      return not is_data and row.at or nil, best.separator, is_used, best.width
    end
  end
end

return M
