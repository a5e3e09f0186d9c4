-- Finds the header of a CSV or TSV file, and with it the separator. The header is the first line
-- that names every column which needs a value. If no line does, the error is about the line that
-- names the most columns.
local collections = require "moonclave.base.collections"
local csvrows = require "moonclave.csvrows"
local quote = require "moonclave.base.printer".quote

---@class CsvHeader
---@field line integer the number of its first line
---@field next_line integer the number of the line after it
---@field after integer the position of that line in the text
---@field separator string
---@field is_padded boolean whether a space follows each separator, so that it is not data
---@field cells string[] without the spaces around them
---@field named table<string, true> the columns of the table among the cells
---@field count integer the number of those columns
---@field fields (string|false)[] as for moonclave.csvrows.reader
---@field absent string[] the columns that get no values from the file
---@field doubtful_titles { line: integer, text: string, is_row: boolean }[] the lines above it
---  that may be rows, each with the text from there up to the header. With `is_row`, a line
---  counts as a row even if its cells are invalid.

local M = {}

local LINES_MAX, NAME_SHOWN = 100, 60
local ADVICE_ON_ENCODING = "name the file's encoding, as in --encoding windows-1252 or utf-16"

---@param cell string
---@return string
local function trimmed(cell)
  return cell:gsub("\u{a0}", " "):match "^%s*(.*)":match "^.*%S" or ""
end

---@param column table
---@return boolean
local function needs_value(column)
  return not (column.optional or column.fill or column.computed or column.default ~= nil)
end

--- Returns the position after the line break that is at a position or after it.
---@param text string
---@param at integer
---@return integer
local function line_after(text, at)
  local found = text:find("[\r\n]", at) or #text
  return found + (text:sub(found, found + 1) == "\r\n" and 2 or 1)
end

--- Reads the row at a position as if it were the header.
---@param text string
---@param at integer
---@param line integer
---@param separator string
---@param columns table<string, true>
---@return CsvHeader
local function read_candidate(text, at, line, separator, columns)
  local cells, after = csvrows.split(text, at, separator)
  local header = { line = line, separator = separator, cells = cells, named = {}, count = 0 }
  header.after = line_after(text, after - 1)
  local lines = text:sub(at, header.after - 1)
  local _, breaks = lines:gsub("\r\n", "\n"):gsub("[\r\n]", "")
  header.next_line = line + breaks
  header.is_padded = lines:find(separator .. " ", 1, true) ~= nil
    and not lines:find("%" .. separator .. "[^ \r\n]")

  for i, cell in ipairs(cells) do
    cells[i] = trimmed(cell)
    local name = cells[i]:lower()
    if columns[name] and not header.named[name] then
      header.named[name], header.count = true, header.count + 1
    end
  end
  return header
end

--- Returns the names of the columns that need a value, and are not in the set `named`.
---@param declared table
---@param named table<string, true>
---@return string[]
local function lacking(declared, named)
  local names = {}
  for _, column in ipairs(declared.columns) do
    if needs_value(column) and not named[column.name] then table.insert(names, column.name) end
  end
  return names
end

--- Returns the best candidate, if any line names a column, and the positions of the lines.
---@param text string
---@param declared table
---@param separators string[] in the order of preference
---@return CsvHeader? best
---@return integer[] starts
local function search(text, declared, separators)
  local columns = collections.set(collections.pluck(declared.columns, "name"))
  local best, starts, at = nil, {}, 1
  while at <= #text and #starts < LINES_MAX do
    table.insert(starts, at)
    for _, separator in ipairs(separators) do
      local header = read_candidate(text, at, #starts, separator, columns)
      if header.count > (best and best.count or 0) then best = header end
    end
    if best and not lacking(declared, best.named)[1] then break end
    at = line_after(text, at)
  end
  return best, starts
end

---@param declared table
---@return string
local function names_of(declared)
  return table.concat(collections.pluck(declared.columns, "name"), ", ")
end

--- Sets header.fields and header.absent. Returns a message if the cells do not fit the table.
---@param header CsvHeader
---@param declared table
---@param options table
---@return string?
local function assign_fields(header, declared, options)
  local ignored = {}
  for name in (options.ignore_columns or ""):gmatch "[^,]+" do
    ignored[trimmed(name):lower()] = true
  end

  local fields, positions, unknown, choices = {}, {}, {}, {}
  for i, cell in ipairs(header.cells) do
    local name = cell:lower()
    if name ~= "" and ignored[name] or ignored[tostring(i)] then
      fields[i] = false
    elseif positions[name] then
      local why =
        "the columns %d and %d are both named %s: leave one out, as in --ignore-columns %d"
      return why:format(positions[name], i, name, i)
    elseif name == "" or header.named[name] then
      fields[i], positions[name] = name, name ~= "" and i or nil
    elseif not utf8.len(cell) then
      return ("%s is not UTF-8: %s"):format(quote(cell:sub(1, NAME_SHOWN)), ADVICE_ON_ENCODING)
    else
      table.insert(unknown, quote(cell:sub(1, (utf8.offset(cell, NAME_SHOWN) or 0) - 1)))
      table.insert(choices, cell:find "^[%a_][%w_]*$" and name or tostring(i))
    end
  end

  if unknown[1] then
    local why = "the table %s has no column %s. Its columns are %s. Correct the header, or add "
      .. "--ignore-columns %s"
    local ignoring = (options.ignore_columns and options.ignore_columns .. "," or "")
      .. table.concat(choices, ",")
    return why:format(
      options.table,
      table.concat(unknown, " or "),
      names_of(declared),
      ignoring
    )
  end

  local needed = lacking(declared, positions)
  if options.mode == "update" then -- Only new rows need the other columns.
    needed = collections.filter(declared.key, function(name) return not positions[name] end)
  end
  if needed[1] then
    local why = "the header lacks %s, which every row of %s needs"
    return why:format(table.concat(needed, ", "), options.table)
  end

  header.fields, header.absent = fields, {}
  for _, column in ipairs(declared.columns) do
    if not positions[column.name] then table.insert(header.absent, column.name) end
  end
end

---@param text string
---@param declared table
---@param options table
---@return string
local function explain_absence(text, declared, options)
  local first_line = text:match "^%s*([^\r\n]*)"
  if first_line == "" then return "the file is empty" end
  if first_line:find "\0" or not utf8.len(first_line) then
    return "this is not CSV in UTF-8: " .. ADVICE_ON_ENCODING
  end
  local why = "the file has no header: add a first line that names the columns of %s (%s), with "
    .. "commas, semicolons or tabs between them"
  return why:format(options.table, names_of(declared))
end

--- Returns the header of a file, or calls `reject`.
---@param text string the beginning of the file
---@param is_whole boolean whether `text` is all of it
---@param declared table the table, as in the schema
---@param options table
---@param reject fun(line: integer?, why: string)
---@return CsvHeader
function M.find(text, is_whole, declared, options, reject)
  -- Excel's line `sep=;` names the separator.
  local named = text:match '^"?[sS][eE][pP]=([\t,;:|^~])"?[\r\n]'
  local separators = options.format == "tsv" and { "\t", ",", ";" } or { ",", ";", "\t" }
  local header, starts = search(text, declared, named and { named } or separators)
  if not header then reject(nil, explain_absence(text, declared, options)) end
  ---@cast header CsvHeader
  if header.after > #text and not is_whole then
    reject(header.line, "the header is too long: check whether a quote is not closed")
  end
  header.is_padded = header.is_padded and not options.verbatim
  local why = assign_fields(header, declared, options)
  if why then reject(header.line, why) end

  -- A title fills at most half of the cells, or is narrower than the header. A row of one column
  -- would be right above the header. A column of strings accepts any title, which proves nothing.
  local begins_with_string = false
  for _, column in ipairs(declared.columns) do
    if column.name == header.fields[1] then begins_with_string = column.type == "string" end
  end
  header.doubtful_titles = {}
  for line = named and 2 or 1, header.line - 1 do
    local rest, filled = text:sub(starts[line], starts[header.line] - 1), 0
    local cells = csvrows.split(rest, 1, header.separator)
    for _, cell in ipairs(cells) do
      filled = filled + (trimmed(cell) ~= "" and 1 or 0)
    end
    local is_filled = filled >= 2
      or filled == 1 and header.count == 1 and line == header.line - 1
    if is_filled or filled == 1 and not begins_with_string then
      local is_row = is_filled and #cells >= #header.cells and filled * 2 > #header.cells
      table.insert(header.doubtful_titles, { line = line, text = rest, is_row = is_row })
    end
  end
  return header
end

return M
