-- Estimates the disk space and the time that a change of the SQL tables needs. A node cannot reject
-- a committed deploy, and writes no rows until it has made the change.
local by_name = require "moonclave.sandbox.declaration".by_name
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local format = require "moonclave.base.format"
local index_changes = require "moonclave.sandbox.index_changes"
local schema = require "moonclave.sandbox.schema"
local sql = require "moonclave.cli.sql"

local M = {}

local RESPONSE_S = 2
local INDEX_COPIES = 3 -- in the files of the sort, in the WAL, and in the database
local ROW_BYTES = 8 -- the overhead of a row, in addition to its values
local POSITION_BYTES = 12 -- of the values of `_index` and `_number`
-- Building an index or dropping a column takes about this many times as long as the SELECT that
-- measures its table, plus the time for writing.
local SCANS_PER_PASS = 2
local SEARCH_PASSES = 5 -- for a search index; measured with 2 to 200 words in a row
local WRITTEN_BYTES_PER_S = 100e6
-- The space that a row of `b` bytes takes in the layouts for small and for large rows together. In
-- the first, a row of more than 1 kB gets a page of its own. In the second, a page has whole rows.
local BOTH_LAYOUTS = "iif(b > 1000, max(b, 4700), b) + iif(b > 4000, b, 4096 / (4000 / b))"
-- The new table is in the WAL and the database, and the old one in the WAL and a journal.
local REWRITE_COPIES = 2
local REWRITE_PASSES = 3
local OF_STRING = 'length(CAST("%s" AS BLOB))'
local VALUE_BYTES = {
  boolean = "0",
  number = "8",
  integer = 'length("%s") / 2',
  string = OF_STRING,
  bytes = OF_STRING,
}

-- Returns the columns of each index that must be built. A partial index counts as a full one.
local function new_indexes(old, new)
  local found, had = {}, {}
  for _, index in ipairs(old.indexes) do
    had[table.concat(index, " ")] = true
  end
  for _, index in ipairs(new.indexes) do
    if not had[table.concat(index, " ")] then found[#found + 1] = index end
  end
  for _, index in ipairs(new.named_indexes or {}) do
    if not index_changes.counterpart(index, old) then found[#found + 1] = index.columns end
  end
  return found
end

-- A search index is also built again if its table or one of its columns is renamed.
local function builds_search(name, old, new)
  if not new.search then return false end
  if new.tokenizer ~= old.tokenizer then return true end
  local searched = table.concat(new.search, " ")
  local used = (" %s %s "):format(searched, table.concat(new.key, " "))
  for _, column in ipairs(old.columns) do
    if column.name ~= column.old_name and used:find(" " .. column.name .. " ") then
      return true
    end
  end
  return name ~= old.old_name or searched ~= table.concat(old.search or {}, " ")
end

-- A table that is rewritten loses all its indexes. Returns `old` without them.
local function without_indexes(old)
  local bare = collections.merge({}, old)
  bare.indexes, bare.named_indexes, bare.search = {}, nil, nil
  return bare
end

-- Returns an SQL expression for the space that the change of a table needs for each row, or nil if
-- it needs none. Also returns how often the change passes over the table.
local function bytes_per_row(table_name, old, new)
  local copies, rows, passes, kept = {}, 0, 0, by_name(new.columns)
  local function add(names, count)
    for _, name in ipairs(names) do
      copies[name] = (copies[name] or 0) + count
    end
  end
  local function add_index(columns, count)
    add(columns, INDEX_COPIES)
    add(old.key, INDEX_COPIES)
    rows, passes = rows + INDEX_COPIES, passes + count
  end

  local changes_layout = old.large_rows ~= new.large_rows
  if changes_layout then
    old = without_indexes(old)
    add_index({}, REWRITE_PASSES) -- Either layout may have the index on the key.
  end
  for _, columns in ipairs(new_indexes(old, new)) do
    add_index(columns, 1)
  end
  if builds_search(table_name, old, new) then add_index(new.search, SEARCH_PASSES) end

  local rewrites = 0 -- Dropping columns writes the whole table to the WAL.
  local nulls = {} -- A default that returns is written to the rows that lack a value.
  for _, column in ipairs(old.columns) do
    if not kept[column.name] then
      rewrites, passes = 1, passes + 1
    elseif column.optional and column.old_default ~= nil and not kept[column.name].optional then
      nulls[#nulls + 1], passes = ('"%s" IS NULL'):format(column.old_name), passes + 1
    end
  end

  local terms = { (rows + rewrites) * ROW_BYTES + (copies._index or 0) * POSITION_BYTES }
  local whole = { ROW_BYTES }
  for _, column in ipairs(old.columns) do
    local count = (copies[column.name] or 0) + rewrites
    local bytes = ("(1 + coalesce(%s, 0))"):format(
      VALUE_BYTES[column.type]:format(column.old_name)
    )
    whole[#whole + 1] = bytes
    if count > 0 then terms[#terms + 1] = ("%d * %s"):format(count, bytes) end
  end

  if nulls[1] then
    terms[#terms + 1] = ("(%s) * (%s)"):format(
      table.concat(nulls, " OR "),
      table.concat(whole, " + ")
    )
  end
  if changes_layout then
    terms[#terms + 1] = ("(SELECT %d * (%s) FROM (SELECT %d + %s AS b))"):format(
      REWRITE_COPIES,
      BOTH_LAYOUTS,
      POSITION_BYTES,
      table.concat(whole, " + ")
    )
  end
  return terms[2] and table.concat(terms, " + "), passes
end

-- Returns { table, rows, bytes, takes_ms } for each table with rows that the change passes over.
local function measure(cluster, tables, timeout)
  local builds = {}
  local running = (cluster:rpc "app".sql or {}).tables or {}
  for name, old in pairs(schema.with_names_of(running, tables)) do
    local each, passes = bytes_per_row(name, old, tables[name] or old)
    if each then
      local statement = ('SELECT count(*) AS count, sum(%s) AS bytes FROM "%s"'):format(
        each,
        old.old_name
      )
      local began = channel.clock()
      local found = sql.select(cluster, statement, nil, { timeout = timeout })[1]
      local reading_s = passes * SCANS_PER_PASS * (channel.clock() - began)

      if found.count > 0 then
        builds[#builds + 1] = {
          table = name,
          rows = found.count,
          bytes = found.bytes,
          takes_ms = math.ceil(1000 * (reading_s + found.bytes / WRITTEN_BYTES_PER_S)),
        }
      end
    end
  end

  table.sort(builds, function(a, b) return a.table < b.table end)
  return builds
end

-- Returns a text that names the members with less than `needed` bytes of free disk space, or nil
-- if there are none. `what` needs that space. Adds a warning for each member that does not respond.
function M.shortage(cluster, what, needed, warnings)
  local needs = ("%s needs about %s of free disk space"):format(what, format.bytes(needed))
  local members, short = cluster:members(), {}
  local addresses = collections.pluck(members, "address")
  for i, response in ipairs(cluster.client:ask_each(addresses, "status", RESPONSE_S)) do
    local free = response.result and response.result.disk_free_bytes
    if not free then
      local text = "%s, and %s did not say how much it has"
      table.insert(warnings, text:format(needs, members[i].id))
    elseif free < needed then
      short[#short + 1] = ("%s has %s"):format(members[i].id, format.bytes(free))
    end
  end
  return short[1] and ("%s, but %s"):format(needs, table.concat(short, ", "))
end

-- Returns an error message if a node lacks the space for the change to the schema `tables`, or nil.
-- Sets report.builds to the estimates, if there are any, and adds a message to report.warnings for
-- anything that could not be checked.
function M.check(cluster, tables, report, timeout)
  local measured, builds = pcall(measure, cluster, tables, timeout)
  if not measured then
    if type(builds) ~= "table" then error(builds, 0) end
    local text =
      "the change of the SQL tables may take long, and its disk space is not checked: "
    table.insert(report.warnings, text .. builds.message)
  end
  if not measured or not builds[1] then return nil end
  report.builds = builds
  local needed = collections.sum(builds, "bytes")
  return M.shortage(cluster, "the change of the SQL tables", needed, report.warnings)
end

return M
