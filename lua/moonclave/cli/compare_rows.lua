-- Compares the rows of the SQL tables between the running members, for
-- `moonclave repair doctor --rows`.
--
-- The members hash one range after the other, as they do in the background
-- (src/node/host/sql/compare_rows.h), but without pauses. A range that differs is halved until one
-- row is left. src/node/tables/control/range.h describes cursors and the result for a range.
local fail = require "moonclave.base.errors".fail
local printer = require "moonclave.base.printer"
local sql = require "moonclave.cli.sql"

local RANGE_ROWS = 4096
local PATIENCE_S = 20 -- for a member that cannot read its rows
local RETRY_S = 0.1

local ADVICE = "stop each node that is wrong, move its tables.db* away, and then start them: they "
  .. "fetch a copy. Keep the old files until there is no difference"

-- Returns the result for a range by the id of each member, and whether all have the same rows.
local function compare_range(cluster, members, cursor, limit)
  local deadline = os.time() + PATIENCE_S
  while true do
    local arguments = { cursor = cursor, limit = limit, nonce = math.random(math.maxinteger) }
    local ranges, err =
      cluster.client:admin("compare_rows", arguments, cluster:where(PATIENCE_S))
    if err then cluster.explain_call(err, "admin/compare_rows") end

    local first, is_same, absent = ranges[members[1].id], true, {}
    for _, member in ipairs(members) do
      local range = ranges[member.id]
      if not range then absent[#absent + 1] = member.id end
      is_same = is_same and range and range.hash == first.hash
    end
    if not absent[1] then return ranges, is_same end

    if os.time() >= deadline then
      local ids = table.concat(absent, ", ")
      fail("unavailable", "the rows of %s cannot be compared now: see `moonclave health`", ids)
    end
    cluster.sleep(RETRY_S)
  end
end

local function is_before(a, b)
  for i = 1, #a do
    if a[i] ~= b[i] then return a[i] < b[i] end
  end
  return false
end

-- Takes the members' differing ranges of one row. Returns the row with the lowest of their keys by
-- the id of each member, or false where it is missing.
local function read_versions(cluster, members, name, ranges)
  local key, versions = nil, {}
  for _, range in pairs(ranges) do
    if range.key and (not key or is_before(range.key, key)) then key = range.key end
  end
  local columns = table.concat(cluster:rpc "app".sql.tables[name].key, '" = ? AND "')
  -- A SELECT returns _index and _number only if it names them.
  local statement = ('SELECT * FROM "%s" WHERE "%s" = ? ORDER BY _index, _number'):format(
    name,
    columns
  )
  for _, member in ipairs(members) do
    local node = setmetatable({ address = member.address }, { __index = cluster })
    versions[member.id] = sql.select(node, statement, key, { consistency = "stale" })[1]
      or false
  end
  return versions
end

-- Returns a list of { table, same_rows, difference }. `same_rows` counts up to the difference.
local function compare_tables(cluster, members)
  local list, cursor, limit = {}, "", RANGE_ROWS
  while true do
    local ranges, is_same = compare_range(cluster, members, cursor, limit)
    local range, found = ranges[members[1].id], list[#list]
    if range.table == "" then return list end

    if not found or found.table ~= range.table then
      found = { table = range.table, same_rows = 0 }
      list[#list + 1] = found
    end
    cluster:wait_text(("comparing %s: %d rows"):format(found.table, found.same_rows))

    if is_same or found.difference then
      if not found.difference then found.same_rows = found.same_rows + range.count end
      if range.next == "" then return list end
      cursor, limit = range.next, math.min(2 * limit, RANGE_ROWS)
    elseif limit > 1 then
      limit = limit // 2
    else
      found.difference = read_versions(cluster, members, found.table, ranges)
    end
  end
end

-- Returns the same values as a command's `run` function.
return function(cluster)
  cluster.deadline = nil -- large tables take hours
  local members, lines = cluster:members(), {}
  local report = { sound = true, tables = compare_tables(cluster, members) }

  for _, found in ipairs(report.tables) do
    lines[#lines + 1] = found.difference and found.table .. ": the first row that differs is"
      or ("%s: %d rows, the same on %d members"):format(found.table, found.same_rows, #members)
    for _, member in ipairs(found.difference and members or {}) do
      local row = found.difference[member.id]
      report.sound = false
      lines[#lines + 1] = ("  on %s: %s"):format(
        member.id,
        row and printer.json(row) or "missing"
      )
    end
  end

  cluster:wait_text(nil)
  if not report.sound then lines[#lines + 1] = ADVICE end
  return report, table.concat(lines, "\n"), report.sound and 0 or 70
end
