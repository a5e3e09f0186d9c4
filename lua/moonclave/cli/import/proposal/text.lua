-- Proposes the declaration of a table for a CSV or JSON file. The file is read twice: first without
-- a table, to find the columns and their types, and then with the proposed table, exactly as the
-- import will read it. That second reading finds the flags that the file needs.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local explain_no_header = require "moonclave.cli.import.survey".explain_no_header
local formats = require "moonclave.cli.import.formats"
local json = require "moonclave.json"
local jsonrows = require "moonclave.jsonrows"
local names = require "moonclave.cli.import.names"
local printer = require "moonclave.base.printer"
local proposal = require "moonclave.cli.import.proposal"
local read_csv = require "moonclave.cli.import.csv"
local readings = require "moonclave.cli.import.proposal.readings"
local schemas = require "moonclave.sandbox.schema"

-- A reader asks for these flags with `words`, and goes on with `value`. If only the user can choose
-- the value, the command has `shown` instead, which the flag rejects.
local FLAGS = {
  { "encoding", words = "add %-%-encoding (UTF%-%w+)" },
  { "encoding", words = "%-%-encoding (windows%-1252)" },
  { "header", words = "%-%-header (column_[%w_,]+)" },
  { "null", words = "add %-%-null (NULL)" },
  { "apostrophes", words = "%-%-apostrophes (keep)", shown = "KEEP_OR_REMOVE" },
  { "escapes", words = "%-%-escapes (keep)", shown = "KEEP_OR_DECODE" },
  { "quotes", words = "%-%-quotes (remove)", shown = "KEEP_OR_REMOVE" },
}
local DISTINCT =
  'Each row has another %s. If it names the row, use key = { "%s" } and no numbers.'
local NO_CHANGE = "A key cannot change later, and a file with other rows gets other numbers."
local LONG_INTEGER = "([:,[]%s*%-?)" .. ("%d"):rep(19) .. "%d*%f[^%w.]"

local function ignore() end

--- Returns a sink that discards the rows, except as `functions` say.
---@param sink ImportSink
---@param functions table
---@return ImportSink
local function quiet_sink(sink, functions)
  local base = { tables = ignore, rows = ignore, note = ignore, numbered = ignore }
  return setmetatable(collections.merge(base, functions), { __index = sink })
end

-- ---- CSV ----

--- Returns true if the names above all columns of numbers are numbers too, unless they are a series
--- such as years.
---@param columns SurveyedColumn[]
---@param texts string[]
---@return boolean
local function is_row(columns, texts)
  local count, rising, falling, last = 0, 0, 0, nil
  for i, column in ipairs(columns) do
    local number = (column.type == "integer" or column.type == "number") and tonumber(texts[i])
    if number == nil and texts[i] ~= "" then return false end
    if number and last and math.type(number) == "integer" then
      rising, falling =
        rising + (number > last and 1 or 0), falling + (number < last and 1 or 0)
    end
    count, last = count + (number and 1 or 0), number or last
  end
  return count == 1 or count > 1 and math.max(rising, falling) < count - 1
end

---@param options table
---@param sink ImportSink
---@return SurveyedColumn[] columns
---@return string[] texts their names in the file
local function survey_csv(options, sink)
  local survey, texts, width
  local function begin(column_names, header, found)
    local separator = found.separator
    width = #found.cells
    local may_have_commas = separator == ";"
      or not options.verbatim and (separator ~= "," or not header[2])
    survey, texts = readings.new(options, may_have_commas), header
    for _, name in ipairs(column_names) do
      survey:add_column(name)
    end
  end
  local function add_rows(_, rows)
    for _, row in ipairs((channel.unpack(rows))) do
      for i, column in ipairs(survey.columns) do
        local text = row[i + 1]
        if type(text) == "string" then
          readings.add_text(column, text)
        else
          column.optional = true
        end
      end
    end
  end
  read_csv(options[1], {}, options, quiet_sink(sink, { columns = begin, rows = add_rows }))

  options.decimal = survey:finish() or options.decimal
  if not options.header and is_row(survey.columns, texts) then
    sink.reject(nil, explain_no_header(width))
  end
  return survey.columns, texts
end

-- ---- JSON ----

--- Calls take(object, text) for each row.
---@param options table
---@param sink ImportSink
---@param take fun(object: table, text: string)
local function each_object(options, sink, take)
  local reader, count = nil, 0
  formats.each_piece(sink.display, options, function(piece)
    reader = reader or jsonrows.new({}, options, ignore, (piece or ""):find "^%s*%[")
    local texts, fault = reader:read(piece)
    for _, text in ipairs((channel.unpack(texts))) do
      local object, why = json.decode_plain(text)
      -- Only the reader can say whether an integer beyond 64 bits fits a float.
      object, count = object or json.decode_plain((text:gsub(LONG_INTEGER, "%10.5"))), count + 1
      if not utf8.len(text) then
        why = "it is not UTF-8. Either it is damaged: correct it. Or the whole file has another "
          .. "encoding: name it, as in --encoding windows-1252"
      end
      if not text:find "^%s*{" or not object then
        sink.reject(nil, ("row %d: %s"):format(count, why or "a row must be an object"))
      end
      take(object --[[@as table]], text)
    end
    if fault then sink.reject(nil, ("row %d: %s"):format(count + 1, fault.why)) end
  end)
end

---@param value any
---@return string? type nil for null
local function type_of(value)
  local kind = math.type(value) or type(value)
  if kind == "table" then
    return (value[1] ~= nil or (getmetatable(value) or {}).__jsontype == "array") and "list"
      or "map"
  end
  return kind == "float" and "number" or kind ~= "userdata" and kind or nil
end

--- Returns the type for values of two types, or nil if no column holds both.
---@param a string
---@param b string
---@return string?
local function joined_type(a, b)
  local ranks = { integer = 1, number = 2, string = 3 }
  if a == b then return a end
  return ranks[a] and ranks[b] and (ranks[a] > ranks[b] and a or b)
end

---@param options table
---@param sink ImportSink
---@return SurveyedColumn[] columns
---@return string[] texts their names in the file, and the ignored ones
local function survey_json(options, sink)
  local survey, texts, by_key, rows = readings.new(options, false), {}, {}, 0
  local listed = formats.names(options.ignore_columns)

  local function add_key(key)
    table.insert(texts, key)
    local is_ignored = names.select({ key }, listed)[1]
    by_key[key:lower()] = is_ignored and {} or survey:add_column(names.propose({ key })[1])
    by_key[key:lower()].position, by_key[key:lower()].count = #texts, 0
    if #survey.columns > schemas.COLUMNS_MAX then
      sink.reject(nil, "the rows have more different keys than a table can have columns")
    end
  end

  local function add_value(column, key, value)
    local kind = type_of(value)
    if not (kind and column.name) then return end
    column.count, column.type = column.count + 1, joined_type(column.type or kind, kind)
    if not column.type then
      local why = "row %d: the key %s has a %s, but earlier rows have another type. No column "
        .. "holds both: correct the file, or leave the key out with --ignore-columns"
      sink.reject(nil, why:format(rows, printer.line(key), kind))
    end
    column.is_large = column.is_large or kind == "integer" and math.abs(value + 0.0) >= 2 ^ 53
    if kind ~= "string" and column.readings[1] then column.readings = {} end
    readings.add_text(column, tostring(value))
  end

  each_object(options, sink, function(object, text)
    local new = collections.filter(
      collections.keys(object),
      function(key) return not by_key[key:lower()] end
    )
    local function place(key) return text:find('"' .. key .. '"', 1, true) or #text end
    table.sort(new, function(a, b) return place(a) < place(b) end)
    for _, key in ipairs(new) do
      if not by_key[key:lower()] then add_key(key) end
    end
    rows = rows + 1
    for key, value in pairs(object) do
      add_value(by_key[key:lower()], key, value)
    end
  end)
  if not survey.columns[1] then sink.reject(nil, "it has no rows to import") end

  if rows == 1 and not survey.columns[2] and survey.columns[1].type == "list" then
    sink.reject(nil, "it has one object with an array: take the rows out with `jq .NAME`")
  end

  -- A string stays a string, unless all are times.
  local proposed = names.propose_for_keys(texts)
  for _, column in ipairs(survey.columns) do
    column.name, column.optional = proposed[column.position], column.count < rows
    column.readings = collections.filter(
      column.readings,
      function(each) return each.kinds.time end
    )
    if column.type == "number" and column.is_large then column.type = "string" end
    if column.type == "string" and column.readings[1] then column.type = nil end
  end
  survey:finish()
  return survey.columns, texts
end

-- ---- the proposal ----

--- Returns a table with which the reader accepts the file, or raises the reader's error.
---@param options table
---@param sink ImportSink
---@return ProposedTable
local function propose(options, sink)
  local columns, texts = (options.format == "json" and survey_json or survey_csv)(options, sink)
  local proposed, distinct = { name = options.table, columns = columns }, nil
  for i, column in ipairs(columns) do
    column.remark = proposal.origin(column.name, texts[column.position or i]) or column.remark
    local may_be_key = column.values
      and not (column.optional or proposed.key)
      and (column.type == "integer" or column.type == "string")
    if may_be_key and column.name:find "%f[^_\0]id$" then
      proposed.key = { column.name }
    elseif (options.escapes or options.null) and column.type == "string" then
      column.optional = true
    elseif may_be_key then
      distinct = column.name
    end
  end
  if not proposed.key then
    proposal.add_key(proposed, texts)
    proposed.remarks = distinct and { DISTINCT:format(distinct, distinct), NO_CHANGE }
  end

  while true do
    local schema = { [options.table] = proposal.declared(proposed) }
    local is_read, problem =
      pcall(formats.reader(options, schema), options[1], schema, options, quiet_sink(sink, {}))
    if is_read then return proposed end
    -- The digits of JSON's numbers are seen only here.
    local name = (problem.why or ""):match "^column ([%w_]+): [^\n]*%-%-accept%-rounded"
    local column = collections.filter(columns, function(each) return each.name == name end)[1]
    if not column or column.type == "string" then error(problem, 0) end
    column.type, column.remark = "string", "A float would lose digits."
  end
end

--- Returns true if a file has a character in UTF-8 that is not ASCII. Another encoding would garble
--- it, so the user must find the cause of the invalid bytes.
---@param options table
---@param sink ImportSink
---@return boolean
local function has_utf8(options, sink)
  local is_found = false
  formats.each_piece(sink.display, options, function(piece)
    for character in (piece or ""):gmatch "[\xc2-\xf4][\x80-\xbf]+" do
      is_found = is_found or utf8.len(character) ~= nil
    end
  end)
  return is_found
end

--- Raises the error with the declaration, or the one that no declaration or flag would cure.
---@type ImportReader
return function(_, schema, options, sink)
  local trying, shown = collections.merge({}, options), {}
  local notes = { next(schema) and formats.describe_tables(schema) .. "." or nil }
  while true do
    local used = collections.merge({}, trying)
    local is_proposed, result = pcall(propose, used, sink)
    if is_proposed then proposal.raise({ result }, collections.merge(used, shown), notes) end

    local problem = type(result) == "table" and result or {} ---@type table
    local why, is_cured = problem.why or problem.message or "", false
    for _, flag in ipairs(FLAGS) do
      local value = not trying[flag[1]] and why:match(flag.words)
      if value and not (value == "windows-1252" and has_utf8(trying, sink)) then
        trying[flag[1]], shown[flag[1]], is_cured = value, flag.shown, true
      end
    end
    if not is_cured then error(result, 0) end
    local place = (problem.number or 0) > 0 and ("line %d: "):format(problem.number) or ""
    local text = why:gsub("\nThe flags to add are .*", ""):gsub("%. Nothing was imported$", "")
    table.insert(notes, ("Check the flags of the command below: %s%s."):format(place, text))
  end
end
