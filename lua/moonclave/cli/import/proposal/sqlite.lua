-- Proposes the declaration of the tables of a SQLite database. A column there may hold any values,
-- whatever its type, so the values decide. A rule that an app cannot declare, or that the rows
-- break, is named in a comment.
local catalog = require "moonclave.cli.import.catalog"
local collections = require "moonclave.base.collections"
local declaration = require "moonclave.sandbox.declaration"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local formats = require "moonclave.cli.import.formats"
local indexes = require "moonclave.sandbox.indexes"
local names = require "moonclave.cli.import.names"
local printer = require "moonclave.base.printer"
local proposal = require "moonclave.cli.import.proposal"

-- This lists the kinds of a column's values. A float holds no `large` or `infinite` one. A text
-- without digits is a `word`.
local KINDS = [[group_concat(DISTINCT CASE typeof(@)
  WHEN 'integer' THEN iif(@ IN (0, 1), 'bit', iif(@ BETWEEN -1 << 53 AND 1 << 53, 'whole', 'large'))
  WHEN 'real' THEN iif(abs(@) = 9e999, 'infinite', 'real')
  WHEN 'text' THEN iif(@ GLOB '*[0-9]*', 'text', 'text word') ELSE typeof(@) END)]]
local ORPHAN = [[SELECT 1 FROM (SELECT +%s AS parent FROM %s NOT INDEXED)
  WHERE parent NOTNULL AND parent COLLATE binary NOT IN (SELECT +%s FROM %s NOT INDEXED) LIMIT 1]]
local ACTIONS = { CASCADE = "cascade", ["SET NULL"] = "set_null" }
local KEY_COLUMNS_MAX, TABLES_MAX, REFERRING_NAME_MAX = 16, 100, 62 -- as in moonclave.sandbox
local ABOUT_TIMES = "Times become milliseconds since 1970. SQLite takes those without a zone for "
  .. "UTC, so change --zone if yours are local."
local ABOUT_RULES = "Defaults, checks and triggers are not copied. For tables that you do not "
  .. "need, add --ignore-tables %s."

---@class SqliteProposal
---@field database table
---@field found SourceTable[] all tables of the database
---@field lacking SourceTable[] those to declare
---@field sources table<string, SourceTable> the others, by their names in the app
---@field schema table<string, table> the app's
---@field options table

---@param text string
---@param patterns string separated by spaces
---@return boolean
local function has_any(text, patterns)
  for pattern in patterns:gmatch "%S+" do
    if text:find(pattern) then return true end
  end
  return false
end

---@param proposed ProposedTable
---@param what string
---@param why? string
local function leave_out(proposed, what, why)
  local remark = ("The %s is left out%s."):format(what, why and ", because " .. why or "")
  table.insert(proposed.remarks, remark)
end

--- Returns the types to try for a column, the best first.
---@param column table from catalog.columns
---@param kinds string
---@return string[]
local function candidates_of(column, kinds)
  local declared, types = column.type:lower(), {}
  local function allow(name, is_allowed) types[#types + 1] = is_allowed and name or nil end
  local has_numbers = has_any(kinds, "bit whole large real infinite")
  local has_text = kinds:find "text"
  local is_fractional = has_any(declared, "real floa doub numeric dec money")
  local is_numeric = is_fractional or declared:find "int"
  -- Without a type, SQLite has kept a text such as "007", which must not become a number.
  is_numeric = has_numbers and (is_numeric or not has_text) or is_numeric and not has_text

  if kinds:find "blob" or declared == "blob" and not has_numbers then return { "bytes" } end
  local is_time = has_any(declared, "datetime ^timestamp")
    or declared:find "^date" and has_numbers
  allow("integer", is_time)
  allow("boolean", declared:find "^bool" and not has_any(kinds, "whole large real infinite"))
  local is_whole = not has_any(kinds, "real infinite")
    and (not is_fractional or column.is_id or kinds:find "large")
  allow("integer", is_numeric and is_whole and not is_time)
  allow("number", is_numeric and not has_any(kinds, "large infinite"))
  column.needs_zone = is_time and has_text
  return collections.append(types, { "string", "bytes" })
end

--- Gives each column the first of its types with which the import can read all rows.
---@param work SqliteProposal
---@param each SourceTable
---@param columns table[]
local function choose_types(work, each, columns)
  local expressions, sources, trial = {}, {}, { name = "trial", columns = {} }
  for i, column in ipairs(columns) do
    expressions[i] = KINDS:gsub("@", { ["@"] = column.source }) .. " AS c" .. i
    sources[column.name], trial.columns[i] =
      column.source, { name = column.name, optional = true }
  end
  local sql = ("SELECT %s FROM %s NOT INDEXED"):format(
    table.concat(expressions, ", "),
    each.source
  )
  local kinds, types = work.database:select(sql)[1], {}
  for i, column in ipairs(columns) do
    column.kinds = kinds["c" .. i] or ""
    types[column.name] = candidates_of(column, column.kinds)
  end

  local options = collections.merge({ zone = "UTC" }, work.options)
  formats.check(options)
  proposal.add_key(trial, collections.keys(sources))
  repeat
    for i, column in ipairs(columns) do
      trial.columns[i + 1].type = types[column.name][1]
    end
    local declared = proposal.declared(trial)
    sql = catalog.select(each, declared, sources)
    local fault, cells = work.database:read(
      sql,
      { trial = declared },
      options,
      1,
      function() end
    )
    fault = cells[1] or fault
    local left = fault and types[fault.why:match "^column ([%w_]+):"] or {}
    table.remove(left, 1)
    if fault and not left[1] then
      local why = "%s: row %d of %s: %s. Nothing was imported"
      fail("bad_request", why, options[1], fault.number, each.name, fault.why)
    end
  until not fault

  -- Unless the column has text, an empty text and words such as NA are NULL.
  for _, column in ipairs(columns) do
    column.type = types[column.name][1]
    column.optional = column.notnull == "0" and column.pk == "0"
      or has_any(column.kinds, column.type == "string" and "null" or "null word")
  end
end

--- Sets the key, which is SQLite's if an app can have it, and the indexes.
---@param work SqliteProposal
---@param each SourceTable
---@param proposed table a ProposedTable, with its columns also `by_source`
local function add_indexes(work, each, proposed)
  local key, is_usable, seen = {}, true, {}
  for _, column in ipairs(proposed.columns) do
    if column.pk ~= "0" then
      key[tonumber(column.pk)] = column.name
      is_usable = is_usable and not column.optional and has_any(column.type, "integer string")
    end
  end
  local size = #collections.keys(key)
  proposed.key = is_usable and size == proposed.key_size and size <= KEY_COLUMNS_MAX and key
    or {}

  local sql = "SELECT * FROM pragma_index_list('%s') ORDER BY \"unique\" DESC, name"
  for _, found in ipairs(work.database:select(sql:format((each.name:gsub("'", "''"))))) do
    local index, is_plain = { unique = found.unique == "1" }, found.partial == "0"
    local parts =
      work.database:select(("PRAGMA index_xinfo(%s)"):format(catalog.quoted(found.name)))
    for _, part in ipairs(collections.filter(parts, function(part) return part.key == "1" end)) do
      local column, collation = proposed.by_source[(part.name or ""):lower()], part.coll:lower()
      is_plain = is_plain and column and has_any(collation, "^binary$ ^nocase$")
      if is_plain and not collections.contains(index, column.name) then
        index[#index + 1] = column.name
        if column.type == "string" then
          -- An app's index ignores the case of all of its columns, or of none.
          is_plain = index.ignore_case ~= (collation ~= "nocase") or not index.unique
          index.ignore_case = collation == "nocase"
        end
      end
    end

    local contents = table.concat(index, " ") .. (index.ignore_case and " *" or "")
    local is_key = contents == table.concat(proposed.key, " ")
    local is_full = #proposed.indexes == indexes.INDEXES_MAX // 2 -- References need some too.
    if not is_plain or #index > KEY_COLUMNS_MAX or is_full then
      leave_out(proposed, "index " .. printer.quote(found.name))
    elseif not (is_key or seen[contents]) then
      seen[contents] = true
      table.insert(proposed.indexes, index)
    end
  end

  local texts = {}
  for i, index in ipairs(proposed.indexes) do
    texts[i] = "by_" .. table.concat(index, "_")
  end
  for i, name in ipairs(names.propose(texts)) do
    proposed.indexes[i].name = name
  end
end

---@param work SqliteProposal
---@param each SourceTable
---@param name string
---@return table
local function propose_table(work, each, name)
  local all, ignored = catalog.columns(work.database, each, work.options.ignore_columns, name)
  local texts = collections.pluck(all, "name")
  local proposed =
    { name = name, each = each, columns = {}, by_source = {}, indexes = {}, remarks = {} }
  proposed.remarks[1] = proposal.origin(name, each.name)
  proposed.key_size = #collections.filter(all, function(column) return column.pk ~= "0" end)
  for i, column_name in ipairs(names.propose(texts)) do
    local column = all[i]
    if column.is_generated and not ignored[i] then
      leave_out(proposed, "generated column " .. column_name)
    elseif not ignored[i] then
      column.name, column.source, column.is_id =
        column_name, catalog.quoted(texts[i]), column.pk ~= "0"
      column.remark = proposal.origin(column_name, texts[i])
      proposed.by_source[texts[i]:lower()] = column
      table.insert(proposed.columns, column)
    end
  end

  proposed.links = work.database:select(("PRAGMA foreign_key_list(%s)"):format(each.source))
  for _, link in ipairs(proposed.links) do
    (proposed.by_source[link.from:lower()] or {}).is_id = true
  end
  choose_types(work, each, proposed.columns)
  add_indexes(work, each, proposed)
  if not proposed.key[1] then proposal.add_key(proposed, texts) end
  return proposed
end

--- Returns true if a table refers to another one, possibly through others.
---@param child table
---@param parent table
---@param is_seen table<table, true>
---@return boolean
local function reaches(child, parent, is_seen)
  for _, between in ipairs(not is_seen[child] and child.parents or {}) do
    is_seen[child] = true
    if between == parent or reaches(between, parent, is_seen) then return true end
  end
  return false
end

--- Declares a foreign key, or returns the reason why that is impossible.
---@param work SqliteProposal
---@param child table
---@param link table a row of foreign_key_list
---@param parent table? a proposed or a declared table
---@return string?
local function add_reference(work, child, link, parent)
  local column, key = child.by_source[link.from:lower()], nil
  for _, other in ipairs(child.links) do
    if other.id == link.id and other ~= link then return "it has several columns" end
  end
  if not (parent and column) then return "the app would lack its table or its column" end

  local key_type = declaration.by_name(parent.columns)[parent.key[1]].type
  local texts = collections.pluck(catalog.columns(work.database, parent.each, nil, ""), "name")
  for i, name in pairs((names.match(texts, collections.pluck(parent.columns, "name")))) do
    local is_meant = not link.to or link.to:lower() == texts[i]:lower()
    if name == parent.key[1] and not parent.key[2] and is_meant then
      key = catalog.quoted(texts[i])
    end
  end
  if not key or key_type ~= column.type then return "it is not to a key of the same type" end
  if column.references or parent.keep_ms or #column.name > REFERRING_NAME_MAX then
    return "an app cannot declare it"
  end
  -- An import writes one table after the other, and can sort the rows by one reference.
  if reaches(parent, child, {}) then return "it closes a cycle" end
  local orphan = ORPHAN:format(column.source, child.each.source, key, parent.each.source)
  if work.database:select(orphan)[1] then return "some rows have no parent" end

  column.references, column.on_delete = parent.name, ACTIONS[link.on_delete]
  if column.on_delete == "set_null" and not column.optional then column.on_delete = nil end
  child.parents = collections.append(child.parents or {}, { parent })
end

--- Raises the error with the declaration.
---@param work SqliteProposal
return function(work)
  local tables, by_source, notes, options = {}, {}, {}, work.options
  for name, each in pairs(work.sources) do
    by_source[each.name:lower()] =
      collections.merge({ name = name, each = each }, work.schema[name])
  end

  if #work.lacking + #collections.keys(work.schema) > TABLES_MAX then
    local why = "the app lacks %d tables of %s, but may have only %d in all: choose some with "
      .. "--table or --ignore-tables. Nothing was imported"
    fail("bad_request", why, #work.lacking, options[1], TABLES_MAX)
  end

  local table_names = proposal.table_names(collections.pluck(work.found, "name"))
  for i, each in ipairs(work.found) do
    if each.obstacle then
      local why = "%s: the table %s: %s. To import the others, add --ignore-tables %s"
      fail("bad_request", why, options[1], each.name, each.obstacle, format.argument(each.name))
    elseif collections.contains(work.lacking, each) then
      tables[#tables + 1] = propose_table(work, each, table_names[i])
      by_source[each.name:lower()] = tables[#tables]
    end
  end

  for _, child in ipairs(tables) do
    for _, link in ipairs(child.links) do
      local why = link.seq == "0"
        and add_reference(work, child, link, by_source[link.table:lower()])
      local what = ("reference from %s to %s"):format(
        printer.quote(link.from),
        printer.quote(link.table)
      )
      if why then leave_out(child, what, why) end
    end
    for _, column in ipairs(child.columns) do
      if column.needs_zone and column.type == "integer" and not options.zone then
        options.zone, notes[1] = "UTC", ABOUT_TIMES
      end
    end
  end

  if options.table then options.table = tables[1].name end
  local ignoring = table.concat(collections.pluck(work.lacking, "name"), ",")
  table.insert(notes, ABOUT_RULES:format(tables[4] and "A,B" or format.argument(ignoring)))
  proposal.raise(tables, options, notes)
end
