-- Computes the *stored* schema of a deploy: the tables that the new version declares, together with
-- the dormant tables and columns. Like schema.lua, it runs on every node, so nothing here may
-- depend on the order of a table. src/replicated/rows/schema.h describes both forms.
--
-- A column becomes dormant by a rename, so a SELECT of the app cannot confuse it with another
-- column, and the rules of renames bring it back when a version declares it again.
local declaration = require "moonclave.sandbox.declaration"
local indexes = require "moonclave.sandbox.indexes"
local retired = require "moonclave.sandbox.retired"
local schema = require "moonclave.sandbox.schema"

local by_name, names_of, fail = declaration.by_name, declaration.names_of, declaration.fail
local is_dormant, PREFIX = schema.is_dormant_column, schema.DORMANT_PREFIX

local M = {}

local function copy_of(item)
  local copy = {}
  for field, value in pairs(item) do
    copy[field] = value
  end
  return copy
end

-- Nothing fills a dormant column. add_references restores the references that still act.
local function without_rules(column)
  local copy = copy_of(column)
  copy.references, copy.on_delete, copy.fill, copy.fill_from = nil, nil, nil, nil
  return copy
end

local function dormant_table(name, was, keeps)
  local kept = copy_of(was)
  kept.dormant, kept.columns = true, {}
  for _, column in ipairs(was.columns) do
    if not is_dormant(column.name) or keeps(true, name, column) then
      table.insert(kept.columns, without_rules(column))
    end
  end
  return kept
end

local function dormant_column(table_name, column)
  local kept = without_rules(column)
  if is_dormant(column.name) then return kept end
  -- New rows get NULL. The default is kept to show that all other rows have a value.
  kept.name, kept.optional = PREFIX .. column.name, true
  kept.renamed_from = { column.name, table.unpack(column.renamed_from or {}) }
  if #kept.name > declaration.NAME_BYTES_MAX then
    local text = ": the name of the column %s.%s is too long for a dormant one: rename it first"
    fail("sql", text, table_name, column.name)
  end
  return kept
end

local CONFLICT = ": %s%s would get the data of both its old and its new name, of which one is "
  .. "dormant or would become so: remove its renamed_from, choose another name, or first delete "
  .. "the dormant one with `moonclave dormant --drop`"

-- Keeps each name of a stored schema unique, because renames are matched by the names. `aside` is
-- an old table or column that is dormant or becomes so, and that none of the `declared` ones
-- receives. `old` and `declared` are by name. A declared one that stays in place only loses the
-- former name, as when a rollback undoes the reuse of that name.
local function reserve_names(aside_name, aside, old, declared, place)
  local is_reserved = { [aside_name] = true }
  for _, name in ipairs(aside.renamed_from or {}) do
    is_reserved[name] = true
  end
  for _, name in ipairs(names_of(declared)) do
    local formers, free = declared[name].renamed_from or {}, {}
    for _, former in ipairs(formers) do
      if not is_reserved[former] then free[#free + 1] = former end
    end
    local stays = old[name] and not old[name].dormant
    if is_reserved[name] or #free < #formers and not stays then
      fail("sql", CONFLICT, place, name)
    end
    declared[name].renamed_from = free[1] and free
  end
end

-- `renamed` is `was` with the names of the new version, and `keeps` says which data stays.
local function add_dormant_columns(name, declared, was, renamed, keeps)
  local is_declared = by_name(declared.columns)
  for i, column in ipairs(was.columns) do
    local is_set_aside = not is_declared[renamed.columns[i].name]
      and (is_dormant(column.name) or not column.computed and keeps(false))
    if is_set_aside then
      reserve_names(column.name, column, by_name(was.columns), is_declared, name .. ".")
      if keeps(is_dormant(column.name), name, column) then
        table.insert(declared.columns, dormant_column(name, column))
      end
    end
  end
  table.sort(declared.columns, function(a, b) return a.name < b.name end)
  if #declared.columns > schema.COLUMNS_MAX then
    local text = ": with its dormant columns, %s would have more than %d: drop those first"
    fail("sql", text, name, schema.COLUMNS_MAX)
  end
end

-- Returns the index that finds the children of a dormant column. It has the contents of an index
-- of the table `was` if possible, because a delete would have to wait for a new one.
local function index_of_children(column, was, columns, builds)
  local kept = { name = "_" .. column.renamed_from[1], columns = { column.name } }
  for _, index in ipairs(was.named_indexes or {}) do
    local is_usable = retired.finds_children(index, column.name)
      and retired.has_all(columns, index.columns)
      and (builds[was.old_name .. "." .. index.name] or {}).stage ~= "building"
    if is_usable then kept.columns = index.columns end
  end
  return kept
end

-- Gives the dormant data of the table `name` its references with on_delete, so that it cannot pass
-- to a new parent with the same key. `was` is the old table with the names of `stored`. The row of
-- a dormant column still belongs to the app, so a cascade only clears that column.
local function add_references(stored, name, was, builds)
  local kept, named, sets_null = stored[name], {}, {}
  local before, columns = by_name(was.columns), by_name(kept.columns)
  for _, column in ipairs(kept.columns) do
    local old = (kept.dormant or is_dormant(column.name)) and before[column.name]
    local parent = old and old.on_delete and stored[old.references]
    if parent and not parent.keep_ms then -- A reference cannot act when its parent expires.
      column.references, column.on_delete = old.references, old.on_delete
      if is_dormant(column.name) then
        column.on_delete = "set_null"
        named[#named + 1] = index_of_children(column, was, columns, builds)
      end
      sets_null[column.name] = column.on_delete == "set_null"
    end
  end

  for _, index in ipairs(kept.named_indexes or {}) do
    local copy = copy_of(index)
    -- The NULL could move a row into a unique index, and the duplicate would reject the delete.
    for column, condition in pairs(index.where or {}) do
      if sets_null[column] and condition == "null" then copy.unique = nil end
    end
    if not is_dormant(index.columns[1]) then named[#named + 1] = copy end
  end

  if #named > indexes.INDEXES_MAX then
    local text =
      ": with those of its dormant references, %s would have more than %d named indexes"
    fail("sql", text, name, indexes.INDEXES_MAX)
  end
  table.sort(named, function(a, b) return a.name < b.name end)
  kept.named_indexes = named[1] and named
end

-- The renames of the previous app were complete when it ran, so its data has its present names. If
-- one of its former names belongs to other data in `old`, a rollback must not take that data.
local function forget_taken_names(old, declared)
  local owners = schema.owners_of(old)
  for name, item in pairs(declared) do
    local free = {}
    for _, former in ipairs(item.renamed_from or {}) do
      local own, other = owners[name], owners[former]
      local is_taken = other
        and other ~= own
        and (own or old[other].dormant or is_dormant(other))
      if not is_taken then free[#free + 1] = former end
    end
    item.renamed_from = free[1] and free
  end
end

local function prepare_rollback(old, declared)
  forget_taken_names(old, declared)
  for name, renamed in pairs(schema.with_names_of(old, declared)) do
    if declared[name] then
      forget_taken_names(
        by_name(old[renamed.old_name].columns),
        by_name(declared[name].columns)
      )
    end
  end
end

local function stored_schema(change)
  local old, stored = schema.without_tombstones(change.old), change.declared
  local listed = change.dropped_names and " " .. change.dropped_names .. " "
  local function keeps(was_dormant, table_name, column)
    if not was_dormant then return change.keep_data end
    if not listed then return not change.drop_dormant end
    local name = column and table_name .. "." .. column.renamed_from[1] or table_name
    return not listed:find(" " .. name .. " ", 1, true)
  end

  if change.is_rollback then prepare_rollback(old, stored) end
  local renamed, declared = schema.with_names_of(old, stored), copy_of(stored)
  for _, name in ipairs(names_of(renamed)) do
    local was = old[renamed[name].old_name]
    if stored[name] then
      -- Only the option rewrites a table.
      if not stored[name].chooses_layout then stored[name].large_rows = was.large_rows end
      retired.add(renamed[name], stored[name], change.builds)
      add_dormant_columns(name, stored[name], was, renamed[name], keeps)
    elseif was.dormant or keeps(false) then
      reserve_names(name, was, old, declared, "")
      if keeps(was.dormant, name) then stored[name] = dormant_table(name, was, keeps) end
    end
  end

  local before = schema.with_names_of(old, stored)
  for _, name in ipairs(names_of(stored)) do
    if before[name] then add_references(stored, name, before[name], change.builds) end
  end

  schema.check_stored(stored)
  return stored
end

-- `change` has the stored schema `old` with its unfinished `builds`, the new version's schema
-- `declared`, and the deploy's `keep_data`, `drop_dormant`, `dropped_names` and
-- `is_rollback` (src/replicated/replica/machine.h). Returns the next stored schema, which reuses
-- `declared`, or raises an error.
function M.stored_schema(change)
  local fits, result = pcall(stored_schema, change)
  if fits then return result end
  error(result .. (change.is_rollback and schema.ROLLBACK_ADVICE or ""), 0)
end

return M
