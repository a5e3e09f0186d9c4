-- Describes dormant data (src/replicated/fsm/features/dormant.c), for the commands that mention it.
local by_name = require "moonclave.sandbox.declaration".by_name
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local printer = require "moonclave.base.printer"
local schema = require "moonclave.sandbox.schema"

local sorted_keys = printer.sorted_keys

local M = {}

-- Returns { name, text } for each dormant table, column and module. `dormant --drop` takes `name`.
local function items_of(dormant)
  local items = {}
  local function add(kind, name)
    items[#items + 1] = { name = name, text = ("the %s %s"):format(kind, name) }
  end
  if not dormant then return items end
  for _, name in ipairs(sorted_keys(dormant.tables)) do
    add("table", name)
  end
  for _, name in ipairs(sorted_keys(dormant.columns)) do
    for _, column in ipairs(dormant.columns[name]) do
      add("column", name .. "." .. column)
    end
  end
  for _, name in ipairs(sorted_keys(dormant.modules)) do
    add("module", name)
  end
  return items
end

---Returns a list of texts such as "the table coupons".
---@param dormant? table  the field `dormant` of a node's status, or the result of machine:dormant
function M.list(dormant) return collections.pluck(items_of(dormant), "text") end

---Returns the same texts on one line, or nil if nothing is dormant.
function M.line(dormant) return dormant and table.concat(M.list(dormant), ", ") end

---Returns the texts for a list of names. Raises `not_found` if one of them is not dormant.
function M.find(dormant, names)
  local texts = {}
  for _, name in ipairs(names) do
    local count = #texts
    for _, item in ipairs(items_of(dormant)) do
      if item.name == name then texts[#texts + 1] = item.text end
    end
    if #texts == count then
      fail("not_found", "%s is not dormant: `moonclave dormant` lists the names", name)
    end
  end
  return texts
end

---Returns a line with the command that deletes the data which a deploy makes dormant, or nil.
---`before` and `after` are like the argument of M.list.
function M.drop_advice(before, after)
  local was_dormant, names = collections.set(M.list(before)), {}
  for _, item in ipairs(items_of(after)) do
    if not was_dormant[item.text] then names[#names + 1] = item.name end
  end
  local text =
    "the removed data is dormant, and not deleted: `moonclave dormant --drop %s` deletes it"
  return names[1] and text:format(table.concat(names, " "))
end

local UNENFORCED = "the reference %s(%s) was not enforced while it was dormant: if a row of %s was "
  .. "deleted and its key used again, the new row gets the old one's children. Check them "
  .. "first with `moonclave sql`, or delete them with `moonclave dormant --drop`"
local OTHER_DEFAULT = "the column %s returns with its dormant values, but its default changes from "
  .. "%s to %s: rows that have the old default keep it%s. To discard the old values%s, first run "
  .. "`moonclave dormant --drop %s`"

-- Returns the warning for a column that returns with another default. `was` is the dormant column
-- of the table `old`.
local function other_default(path, old, was, column)
  local own_name = schema.own_name(was.old_name)
  local is_own = own_name ~= was.old_name -- Otherwise only its table is dormant.
  local default = column.default ~= nil and printer.line(column.default)
  local added = is_own and was.optional and not column.fill
  return OTHER_DEFAULT:format(
    path,
    printer.line(was.old_default),
    default or "none",
    added and ", and rows that were added while it was dormant get " .. (default or "NULL")
      or "",
    is_own and "" or " with the whole table",
    old.old_name .. (is_own and "." .. own_name or "")
  )
end

---Returns warnings about the data that is dormant in the stored schema `old`, and returns in `new`:
---for each reference that had no on_delete, and for each default that changes.
function M.warnings(old, new)
  local texts, before, declared = {}, schema.with_names_of(old, new), M.declared(new)
  for _, name in ipairs(sorted_keys(before)) do
    local columns = by_name(declared[name] and declared[name].columns or {})
    for _, was in ipairs(before[name].columns) do
      local column = columns[was.name]
      local parent = column and column.references
      local was_dormant = before[name].dormant or schema.is_dormant_column(was.old_name)
      if was_dormant and before[parent] and not was.references then
        texts[#texts + 1] = UNENFORCED:format(name, was.name, parent)
      end
      local had_default = was_dormant and column and was.old_default ~= nil
      if had_default and was.old_default ~= column.default then
        texts[#texts + 1] = other_default(name .. "." .. was.name, before[name], was, column)
      end
    end
  end
  return texts
end

---Returns { child, parent, name } for each dormant reference of a stored schema. The first two are
---names of tables, and `dormant --drop` takes `name`. The schema keeps only references that have
---on_delete: M.warnings warns about the others when they return.
function M.references(tables)
  local list = {}
  for _, child in ipairs(sorted_keys(tables)) do
    for _, column in ipairs(tables[child].columns) do
      local name = schema.is_dormant_column(column.name)
        and child .. "." .. column.renamed_from[1]
      if tables[child].dormant then name = child end
      if name and column.references then
        list[#list + 1] = { child = child, parent = column.references, name = name }
      end
    end
  end
  return list
end

local function is_declared(column) return not schema.is_dormant_column(column.name) end
local function has_declared_column(index) return is_declared { name = index.columns[1] } end

---Returns a stored schema without tombstones and dormant data, and whether it had dormant data.
function M.declared(tables)
  local declared, had_any = {}, false
  for name, stored in pairs(schema.without_tombstones(tables)) do
    local columns = collections.filter(stored.columns, is_declared)
    local named = collections.filter(stored.named_indexes or {}, has_declared_column)
    had_any = had_any or stored.dormant or #columns < #stored.columns
    if not stored.dormant then
      declared[name] = collections.merge({}, stored)
      declared[name].columns, declared[name].named_indexes = columns, named[1] and named
    end
  end
  return declared, had_any
end

return M
