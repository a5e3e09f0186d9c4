-- Checks the indexes, references and searched columns of an SQL table, for schema.lua.
-- src/replicated/rows/schema.h describes the results, and has the same limits.
local declaration = require "moonclave.sandbox.declaration"

local fail, names_of = declaration.fail, declaration.names_of
local is_list, by_name, list_of = declaration.is_list, declaration.by_name, declaration.list_of

local M = {}

local INDEXES_MAX = 32 -- with a name, and as many without
local WHERE_COLUMNS_MAX, WHERE_VALUES_MAX = 8, 32
local REFERRING_NAME_BYTES_MAX = 62 -- The name of its index has one more byte.
local SEARCHED_NAME_BYTES_MAX = 48 -- FTS5 makes tables such as NAME_search_docsize.

M.INDEXES_MAX = INDEXES_MAX

-- Splits a table into its fields with names, and the others.
local function split(mixed)
  local named, others = {}, {}
  for key, value in pairs(mixed) do
    local part = type(key) == "string" and named or others
    part[key] = value
  end
  return named, others
end

-- ---- indexes without a name ----

-- Returns true for the index on `_index` and `_number`.
function M.is_write_order(index)
  return is_list(index) and #index == 2 and index[1] == "_index" and index[2] == "_number"
end

local function unnamed_indexes_of(place, declared, columns)
  if not is_list(declared) or #declared > INDEXES_MAX then
    fail(
      place,
      ' must be a list of at most %d lists, as in { { "time" } }, or have names',
      INDEXES_MAX
    )
  end

  local indexes, seen = {}, {}
  for i, index in ipairs(declared) do
    if type(index) == "table" and (index.unique or index.ignore_case or index.where) then
      fail(
        place,
        '[%d] has options, so it needs a name: { by_email = { "email", unique = true } }',
        i
      )
    end

    indexes[i] = M.is_write_order(index) and { table.unpack(index) }
      or list_of(("%s[%d]"):format(place, i), index, columns)
    local text = table.concat(index, ", ")
    if seen[text] then fail(place, " has the index on %s twice", text) end
    seen[text] = true
  end

  return indexes
end

-- ---- named indexes ----

local function is_less(a, b)
  if type(a) == "boolean" then return b and not a end
  return a < b
end

-- A declaration is plain data, in which null is the only userdata.
local function is_null(value) return type(value) == "userdata" end

-- Returns the values sorted and without repetitions, so that equal conditions have equal bytes.
-- Returns "null" for the condition that the column is NULL.
local function values_of(place, declared, column)
  if is_null(declared) then
    if not column.optional then fail(place, " is null, but the column is not optional") end
    return "null"
  end

  local given, values, seen = type(declared) == "table" and declared or { declared }, {}, {}
  if not is_list(given) or #given == 0 or #given > WHERE_VALUES_MAX then
    fail(place, " must be a value, or a list of 1 to %d values", WHERE_VALUES_MAX)
  end

  for _, item in ipairs(given) do
    if is_null(item) then
      fail(place, " has null in a list: write `%s = null`, or list only values", column.name)
    end
    local value = declaration.constant_of(column.type, item)
    if value == nil then
      fail(place, ' must fit the type "%s". %s', column.type, declaration.CONSTANT_LIMITS)
    end
    if not seen[value] then values[#values + 1] = value end
    seen[value] = true
  end

  table.sort(values, is_less)
  return values
end

-- Returns the result of values_of, or { except = such a result }.
local function condition_of(place, declared, column)
  if type(declared) ~= "table" or declared.except == nil then
    return values_of(place, declared, column)
  end
  if #(names_of(declared) or {}) ~= 1 then
    fail(place, ' must have nothing beside `except`, as in { except = { "a", "b" } }')
  end
  for _, item in ipairs(is_list(declared.except) and declared.except or {}) do
    if is_null(item) then
      fail(place, ".except always leaves out NULL: remove null from the list")
    end
  end
  return { except = values_of(place .. ".except", declared.except, column) }
end

local function where_of(place, declared, columns)
  if declared == nil then return nil end
  local names, where = names_of(declared) or {}, {}
  if not names[1] or #names > WHERE_COLUMNS_MAX then
    fail(
      place,
      ' must have the values of 1 to %d columns: { status = { "new", "paid" } }',
      WHERE_COLUMNS_MAX
    )
  end
  for _, name in ipairs(names) do
    if not columns[name] then fail(place, ": the table has no column `%s`", name) end
    where[name] = condition_of(place .. "." .. name, declared[name], columns[name])
  end
  return where
end

local function flag_of(place, value)
  if value ~= nil and type(value) ~= "boolean" then fail(place, " must be true or false") end
  return value or nil
end

local function has_string(names, columns)
  for _, name in ipairs(names) do
    if columns[name].type == "string" then return true end
  end
  return false
end

local function named_index_of(place, name, declared, columns)
  declaration.check_name(place, name)
  local options, list = split(type(declared) == "table" and declared or {})
  declaration.check_options(place, options, "unique, ignore_case and where")
  local index = {
    name = name,
    columns = list_of(place, list, columns),
    unique = flag_of(place .. ".unique", options.unique),
    ignore_case = flag_of(place .. ".ignore_case", options.ignore_case),
    where = where_of(place .. ".where", options.where, columns),
  }
  if index.ignore_case and not has_string(index.columns, columns) then
    fail(place, '.ignore_case has no effect without a column of the type "string": remove it')
  end
  return index
end

local function escape(byte) return ("\\x%02X"):format(byte:byte()) end

-- Returns a value in Lua syntax, as one line of UTF-8.
local function literal_of(value)
  if type(value) ~= "string" then
    return tostring(math.type(value) and math.tointeger(value) or value)
  end
  return '"'
    .. value:gsub(utf8.len(value) and '[\0-\31"\\]' or '[\0-\31"\\\128-\255]', escape)
    .. '"'
end

local function alternatives_of(values)
  if values == "null" then return values end
  local literals = {}
  for i, value in ipairs(values) do
    literals[i] = literal_of(value)
  end
  return table.concat(literals, " or ")
end

-- Describes the contents of a named index, as in `(a, b) ignoring case where c = 1 or 2`. Two
-- indexes have the same text exactly if rows_match_index in src/replicated/rows/schema.h matches
-- them.
function M.contents_of(index)
  local conditions = {}
  for i, name in ipairs(names_of(index.where) or {}) do
    local values = index.where[name]
    local excluded = values ~= "null" and values.except
    conditions[i] = name
      .. (excluded and " is not " or " = ")
      .. alternatives_of(excluded or values)
  end
  return ("(%s)%s%s"):format(
    table.concat(index.columns, ", "),
    index.ignore_case and " ignoring case" or "",
    index.where and " where " .. table.concat(conditions, ", ") or ""
  )
end

local function named_indexes_of(place, declared, columns)
  local indexes, seen = {}, {}
  for i, name in ipairs(names_of(declared)) do
    indexes[i] = named_index_of(place .. "." .. name, name, declared[name], columns)
    local contents = M.contents_of(indexes[i])
    if seen[contents] then
      fail(
        place,
        ": `%s` and `%s` have the same rows in the same order: keep one",
        seen[contents],
        name
      )
    end
    seen[contents] = name
  end
  return indexes
end

-- ---- references ----

local function check_set_null(place, options, column)
  if not column.optional then
    fail(place, ' needs an optional column: declare its type as "%s?"', column.type)
  end
  if options.fill then
    fail(place, " cannot be used with a fill, which would replace the NULL: remove one of them")
  end
end

-- Sets `references` and `on_delete` in a column of the schema, from its declared options.
function M.declare_reference(place, options, column)
  local parent, on_delete = options.references, options.on_delete
  if parent == nil and on_delete == nil then return end
  if type(parent) ~= "string" then fail(place, ".references must be the name of a table") end
  if on_delete == "set_null" then
    check_set_null(place .. '.on_delete = "set_null"', options, column)
  elseif on_delete ~= nil and on_delete ~= "reject" and on_delete ~= "cascade" then
    fail(place, '.on_delete must be "reject", "cascade" or "set_null"')
  end
  if #column.name > REFERRING_NAME_BYTES_MAX then
    fail(
      place,
      ": with `references`, a name has at most %d characters",
      REFERRING_NAME_BYTES_MAX
    )
  end
  column.references, column.on_delete = parent, on_delete ~= "reject" and on_delete or nil
end

local function check_reference(place, column, parent)
  local name = column.references
  if not parent then fail(place, ": there is no table `%s`", name) end
  if parent.key[2] then
    fail(
      place,
      ": the key of `%s` has %d columns, but a reference needs a key of one",
      name,
      #parent.key
    )
  end

  local kind = by_name(parent.columns)[parent.key[1]].type
  if kind ~= column.type then
    fail(place, ': the key of `%s` is "%s", so the column must have that type too', name, kind)
  end

  if parent.keep_ms then
    fail(
      place,
      ": `%s` has keep_ms, so its rows would expire while others refer to them: "
        .. "remove keep_ms, and delete old rows in a timer",
      name
    )
  end
end

-- Raises an error unless each reference in a schema fits the table that it names.
function M.check_references(tables)
  for _, name in ipairs(names_of(tables)) do
    for _, column in ipairs(tables[name].columns) do
      if column.references then
        local place = ("sql.tables.%s.columns.%s.references"):format(name, column.name)
        check_reference(place, column, tables[column.references])
      end
    end
  end
end

-- Deleting a row must find the rows that refer to it, so each referring column needs an index.
local function add_reference_indexes(named, result)
  local is_indexed = { [result.key[1]] = true }
  for _, index in ipairs(named) do
    if not index.where and not index.ignore_case then is_indexed[index.columns[1]] = true end
  end
  for _, column in ipairs(result.columns) do
    if column.references and not is_indexed[column.name] then
      named[#named + 1] = { name = "_" .. column.name, columns = { column.name } }
    end
  end
  table.sort(named, function(a, b) return a.name < b.name end)
end

-- ---- text search ----

-- FTS5 has the first two columns itself. The view that it reads cannot have the other two.
local UNSEARCHABLE = { rank = true, rowid = true, ["true"] = true, ["false"] = true }

local function check_search_names(place, name, tables)
  local index = name .. "_search"
  if name == "sqlite" or name == "pragma" then
    fail(place, ": SQLite reserves the name %s: rename the table", index)
  end
  if #name > SEARCHED_NAME_BYTES_MAX then
    fail(
      place,
      ": the name of a searched table has at most %d characters",
      SEARCHED_NAME_BYTES_MAX
    )
  end

  for _, other in ipairs(names_of(tables)) do
    if (other .. "_"):sub(1, #index + 1) == index .. "_" then
      fail(place, " reserves the names %s and %s_*: rename the table `%s`", index, index, other)
    end
  end

  for _, columns in ipairs { tables[name].key, tables[name].search } do
    for _, column in ipairs(columns) do
      if UNSEARCHABLE[column] or column == index then
        fail(
          place,
          ": SQLite reserves a name in a search index: rename the column `%s`",
          column
        )
      end
    end
  end
end

-- Raises an error if a schema uses a name that a search index needs
-- (src/node/tables/search/search.h).
function M.check_searches(tables)
  for _, name in ipairs(names_of(tables)) do
    if tables[name].search then
      check_search_names("sql.tables." .. name .. ".search", name, tables)
    end
  end
end

-- Sets `search` and `tokenizer` in `result`, a table of the schema that has its columns.
local function declare_search(place, declared, result)
  if declared == nil then return end
  local columns, options, list = by_name(result.columns), {}, declared
  if type(declared) == "table" then
    options, list = split(declared)
  end
  declaration.check_options(place, options, "ignore_accents")
  if options.ignore_accents ~= nil and type(options.ignore_accents) ~= "boolean" then
    fail(place .. ".ignore_accents", " must be true or false")
  end
  local search = list_of(place, list, columns)
  for _, name in ipairs(search) do
    if columns[name].type ~= "string" then
      fail(place, ': the column `%s` must have the type "string"', name)
    end
  end
  result.search, result.tokenizer = search, options.ignore_accents and "unaccented" or "symbols"
end

-- Describes the search index of a schema's table, as in "(name) ignoring accents", or returns nil.
function M.describe_search(declared)
  local accents = declared.tokenizer == "unaccented" and " ignoring accents" or ""
  return declared.search and ("(%s)%s"):format(table.concat(declared.search, ", "), accents)
end

-- ---- a table ----

local function check_no_document(place, names, columns)
  for _, name in ipairs(names or {}) do
    if columns[name] and columns[name].json then
      local text = ": the column `%s` is a list or a map, so it can be in no key, index or search: "
        .. "copy the field into a computed column, or the items into a second table"
      fail(place, text, name)
    end
  end
end

local function check_no_documents(place, result, columns)
  check_no_document(place .. ".key", result.key, columns)
  check_no_document(place .. ".search", result.search, columns)
  for _, index in ipairs(result.indexes) do
    check_no_document(place .. ".indexes", index, columns)
  end
  for _, index in ipairs(result.named_indexes or {}) do
    check_no_document(place .. ".indexes." .. index.name, index.columns, columns)
    check_no_document(place .. ".indexes." .. index.name, names_of(index.where), columns)
  end
end

-- Sets `indexes`, `named_indexes` and `search` in `result`, a table of the schema that has its
-- columns and its key. `declared` is the table's declaration.
function M.declare(place, declared, result)
  local columns, with_name, without_name = by_name(result.columns), {}, declared.indexes
  if declared.indexes == nil or type(declared.indexes) == "table" then
    with_name, without_name = split(declared.indexes or {})
  end
  result.indexes = unnamed_indexes_of(place .. ".indexes", without_name, columns)
  local named = named_indexes_of(place .. ".indexes", with_name, columns)
  add_reference_indexes(named, result)
  if #named > INDEXES_MAX then
    fail(
      place,
      " has more than %d named indexes, including those of its references",
      INDEXES_MAX
    )
  end
  result.named_indexes = named[1] and named
  declare_search(place .. ".search", declared.search, result)
  check_no_documents(place, result, columns)
end

return M
