-- Writes Markdown for the generated pages of the guide.
local M = {}

---Returns a table. A `|` in a cell is escaped, and a line break becomes a space.
---@param head string[]
---@param rows string[][]
---@return string
function M.table(head, rows)
  local function line(cells)
    local escaped = {}
    for i in ipairs(head) do
      escaped[i] = (cells[i] or ""):gsub("|", "\\|"):gsub("%s*\n%s*", " ")
    end
    return "| " .. table.concat(escaped, " | ") .. " |"
  end
  local lines = { line(head), ("|---"):rep(#head) .. "|" }
  for _, row in ipairs(rows) do
    table.insert(lines, line(row))
  end
  return table.concat(lines, "\n")
end

---Returns the text of a page that has these headings, paragraphs and tables.
---@param blocks string[]
---@return string
function M.page(blocks) return table.concat(blocks, "\n\n") .. "\n" end

return M
