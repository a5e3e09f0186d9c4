-- Reads plain rows in JSON: an array of objects, or an object on each line. The positions in an
-- array are rows, because it may be on one line.
local collections = require "moonclave.base.collections"
local formats = require "moonclave.cli.import.formats"
local jsonrows = require "moonclave.jsonrows"
local names = require "moonclave.cli.import.names"
local numbering = require "moonclave.cli.import.numbering"
local printer = require "moonclave.base.printer"
local problem_lists = require "moonclave.cli.import.problems"

local KEYS_MAX = 1000 -- different ones in a file, including those that are ignored
local IGNORING_BYTES_MAX = 2000 -- A longer value of --ignore-columns is not proposed.

--- Matches the keys of a file with columns, as the reader finds them.
---@class JsonKeys
---@field declared table
---@field options table
---@field problems ImportProblems
---@field texts string[] the keys, each in only one case
---@field positions table<string, integer> in `texts`, by a key in lower case
---@field found table<integer, string> the columns of the texts
---@field numbered string? the primary key, if the first row lacks it
---@field unknown { number: integer?, [integer]: string } with the first row that has such a key
local Keys = {}
Keys.__index = Keys

--- Matches all texts again, and notes the problems of those from the position `first` on.
---@param first integer
---@param number integer
function Keys:match(first, number)
  local texts, columns = self.texts, collections.pluck(self.declared.columns, "name")
  local ignored = names.select(texts, formats.names(self.options.ignore_columns))
  -- Later keys give no column to a key that had none, and matching it again would take long.
  for i = 1, first - 1 do
    ignored[i] = not self.found[i] or nil
  end
  local found, rivals = names.match(texts, columns, ignored, true)
  local owners = {}
  for i, name in pairs(found) do
    owners[name] = i
  end

  for i, text in ipairs(texts) do
    local lost = self.found[i] ~= found[i] and self.found[i]
    local rival = lost and (owners[lost] or i) or i >= first and rivals[i]
    if rival then
      local why =
        "the keys %s and %s both name %s: rename one, or leave it out with --ignore-columns"
      local other = printer.line(texts[rival])
      self.problems:add(number, why:format(printer.line(text), other, lost or found[rival]))
    elseif i >= first and not (found[i] or ignored[i]) then
      self.unknown[#self.unknown + 1], self.unknown.number = text, self.unknown.number or number
    end
  end
  self.found = found

  local key = self.declared.key[1]
  if first == 1 and not owners[key] then
    self.numbered = numbering.column_of(self.declared, self.options.table)
  elseif self.numbered and owners[key] then
    self.problems:add(
      number,
      ("this row has the key %s, but the first row lacks it"):format(key)
    )
    self.numbered = nil
  end
end

--- Adds the new keys of a row, and returns the position of the column for each, or 0.
---@param keys string[]
---@param number integer
---@return integer[]
function Keys:learn(keys, number)
  local first, places, columns = #self.texts + 1, {}, {}
  for _, key in ipairs(keys) do
    if not self.positions[key:lower()] then
      table.insert(self.texts, key)
      self.positions[key:lower()] = #self.texts
    end
  end
  if self.texts[first] then self:match(first, number) end
  for i, column in ipairs(self.declared.columns) do
    places[column.name] = i
  end
  for i, key in ipairs(keys) do
    columns[i] = places[self.found[self.positions[key:lower()]]] or 0
  end
  return columns
end

--- Adds the unknown keys to the problems.
---@param wrapper string? the key of an array of objects with which the file begins
function Keys:report(wrapper)
  local unknown, words = self.unknown, {}
  if not unknown[1] then return end
  if unknown[1] == wrapper then
    local why = "%s has no column %s: if that array has the rows, take it out with `jq .%s`"
    self.problems:add(unknown.number, why:format(self.options.table, wrapper, wrapper))
    return
  end
  for i, key in ipairs(unknown) do
    words[i] = key:gsub("[,%c]", " ")
  end
  local ignoring = table.concat(words, ",")
  local is_short = #ignoring <= IGNORING_BYTES_MAX
  self.problems:add_unknown(
    unknown.number,
    unknown,
    self.declared,
    is_short and ignoring or nil
  )
end

---@type ImportReader
return function(_, schema, options, sink)
  local name, problems, unit = options.table, problem_lists.new(options), "line"
  local reader, wrapper, absent_count
  local keys =
    setmetatable({ declared = schema[name], options = options, problems = problems }, Keys)
  keys.texts, keys.positions, keys.found, keys.unknown = {}, {}, {}, {}

  local function finish(fault)
    keys:report(wrapper)
    problems:add_cells(reader:problems())
    if fault then problems:add(fault.number, fault.why) end
    problems:raise(sink, unit)
  end

  local function learn(new_keys, number)
    local columns = keys:learn(new_keys, number)
    if #keys.texts >= KEYS_MAX then
      finish {
        number = number,
        why = ("the file has %d or more different keys"):format(KEYS_MAX),
      }
    end
    return columns, keys.numbered
  end

  local sample = formats.each_piece(sink.display, options, function(piece)
    if not reader then
      if not piece then return end
      wrapper = piece:match '^%s*{%s*"([%a_][%w_]*)"%s*:%s*%[%s*{'
      unit = piece:find "^%s*%[" and "row" or unit
      reader = jsonrows.new({ [name] = schema[name] }, options, learn, unit == "row")
      sink.places { unit = unit }
    end

    local rows, fault = reader:read(piece)
    if keys.unknown[1] or not problems:is_empty() or reader:problems()[1] then
      if fault or not piece then finish(fault) end
      return
    end

    local absent, uneven = reader:absent()
    if uneven and options.mode == "update" then
      local why = "only some rows have the key %s, so it is unclear whether the others keep their "
        .. "values: write null there, or import them from a file of their own"
      sink.reject(nil, why:format(uneven))
    end
    -- Only `[]` says that there are no rows. A blank file must not let a mirror empty the table.
    if (rows ~= "" or not piece and unit == "row") and #absent ~= absent_count then
      if keys.numbered and not absent_count then sink.numbered(name) end
      sink.tables { [name] = absent }
      absent_count = #absent
    end
    if rows ~= "" then sink.rows(name, rows) end
    if fault then finish(fault) end
  end)
  if sample then sink.note(sample) end
  problem_lists.note_renamed(sink, keys.texts, keys.found)
  if reader then formats.note_times(sink, name, reader:time_columns()) end
end
