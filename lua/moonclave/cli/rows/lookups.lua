-- Answers the lookups of a state machine (src/replicated/rows/lookup.h).
--
-- A `select` is a function(statement, arguments) that returns a list of rows, each as a list of its
-- values. It raises { code, message }.
--
-- A tool that runs the state machine gives it a function that answers `ctx.sql.get`, `update` and
-- `range` (src/tools/bindings/common/lookups.h). If a row is not available, the call has no
-- outcome, and the tool says why. The formats of keys and changes are known only to C, and the
-- tools reach them through src/tools/bindings/rows.c.
local archive = require "moonclave.archive"
local fail = require "moonclave.base.errors".fail
local row_formats = require "moonclave.rows"
local sql = require "moonclave.cli.sql"
local storages = require "moonclave.cli.storage"

local M = {}

-- A reader treats a missing WAL as damage.
local function create_wal(folder) storages.create(folder .. "/tables.db-wal"):close() end

-- Opens the tables.db in a temporary folder for lookups. src/tools/bindings/rows.c describes the
-- result.
function M.open_folder(folder)
  create_wal(folder)
  return row_formats.open(folder)
end

-- Returns a `select` that opens such a file for each statement. No writer may have it open then.
function M.in_folder(folder)
  return function(statement, arguments)
    create_wal(folder)
    local result, code, text =
      archive.select(folder, { sql = statement, arguments = arguments, columns = true })
    return result and result.rows or fail(code, "%s", text)
  end
end

-- Returns a `select` on a running cluster. `options` are those of sql.select.
function M.on_cluster(cluster, options)
  return function(statement, arguments)
    return sql.run(cluster, statement, arguments, options).rows
  end
end

-- Returns the first rows of a statement, and whether more may follow. There are fewer than `limit`
-- if the result would be too large.
function M.select_page(select, statement, arguments, limit)
  local done, rows = pcall(select, statement .. " LIMIT " .. limit, arguments)
  if done then return rows, #rows == limit end
  if rows.code ~= "too_large" or limit == 1 then error(rows, 0) end
  return M.select_page(select, statement, arguments, limit // 2)
end

-- Returns the rows that a lookup asks for, and whether more may follow. `schema` describes the
-- tables that `select` reads. `filter` is nil, or a further condition in SQL.
function M.find(select, schema, lookup, filter)
  local statement, arguments = row_formats.lookup_select(schema, lookup, filter)
  return M.select_page(select, statement, arguments, lookup.limit)
end

-- Converts the results of M.find to the form that the machine takes.
function M.with_rows(lookup, rows, has_more)
  return lookup.base, row_formats.lookup_result(rows), has_more
end

-- Returns the result that makes the next entry take its rows from this read record.
function M.with_record(lookup, record) return lookup.applied + 1, record end

-- Returns `read` as a function for a machine. An error cannot pass through the machine, so it is
-- stored in owner.failure.
function M.reader(owner, read)
  return function(lookup)
    local done, index, bytes, has_more = pcall(read, lookup)
    if done then return index, bytes, has_more end
    owner.failure = index
  end
end

return M
