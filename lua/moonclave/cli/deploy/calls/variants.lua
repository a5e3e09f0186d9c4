-- Varies the arguments of recent commands for commands.lua. The state already includes those
-- commands, so a repeated sign-up or booking is rejected by its first check. With an unused name or
-- seat, it runs as it did the first time. Later calls then get the same replacement, so that the
-- payment finds the new booking.
--
-- Nothing says which arguments are identifiers, so each *field* is tried in turn: the strings and
-- integers that have the same key at the same depth, such as the ids of all items in a batch. A
-- variant is a map from values in the arguments to their replacements.
local collections = require "moonclave.base.collections"
local sorted_keys = require "moonclave.base.printer".sorted_keys

local M = {}
M.__index = M

local DEPTH_MAX = 4 -- Values in deeper tables are never replaced.
local FIELDS_MAX = 8 -- the number of fields of one call that are tried
local ITEMS_MAX = 8 -- M.shortened keeps this many items of a list.
local BYTES_MAX = 200 -- A longer string is no identifier.
local RETURNED_MAX = 4 -- the number of recently returned values of each type that are tried
local CLASSES = { "123456789", "abcdef", "ghijklmnopqrstuvwxyz" }

M.FIELD = {} -- Under this key, a variant names the field that it fills with unused values.

function M.new()
  return setmetatable({ kept = {}, returned = { string = {}, number = {} }, random = 1 }, M)
end

-- Returns the fields of `data` that may be identifiers, the outermost first and also by name. Each
-- is a list of values, with a `name`.
local function fields_of(data)
  local fields, seen, level = {}, {}, { { data } }
  for depth = 0, DEPTH_MAX do
    local inner = {}
    for _, parent in ipairs(level) do
      for _, key in ipairs(sorted_keys(parent)) do
        local value = parent[key]
        if type(value) == "table" then
          inner[#inner + 1] = value
        elseif
          (math.type(value) == "integer" or type(value) == "string" and #value <= BYTES_MAX)
          and not seen[value]
        then
          local name = depth .. " " .. tostring(key)
          if not fields[name] and #fields < FIELDS_MAX then
            fields[name] = { name = name }
            fields[#fields + 1] = fields[name]
          end
          seen[value] = collections.append(fields[name] or {}, { value })
        end
      end
    end
    level = inner
  end
  return fields
end

-- Returns a number from 1 to `max`. The sequence is fixed, so that a dry run can be repeated.
local function draw(self, max)
  self.random = self.random * 48271 % 2147483647
  return self.random % max + 1
end

-- Returns another character of the same kind, so that hexadecimal digits remain valid.
local function other_character(self, character)
  local lower = character:lower()
  for _, class in ipairs(CLASSES) do
    if class:find(lower, 1, true) or lower == "0" then
      local others = class:gsub(lower, "")
      local at = draw(self, #others)
      return character == lower and others:sub(at, at) or others:sub(at, at):upper()
    end
  end
end

-- Returns a variant with values for a field that are probably unused. They have the same format, or
-- with `is_long` are longer, in case all short values are taken. A string changes only in its last
-- word, or in the last word before an @, because apps often check prefixes and domains.
local function unused(self, field, is_long)
  local variant = { [M.FIELD] = field.name }
  for _, value in ipairs(field) do
    if type(value) == "number" then
      variant[value] = value + 100000 + draw(self, 900000)
    else
      local head, tail = value:match "^([^@]*)(.*)$"
      local before, word, after = head:match "^(.-)(%w*)(%W*)$"
      word = (is_long or word == "") and word .. draw(self, 1000000)
        or word:gsub(".", function(character) return other_character(self, character) end)
      variant[value] = before .. word .. after .. tail
    end
  end
  return variant
end

-- Returns the variant that has the replacements of earlier calls, and then `more`.
local function extended(self, fields, more)
  local variant = {}
  for _, field in ipairs(fields) do
    for _, value in ipairs(field) do
      variant[value] = self.kept[value]
    end
  end
  return collections.merge(variant, more)
end

-- Returns the variants to try first: with the replacements of earlier calls, and without any.
function M:usual(arguments)
  local variant = extended(self, fields_of(arguments))
  return next(variant) and { variant, {} } or { {} }
end

-- Returns the same variants with unused values in the field `name`, or none if that is missing.
function M:renewed(arguments, name)
  local fields = fields_of(arguments)
  local variant = fields[name] and unused(self, fields[name])
  return { variant and extended(self, fields, variant), variant }
end

-- Returns the variants to try if those fail. All but the last replace one more field: by unused
-- values, or by one that a command has returned, such as the id of a new order. The last variant
-- replaces all strings.
function M:further(arguments)
  local fields, list, all = fields_of(arguments), {}, {}
  for _, field in ipairs(fields) do
    local value, others = field[1], { unused(self, field) }
    others[2] = type(value) == "string" and unused(self, field, true) or nil
    collections.merge(all, others[2])
    for _, other in ipairs(self.returned[type(value)]) do
      others[#others + 1] = { [value] = other }
    end
    for _, other in ipairs(others) do
      list[#list + 1] = extended(self, fields, other)
    end
  end
  list[#list + 1] = next(all) and all or nil
  return list
end

-- Returns a variant for each field of strings in the arguments, which replaces them by unused ones.
function M:with_unused_strings(arguments)
  local fields, list = fields_of(arguments), {}
  for _, field in ipairs(fields) do
    if type(field[1]) == "string" then
      list[#list + 1] = extended(self, fields, unused(self, field))
    end
  end
  return list
end

-- Notes that a call has succeeded with this variant, and has returned `result`. A value keeps its
-- first replacement, because a later call with the same value was probably a rejected duplicate.
function M:keep(variant, arguments, result)
  for value, other in pairs(variant) do
    self.kept[value] = self.kept[value] or other
  end
  local is_given = collections.set(collections.pluck(fields_of(arguments), 1))
  for _, value in ipairs(collections.pluck(fields_of(result), 1)) do
    local list = self.returned[type(value)]
    if not is_given[value] and not collections.contains(list, value) then
      table.insert(list, 1, value)
      list[RETURNED_MAX + 1] = nil
    end
  end
end

local function replaced(value, variant, items_max, depth)
  if type(value) ~= "table" then
    return math.type(value) ~= "float" and variant[value] or value
  end
  local copy
  for key, old in next, depth < DEPTH_MAX and value or {} do
    local new
    if not (math.type(key) and key > items_max and key <= #value) then
      new = replaced(old, variant, items_max, depth + 1)
    end
    if not rawequal(new, old) then
      copy = copy or setmetatable(collections.merge({}, value), getmetatable(value))
      copy[key] = new
    end
  end
  return copy or value
end

-- Returns the arguments with the variant's replacements. The original is not changed.
function M.apply(arguments, variant) return replaced(arguments, variant, math.huge, 0) end

-- Returns a copy of the arguments with only the first items of each list, or the arguments
-- themselves if they have no long list.
function M.shortened(arguments) return replaced(arguments, {}, ITEMS_MAX, 0) end

return M
