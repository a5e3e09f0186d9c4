-- Reads CSV and TSV: finds the header, and gives the text below it to the reader in C
-- (src/tools/bindings/cells/csv.h). If the schema lacks the table, all cells are read as optional
-- strings, under the names that sink.columns gets.
local collections = require "moonclave.base.collections"
local csvrows = require "moonclave.csvrows"
local formats = require "moonclave.cli.import.formats"
local headers = require "moonclave.cli.import.header"
local plural = require "moonclave.base.format".plural
local problem_lists = require "moonclave.cli.import.problems"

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
  problem_lists.note_renamed(sink, header.cells, header.fields)
  if header.line > 1 then
    local text = "skips %s above the header, which is in line %d"
    sink.note(text:format(plural(header.line - 1, "line"), header.line))
  end
  if header.is_padded then
    sink.note "removes the spaces around cells, as the header has some: --verbatim keeps them"
  end
  if empty_rows > 0 then sink.note("skips " .. plural(empty_rows, "empty row")) end
end

---@param header CsvHeader
---@param sink ImportSink
local function send_columns(header, sink)
  local columns, texts = {}, {}
  for i, name in ipairs(header.fields) do
    if name and name ~= "" then
      columns[#columns + 1], texts[#texts + 1] = name, header.cells[i]
    end
  end
  sink.columns(columns, texts, header)
end

---@type ImportReader
return function(_, schema, options, sink)
  local name, head, problems = options.table, "", problem_lists.new(options)
  local header, reader ---@type CsvHeader, table
  local declared = schema[name]
  if not declared then options = collections.merge({ apostrophes = "keep" }, options) end

  local function new_reader(first_line)
    return csvrows.reader({ [name] = header.declared }, options, header, first_line)
  end

  local function finish(line, why)
    local cells = reader:problems()
    if not (declared or line) then -- The other flags do not change which columns there are.
      cells = collections.filter(cells, function(cell) return cell.flags:find "encoding" end)
    end
    problems:add_cells(cells)
    if line then problems:add(line, why) end
    problems:raise(sink, "line")
  end

  local function feed(text)
    local rows, line, why = reader:feed(text)
    local is_sound = problems:is_empty() and not (declared and reader:problems()[1])
    if rows ~= "" and is_sound then sink.rows(name, rows) end
    if line or not text then finish(line, why) end
  end

  local sample = formats.each_piece(sink.display, options, function(piece)
    local text, at = piece or "", 1
    if not reader then
      head = head .. text
      if piece and #head < HEAD_BYTES then return end
      header = headers.find(head, not piece, declared, options, problems, sink.reject)
      if problems:is_empty() then
        check_titles(header, new_reader, sink)
        if not declared then send_columns(header, sink) end
        if header.numbered then sink.numbered(name) end
        sink.tables { [name] = header.absent }
      end
      reader, text, at = new_reader(header.next_line), head, header.after
    end

    for first = at, #text, FEED_BYTES do
      feed(text:sub(first, first + FEED_BYTES - 1))
    end
    if not piece then feed(nil) end
  end)
  if sample then sink.note(sample) end
  write_notes(header, reader:empty_rows(), sink)
  formats.note_times(sink, name, reader:time_columns())
end
