-- Chooses how `moonclave import` reads a file.
--
-- Each format other than the lines of an export has a reader, which only turns the file into rows.
-- The command then checks what has been read in the same way for all formats. Work that is repeated
-- for nearly every line is in C: lines.c, import/ and cells/ in src/tools/bindings.
local backups = require "moonclave.cli.backups"
local collections = require "moonclave.base.collections"
local column_names = require "moonclave.cli.import.names"
local contents = require "moonclave.cli.import.contents"
local encoding = require "moonclave.encoding"
local fail = require "moonclave.base.errors".fail
local flags = require "moonclave.cli.shell.flags"
local printer = require "moonclave.base.printer"
local program = require "moonclave.program"

--- Receives what a reader finds in a file.
---
--- `rows` takes the name of an SQL table, and some of its rows in the order of the file. Each row
--- is a msgpack array: its position (places.lua), and then a value for each declared column, in the
--- order of the schema. A nil stands for a value that the file lacks.
---
--- Before any rows, `tables` takes all imported tables, each with the columns that the file
--- lacks. A reader that finds further such columns later calls it again.
---@class ImportSink
---@field tables fun(absent: table<string, string[]>)
---@field rows fun(table_name: string, rows: string)
---@field numbered fun(table_name: string) precedes `tables` if the keys are numbers (numbering.lua)
---@field columns? fun(names: string[], texts: string[], header: CsvHeader) see csv.lua
---@field used_id fun(id: integer) makes ctx.new_id() continue above an id that no row has
---@field note fun(text: string) adds a line to the summary
---@field places fun(fields: table) sets fields of the plan's ImportPlaces
---@field reject fun(number: integer?, why: string) raises the error of a row, or of the whole file
---@field display table the first argument of backups.each_piece and backups.progress

--- Reads a file, or stdin for "-". It runs in a child process (parser.lua).
---@alias ImportReader fun(path: string, schema: table<string, table>, options: table, sink: ImportSink)

local M = {}

local EXTENSIONS = {
  csv = "csv",
  tsv = "tsv",
  json = "json",
  jsonl = "json",
  ndjson = "json",
  db = "sqlite",
  db3 = "sqlite",
  sqlite = "sqlite",
  sqlite3 = "sqlite",
}

local SAMPLES_MAX, SAMPLE_BYTES = 3, 20
local CELL_FLAGS = "ignore-columns decimal dates zone accept-rounded "
local CSV = {
  title = "CSV",
  reader = "csv",
  flags = CELL_FLAGS .. "encoding header apostrophes quotes escapes null verbatim",
}

-- `flags` lists those flags of a format that some other format lacks.
local FORMATS = {
  csv = CSV,
  tsv = CSV,
  json = { title = "plain rows in JSON", reader = "json", flags = CELL_FLAGS .. "encoding" },
  sqlite = {
    title = "a SQLite database",
    reader = "sqlite",
    flags = CELL_FLAGS .. "ignore-tables",
  },
  export = {
    title = "the lines of an export",
    flags = "encoding verbatim without-timers without-expiries",
  },
}

--- Checks the values of the flags that concern the file, and sets options.zone_periods.
---@param options table
function M.check(options)
  if options.encoding and not encoding.decoder(options.encoding) then
    flags.usage("--encoding %s is unknown: `iconv -l` lists the names", options.encoding)
  end
  if not options.zone then return end
  options.zone_periods = require "moonclave.cli.import.zone".periods(options.zone)
  if not options.zone_periods then
    flags.usage("--zone %s is unknown: write UTC, +02:00 or Europe/Berlin", options.zone)
  end
end

--- Returns the names in the value of --ignore-columns or --ignore-tables, in lower case.
---@param list string?
---@return string[]
function M.names(list)
  local names = {}
  for name in (list or ""):lower():gmatch "[^,]+" do
    names[#names + 1] = name:match "^%s*(.-)%s*$"
  end
  return names
end

--- Returns a sentence that names the SQL tables of the app.
---@param schema table<string, table>
---@return string
function M.describe_tables(schema)
  if not next(schema) then
    return "The app has no SQL tables, and an import creates none: declare them in fsm.sql.tables"
  end
  return "The app's SQL tables are: " .. table.concat(printer.sorted_keys(schema), ", ")
end

--- Adds a line to the summary that names the columns of a table whose cells were times, if any.
---@param sink ImportSink
---@param name string
---@param columns string[]
function M.note_times(sink, name, columns)
  if not columns[1] then return end
  local text = "converts: the times in these columns of %s to milliseconds since 1970: %s"
  sink.note(text:format(name, table.concat(columns, ", ")))
end

-- ---- text ----

---@param options table
---@param why string
local function reject_file(options, why)
  local name = options[1] == "-" and "stdin" or options[1]
  fail("bad_request", "%s: %s. Nothing was imported", name, why)
end

--- Adds the first cell that is not ASCII from each line of a text, until there are enough.
---@param samples string[]
---@param text string
local function add_samples(samples, text)
  local at = #samples < SAMPLES_MAX and utf8.len(text) ~= #text and text:find "[\x80-\xff]"
  while at and #samples < SAMPLES_MAX do
    local before = text:sub(math.max(at - SAMPLE_BYTES, 1), at - 1):match '[^,;|"%c\x80-\xff]*$'
    table.insert(samples, printer.line(before .. text:match('^[^,;|"%c]*', at)))
    at = text:find("[\x80-\xff]", text:find("[\r\n]", at) or #text + 1)
  end
end

--- Calls `take` with each piece of the command's file as UTF-8 without a byte order mark, and then
--- with nil. Raises an error if the file does not have its format at all.
---@param display table
---@param options table
---@param take fun(piece: string?)
---@return string? note shows some text as --encoding has decoded it, so that a wrong one is seen
function M.each_piece(display, options, take)
  local samples = {}
  local decoder, is_first = options.encoding and encoding.decoder(options.encoding), true
  backups.each_piece(display, "checking", options[1], function(bytes)
    local text, line = bytes or "", nil
    if decoder then
      text, line = decoder:decode(bytes)
    end
    if not text then
      local why = "line %d has bytes that are not %s: check --encoding"
      reject_file(options, why:format(line, options.encoding))
    end

    if is_first then
      text, is_first = text:gsub("^\xef\xbb\xbf", ""), false
      local why = options.format and contents.objection(text, options.format)
      if why then reject_file(options, why) end
    end
    if decoder then add_samples(samples, text) end
    if text ~= "" then take(text) end
    if not bytes then take(nil) end
    return true
  end)
  local note = "decodes: the text as %s, so check its accents: %s"
  return samples[1] and note:format(options.encoding, table.concat(samples, ", "))
end

-- ---- the choice ----

--- Returns the first piece of the file, or "" for a file that can be read only once. The reader
--- reports any error later.
---@param options table
---@return string
local function peek(options)
  if options[1] == "-" or program.is_special(options[1]) then return "" end
  local head, display = "", { wait_text = function() end }
  pcall(M.each_piece, display, options, function(piece)
    head = piece or ""
    error "enough"
  end)
  return head
end

--- Returns true if a line of an export could also be a row of a table.
---@param line table
---@param declared table
---@param ignored string[]
---@return boolean
local function fits(line, declared, ignored)
  local texts, values = collections.keys(line), {}
  local is_ignored = column_names.select(texts, ignored)
  local found =
    column_names.match(texts, collections.pluck(declared.columns, "name"), is_ignored, true)
  for i, text in ipairs(texts) do
    if not (found[i] or is_ignored[i]) then return false end
    values[found[i] or ""] = line[text]
  end
  for _, name in ipairs(declared.key) do
    if type(values[name]) ~= "string" and type(values[name]) ~= "number" then return false end
  end
  return true
end

--- Returns the format for a file without --format. An export may have any name.
---@param options table
---@param declared table? the SQL table that --table names
---@return string
local function format_of(options, declared)
  local format = EXTENSIONS[options[1]:lower():match "%.(%w+)$"]
  if not format then return "export" end

  local head = peek(options)
  local is_export, line = contents.begins_export(head)
  if not is_export then
    local is_rows = declared and head ~= "" or contents.has_plain_rows(head)
    return (format ~= "json" or is_rows) and format or "export"
  end
  if
    format == "json"
    and declared
    and line
    and fits(line, declared, M.names(options.ignore_columns))
  then
    flags.usage(
      "the first line of %s could be a row of %s, or a line of an export: add --format json or "
        .. "--format export",
      options[1],
      options.table
    )
  end
  return "export"
end

---@param options table
local function check_flags(options)
  local chosen = FORMATS[options.format]
  for _, name in ipairs(printer.sorted_keys(FORMATS)) do
    for flag in FORMATS[name].flags:gmatch "%S+" do
      if options[flag:gsub("-", "_")] and not chosen.flags:find(flag, 1, true) then
        local why = "--%s has no meaning for %s: remove it, or choose another --format"
        flags.usage(why, flag, chosen.title)
      end
    end
  end
end

--- Sets options.format, unless --format has given it. Raises a usage error if the flags do not fit
--- that format. For a format with a reader, options.table becomes the name of an SQL table, which
--- the app may lack. It may be nil only for a database.
---@param options table
---@param schema table<string, table>
function M.choose(options, schema)
  local declared = not options.keys[2] and schema[options.keys[1]] or nil
  options.is_format_implied = not options.format
  options.format = options.format or format_of(options, declared)
  check_flags(options)
  if options.format == "export" then
    if options.mode ~= "update" and options.mode ~= "mirror" then return end
    flags.usage("--mode %s is for CSV, plain JSON and SQLite: use --mode replace", options.mode)
  end

  if declared or options.format == "sqlite" and not options.table then
    options.table = options.keys[1]
    return
  end

  -- A declaration is proposed only for a file that can be read twice, and for a new name.
  local text = options.table or options[1]:match "[^/]*$":gsub("%.%w+$", "")
  local similar = column_names.match({ text }, collections.keys(schema))[1]
  if similar or options.keys[2] or options[1] == "-" or program.is_special(options[1]) then
    local why = options.table and ("--table %s is not an SQL table"):format(options.table)
      or "--table must name the table for the rows"
    local advice = similar and ": add --table " .. similar or ". " .. M.describe_tables(schema)
    flags.usage("%s", why .. advice)
  end
  if options.format ~= "sqlite" then
    options.table = require "moonclave.cli.import.proposal".table_names({ text })[1]
  end
end

--- Returns the reader for the command's options, or nil for the lines of an export. If the app
--- lacks the table, the reader only proposes its declaration.
---@param options table
---@param schema table<string, table>
---@return ImportReader?
function M.reader(options, schema)
  local name = FORMATS[options.format or "export"].reader
  if name and name ~= "sqlite" and not schema[options.table] then name = "proposal.text" end
  return name and require("moonclave.cli.import." .. name)
end

return M
