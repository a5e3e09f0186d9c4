-- Checks the declarations in fsm.arguments, and turns them into the rules that
-- src/script/fsm/calls/arguments.c applies to each call. It runs in a Lua state of its own while an
-- app loads, on every node, so nothing here may depend on the order of a table. `object` is
-- moonclave.object.
local object = ...
local declaration = require "moonclave.sandbox.declaration"

local fail, names_of = declaration.fail, declaration.names_of

local DEPTH_MAX = 16

-- For each type: its description in messages, the unit of `min` and `max`, and the options that it
-- has in addition to the common ones.
local TYPES = {
  any = { text = "any value" },
  boolean = { text = "true or false" },
  integer = { text = "an integer", "min", "max", "one_of" },
  number = { text = "a number", "min", "max" },
  string = { text = "a string", unit = "character", "min", "max", "one_of" },
  list = { text = "a list", unit = "item", "min", "max", "items" },
  table = { text = "a table", "fields" },
}

local function join(words, last)
  if #words < 2 then return words[1] end
  return ("%s %s %s"):format(table.concat(words, ", ", 1, #words - 1), last, words[#words])
end

-- ---- the options of one argument ----

local function check_names(place, declared, names)
  local options =
    { "type", "required", "default", "nullable", table.unpack(TYPES[declared.type]) }
  for _, name in ipairs(names) do
    local known = false
    for _, option in ipairs(options) do
      known = known or option == name
    end
    if not known then
      fail(
        place,
        ": the type %s has no option `%s`: it has %s",
        declared.type,
        name,
        join(options, "and")
      )
    end
  end
end

local function check_bounds(place, declared)
  local unit = TYPES[declared.type].unit
  for _, name in ipairs { "min", "max" } do
    local bound = declared[name] or declared[name] == nil and 0
    if declared.type == "number" then
      if not math.type(bound) or bound - bound ~= 0 then
        fail(place, ".%s must be a finite number", name)
      end
    elseif math.type(bound) ~= "integer" or unit and bound < 0 then
      fail(place, ".%s must be an integer%s", name, unit and " from 0" or "")
    end
  end
  if declared.min and declared.max and declared.min > declared.max then
    fail(place, ": min is above max")
  end
end

local function check_choices(place, declared)
  local choices, count = type(declared.one_of) == "table" and declared.one_of or {}, 0
  for _ in pairs(choices) do
    count = count + 1
  end
  for i = 1, math.max(count, 1) do
    if (math.type(choices[i]) or type(choices[i])) ~= declared.type then
      fail(place, ".one_of must be a list of one or more %ss", declared.type)
    end
  end
  if declared.min or declared.max then
    fail(place, ": give one_of, or min and max, not both")
  end
end

-- Returns a description of the valid values, such as "a string of 1 to 64 characters".
local function text_of(declared)
  local min, max, kind = declared.min, declared.max, TYPES[declared.type]
  if declared.one_of then
    local shown = {}
    for i, choice in ipairs(declared.one_of) do
      shown[i] = kind.unit and '"' .. choice .. '"' or tostring(choice)
    end
    return join(shown, "or")
  end
  if not min and not max then return kind.text end
  local range = not max and "of at least " .. min
    or not min and "of at most " .. max
    or min == max and "of exactly " .. min
    or ("%s %s to %s"):format(kind.unit and "of" or "from", min, max)
  local unit = kind.unit and " " .. kind.unit .. ((max or min) == 1 and "" or "s") or ""
  return ("%s %s%s"):format(kind.text, range, unit)
end

local normal_fields

-- Returns a declaration in its long form, with `text` from text_of.
local function normal(place, declared, depth)
  if type(declared) == "string" then declared = { type = declared } end
  local names = names_of(declared)
  if not names or not TYPES[declared.type] then
    fail(
      place,
      ': a type is "%s"; with options, write { type = "integer", min = 1 }',
      table.concat(names_of(TYPES), '", "'):gsub("(.*),", "%1 or")
    )
  end
  if depth > DEPTH_MAX then fail(place, " is nested deeper than %d levels", DEPTH_MAX) end
  check_names(place, declared, names)
  for _, name in ipairs { "required", "nullable" } do
    if declared[name] ~= nil and type(declared[name]) ~= "boolean" then
      fail(place, ".%s must be true or false", name)
    end
  end
  if declared.required and declared.default ~= nil then
    fail(place, ": give required or a default, not both")
  end
  check_bounds(place, declared)
  if declared.one_of ~= nil then check_choices(place, declared) end
  if declared.fields ~= nil then
    declared.fields = normal_fields(place .. ".fields", declared.fields, depth + 1)
  end
  if declared.type == "list" then
    declared.items =
      normal(place .. ".items", declared.items == nil and "any" or declared.items, depth + 1)
    if declared.items.required == false or declared.items.default ~= nil then
      fail(place, ".items: an item cannot be missing, so leave out required and default")
    end
    if declared.items.nullable then
      fail(place, '.items: an item cannot be nullable: to allow null, use the type "any"')
    end
    declared.items.required = nil
  end
  declared.text = text_of(declared)
  return declared
end

function normal_fields(place, declared, depth)
  local fields = object()
  for _, name in
    ipairs(names_of(declared) or fail(place, " must be a table of names and types"))
  do
    fields[name] = normal(place .. "." .. name, declared[name], depth)
  end
  return fields
end

-- ---- the rules ----

-- `declared` is fsm.arguments. Raises an error that names the location of a mistake, or returns a
-- table with these fields:
--   types  { NAME = { ARGUMENT = its long form } }, as GET /v1/app shows it
--   rules  the same declarations as a flat list, which begins with a rule for each NAME. The rules
--          for the fields of a table, or for the items of a list, are the `count` rules after index
--          `first`. `takes` names those fields, and `place` is the location in fsm.lua.
return function(declared)
  local types, rules = object(), {}
  local names = names_of(declared)
    or fail("`arguments`", ' is a table of tables: { NAME = { ARGUMENT = "integer" } }')
  for i, name in ipairs(names) do
    types[name] = normal_fields("arguments." .. name, declared[name], 1)
    rules[i] =
      { name = name, place = "arguments." .. name, type = "table", fields = types[name] }
  end
  local function add(name, place, form)
    local rule = { name = name, place = place, keeps_null = form.nullable }
    for option, value in pairs(form) do
      rule[option] = value
    end
    rules[#rules + 1] = rule
  end
  for i, rule in ipairs(rules) do
    rule.first = #rules
    if rule.items then add("", rule.place .. ".items", rule.items) end
    if rule.fields then
      local fields, inside = names_of(rule.fields), i <= #names and "." or ".fields."
      for _, name in ipairs(fields) do
        add(name, rule.place .. inside .. name, rule.fields[name])
      end
      rule.takes = join(fields, "and") or "nothing"
    end
    rule.count, rule.items, rule.fields = #rules - rule.first, nil, nil
  end
  return { types = types, rules = rules }
end
