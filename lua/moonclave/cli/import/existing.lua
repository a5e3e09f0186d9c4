-- Looks up which keys and rows a running cluster has, for the plan of an import. Commands continue
-- meanwhile, so a response may be out of date when the import writes. Writes that must replace
-- nothing therefore check again when they are applied (src/replicated/fsm/features/import.c).
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local json = require "moonclave.json"
local plural = require "moonclave.base.format".plural
local printer = require "moonclave.base.printer"
local sql = require "moonclave.cli.sql"

local PAGE_KEYS = 500
-- A node shows no pages while it runs a long command.
local BUSY_ATTEMPTS_MAX, BUSY_PAUSE_S = 300, 0.1
local COUNTED_ROWS_MAX = 1000000 -- limits the time that counting the rows of a table takes

local M = {}
M.__index = M

-- `cluster` must be the node from current_status, because a page shows the state of one node.
function M.new(cluster)
  return setmetatable({ cluster = cluster, empty_paths = {}, empty_tables = {} }, M)
end

-- Returns a page of the table at `path` (src/node/server/browse.c), or nil if there is no such
-- table.
function M:page(path, options)
  options.path = channel.array(path)
  local where = collections.merge({ again = true }, self.cluster:where())
  local page, err
  for _ = 1, BUSY_ATTEMPTS_MAX do
    page, err = self.cluster.client:rpc("state/page", options, where)
    if not err or err.code ~= "unavailable" then break end
    self.cluster.sleep(BUSY_PAUSE_S)
  end
  if err and err.code ~= "not_found" then self.cluster.explain_call(err, "state/page") end
  return page
end

-- Returns whether the table at `path` has keys, or nil if there is no such table.
function M:has_keys(path)
  local page = self:page(path, { limit = 1 })
  if page and not page.items[1] then table.insert(self.empty_paths, path) end
  return page and page.items[1] ~= nil
end

-- Returns all keys of the table at `path`, in their order.
function M:keys(path)
  local keys = {}
  repeat
    local page = self:page(path, { after = keys[#keys], limit = PAGE_KEYS })
    collections.append(keys, collections.pluck(page and page.items or {}, "key"))
  until not (page and page.more)
  return keys
end

-- Returns { key, value, count } for the key at `path`, or nil if that key has no value. A table has
-- a `count`. The last page is cached, so looking up the keys of a table in their order is fast.
function M:find(path)
  local parent, key = { table.unpack(path, 1, #path - 1) }, path[#path]
  local id, cached = channel.pack(parent), self.cached
  local is_cached = cached
    and cached.id == id
    and not printer.key_before(key, cached.first)
    and not (cached.last and printer.key_before(cached.last, key))
  if not is_cached then
    local page = self:page(parent, { from = key, limit = PAGE_KEYS }) or { items = {} }
    cached = { id = id, first = key, items = {} }
    cached.last = page.more and page.items[#page.items].key
    for _, item in ipairs(page.items) do
      cached.items[item.key] = item
    end
    self.cached = cached
  end
  return cached.items[key]
end

-- Describes the number of rows of an SQL table, as in "3 rows". Returns nil if the table is empty.
function M:count_rows(name)
  local statement = ('SELECT count(*) AS n FROM (SELECT 1 FROM "%s" LIMIT ?)'):format(name)
  local done, rows = pcall(sql.select, self.cluster, statement, { COUNTED_ROWS_MAX }, {})
  if not done and type(rows) ~= "table" then error(rows, 0) end
  if not done then return ("an unknown number of rows (%s)"):format(rows.message) end
  local count = rows[1].n
  if count == 0 then
    self.empty_tables[name] = true
    return nil
  end
  return ("%s%s"):format(count == COUNTED_ROWS_MAX and "at least " or "", plural(count, "row"))
end

-- Returns true if an SQL table has more than `count` rows.
function M:has_more_rows(name, count)
  local statement = ('SELECT 1 FROM "%s" LIMIT 1 OFFSET ?'):format(name)
  return sql.select(self.cluster, statement, { count }, {})[1] ~= nil
end

-- Returns the number of failed timers.
function M:count_failed_timers()
  local result, err = self.cluster.client:query("$failures", {})
  if err then self.cluster.explain_call(err, "query/$failures") end
  local total = 0
  for _, kind in ipairs(result.kinds) do
    if kind.kind:find "^timer:" then total = total + kind.count end
  end
  return total
end

-- Returns the name of a table that has_keys or count_rows has found empty, but that has data now.
function M:find_filled()
  for name in pairs(self.empty_tables) do
    if self:count_rows(name) then return "the SQL table " .. name end
  end
  if self.empty_paths[1] then
    self.cluster = select(2, self.cluster:current_status()) or self.cluster
  end
  for _, path in ipairs(self.empty_paths) do
    local page = self:page(path, { limit = 1 })
    if page and page.items[1] then return printer.state_path(path) end
  end
end

-- Returns the set of the positions in the list `rows` whose primary key the SQL table has. `key`
-- lists the columns of the primary key.
function M:find_rows(name, key, rows)
  local wanted, conditions, found = channel.array {}, {}, {}
  for _, row in ipairs(rows) do
    local values = {}
    for i, column in ipairs(key) do
      values[i] = row[column]
    end
    wanted[#wanted + 1] = values
  end

  -- One parameter for all keys keeps the statement short, which makes it much cheaper to compile.
  for i, column in ipairs(key) do
    conditions[i] = ('kept."%s" = wanted.value ->> %d'):format(column, i - 1)
  end
  local statement = (
    "SELECT wanted.key + 1 AS position FROM json_each(?) AS wanted "
    .. 'WHERE EXISTS (SELECT 1 FROM "%s" AS kept WHERE %s)'
  ):format(name, table.concat(conditions, " AND "))

  for _, row in ipairs((sql.select(self.cluster, statement, { json.encode(wanted) }, {}))) do
    found[row.position] = true
  end
  return found
end

return M
