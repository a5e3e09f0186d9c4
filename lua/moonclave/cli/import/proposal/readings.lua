-- Finds the type of each column of a CSV or JSON file from all of its cells. A column begins with
-- every *reading*, which is a type and a decimal mark, and loses one when the import's own reader
-- rejects a cell. A column that has none left is text.
local collections = require "moonclave.base.collections"
local probes = require "moonclave.probe"
local proposal = require "moonclave.cli.import.proposal"

local TYPES = { "integer", "number", "boolean" }
local KNOWN_MAX = 2000
local FRACTIONS = { none = "[.,eE]", point = "[.eE]", comma = "[,eE]" }

---@class Reading
---@field type string
---@field mark "none"|"point"|"comma" the flag --decimal that must be added
---@field probe table
---@field kinds table<string, true> of the cells so far, as moonclave.probe names them

---@class SurveyedColumn: ProposedColumn
---@field readings Reading[] the best first
---@field known table<string, true> the forms of the first cells
---@field known_count integer
---@field values? table<any, true> of a column that may be the key, while they are distinct
---@field position? integer among the keys of a JSON file
---@field count? integer the number of JSON rows with a value
---@field is_large? boolean whether JSON has an integer that a float may not hold

---@class Survey
---@field columns SurveyedColumn[]
---@field probes table<string, table> by decimal mark
local M = {}
M.__index = M

---@param options table
---@param may_have_commas boolean whether the separator leaves commas to the numbers
---@return Survey
function M.new(options, may_have_commas)
  local trial, self = { name = "trial", columns = {} }, { columns = {}, probes = {} }
  for i, name in ipairs(TYPES) do
    trial.columns[i] = { name = name, type = name, optional = true }
  end
  proposal.add_key(trial, TYPES)
  local schema = { trial = proposal.declared(trial) }
  for mark in pairs(options.decimal and { none = true } or FRACTIONS) do
    local marked = collections.merge({ decimal = mark ~= "none" and mark or nil }, options)
    self.probes[mark] = probes.new(schema, marked, may_have_commas)
  end
  return setmetatable(self, M)
end

--- Adds a column. One that is named like an id may become the key.
---@param name string
---@return SurveyedColumn
function M:add_column(name)
  local column = { name = name, readings = {}, known = {}, known_count = 0 }
  for _, type in ipairs(TYPES) do
    for mark, probe in pairs(type == "boolean" and { none = self.probes.none } or self.probes) do
      table.insert(column.readings, { type = type, mark = mark, probe = probe, kinds = {} })
    end
  end
  column.values = (name == "id" or not self.columns[1]) and {} or nil
  table.insert(self.columns, column)
  return column
end

--- Returns the kind of a cell, or nil if the reading does not suit it. The reader accepts more than
--- should be proposed: a postcode would lose its zero, a phone number its plus, and prices that
--- happen to end in .00 would be integers.
---@param reading Reading
---@param text string
---@return string? kind
---@return string? why
local function kind_of(reading, text)
  local kind, why = reading.probe:read(reading.type, text)
  if kind ~= "value" or reading.kinds.time then
    return not (kind == "value" or kind == "time" and reading.kinds.value) and kind or nil, why
  end
  local is_code = text:find "^%D?%s*0%d" and not text:find "^[.,]"
    or text:find "^%s*%+[%d ]+$" and #text > 7
  local is_fraction = reading.type == "integer" and text:find(FRACTIONS[reading.mark])
  return not (is_code or is_fraction) and kind or nil
end

--- Returns true if an earlier cell was like this one. A float holds any 15 digits, so in such a
--- number only the form and a leading zero can matter.
---@param column SurveyedColumn
---@param text string
---@return boolean
local function is_known(column, text)
  local is_short_number = #text <= 15 and text:find "^%-?%d+[.,]?%d*$"
  local form = is_short_number and text:sub(1, 2) .. text:sub(3):gsub("%d", "0") or text
  if column.known[form] then return true end
  if column.known_count < KNOWN_MAX then
    column.known[form], column.known_count = true, column.known_count + 1
  end
  return false
end

--- Notes a cell that is not empty.
---@param column SurveyedColumn
---@param text string
function M.add_text(column, text)
  if column.values then
    local value = tonumber(text) or text
    column.values = not column.values[value] and column.values or nil
    if column.values then column.values[value] = true end
  end

  local readings = column.readings
  if not readings[1] or is_known(column, text) then return end
  for i = #readings, 1, -1 do
    local reading = readings[i]
    local kind, why = kind_of(reading, text)
    if kind then
      reading.kinds[kind] = true
    else
      table.remove(readings, i)
      -- A user wants to know why a column of numbers or times has become text.
      local is_close = reading.kinds.value
        or reading.kinds.time
        or (why or ""):find " %-%-%l+ %a"
      if
        why
        and is_close
        and reading.mark == "none"
        and (reading.type == "number" or not column.remark)
      then
        column.remark = ('As "%s": %s'):format(reading.type, why)
      end
    end
  end
end

--- Returns the best reading of a column with a decimal mark, if one has found values. A column with
--- only F, or only N, is more likely to have codes than booleans.
---@param column SurveyedColumn
---@param mark string
---@return Reading?
local function best_reading(column, mark)
  for _, reading in ipairs(column.readings) do
    local kinds = reading.kinds
    if kinds["true"] and kinds["false"] then return reading end
    if reading.mark == mark and (kinds.value or kinds.time) then return reading end
  end
end

--- Returns the decimal mark to add. Some column must need one, and the cells must allow only one.
---@param columns SurveyedColumn[]
---@return string
local function choose_mark(columns)
  local is_needed, is_only = {}, {}
  for _, column in ipairs(columns) do
    for mark, other in pairs { point = "comma", comma = "point" } do
      if best_reading(column, mark) then
        is_needed[mark] = is_needed[mark] or not best_reading(column, "none")
        is_only[mark] = is_only[mark] or not best_reading(column, other)
      end
    end
  end
  local mark = is_only.point and "point" or "comma"
  return is_needed[mark] and is_only[mark] and not (is_only.point and is_only.comma) and mark
    or "none"
end

--- Sets the types that the columns lack. Returns the value of --decimal that they need, if any.
---@return string?
function M:finish()
  local mark = choose_mark(self.columns)
  for _, column in ipairs(self.columns) do
    local reading = not column.type and best_reading(column, mark)
    column.type = column.type or reading and reading.type or "string"
    if reading then
      column.optional = column.optional or reading.kinds.null
      column.remark = reading.kinds.time and "Times become milliseconds since 1970." or nil
    end
  end
  return mark ~= "none" and mark or nil
end

return M
