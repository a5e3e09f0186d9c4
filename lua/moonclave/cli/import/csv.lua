-- Reads CSV and TSV: finds the header, and gives the text below it to the reader in C
-- (src/tools/bindings/cells/csv.h).
local csvrows = require "moonclave.csvrows"
local formats = require "moonclave.cli.import.formats"
local headers = require "moonclave.cli.import.header"
local plural = require "moonclave.base.format".plural

local HEAD_BYTES = 262144 -- The header is looked for once this much has been read.
local FEED_BYTES = 32768 -- The rows of such a piece are one message to the parent.

--- Rejects a file with a row above its header, such as one whose lines have been sorted.
---@param header CsvHeader
---@param new_reader fun(first_line: integer): table
---@param sink ImportSink
local function check_titles(header, new_reader, sink)
  for _, title in ipairs(header.doubtful_titles) do
    if title.is_row or new_reader(title.line):feed(title.text) ~= "" then
      local why = "this looks like a row, but the header is in line %d: move it below the header, "
        .. "or remove it"
      sink.reject(title.line, why:format(header.line))
    end
  end
end

---@param header CsvHeader
---@param empty_rows integer the number of those below the header
---@param sink ImportSink
local function write_notes(header, empty_rows, sink)
  if header.line > 1 then
    local text = "skips %s above the header, which is in line %d"
    sink.note(text:format(plural(header.line - 1, "line"), header.line))
  end
  if header.is_padded then
    sink.note "removes the spaces around cells, as the header has some: --verbatim keeps them"
  end
  if empty_rows > 0 then sink.note("skips " .. plural(empty_rows, "empty row")) end
end

---@type ImportReader
return function(_, schema, options, sink)
  local name, head = options.table, ""
  local header, reader ---@type CsvHeader, table

  local function new_reader(first_line)
    local only = { [name] = schema[name] }
    return csvrows.reader(
      only,
      options,
      header.separator,
      header.fields,
      first_line,
      header.is_padded
    )
  end

  local function feed(text)
    local rows, line, why = reader:feed(text)
    if rows ~= "" then sink.rows(name, rows) end
    if line then sink.reject(line, why) end
  end

  formats.each_piece(sink.display, options, function(piece)
    local text, at = piece or "", 1
    if not reader then
      head = head .. text
      if piece and #head < HEAD_BYTES then return end
      header = headers.find(head, not piece, schema[name], options, sink.reject)
      check_titles(header, new_reader, sink)
      sink.tables { [name] = header.absent }
      reader, text, at = new_reader(header.next_line), head, header.after
    end

    for first = at, #text, FEED_BYTES do
      feed(text:sub(first, first + FEED_BYTES - 1))
    end
    if not piece then feed(nil) end
  end)
  write_notes(header, reader:empty_rows(), sink)
  formats.note_times(sink, name, reader:time_columns())
end
