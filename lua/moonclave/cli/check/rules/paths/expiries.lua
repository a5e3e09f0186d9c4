-- Finds an assignment that silently makes an expiring key permanent, and an expiring element of a
-- list.
--
-- An assignment is open until `expire` follows it. If it can still be open when its command
-- succeeds, it is reported in two cases: it updates a key that may expire, or other code gives an
-- expiry to every key that it stores there. A put into a table with optional expiries is neither.
local maps = require "moonclave.cli.check.rules.paths.maps"
local paths = require "moonclave.cli.check.rules.paths.path"
local values = require "moonclave.cli.check.rules.paths.values"

local place_of = values.place_of

local CLEARS = "this assignment clears the expiry of %s, so the key would stay forever. To keep "
  .. "the expiry, read `time = expires(t, k)` before and call `expire(t, k, time)` afterwards, or "
  .. "change a field of the stored table. To make the key permanent, call `expire(t, k, nil)`"
local HOLE = "%s is a list, and an element that expires leaves a hole at which `ipairs` and `#` "
  .. "stop: store the elements in a plain table as `t[ctx.new_id()]`, and read them with `pairs`"
-- The functions that take a list first.
local OF_LISTS = {
  ipairs = true,
  ["moonclave.array"] = true,
  ["table.concat"] = true,
  ["table.insert"] = true,
  ["table.remove"] = true,
  ["table.sort"] = true,
}
local UNIQUE = { ["ctx.new_id"] = true, ["ctx.index"] = true, ["math.random"] = true }

local function reads(value, target)
  return values.has(value, function(part) return part == target end)
end

-- Returns true for `t[k] = t[k] or {}` and the like, which store the table that the key has.
local function keeps_table(target, value)
  local has_same = false
  for _, one in ipairs(values.alternatives(value)) do
    if one ~= target and not one.fields then return false end
    has_same = has_same or one == target
  end
  return has_same
end

-- Returns true if the key's own value has decided that the command gets here, as in
-- `if count == 1`. Any other condition is the app's choice, such as an optional TTL.
local function depends_on_key(path, write)
  local test = path.tested
  while test and test ~= write.tested do
    if reads(test.condition, write.target) then return true end
    test = test.earlier
  end
  return false
end

---@param report check.report
---@return moonclave.cli.check.path_rule
return function(_, report)
  local rule, writes, expiries, lists, counters = {}, {}, {}, {}, {}

  function rule.assign(site, target, value)
    local base, key, had = target[1], target[2], maps.get(site.path.facts, target)
    values.has(key, function(part)
      if part.kind == "#" and part[1] == base then table.insert(lists, base) end
    end)
    if value == values.NIL or keeps_table(target, value) or not place_of(base) then return end
    if value.kind == "+" and key.constant then counters[place_of(target)] = true end

    local write = { site = site, target = target, tested = site.path.tested }
    write.place, write.table_place = place_of(target), place_of(base)
    write.is_update = had or reads(value, target)
    write.is_new = had == false or base.fields ~= nil
    table.insert(writes, write)
    paths.set(site.path, "marks", write, true)
  end

  function rule.call(site, name, arguments)
    if OF_LISTS[name] then lists[#lists + 1] = arguments[1] end
    if name ~= "expire" or not arguments[2] then return end
    local target, time = values.formula("index", arguments[1], arguments[2]), arguments[3]
    local place, table_place = place_of(target), place_of(arguments[1])
    if time ~= values.NIL then table.insert(expiries, { site = site, target = target }) end

    local is_any = place == ("%s[*]"):format(table_place)
    maps.each(site.path.marks, function(write)
      local is_meant = write.place == place or is_any and write.table_place == table_place
      if write.place and is_meant then
        paths.set(site.path, "marks", write, nil)
        write.is_chosen = write.is_chosen or not depends_on_key(site.path, write)
        write.expires = time and not paths.may_be_nil(site.path, time)
      end
    end)
  end

  function rule.succeed(path)
    maps.each(path.marks, function(write) write.is_open = true end)
  end

  local function is_unique(part)
    return UNIQUE[values.name_of(part)] or part.kind == "index" and counters[place_of(part)]
  end

  function rule.finish()
    local is_list, may_expire, always_expires = {}, {}, {}
    for _, list in ipairs(lists) do
      is_list[place_of(list) or ""] = true
    end
    for _, expiry in ipairs(expiries) do
      local list, key = place_of(expiry.target[1]), expiry.target[2]
      if is_list[list] and type(key.constant) ~= "string" then
        report(expiry.site.node, "expiring element", HOLE:format(list))
      elseif list then
        may_expire[place_of(expiry.target) or ""] = true
      end
    end

    for _, write in ipairs(writes) do
      if write.expires and not write.is_open then always_expires[write.place] = true end
    end
    for _, write in ipairs(writes) do
      local place = write.place
      local replaces = always_expires[place] and not values.has(write.target[2], is_unique)
      local is_stated = write.is_chosen or write.is_new or write.site.is_migration
      local may_clear = may_expire[place] and (write.is_update or replaces)
      if may_clear and write.is_open and not is_stated then
        report(write.site.node, "expiry", CLEARS:format(place))
      end
    end
  end

  return rule
end
