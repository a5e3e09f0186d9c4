-- Finds the header of a CSV or TSV file, and with it the separator. The header is the first line
-- that names every column which needs a value. If no line does, the error is about the line that
-- names the most columns.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local csvrows = require "moonclave.csvrows"
local formats = require "moonclave.cli.import.formats"
local names = require "moonclave.cli.import.names"
local numbering = require "moonclave.cli.import.numbering"
local printer = require "moonclave.base.printer"
local problem_lists = require "moonclave.cli.import.problems"
local survey = require "moonclave.cli.import.survey"

---@class CsvHeader
---@field line integer the number of its first line
---@field next_line integer the number of the line after it
---@field after integer the position of that line in the text
---@field separator string
---@field is_padded boolean whether a space follows each separator, so that it is not data
---@field quotes? "keep"|"remove" nil if quotes may be a part of a text, or surround it
---@field cells string[] without the spaces around them
---@field named table<string, true> the columns of the table among the cells
---@field count integer the number of those columns
---@field declared table the table, as in the schema
---@field fields (string|false)[] for each cell: the name of a column, false to leave its cells out,
---  or "" if they must be empty
---@field numbered? string the key, if it gets the numbers of the rows
---@field absent string[] the columns that get no values from the file
---@field doubtful_titles { line: integer, text: string, is_row: boolean }[] the lines above it
---  that may be rows, each with the text from there up to the header. With `is_row`, a line
---  counts as a row even if its cells are invalid.

local M = {}

local LINES_MAX, COLUMNS_MAX, NAMES_LISTED = 100, 200, 20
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
---@return CsvHeader
local function read_candidate(text, at, line, separator)
  local cells, after = csvrows.split(text, at, separator)
  local header = { line = line, separator = separator, cells = cells, named = {}, count = 0 }
  header.after = line_after(text, after - 1)
  local lines = text:sub(at, header.after - 1)
  local _, breaks = lines:gsub("\r\n", "\n"):gsub("[\r\n]", "")
  header.next_line = line + breaks
  header.is_padded = lines:find(separator .. " ", 1, true) ~= nil
    and not lines:find("%" .. separator .. "[^ \r\n]")
  -- `sqlite3` and `mysql` write no quotes with these separators.
  local has_quotes = lines:find '^"' or lines:find(separator .. '"', 1, true)
  header.quotes = (has_quotes or not separator:find "[\t|]") and "remove" or nil

  for i, cell in ipairs(cells) do
    cells[i] = trimmed(cell)
  end
  return header
end

--- Returns the positions of the cells that --ignore-columns names, also as in 3 or 5-9.
---@param cells string[]
---@param options table
---@return table<integer, true>
local function find_ignored(cells, options)
  local listed, positions = {}, {}
  for _, word in ipairs(formats.names(options.ignore_columns)) do
    local first, last = tonumber(word:match "^(%d+)%-?%d*$"), tonumber(word:match "%d+$")
    if first and last and first <= last and last <= #cells then
      for i = first, last do
        positions[i] = true
      end
    else
      table.insert(listed, word)
    end
  end
  return collections.merge(names.select(cells, listed), positions)
end

--- Returns the names of the columns that need a value, and are not in the set `named`.
---@param declared table
---@param named table<string, true>
---@return string[]
local function lacking(declared, named)
  local list = {}
  for _, column in ipairs(declared.columns) do
    if needs_value(column) and not named[column.name] then table.insert(list, column.name) end
  end
  return list
end

--- Returns the best candidate, if any line names a column. A title may name one column too.
---@param text string
---@param starts integer[] the positions of the lines
---@param declared table
---@param separators string[] in the order of preference
---@param numbered string? the column that the file may lack
---@return CsvHeader?
local function search(text, starts, declared, separators, numbered)
  local columns, best = collections.pluck(declared.columns, "name"), nil
  for line, at in ipairs(starts) do
    for _, separator in ipairs(separators) do
      local header = read_candidate(text, at, line, separator)
      for i, name in pairs((names.match(header.cells, columns))) do
        header.named[name], header.count =
          true, header.count + (header.cells[i] ~= "" and 1 or 0)
      end
      if header.count > (best and best.count or 0) then best = header end
    end
    local needed = best and best.count > 1 and lacking(declared, best.named)
    if needed and not needed[2] and (not needed[1] or needed[1] == numbered) then break end
  end
  return best
end

--- Returns the header that --header gives. Its separator divides the first row into as many cells.
---@param text string
---@param line integer the first one that may have a row
---@param separators string[]
---@param options table
---@param reject fun(line: integer?, why: string)
---@return CsvHeader
local function given(text, line, separators, options, reject)
  local cells = collections.matches(options.header .. ",", "%s*([^,]-)%s*,")
  local at, header = line == 1 and 1 or line_after(text, 1), nil
  for _, separator in ipairs(separators) do
    local row = read_candidate(text, text:find("[^\r\n]", at) or at, 1, separator)
    if #row.cells == #cells and header and cells[2] and header.separator ~= "\t" then
      local why = "%s and %s could both separate the cells: add a first line such as sep=%s"
      reject(
        nil,
        why:format(printer.line(header.separator), printer.line(separator), separator)
      )
    end
    header = header or #row.cells == #cells and row
  end
  if not header then
    reject(nil, "--header must have one name for each cell of the first row")
  end
  ---@cast header CsvHeader
  header.quotes = not header.separator:find "[\t|]" and "remove" or nil
  return collections.merge(
    header,
    { after = at, next_line = line, cells = cells, count = #cells, is_padded = false }
  )
end

--- Gives a header a table of optional strings, for the cells in the set `is_used`, or else for all.
---@param header CsvHeader
---@param options table
---@param is_used table<integer, true>?
local function declare_strings(header, options, is_used)
  local ignored, columns = find_ignored(header.cells, options), {}
  for i, name in ipairs(names.propose(header.cells)) do
    if (not is_used or is_used[i]) and not ignored[i] then
      table.insert(columns, { name = name, type = "string", optional = true })
    end
  end
  header.declared, header.count = { columns = columns, key = channel.array {} }, #columns
end

--- Returns the header of a file that has no table, with a table of optional strings for its cells.
---@param text string
---@param starts integer[]
---@param separators string[]
---@param options table
---@param reject fun(line: integer?, why: string)
---@return CsvHeader?
local function guess(text, starts, separators, options, reject)
  local at, separator, is_used, width = survey.find_header(text, separators)
  if width and not at then reject(nil, survey.explain_no_header(width)) end
  for line, start in ipairs(starts) do
    if start == at then
      local header = read_candidate(text, start, line, separator --[[@as string]])
      declare_strings(header, options, is_used)
      return header
    end
  end
end

--- Returns the value of --ignore-columns that leaves out the cells at these positions.
---@param cells string[]
---@param positions integer[]
---@param rivals table<integer, integer> the cells whose names would also leave out another one
---@return string
local function ignoring(cells, positions, rivals)
  local words, first = {}, nil
  for i, position in ipairs(positions) do
    if #positions <= NAMES_LISTED then
      local is_word = cells[position]:find "^[%a_][%w_]*$" and #cells[position] < 64
      table.insert(
        words,
        is_word and not rivals[position] and cells[position]:lower() or position
      )
    elseif positions[i + 1] == position + 1 then
      first = first or position
    else
      words[#words + 1], first = first and first .. "-" .. position or position, nil
    end
  end
  return table.concat(words, ",")
end

--- Sets header.fields, and adds the cells that fit no column to `problems`.
---@param header CsvHeader
---@param options table
---@param problems ImportProblems
local function assign_fields(header, options, problems)
  local cells, ignored = header.cells, find_ignored(header.cells, options)
  local columns = collections.pluck(header.declared.columns, "name")
  local found, rivals = names.match(cells, columns, ignored)
  local unknown, positions, collisions, damaged = {}, {}, 0, nil
  header.fields = {}
  for i, cell in ipairs(cells) do
    header.fields[i] = found[i] or cell == "" and not ignored[i] and ""
    if rivals[i] and collisions < NAMES_LISTED then
      collisions = collisions + 1
      local why = "the columns %d and %d are both named %s: leave one out, as in %s"
      local flags = "--ignore-columns " .. i
      why = why:format(math.min(i, rivals[i]), math.max(i, rivals[i]), found[rivals[i]], flags)
      problems:add_cells { { number = header.line, why = why, flags = flags } }
    elseif not (header.fields[i] or ignored[i]) and utf8.len(cell) then
      unknown[#unknown + 1], positions[#positions + 1] = cell, i
    elseif not (header.fields[i] or ignored[i]) then
      damaged = damaged or cell
    end
  end

  if damaged then
    local why = "%s is not UTF-8. Either this line is damaged: correct it. Or the whole file has "
      .. "another encoding: name it, as in --encoding windows-1252"
    why = why:format(printer.line(damaged))
    problems:add_cells { { number = header.line, why = why, flags = "--encoding NAME" } }
  end
  if unknown[1] then
    problems:add_unknown(
      header.line,
      unknown,
      header.declared,
      ignoring(cells, positions, rivals)
    )
  end
end

--- Sets header.absent and header.numbered, and adds the columns that must not be absent to
--- `problems`.
---@param header CsvHeader
---@param options table
---@param problems ImportProblems
local function find_absent(header, options, problems)
  local declared, is_given = header.declared, {}
  for _, name in ipairs(header.fields) do
    if name then is_given[name] = true end
  end
  local key = numbering.column_of(declared, options.table)
  if key and not is_given[key] then
    header.numbered, is_given[key] = key, true
  end

  local function is_absent(name) return not is_given[name] end
  header.absent = collections.filter(collections.pluck(declared.columns, "name"), is_absent)
  -- With the mode "update", only new rows need the other columns.
  local needed = options.mode == "update" and collections.filter(declared.key, is_absent)
    or lacking(declared, is_given)
  if not needed[1] then return end
  local why = "the header lacks %s, which every row of %s needs"
  problems:add(header.line, why:format(problem_lists.brief(needed, ", "), options.table))
end

---@param text string
---@param declared table?
---@param options table
---@return string
local function explain_absence(text, declared, options)
  local first_line = text:match "^%s*([^\r\n]*)"
  if first_line == "" then return "the file is empty" end
  if first_line:find "\0" or not utf8.len(first_line) then
    return "this is not CSV in UTF-8: " .. ADVICE_ON_ENCODING
  end
  local columns = declared
    and problem_lists.brief(collections.pluck(declared.columns, "name"), ", ")
  local why = "the file has no header: add a first line that names the columns%s, with commas, "
    .. "semicolons, tabs or | between them, or list them in --header"
  return why:format(columns and (" of %s (%s)"):format(options.table, columns) or "")
end

--- Returns the header of a file, or calls `reject`.
---@param text string the beginning of the file
---@param is_whole boolean whether `text` is all of it
---@param declared table? the table, as in the schema. Without it, the header gets one of its own.
---@param options table
---@param problems ImportProblems gets those that do not keep the rows from being checked
---@param reject fun(line: integer?, why: string)
---@return CsvHeader
function M.find(text, is_whole, declared, options, problems, reject)
  -- Excel's line `sep=;` names the separator.
  local named = text:match '^"?[sS][eE][pP]=([\t,;:|^~])"?[\r\n]'
  local separators = named and { named }
    or options.format == "tsv" and { "\t", ",", ";", "|" }
    or { ",", ";", "\t", "|" }
  local starts, at = {}, 1
  while at <= #text and #starts < LINES_MAX do
    starts[#starts + 1], at = at, line_after(text, at)
  end

  local header
  if options.header then
    header = given(text, named and 2 or 1, separators, options, reject)
    if not declared then declare_strings(header, options) end
  elseif declared then
    header =
      search(text, starts, declared, separators, numbering.column_of(declared, options.table))
  else
    header = guess(text, starts, separators, options, reject)
  end
  if not header then reject(nil, explain_absence(text, declared, options)) end
  ---@cast header CsvHeader
  if header.after > #text and not is_whole then
    reject(header.line, "the header is too long: check whether a quote is not closed")
  end
  if header.count > COLUMNS_MAX or header.count == 0 then
    local why = "the header has %d columns, but a table has 1 to %d: choose them, as with "
      .. "--ignore-columns 5-9"
    reject(header.line, why:format(header.count, COLUMNS_MAX))
  end
  header.declared, header.quotes = declared or header.declared, options.quotes or header.quotes
  header.is_padded = header.is_padded and not options.verbatim
  assign_fields(header, options, problems)
  find_absent(header, options, problems)

  -- A title fills at most half of the cells, or is narrower than the header. A row of one column
  -- would be right above the header. A column of strings accepts any title, which proves nothing.
  local begins_with_string = false
  for _, column in ipairs(header.declared.columns) do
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
