-- Makes random SELECTs on the tables of tables.lua. SQL defines exactly one result for each of
-- them: an ORDER BY names all columns of the result, and only then is there a LIMIT.
--
-- A term is { sql, type, values }: an expression, with constants that are worth comparing it to.
-- A source is { sql, terms, count }: what follows FROM, its columns, and a guess of its rows.
local data = require "support.workloads.selects.tables"

local M = {}

-- The oracle has no index, so a join or a correlated subquery may compare only so many pairs.
local PAIRS_MAX = 30000
local COLLATION = " COLLATE ignore_case"
local SMALL_NUMBERS = { 0, 1, 2, 3, 4, 10 }
local COMPARISONS = { "=", "=", "=", "=", "<", "<=", ">", ">=", "<>", "IS", "IS NOT" }
local JOINS = { "JOIN", "JOIN", "JOIN", "CROSS JOIN", "LEFT JOIN", "LEFT JOIN", "LEFT JOIN" }
local FRAMES = {
  "",
  "ROWS 1 PRECEDING",
  "ROWS BETWEEN 2 PRECEDING AND 1 FOLLOWING",
  "ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING",
  "ROWS BETWEEN 1 FOLLOWING AND 3 FOLLOWING",
  "GROUPS BETWEEN 1 PRECEDING AND CURRENT ROW",
  "GROUPS BETWEEN 2 PRECEDING AND 1 PRECEDING",
  "RANGE BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING EXCLUDE GROUP",
}

local tables, aliases, common_tables -- of the statement that is being made
local query, condition

local function chance(percent) return math.random(100) <= percent end
local function pick(list) return list[math.random(#list)] end

local function several(most, make)
  local list = {}
  for i = 1, math.random(most) do
    list[i] = make(i)
  end
  return list
end

local function filter(list, accepts)
  local found = {}
  for _, one in ipairs(list) do
    if accepts(one) then table.insert(found, one) end
  end
  return found
end

local function both(one, other)
  return table.move(other, 1, #other, #one + 1, { table.unpack(one) })
end

local function join(terms)
  local texts = {}
  for i, term in ipairs(terms) do
    texts[i] = term.sql
  end
  return table.concat(texts, ", ")
end

local function derived(term, sql) return { sql = sql, type = term.type, values = term.values } end
local function number(sql) return { sql = sql, type = "integer", values = SMALL_NUMBERS } end
local function is_text(term) return term.type == "string" end

-- ---- expressions ----

-- Braces mark a constant that the node gets as an argument. Constants from the same `place`, which
-- is between 0 and 1, tend to be in the same row.
local function constant(term, place)
  local value = term.values[math.ceil((place or math.random()) * #term.values)]
  if value == nil then value = is_text(term) and "ann" or 1 end
  if math.type(value) and chance(15) then value = value + pick { -1, 1, 5 } end
  if chance(2) then return "NULL" end
  return chance(30) and "{" .. data.literal(value) .. "}" or data.literal(value)
end

-- Returns a term that can be compared with this one, if possible of the same name.
local function partner(term, terms)
  local named = filter(terms, function(one) return one.name and one.name == term.name end)
  local typed = filter(terms, function(one) return one.type == term.type end)
  return named[1] and chance(85) and pick(named) or typed[1] and pick(typed)
end

local function collated(term, sql)
  return is_text(term) and chance(15) and sql .. COLLATION or sql
end

local function expression(source, depth)
  local term = pick(source.terms)
  if chance(80) then return term end
  if depth > 0 and chance(40) then
    local inner = query(depth - 1, { types = { term.type }, outer = source, is_scalar = true })
    return derived(term, "(" .. inner.sql .. ")")
  end
  return derived(
    term,
    pick {
      ("coalesce(%s, %s)"):format(term.sql, constant(term)),
      -- A collation would also apply to the value, and make its order ambiguous.
      ("CASE WHEN %s THEN %s END"):format(condition(source, 0):gsub(COLLATION, ""), term.sql),
      is_text(term) and term.sql .. " || 'x'" or term.sql .. " + 1",
    }
  )
end

-- ---- conditions ----

local function list_of(term)
  return table.concat(several(4, function() return constant(term) end), ", ")
end

local function comparison(term, place)
  local choice, negation = math.random(100), chance(15) and "NOT " or ""
  if choice <= 50 then
    local left, right = term.sql, constant(term, place)
    if chance(30) then
      left = collated(term, left)
    else
      right = collated(term, right)
    end
    return ("%s %s %s"):format(left, pick(COMPARISONS), right)
  elseif choice <= 78 then
    return ("%s %sIN (%s)"):format(collated(term, term.sql), negation, list_of(term))
  elseif choice <= 88 then
    return ("%s %sBETWEEN %s AND %s"):format(term.sql, negation, constant(term), constant(term))
  elseif choice <= 93 and is_text(term) then
    return term.sql .. pick { " LIKE 'a%'", " GLOB 'b*'", " LIKE '%o%'" }
  end
  return term.sql .. pick { " IS NULL", " IS NOT NULL" }
end

-- Fixes the first columns of a table and limits the next ones, as a search in an index does.
local function search(source)
  local at, place, parts = chance(60) and 1 or math.random(#source.terms), math.random(), {}
  for i = 1, math.min(math.random(2, 3), #source.terms - at + 1) do
    local term = source.terms[at + i - 1]
    parts[i] = i == 1 and term.sql .. " = " .. constant(term, place)
      or i == 2 and chance(50) and ("%s IN (%s)"):format(term.sql, list_of(term))
      or comparison(term, place)
  end
  return "(" .. table.concat(parts, " AND ") .. ")"
end

local function subquery_condition(source, depth)
  local negation = chance(25) and "NOT " or ""
  local left, types = { pick(source.terms), chance(35) and pick(source.terms) or nil }, {}
  if chance(35) then
    return ("%sEXISTS (<<%s>>)"):format(negation, query(depth - 1, { outer = source }).sql)
  end
  for i, term in ipairs(left) do
    types[i] = term.type
  end
  local is_scalar = #left == 1 and chance(30)
  local inner =
    query(depth - 1, { types = types, like = left, outer = source, is_scalar = is_scalar })
  local operator = is_scalar and pick(COMPARISONS) or negation .. "IN"
  return ("(%s) %s (%s)"):format(join(left), operator, inner.sql)
end

function condition(source, depth)
  local choice, term = math.random(100), pick(source.terms)
  if choice <= 6 then
    return ("(%s OR %s)"):format(search(source), search(source))
  elseif choice <= 28 then
    local operator = chance(35) and "AND" or "OR"
    return ("(%s %s %s)"):format(condition(source, depth), operator, condition(source, depth))
  elseif choice <= 46 then
    return search(source)
  elseif choice <= 56 and depth > 0 then
    return subquery_condition(source, depth)
  elseif choice <= 61 then
    local other = collated(term, partner(term, source.terms).sql)
    return ("%s %s %s"):format(term.sql, pick(COMPARISONS), other)
  elseif choice <= 65 then
    local other = pick(source.terms)
    local row = ("(%s, %s)"):format(constant(term), constant(other))
    local test = chance(70) and pick(COMPARISONS) .. " " .. row or "IN (VALUES " .. row .. ")"
    return ("(%s, %s) %s"):format(term.sql, other.sql, test)
  elseif choice <= 69 then
    return ("(%s OR %s)"):format(comparison(term), comparison(term))
  elseif choice <= 71 then
    return "NOT (" .. condition(source, depth) .. ")"
  end
  return comparison(term)
end

-- ---- sources ----

local function named(sql, columns, count)
  aliases = aliases + 1
  local terms = {}
  for i, column in ipairs(columns) do
    terms[i] = derived(column, ("t%d.%s"):format(aliases, column.name))
    terms[i].name = column.name
  end
  return { sql = ("%s AS t%d"):format(sql, aliases), terms = terms, count = count }
end

local function single_source(depth, count_max)
  if depth > 0 and chance(18) then
    local inner = query(depth - 1, { count_max = count_max })
    if chance(70) then return named("(" .. inner.sql .. ")", inner.columns, inner.count) end
    table.insert(common_tables, ("w%d AS (%s)"):format(#common_tables + 1, inner.sql))
    return named("w" .. #common_tables, inner.columns, inner.count)
  elseif chance(4) then
    local value = { name = "value", type = "integer", values = SMALL_NUMBERS }
    return named(data.LIST, { value }, 6)
  end
  local one = pick(filter(tables, function(t) return t.count <= math.max(count_max, 6) end))
  if one.count == 0 and chance(90) then return single_source(0, count_max) end
  return named(one.name, one.columns, math.max(one.count, 1))
end

local function joined(left, right, depth)
  local kind = chance(12) and pick { "RIGHT JOIN", "FULL JOIN" } or pick(JOINS)
  local source = { terms = both(left.terms, right.terms) }
  local term, other = pick(right.terms), nil
  for _ = 1, 3 do
    if other and other.name == term.name then break end
    term = pick(right.terms)
    other = partner(term, left.terms)
  end

  local constraint = "ON " .. condition(source, 0)
  source.count = left.count * right.count
  if other and chance(95) then
    local namesakes = filter(left.terms, function(one) return one.name == term.name end)
    local has_list = left.sql:find "json_each" -- It has a column `id` too.
    constraint = ("ON %s = %s"):format(term.sql, collated(other, other.sql))
    if chance(30) then
      constraint = constraint .. pick { " AND ", " AND ", " OR " } .. condition(source, depth)
    elseif #namesakes == 1 and chance(25) and not (term.name == "id" and has_list) then
      constraint = "USING (" .. term.name .. ")"
    end
    source.count = math.max(left.count, right.count, source.count // 6)
  end
  source.sql = ("%s %s %s %s"):format(left.sql, kind, right.sql, constraint)
  return source
end

local function any_source(depth, count_max)
  local source = single_source(depth, count_max)
  for _ = 1, pick { 0, 0, 0, 1, 1, 2, 2, 3 } do
    if source.count * 6 > count_max then break end
    source = joined(source, single_source(depth, count_max // source.count), 0)
  end
  return source
end

-- ---- queries ----

local function aggregate(source)
  local term = pick(source.terms)
  local name =
    pick(is_text(term) and { "count", "min", "max" } or { "count", "min", "max", "sum" })
  local sql = ("%s(%s%s)"):format(name, chance(25) and "DISTINCT " or "", term.sql)
  if chance(15) then
    name, sql = "count", "count(*)"
  end
  if chance(25) then sql = ("%s FILTER (WHERE %s)"):format(sql, condition(source, 0)) end
  local keeps_type = name == "min" or name == "max" or name == "sum" and term.type == "number"
  return keeps_type and derived(term, sql) or number(sql)
end

local function direction()
  return pick { "", "", " DESC", " DESC" }
    .. (chance(15) and pick { " NULLS FIRST", " NULLS LAST" } or "")
end

-- The window is ordered by all other columns of the result, so its equal rows are interchangeable.
local function window(terms)
  local term, order = pick(terms), {}
  for i, one in ipairs(terms) do
    order[i] = one.sql .. direction()
  end
  local partition = chance(40) and "PARTITION BY " .. pick(terms).sql .. " " or ""
  local over = partition .. "ORDER BY " .. table.concat(order, ", ")
  if chance(25) then
    return number(("%s() OVER (%s)"):format(pick { "row_number", "rank", "dense_rank" }, over))
  end

  over = ("OVER (%s %s)"):format(over, pick(FRAMES))
  if chance(25) then
    local name = pick { "lag", "lead", "first_value", "last_value" }
    return derived(term, ("%s(%s) %s"):format(name, term.sql, over))
  end
  local name = pick { "min", "max", "count", is_text(term) and "group_concat" or "sum" }
  local only = chance(35) and ("FILTER (WHERE %s) "):format(condition({ terms = terms }, 0))
    or ""
  local sql = ("%s(%s) %s%s"):format(name, term.sql, only, over)
  return name == "count" and number(sql) or derived(term, sql)
end

-- Returns the terms of a result, and what follows its WHERE.
local function result_of(source, depth)
  local choice = math.random(100)
  if choice <= 15 then
    return several(2, function() return aggregate(source) end), ""
  end
  if choice <= 60 or choice > 85 then
    return several(3, function() return expression(source, depth) end), ""
  end

  local terms = several(2, function() return pick(source.terms) end)
  if choice > 73 then
    local windows = source.count <= 240 and several(2, function() return window(terms) end)
      or {}
    return both(terms, windows), ""
  end
  local rest = " GROUP BY " .. join(terms)
  terms = both(terms, several(2, function() return aggregate(source) end))
  if chance(35) then rest = rest .. " HAVING " .. comparison(pick(terms)) end
  return terms, rest
end

-- Returns terms of the wanted types.
local function typed_result(source, wants)
  local terms, is_aggregate = {}, wants.is_scalar and chance(50)
  for i, type in ipairs(wants.types) do
    local term = partner(wants.like and wants.like[i] or { type = type }, source.terms)
    terms[i] = term or { sql = type == "string" and "'bob'" or "1", type = type, values = {} }
    if type == "number" and not term then terms[i].sql = "1.0" end
    if is_aggregate then
      terms[i] = derived(terms[i], ("%s(%s)"):format(pick { "min", "max" }, terms[i].sql))
    end
  end
  return terms, ""
end

local function simple_query(depth, wants)
  local outer = wants.outer
  local is_correlated = outer and (outer.count or PAIRS_MAX) <= 240 and chance(60)
  local count_max = is_correlated and PAIRS_MAX // 10 // outer.count or outer and 600
  local source =
    any_source(is_correlated and 0 or depth, wants.count_max or count_max or PAIRS_MAX)
  if is_correlated then depth = 0 end

  local conditions = chance(75) and { condition(source, depth) } or {}
  local term = pick(source.terms)
  local other = is_correlated and partner(term, outer.terms)
  if other then table.insert(conditions, term.sql .. " = " .. other.sql) end
  local where = conditions[1] and " WHERE " .. table.concat(conditions, " AND ") or ""

  local terms, rest = (wants.types and typed_result or result_of)(
    source,
    wants.types and wants or depth
  )
  local list, columns = {}, {}
  for i, one in ipairs(terms) do
    list[i] = ("%s AS c%d"):format(one.sql, i)
    columns[i] = { name = "c" .. i, type = one.type, values = one.values }
  end
  local select = chance(20) and "SELECT DISTINCT " or "SELECT "
  local sql = select .. table.concat(list, ", ") .. " FROM " .. source.sql .. where .. rest
  return { sql = sql, columns = columns, count = source.count }
end

-- `wants` may have the `types` of the result, terms that its columns should be `like`, the source
-- of the `outer` query, a `count_max` for the rows that are read, and `is_scalar` for one row.
function query(depth, wants)
  local result = simple_query(depth, wants)
  if chance(10) then
    local types = {}
    for i, column in ipairs(result.columns) do
      types[i] = column.type
    end
    local other =
      simple_query(0, { types = types, count_max = math.min(wants.count_max or 240, 240) })
    local operator = pick { "UNION ALL", "UNION ALL", "UNION", "INTERSECT", "EXCEPT" }
    result.sql = ("%s %s %s"):format(result.sql, operator, other.sql)
    result.count = result.count + other.count
  end

  -- Comparing thousands of rows would take most of the time.
  local is_large = wants.is_outermost and result.count > 1000
  result.is_ordered = wants.is_scalar or is_large or chance(wants.is_outermost and 60 or 15)
  if not result.is_ordered then return result end
  local order = {}
  for i, column in ipairs(result.columns) do
    table.insert(order, chance(70) and i or 1, column.name .. direction())
  end
  result.sql = result.sql .. " ORDER BY " .. table.concat(order, ", ")
  if wants.is_scalar or is_large or chance(50) then
    local offset = chance(25) and " OFFSET " .. math.random(5) or ""
    result.sql = result.sql
      .. " LIMIT "
      .. (wants.is_scalar and 1 or pick { 1, 3, 20, 200 })
      .. offset
  end
  if wants.is_scalar then result.sql = "<<" .. result.sql .. ">>" end
  return result
end

-- Returns { sql, arguments, plain, is_ordered }, drawn from math.random. `plain` is the statement
-- for the oracle. It has no parameters, and avoids two forms that old releases of SQLite get wrong
-- even without indexes: json_each in a join, and OFFSET directly in a scalar subquery or in EXISTS.
-- Those subqueries are marked with << and >>.
function M.generate(from_tables)
  tables, aliases, common_tables = from_tables, 0, {}
  local result = query(2, { is_outermost = true })
  local with = common_tables[1] and "WITH " .. table.concat(common_tables, ", ") .. " " or ""
  local marked, arguments = with .. result.sql, {}
  local sql = marked:gsub("<<", ""):gsub(">>", ""):gsub("{(.-)}", function(text)
    table.insert(arguments, text:match "^'(.*)'$" or tonumber(text))
    return "?"
  end)
  local plain = marked
    :gsub("[{}]", "")
    :gsub("json_each%b()", "list")
    :gsub("<<", "SELECT * FROM (")
    :gsub(">>", ")")
  return { sql = sql, arguments = arguments, plain = plain, is_ordered = result.is_ordered }
end

return M
