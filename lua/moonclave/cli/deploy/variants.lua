-- Varies the arguments of recent commands for commands.lua. The state already includes those
-- commands, so a repeated sign-up or booking is rejected by its first check. With an unused name or
-- seat, it runs as it did the first time. Later calls then get the same replacement, so that the
-- payment finds the new booking.
--
-- Nothing says which arguments are identifiers, so each string and integer is tried in turn. A
-- variant is a map from values in the arguments to their replacements.
local collections = require "moonclave.base.collections"
local sorted_keys = require "moonclave.base.printer".sorted_keys

local M = {}
M.__index = M

local DEPTH_MAX = 4 -- Values in deeper tables are never replaced.
local VALUES_MAX = 8 -- the number of values of one call that are tried
local BYTES_MAX = 200 -- A longer string is no identifier.
local RETURNED_MAX = 4 -- the number of recently returned values of each type that are tried
local CLASSES = { "123456789", "abcdef", "ghijklmnopqrstuvwxyz" }

function M.new()
  return setmetatable({ kept = {}, returned = { string = {}, number = {} }, random = 1 }, M)
end

-- Returns a list of the values in `data` that may be identifiers, the outermost first.
local function values_of(data)
  local values, seen, level = {}, {}, { data }
  for _ = 0, DEPTH_MAX do
    local inner = {}
    for _, value in ipairs(level) do
      if type(value) == "table" then
        for _, key in ipairs(sorted_keys(value)) do
          inner[#inner + 1] = value[key]
        end
      elseif
        math.type(value) == "integer" or type(value) == "string" and #value <= BYTES_MAX
      then
        values[#values + 1], seen[value] = not seen[value] and value or nil, true
        if #values == VALUES_MAX then return values end
      end
    end
    level = inner
  end

  return values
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

-- Returns one or two values that are probably unused. The first has the format of `value`, and the
-- second is longer, in case all short values are taken. A string changes only in its last word, or
-- in the last word before an @, because apps often check prefixes and domains.
local function unused(self, value)
  if type(value) == "number" then return value + 100000 + draw(self, 900000) end
  local head, tail = value:match "^([^@]*)(.*)$"
  local before, word, after = head:match "^(.-)(%w*)(%W*)$"
  local other = word:gsub(".", function(character) return other_character(self, character) end)
  local longer = before .. word .. draw(self, 1000000) .. after .. tail
  if word == "" then return longer end
  return before .. other .. after .. tail, longer
end

-- Returns the variant that has the replacements of earlier calls, and then `more`.
local function extended(self, values, more)
  local variant = {}
  for _, value in ipairs(values) do
    variant[value] = self.kept[value]
  end
  return collections.merge(variant, more)
end

-- Returns the variants to try first: with the replacements of earlier calls, and without any.
function M:usual(arguments)
  local variant = extended(self, values_of(arguments))
  return next(variant) and { variant, {} } or { {} }
end

-- Returns the variants to try if the usual ones fail. All but the last replace one more value: by
-- an unused one, or by one that a command has returned, such as the id of a new order. The last
-- variant replaces all strings.
function M:further(arguments)
  local values, list, all = values_of(arguments), {}, {}
  for _, value in ipairs(values) do
    local others = { unused(self, value) }
    all[value] = type(value) == "string" and others[#others] or nil
    for _, other in ipairs(collections.append(others, self.returned[type(value)])) do
      list[#list + 1] = extended(self, values, { [value] = other })
    end
  end
  list[#list + 1] = next(all) and all or nil
  return list
end

-- Returns a variant for each string in the arguments, which replaces it by an unused one.
function M:with_unused_strings(arguments)
  local values, list = values_of(arguments), {}
  for _, value in ipairs(values) do
    if type(value) == "string" then
      list[#list + 1] = extended(self, values, { [value] = (unused(self, value)) })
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
  local is_given = collections.set(values_of(arguments))
  for _, value in ipairs(values_of(result)) do
    local list = self.returned[type(value)]
    if not is_given[value] and not collections.contains(list, value) then
      table.insert(list, 1, value)
      list[RETURNED_MAX + 1] = nil
    end
  end
end

local function replaced(value, variant, depth)
  if type(value) ~= "table" then
    return math.type(value) ~= "float" and variant[value] or value
  end
  local copy
  for key, old in next, depth < DEPTH_MAX and value or {} do
    local new = replaced(old, variant, depth + 1)
    if not rawequal(new, old) then
      copy = copy or setmetatable(collections.merge({}, value), getmetatable(value))
      copy[key] = new
    end
  end
  return copy or value
end

-- Returns the arguments with the variant's replacements. The original is not changed.
function M.apply(arguments, variant) return replaced(arguments, variant, 0) end

return M
