-- A set of read records, in the form in which a node stores them
-- (src/node/tables/writing/records.c):
--   whole    the small records, by log index
--   lists    for the other records, by log index: the ids of their pieces, as a JSON array
--   pieces   the bytes of the pieces, by id
local lookups = require "moonclave.cli.rows.lookups"
local row_formats = require "moonclave.rows"

local PARTS = { "whole", "lists", "pieces" }
local ITEM = "<I1i8s4" -- of an encoded set: the number of its part, its key and its value
local PAGE = "SELECT $key, $value FROM $table "
  .. "WHERE $key > ? AND $key <= ? AND $value NOT NULL ORDER BY $key"
local PAGE_ROWS = 10000

local M = {}
M.__index = M

function M.new() return setmetatable({ whole = {}, lists = {}, pieces = {} }, M) end

-- Returns the record of the entry at this index, or nil if it is missing or lacks a piece.
function M:get(index)
  if not self.lists[index] then return self.whole[index] end
  local pieces = {}
  for id in self.lists[index]:gmatch "%d+" do
    local piece = self.pieces[tonumber(id)]
    if not piece then return nil end
    pieces[#pieces + 1] = piece
  end
  return table.concat(pieces)
end

-- Calls take(key, value) for the rows of a table whose key is above `after` and at most `last`.
-- `source` has the names for PAGE.
local function each_row(select, source, after, last, take)
  local statement, limit = PAGE:gsub("%$(%l+)", source), PAGE_ROWS
  repeat
    local rows, has_more = lookups.select_page(select, statement, { after, last }, limit)
    for _, row in ipairs(rows) do
      after = row[1]
      take(after, row[2])
    end
    limit = math.min(2 * #rows, PAGE_ROWS)
  until not has_more
end

-- Adds the records of the entries after the index `after`, up to `last`. lookups.lua describes
-- `select`, and its errors.
function M:fetch(select, after, last)
  local is_listed, last_id = {}, 0
  local source = { table = row_formats.RECORDS, key = "_index", value = "record" }
  each_row(select, source, after, last, function(index, record) self.whole[index] = record end)

  source.value = "pieces"
  each_row(select, source, after, last, function(index, list)
    self.lists[index] = list
    for id in list:gmatch "%d+" do
      is_listed[tonumber(id)], last_id = true, math.max(last_id, tonumber(id))
    end
  end)

  source = { table = row_formats.PIECES, key = "id", value = "bytes" }
  each_row(
    select,
    source,
    0,
    last_id,
    function(id, bytes) self.pieces[id] = is_listed[id] and bytes end
  )
end

function M:encode()
  local items = {}
  for number, part in ipairs(PARTS) do
    for key, value in pairs(self[part]) do
      items[#items + 1] = ITEM:pack(number, key, value)
    end
  end
  return table.concat(items)
end

-- Raises an error if the bytes are not a result of M:encode.
function M.decode(bytes)
  local self, at = M.new(), 1
  while at <= #bytes do
    local number, key, value, after = ITEM:unpack(bytes, at)
    self[PARTS[number]][key], at = value, after
  end
  return self
end

return M
