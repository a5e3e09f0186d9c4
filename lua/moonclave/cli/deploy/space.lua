-- Estimates whether the nodes have enough disk space for a change of the SQL tables. A node cannot
-- reject a committed deploy, and writes no rows until it has made the change.
local backups = require "moonclave.cli.backups"
local sql = require "moonclave.cli.sql"

local M = {}

local RESPONSE_S = 2
local INDEX_COPIES = 3 -- in the files of the sort, in the WAL, and in the database
local ROW_BYTES = 8 -- the overhead of a row, in addition to its values
local OF_STRING = 'length(CAST("%s" AS BLOB))'
local VALUE_BYTES = {
  boolean = "0",
  number = "8",
  integer = 'length("%s") / 2',
  string = OF_STRING,
  bytes = OF_STRING,
}

-- Returns an SQL expression for the space that the change of a table needs for each row, or nil if
-- it needs none.
local function bytes_per_row(old, new)
  local copies, rows, had, kept = {}, 0, {}, {}
  local function add(names, count)
    for _, name in ipairs(names) do
      copies[name] = (copies[name] or 0) + count
    end
  end
  for _, index in ipairs(old.indexes) do
    had[table.concat(index, " ")] = true
  end
  for _, index in ipairs(new.indexes) do
    if not had[table.concat(index, " ")] then
      add(index, INDEX_COPIES)
      add(old.key, INDEX_COPIES)
      rows = rows + INDEX_COPIES
    end
  end
  local rewrites = 0 -- Dropping columns writes the whole table to the WAL.
  for _, column in ipairs(new.columns) do
    kept[column.name] = true
  end
  for _, column in ipairs(old.columns) do
    rewrites = kept[column.name] and rewrites or 1
  end
  local terms = { (rows + rewrites) * ROW_BYTES }
  for _, column in ipairs(old.columns) do
    local count, bytes =
      (copies[column.name] or 0) + rewrites, VALUE_BYTES[column.type]:format(column.name)
    if count > 0 then
      terms[#terms + 1] = ("%d * (1 + coalesce(%s, 0))"):format(count, bytes)
    end
  end
  return terms[2] and table.concat(terms, " + ")
end

local function needed_bytes(cluster, tables, timeout)
  local needed = 0
  for name, old in pairs((cluster:rpc "app".sql or {}).tables or {}) do
    local each = tables[name] and bytes_per_row(old, tables[name])
    if each then
      local statement = ('SELECT coalesce(sum(%s), 0) AS bytes FROM "%s"'):format(each, name)
      needed = needed + sql.select(cluster, statement, nil, { timeout = timeout })[1].bytes
    end
  end
  return needed
end

-- Returns a text that names the members with less than `needed` bytes of free disk space, or nil
-- if there are none. `what` needs that space. Adds a warning for each member that does not respond.
function M.shortage(cluster, what, needed, warnings)
  local needs = ("%s needs about %s of free disk space"):format(what, backups.bytes(needed))
  local members, addresses, short = cluster:members(), {}, {}
  for i, member in ipairs(members) do
    addresses[i] = member.address
  end
  for i, response in ipairs(cluster.client:ask_each(addresses, "status", RESPONSE_S)) do
    local free = response.result and response.result.disk_free_bytes
    if not free then
      table.insert(
        warnings,
        ("%s, and %s did not say how much it has"):format(needs, members[i].id)
      )
    elseif free < needed then
      short[#short + 1] = ("%s has %s"):format(members[i].id, backups.bytes(free))
    end
  end
  return short[1] and ("%s, but %s"):format(needs, table.concat(short, ", "))
end

-- Returns an error message if a node lacks the space for the change to the schema `tables`, or nil.
-- Adds a message to `warnings` for anything that could not be checked.
function M.check(cluster, tables, warnings, timeout)
  local measured, needed = pcall(needed_bytes, cluster, tables, timeout)
  if not measured then
    if type(needed) ~= "table" then error(needed, 0) end
    table.insert(
      warnings,
      "the disk space for the change of the SQL tables is not checked: " .. needed.message
    )
  end
  if not measured or needed == 0 then return nil end
  return M.shortage(cluster, "the change of the SQL tables", needed, warnings)
end

return M
