-- Finds a range whose prefix can be nil, and a bound that has fewer parts than the table's keys.
local paths = require "moonclave.cli.check.rules.paths.path"
local values = require "moonclave.cli.check.rules.paths.values"

local field = values.field

local BEYOND_TEXTS = { ["~"] = true, ["\255"] = true }
local COLUMN = "`%s` can be nil in this prefix, and the range would then read the rows of every "
  .. "`%s`: reject the call first, as with `assert(value)`, or declare the argument as required. "
  .. "If the column is an optional filter, write `or nil` after its value"
local PREFIX = "this `prefix` can be nil, and `%s` would then read all of %s: reject the call "
  .. "first, as with `assert(value)`. If that is intended, write `prefix = value or nil`"
local BOUNDS = {
  to = "`to` has fewer parts than the keys of %s, so it misses the keys that begin with it: to "
    .. 'include them, write `key(n + 1)` or `key(n) .. "\\255"`. To leave them out, write '
    .. "`key(n, -math.huge)`",
  after = "`after` has fewer parts than the keys of %s, so it does not skip the keys that begin "
    .. 'with it: pass the whole last key, or write `key(n) .. "\\255"`',
}

local function is_not_clients(part) return part == values.CONTEXT or part == values.STATE end

-- Returns true for an optional filter that ends with `or nil` in a variable or in a helper. A
-- lookup of the caller is often written like that too, and says nothing about the range.
local function is_optional_filter(value)
  return value.kind == "or" and value[2] == values.NIL and not values.has(value, is_not_clients)
end

-- Returns true if the field of a table can be nil by mistake, both where it was set and here.
local function may_lack(path, options, name)
  local value = field(options, name)
  return value
    and options.may_lack[values.constant(name)]
    and paths.may_be_nil(path, value)
    and not is_optional_filter(value)
end

-- ---- SQL tables ----

-- Returns the columns of the key of "TABLE", or those of "TABLE.INDEX".
local function columns_of(tables, name)
  local table_name, index_name = tostring(name):match "^([^.]*)%.?(.*)$"
  local declared = tables[table_name] or {}
  for _, index in ipairs(declared.named_indexes or {}) do
    if index.name == index_name then return index.columns end
  end
  return index_name == "" and declared.key or {}
end

-- Returns the column whose nil would shorten a prefix. That can only be the last one, because
-- ctx.sql.range rejects a gap and an empty prefix. The option `column` rejects it too.
local function unguarded_column(path, columns, prefix, options)
  local count = 0
  while columns[count + 1] and field(prefix, columns[count + 1]) do
    if field(prefix, columns[count + 1]) == values.USER_ID then return nil end
    count = count + 1
  end
  if count < 2 or field(options, "column") then return nil end
  return may_lack(path, prefix, columns[count]) and columns[count]
end

-- ---- tables of the state ----

-- Returns the parts of a compound key, or nil for any other value.
local function parts_of(value)
  if value.kind == "key" then return value end
  local left = value[1]
  local right = value.kind == ".." and left.kind == "key" and parts_of(value[2])
  return right and table.move(right, 1, #right, #left + 1, { table.unpack(left) }) or nil
end

-- Returns true for the last part of a bound that is chosen to lie beside the keys that are wanted,
-- such as `n + 1` or `math.huge`. `ctx.time - age` rightly selects the older keys.
local function is_beside(part)
  if part.kind == "-" and values.name_of(part[1]) == "ctx.time" and part[2] then return true end
  if part.kind == "-" and not part[2] then part = part[1] end
  local text = values.name_of(part) or tostring(part.constant)
  return part.kind == "+" or text:find "^math%." or BEYOND_TEXTS[text]
end

-- Returns the number of parts of a bound, unless it states what happens to longer keys.
local function length_of(bound, options)
  local longest
  for _, one in ipairs(values.alternatives(bound)) do
    local parts = parts_of(one)
    if one ~= values.NIL then
      if not parts or is_beside(parts[#parts]) or one == field(options, "prefix") then
        return nil
      end
      longest = math.max(longest or 0, #parts)
    end
  end
  return longest
end

-- A client that passes the whole prefix could also pass "", so nil shows it nothing more.
local function is_argument(value)
  return value == values.ARGUMENTS or value.kind == "index" and is_argument(value[1])
end

---@param app check.app
---@param report check.report
---@return moonclave.cli.check.path_rule
return function(app, report)
  local rule, bounds, stored = {}, {}, {}

  function rule.assign(_, target)
    if parts_of(target[2]) then table.insert(stored, target) end
  end

  local function check_options(site, name, walked, options)
    local place = values.place_of(walked)
    if not place then return end
    if may_lack(site.path, options, "prefix") and not is_argument(field(options, "prefix")) then
      report(site.node, "prefix", PREFIX:format(name, place))
    end
    for _, option in ipairs(field(options, "reverse") and { "to" } or { "to", "after" }) do
      local length = field(options, option) and length_of(field(options, option), options)
      bounds[#bounds + 1] = length and { site, place, option, length }
    end
  end

  function rule.call(site, name, arguments)
    for _, given in ipairs(arguments[2] and values.alternatives(arguments[2]) or {}) do
      if name == "range" or name == "count" then
        check_options(site, name, arguments[1], given)
      elseif name == "ctx.sql.range" then
        local columns = columns_of(app.sql.tables, arguments[1].constant)
        local column = unguarded_column(site.path, columns, given, arguments[3])
        if column then report(site.node, "prefix", COLUMN:format(column, column)) end
      end
    end
  end

  function rule.finish()
    local shortest = {}
    for _, target in ipairs(stored) do
      local place = values.place_of(target[1]) or ""
      shortest[place] = math.min(shortest[place] or math.huge, #parts_of(target[2]))
    end
    for _, bound in ipairs(bounds) do
      local site, place, option, length = table.unpack(bound)
      if length < (shortest[place] or 0) then
        report(site.node, "bound", BOUNDS[option]:format(place))
      end
    end
  end

  return rule
end
