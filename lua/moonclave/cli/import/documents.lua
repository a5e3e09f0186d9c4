-- Checks the documents in the lines of an import: the values of columns that are lists or maps.
--
-- A document is plain JSON, and often comes from another database. So none of its objects is a tag,
-- and a number is rejected if it would be stored with another value.
local channel = require "moonclave.channel"
local fsm = require "moonclave.fsmcore"
local json = require "moonclave.json"
local line_formats = require "moonclave.lines"
local printer = require "moonclave.base.printer"

local M = {}

local STEPS_PER_BYTE_MAX = 50 -- of msgpack. The dearest documents, lists of floats, take 12.
local TEXT_PER_BYTE_MAX = 8 -- A control character takes six bytes of JSON.

local function reject(text, ...) error(text:format(...), 0) end

-- Returns the document columns by name, for each table of a schema that has any.
function M.columns_of(schema)
  local tables = {}
  for name, declared in pairs(schema) do
    for _, column in ipairs(declared.columns) do
      if column.json then
        tables[name] = tables[name] or {}
        tables[name][column.name] = column
      end
    end
  end
  return tables
end

-- ---- the text of a line ----

-- Returns the position after the string that begins at `at`.
local function string_end(text, at)
  at = text:find('["\\]', at + 1)
  if not at then return #text + 1 end
  if text:sub(at, at) == '"' then return at + 1 end
  return string_end(text, at + 1)
end

-- Calls visit(path, position, number) for each key and number of a JSON text. `number` is the text
-- of a number, or nil for a key. The paths are right up to the first mistake in the text.
local function walk(text, visit)
  local path, at = {}, 1
  while true do
    local first, char = text:match('()([][{},"%d-])', at)
    if not first then return end
    at = first + 1

    if char == "[" or char == "{" then
      path[#path + 1] = char == "[" and 1 or ""
    elseif char == "]" or char == "}" then
      path[#path] = nil
    elseif char == "," then
      if math.type(path[#path]) then path[#path] = path[#path] + 1 end
    elseif char ~= '"' then
      local number = text:match("^[%d.eE+-]+", first)
      at = first + #number
      visit(path, first, number)
    else
      at = string_end(text, first)
      if text:find("^%s*:", at) then
        path[#path] = json.decode(text:sub(first, at - 1))
        visit(path, first)
      end
    end
  end
end

local function path_text(path) return printer.path { table.unpack(path, 2) } end

-- Returns the path of the key or number in a document that the error `why` of json.decode is about,
-- or nil.
local function locate(text, why)
  local column, found = tonumber(why:match "line 1 column (%d+): "), nil
  local wanted = column and utf8.len(text) and utf8.offset(text, column)
  if not wanted then return nil end
  walk(text, function(path, at)
    if at == wanted and path[1] == "row" and path[3] then found = path_text(path) end
  end)
  return found
end

-- Returns the field "table" of a line that json.decode_plain rejects, perhaps only for its size.
local function find_table(text)
  local name
  walk(text, function(path, at)
    if #path == 1 and path[1] == "table" then name = name or text:match(':%s*"([^"]*)"', at) end
  end)
  return name
end

-- Returns the text of a line with \u0024 for each $ that begins a key in a document, which keeps
-- the parser from taking it for a tag. A whole number of more than 64 bits gets ".0", which
-- JavaScript and Postgres omit from large floats. `tables` is the result of M.columns_of. Raises an
-- error message with the path if a document is not valid JSON, or has a number that would change.
function M.protect(text, tables)
  local line, why = json.decode_plain(text)
  if line == nil then
    local path = locate(text, why)
    if path then reject("in the column %s: %s", path, why:match "column %d+: (.*)") end
    line = { table = find_table(text) }
  end
  local columns = type(line) == "table" and tables[line.table]
  if not columns then return text end

  local pieces, copied = {}, 1
  local function replace(at, size, new)
    pieces[#pieces + 1], copied = text:sub(copied, at - 1) .. new, at + size
  end
  walk(text, function(path, at, number)
    if not (path[1] == "row" and columns[path[2]] and path[3]) then return end
    if text:find('^"%$', at) then return replace(at + 1, 1, "\\u0024") end

    local value = number and tonumber(number)
    if math.type(value or 0) == "integer" then return end
    if not line_formats.keeps_digits(value, number) then
      local message =
        "%s.%s: the number %.40s would be stored as %s: write it as a string, or round it"
      reject(message, line.table, path_text(path), number, json.encode(value))
    end
    if not number:find "[.eE]" then replace(at + #number, 0, ".0") end
  end)
  return table.concat(pieces) .. text:sub(copied)
end

-- ---- the limits of a command ----

local APP = [[return { init = function() return {} end, commands = {},
  sql = { tables = { [%q] = { key = { %q }, columns = { %s } } } } }]]

-- Returns the size of the msgpack of a line up to which no document exceeds the cluster's `limits`,
-- which are command_steps_max and value_bytes_max.
function M.harmless_bytes(limits)
  return math.min(
    limits.command_steps_max // STEPS_PER_BYTE_MAX,
    limits.value_bytes_max // TEXT_PER_BYTE_MAX
  )
end

-- Imports the documents of a valid line into an empty app that has only their `columns` and the
-- column `key`. Raises an error message if that exceeds the limits of a cluster at this level.
function M.check_limits(line, columns, key, limits, level)
  local fields, row = { ('[%q] = "integer"'):format(key) }, { [key] = 1 }
  for name, column in pairs(columns) do
    fields[#fields + 1] = ('[%q] = "%s?"'):format(name, column.json:match "^%l+")
    row[name] = line.row[name]
  end

  local machine = fsm.new(limits, level)
  local source = APP:format(line.table, key, table.concat(fields, ", "))
  assert(machine:load(fsm.bundle { ["fsm.lua"] = source }, {}) == "ok")
  local checker = line_formats.checker(machine:sql().tables, level)
  local writes = checker:writes(assert(checker:check(channel.pack { row = row }, 1)))
  local code, err = machine:import("\x91" .. writes) -- a list of one write
  if code == "ok" then return end
  reject(
    "the documents of this row of %s are too large for a command: %s",
    line.table,
    err.message
  )
end

return M
