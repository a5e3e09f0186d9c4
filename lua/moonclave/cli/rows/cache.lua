-- Gives the machines of a dry run repeatable reads of a running cluster's rows. Each range of keys
-- is fetched once, and later reads get the same rows, and the same gaps between them. Otherwise a
-- client's write would look like a difference between two machines.
--
-- A page is { low, high, keys, rows }: all rows from the key `low` on and below `high`, encoded for
-- a machine. `pages` has them by `low`, and they do not overlap. The keys of a page are either
-- primary keys or those of one index. A row keeps the first version that was fetched in either way,
-- so `indexed` has the rows that an index has led to first, by their primary keys.
local channel = require "moonclave.channel"
local lookups = require "moonclave.cli.rows.lookups"
local row_formats = require "moonclave.rows"
local sorted = require "moonclave.cli.rows.sorted"

local ABOVE = row_formats.ABOVE
local PAGE_BYTES = 8192 -- A smaller lookup reads ahead up to about this size.

local M = {}
M.__index = M

-- Returns an empty cache. lookups.lua describes `select`. The cache has these fields:
--   schema                the cluster's tables, which the caller sets before the first read
--   read                  the function for machine:follow_rows
--   rows, bytes, seconds  how much was fetched, and how long that took
--   lookups               the number of lookups so far, including those that fetched nothing
--   deadline              nil, or the time of channel.clock after which lookups get no result
--   credit                nil, or the number of pages that may be fetched whatever the time is
--   failure               the error of a read that has failed
function M.new(select)
  local self = setmetatable({ select = select, page_rows = {} }, M)
  self.pages, self.indexed = sorted.new(), sorted.new()
  self.rows, self.bytes, self.seconds, self.lookups = 0, 0, 0, 0
  self.read = lookups.reader(self, function(lookup) return self:look_up(lookup) end)
  return self
end

-- Returns true if a time of channel.clock has passed, and no credit is left.
function M:is_late(deadline) return (self.credit or 0) <= 0 and channel.clock() > deadline end

-- Returns the page with the keys from `bound` on, or with `reverse` those just below it. If there
-- is no such page, returns nil and the pages on both sides, as far as they exist.
local function find_page(self, bound, reverse)
  local below, above = self.pages:around(bound)
  local before, after = self.pages.values[below], self.pages.values[above]
  if before and (before.high > bound or reverse and before.high == bound) then return before end
  if above == bound and not reverse then return after end
  return nil, before, after
end

-- Returns the first version of a row that an index has led to, or nil if it was absent then.
local function first_version(self, key, row)
  local page = find_page(self, key)
  if page then
    local at = sorted.search(page.keys, key)
    return page.keys[at] == key and page.rows[at] or nil
  end
  if not self.indexed.values[key] then self.indexed:insert(key, row) end
  return self.indexed.values[key]
end

-- Puts the rows that an index has led to into a new page of primary keys. Clients may have changed
-- or deleted those rows since then.
local function add_indexed_rows(self, page)
  local _, key = self.indexed:around(page.low)
  while key and key < page.high do
    local at = sorted.search(page.keys, key)
    if page.keys[at] ~= key then
      table.insert(page.keys, at, key)
      table.insert(page.rows, at, false)
    end
    page.rows[at] = self.indexed.values[key]
    _, key = self.indexed:around(key .. ABOVE)
  end
end

-- Replaces the rows of an index's page by their first versions, if those have the same index keys,
-- and removes the other rows.
local function keep_first_versions(self, lookup, page, primary_keys)
  local keys, rows = {}, {}
  for i, key in ipairs(page.keys) do
    local row = first_version(self, primary_keys[i], page.rows[i])
    if
      row == page.rows[i]
      or row and row_formats.index_keys(self.schema, lookup, row)[1] == key
    then
      keys[#keys + 1], rows[#rows + 1] = key, row
    end
  end
  page.keys, page.rows = keys, rows
end

-- Fetches a page between the bounds. It begins at the bound where the lookup's direction begins.
local function fetch(self, lookup, low, high)
  local name, reverse, began = lookup.table, lookup.reverse, channel.clock()
  local limit = math.max(lookup.limit, self.page_rows[name] or 1)
  local rows, has_more = lookups.find(
    self.select,
    self.schema,
    { low = low, high = high, reverse = reverse, limit = limit }
  )

  for i = 1, reverse and #rows // 2 or 0 do
    rows[i], rows[#rows + 1 - i] = rows[#rows + 1 - i], rows[i]
  end
  local page, bytes = { low = low, high = high }, 0
  page.rows, page.keys = row_formats.split_rows(self.schema, lookup, rows)
  for i = 1, #rows do
    bytes = bytes + #page.keys[i] + #page.rows[i]
  end

  local primary_keys = page.keys
  if lookup.index then
    page.keys = row_formats.index_keys(self.schema, lookup, table.concat(page.rows))
  end
  if has_more and reverse then page.low = page.keys[1] end
  if has_more and not reverse then page.high = page.keys[#rows] .. ABOVE end

  -- A row keeps its first version, so that a client's write cannot look like a difference.
  if lookup.index then
    keep_first_versions(self, lookup, page, primary_keys)
  else
    add_indexed_rows(self, page)
  end

  if rows[1] then self.page_rows[name] = PAGE_BYTES * #rows // bytes end
  self.rows, self.bytes = self.rows + #rows, self.bytes + bytes
  self.credit = self.credit and self.credit - 1
  self.seconds = self.seconds + channel.clock() - began
  return page
end

-- Returns the page with the keys just above the bound, or for a reverse lookup just below it.
local function page_at(self, lookup, bound)
  local reverse = lookup.reverse
  local page, before, after = find_page(self, bound, reverse)
  if page then return page end
  local low = row_formats.key(lookup.table .. (lookup.index and "." .. lookup.index or ""), {})
  local high = low .. ABOVE
  if before and before.high > low then low = before.high end
  if after and after.low < high then high = after.low end
  page = fetch(self, lookup, reverse and low or bound, reverse and bound or high)
  self.pages:insert(page.low, page)
  return page
end

-- Answers a lookup (src/tools/bindings/common/lookups.h) from the first page that has rows for it.
function M:look_up(lookup)
  if self.deadline and self:is_late(self.deadline) then return end
  local low, high, reverse = lookup.low, lookup.high, lookup.reverse
  local rows, available = {}, 0
  self.lookups = self.lookups + 1
  local row = high == low .. ABOVE and self.indexed.values[low]
  if row then return lookup.base, row, false end
  while available == 0 and low < high do
    local page = page_at(self, lookup, reverse and high or low)
    local first, after = sorted.search(page.keys, low), sorted.search(page.keys, high)
    available = after - first
    for i = 1, math.min(available, lookup.limit) do
      rows[i] = page.rows[reverse and after - i or first + i - 1]
    end
    low, high = reverse and low or page.high, reverse and page.low or high
  end
  return lookup.base, table.concat(rows), available > #rows or low < high
end

return M
