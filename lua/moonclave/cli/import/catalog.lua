-- Lists the tables and columns of another program's SQLite database, for sqlite.lua and
-- proposal/sqlite.lua.
local collections = require "moonclave.base.collections"
local formats = require "moonclave.cli.import.formats"
local names = require "moonclave.cli.import.names"

local M = {}

local TABLES = [[SELECT name, l.type, l.type != 'view' AND NOT wr AS has_rowid, sql
  FROM pragma_table_list l JOIN sqlite_master m USING (name)
  WHERE schema = 'main' AND m.type != 'trigger' AND name NOT LIKE 'sqlite\_%' ESCAPE '\'
  ORDER BY name]]
-- Frameworks describe the database's own schema in these tables.
local BOOKKEEPING = collections.set {
  "__diesel_schema_migrations",
  "__drizzle_migrations",
  "__efmigrationshistory",
  "_prisma_migrations",
  "_sqlx_migrations",
  "alembic_version",
  "android_metadata",
  "ar_internal_metadata",
  "django_migrations",
  "flyway_schema_history",
  "goose_db_version",
  "knex_migrations",
  "knex_migrations_lock",
  "room_master_table",
  "schema_migrations",
  "sequelizemeta",
}
local DERIVING_MODULES = collections.set { "dbstat", "fts3tokenize", "fts4aux", "fts5vocab" }
local ORDINARY, HIDDEN = "0", "1" -- in table_xinfo; other columns are generated

---@class SourceTable
---@field name string
---@field source string the name, quoted
---@field type "table"|"view"|"virtual"|"shadow"
---@field has_rowid boolean
---@field is_derived boolean whether it holds no data of the user's that other tables lack
---@field obstacle? string the reason why it cannot be read

---@param name string
---@return string
function M.quoted(name) return '"' .. name:gsub('"', '""') .. '"' end

--- Returns the tables and views, sorted by name.
---@param database table
---@return SourceTable[]
function M.tables(database)
  local tables, is_content = database:select(TABLES), {}
  for _, each in ipairs(tables) do
    local name, sql = each.name:lower(), each.sql:lower()
    each.source, each.has_rowid = M.quoted(each.name), each.has_rowid == "1"
    each.is_derived = each.type ~= "table" or BOOKKEEPING[name] == true
    if each.type == "virtual" then
      -- With the option `content`, a full-text index keeps no text. SQLite still takes a table
      -- with the name NAME_content for a shadow table, although that is then the user's.
      local module = sql:match "%f[%w]using%s+%p?([%w_]+)" or ""
      local is_index = module:find "^fts[45]$"
        and sql:find "[(,]%s*content%s*="
        and not sql:find "contentless_unindexed"
      each.is_derived = is_index or DERIVING_MODULES[module] == true
      is_content[name .. "_content"] = is_index
    elseif is_content[name] then
      each.type, each.is_derived = "table", false
    end
  end
  return tables
end

--- Returns { name, type, notnull, pk, is_generated } for each column that `SELECT *` gives, and the
--- positions of those that are ignored.
---@param database table
---@param each SourceTable
---@param ignoring string? the value of --ignore-columns, with COLUMN or TABLE.COLUMN
---@param app_name string the name of the table in the app
---@return table[], table<integer, true>
function M.columns(database, each, ignoring, app_name)
  local columns, listed = {}, formats.names(ignoring)
  for _, column in ipairs(database:select(("PRAGMA table_xinfo(%s)"):format(each.source))) do
    column.is_generated = column.hidden ~= ORDINARY
    columns[#columns + 1] = column.hidden ~= HIDDEN and column or nil
  end
  for i, name in ipairs(listed) do
    local owner, column = name:match "^(.-)%.(.+)$"
    local is_own = owner and (owner == app_name or names.key(owner) == names.key(each.name))
    listed[i] = is_own and column or name
  end
  return columns, names.select(collections.pluck(columns, "name"), listed)
end

--- Returns the SELECT of a table's declared columns.
---@param each SourceTable
---@param declared table
---@param sources table<string, string> an expression for each column that the table has
---@return string
function M.select(each, declared, sources)
  local values = {}
  for i, column in ipairs(declared.columns) do
    values[i] = sources[column.name] or "NULL"
  end
  -- An index would give the rows another order than a user sees in the table.
  return ("SELECT %s FROM %s NOT INDEXED"):format(table.concat(values, ", "), each.source)
end

--- The index that SQLite would choose may need a collation that only the database's program has.
---@param database table
---@param each SourceTable
---@return integer
function M.count_rows(database, each)
  local sql = ("SELECT count(*) AS n FROM %s NOT INDEXED"):format(each.source)
  return tonumber(database:select(sql)[1].n) --[[@as integer]]
end

return M
