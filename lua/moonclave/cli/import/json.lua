-- Reads plain rows in JSON: an array of objects, or an object on each line. The positions in an
-- array are rows, because it may be on one line.
local collections = require "moonclave.base.collections"
local formats = require "moonclave.cli.import.formats"
local jsonrows = require "moonclave.jsonrows"
local printer = require "moonclave.base.printer"
local shell_word = require "moonclave.base.format".shell_word

--- Returns the message for a fault of moonclave.jsonrows.
---@param fault { key: string?, why: string? }
---@param name string
---@param declared table
---@param wrapper string? the key of an array of objects with which the file begins
---@return string
local function describe(fault, name, declared, wrapper)
  local key, why = fault.key, fault.why
  if why and why:find "invalid UTF%-8$" then
    why = why .. ": name the file's encoding, as in --encoding windows-1252"
  end
  if not key then return assert(why) end
  if why then return ("column %s: %s"):format(key, why) end
  if key == wrapper then
    return ("%s has no column %s: if that array has the rows, take it out with `jq .%s`"):format(
      name,
      key,
      key
    )
  end
  return ("%s has no column %s, only %s: rename the key, or add --ignore-columns %s"):format(
    name,
    printer.line(key),
    table.concat(collections.pluck(declared.columns, "name"), ", "),
    key:find "^[%w_]+$" and key or shell_word(key)
  )
end

---@type ImportReader
return function(_, schema, options, sink)
  local name, reader, wrapper, absent_count = options.table, nil, nil, nil
  formats.each_piece(sink.display, options, function(piece)
    if not reader then
      if not piece then return end
      wrapper = piece:match '^%s*{%s*"([%a_][%w_]*)"%s*:%s*%[%s*{'
      local is_array, ignored = piece:find "^%s*%[", formats.names(options.ignore_columns)
      reader = jsonrows.new({ [name] = schema[name] }, options, ignored, is_array)
      if is_array then sink.places { unit = "row" } end
    end

    local rows, fault = reader:read(piece)
    local absent, uneven = reader:absent()
    if uneven and options.mode == "update" then
      local why = "only some rows have the key %s, so it is unclear whether the others keep their "
        .. "values: write null there, or import them from a file of their own"
      sink.reject(nil, why:format(uneven))
    end
    if (rows ~= "" or not piece) and #absent ~= absent_count then
      sink.tables { [name] = absent }
      absent_count = #absent
    end
    if rows ~= "" then sink.rows(name, rows) end
    if fault then sink.reject(fault.number, describe(fault, name, schema[name], wrapper)) end
  end)
  if reader then formats.note_times(sink, name, reader:time_columns()) end
end
