-- Compares the rows of the SQL tables between the running members, for
-- `moonclave repair doctor --rows`.
--
-- The nodes are read one after the other while commands continue. A row is identified by its _index
-- and _number. Once written, it never changes, and can only be deleted. A difference is therefore
-- real if it persists after all nodes have caught up.
local fail = require "moonclave.cli.cluster".fail
local printer = require "moonclave.cli.printer"
local sql = require "moonclave.cli.sql"

local PAGE_ROWS = 5000
local PAGE = 'SELECT * FROM "%s" WHERE (_index, _number) > (?, ?) AND (_index, _number) <= (?, ?) '
  .. "ORDER BY _index, _number LIMIT ?"
local LAST = 'SELECT _index, _number FROM "%s" ORDER BY _index DESC, _number DESC LIMIT 1'

local function is_before(a, b)
  return a._index < b._index or a._index == b._index and a._number < b._number
end

local function select_on(node, statement, arguments)
  return (sql.select(node, statement, arguments, { consistency = "stale" }))
end

-- Waits until every node has reached the highest applied index among them.
local function catch_up(cluster, nodes)
  local index = 0
  for _, node in ipairs(nodes) do
    index = math.max(index, node:rpc "status".applied_index)
  end
  local behind = cluster:await_applied(index)
  if behind[1] then
    fail("unavailable", "%s does not apply the log: see `moonclave health`", behind[1])
  end
end

local function same(a, b)
  for name, value in pairs(a) do
    if b[name] ~= value then return false end
  end
  for name in pairs(b) do
    if a[name] == nil then return false end
  end
  return true
end

-- Reads the rows after `from` and up to `to`, as far as every node's page reaches. Returns the
-- versions of each row that is not the same on all nodes, by the row's id; the end of the page; and
-- the number of equal rows.
local function read_page(nodes, name, from, to, limit)
  local found, last = {}, to
  for i, node in ipairs(nodes) do
    local rows = select_on(
      node,
      PAGE:format(name),
      { from._index, from._number, to._index, to._number, limit }
    )
    if rows[limit] and is_before(rows[limit], last) then last = rows[limit] end
    for _, row in ipairs(rows) do
      local id = row._index .. "." .. row._number
      found[id] = found[id] or { any = row }
      found[id][i] = row
    end
  end
  local differing, count = {}, 0
  for id, versions in pairs(found) do
    for i = 1, is_before(last, versions.any) and 0 or #nodes do
      if not versions[i] or not same(versions[i], versions.any) then
        differing[id] = versions
      end
    end
    if not differing[id] and not is_before(last, versions.any) then count = count + 1 end
  end
  return differing, last, count
end

-- Returns the number of rows that are the same, and the versions of the first row that is not.
local function compare_table(cluster, nodes, name)
  local start = { _index = 0, _number = 0 }
  local from, to, total, limit = start, start, 0, PAGE_ROWS
  for _, node in ipairs(nodes) do
    local last = select_on(node, LAST:format(name))[1]
    if last and is_before(to, last) then to = last end
  end
  catch_up(cluster, nodes)
  while is_before(from, to) do
    cluster:wait_text(("comparing %s: %d rows"):format(name, total))
    local read, differing, last, count = pcall(read_page, nodes, name, from, to, limit)
    if not read and (differing.code ~= "too_large" or limit == 1) then error(differing, 0) end
    if read and next(differing) then
      local first
      catch_up(cluster, nodes)
      for id, versions in pairs((read_page(nodes, name, from, last, 2 * limit))) do
        if differing[id] and (not first or is_before(versions.any, first.any)) then
          first = versions
        end
      end
      if first then return total, first end
    end
    if read then
      from, total = last, total + count
    else
      limit = limit // 2
    end
  end
  return total
end

-- Returns the same values as a command's `run` function.
return function(cluster)
  local nodes, response, lines = {}, { sound = true, tables = {} }, {}
  cluster.deadline = nil -- large tables take hours
  for i, member in ipairs(cluster:members()) do
    nodes[i] = setmetatable({ address = member.address, id = member.id }, { __index = cluster })
  end
  for i, declared in ipairs(sql.tables(cluster)) do
    local count, versions = compare_table(cluster, nodes, declared.table)
    response.tables[i] =
      { table = declared.table, same_rows = count, difference = versions and {} }
    lines[#lines + 1] = versions and declared.table .. ": the first row that differs is"
      or ("%s: %d rows, the same on %d members"):format(declared.table, count, #nodes)
    for n, node in ipairs(versions and nodes or {}) do
      response.sound, response.tables[i].difference[node.id] = false, versions[n] or false
      lines[#lines + 1] = ("  on %s: %s"):format(
        node.id,
        versions[n] and printer.json(versions[n]) or "missing"
      )
    end
  end
  cluster:wait_text(nil)
  if not response.sound then
    lines[#lines + 1] = "stop the node that is wrong, move its tables.db* away, "
      .. "and start it: it fetches a copy. Keep the old files until there is no difference"
  end
  return response, table.concat(lines, "\n"), response.sound and 0 or 70
end
