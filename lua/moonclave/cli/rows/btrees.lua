-- Reads the records of the b-trees in an open file (database.lua), and passes over damaged pages.
-- The format is described at https://www.sqlite.org/fileformat2.html.
local FILE_HEAD_BYTES = 100
local PAGE_KINDS = {
  [2] = { is_interior = true },
  [5] = { is_interior = true, has_rowid = true },
  [10] = {},
  [13] = { has_rowid = true },
}
local MAP_ENTRY_BYTES, MAP_ROOT, MAP_CHILD = 5, 1, 5
local NUMBER_FORMATS = { ">i1", ">i2", ">i3", ">i4", ">i6", ">i8", ">d" }

local M = {}

local function ignore() end

-- ---- records ----

local function read_varint(bytes, at)
  local value = 0
  for next_at = at + 1, at + 8 do
    local byte = bytes:byte(next_at - 1)
    value = value << 7 | byte & 0x7f
    if byte < 0x80 then return value, next_at end
  end
  return value << 8 | bytes:byte(at + 8), at + 9
end

-- Returns the values of a record as a list, with nil for NULL, and their number in `n`.
local function decode_record(bytes)
  local head_bytes, type_at = read_varint(bytes, 1)
  local values, count, at = {}, 0, head_bytes + 1
  while type_at <= head_bytes do
    local serial_type
    serial_type, type_at = read_varint(bytes, type_at)
    count = count + 1
    if serial_type >= 12 then
      local size = (serial_type - 12) // 2
      values[count], at = bytes:sub(at, at + size - 1), at + size
    elseif serial_type >= 8 then
      values[count] = serial_type - 8
    elseif serial_type > 0 then
      values[count], at = NUMBER_FORMATS[serial_type]:unpack(bytes, at)
    end
  end
  values.n = count
  return values
end

-- Returns the record of the cell at a position, or nil if one of its overflow pages is damaged.
-- The second result is its rowid, if it has one.
local function read_record(file, page, at, has_rowid)
  local usable = file.usable_bytes
  local size, rowid
  size, at = read_varint(page, at)
  if has_rowid then
    rowid, at = read_varint(page, at)
  end

  local local_max = has_rowid and usable - 35 or (usable - 12) * 64 // 255 - 23
  if size <= local_max then return decode_record(page:sub(at, at + size - 1)), rowid end

  local local_min = (usable - 12) * 32 // 255 - 23
  local in_page = local_min + (size - local_min) % (usable - 4)
  if in_page > local_max then in_page = local_min end
  local pieces, number = { page:sub(at, at + in_page - 1) }, (">I4"):unpack(page, at + in_page)
  for _ = in_page + 1, size, usable - 4 do
    local overflow = file:page(number)
    if not overflow then return nil, rowid end
    pieces[#pieces + 1], number = overflow:sub(5, usable), (">I4"):unpack(overflow)
  end
  return decode_record(table.concat(pieces)), rowid
end

-- ---- b-trees ----

-- Calls child(number, rowid_max) for each child of a b-tree page, and cell(page, at, has_rowid) for
-- each of its records, in the order of their keys. `rowid_max` is nil for the last child, and in a
-- b-tree without rowids. Returns the kind of the page, or nil if it is no intact b-tree page.
local function visit(file, number, child, cell)
  local page, head = file:page(number), number == 1 and FILE_HEAD_BYTES + 1 or 1
  local kind = page and PAGE_KINDS[page:byte(head)]
  if not kind then return nil end
  local pointers = head + (kind.is_interior and 12 or 8)
  for i = 0, (">I2"):unpack(page, head + 3) - 1 do
    local at = (">I2"):unpack(page, pointers + 2 * i) + 1
    if kind.is_interior then
      child((">I4"):unpack(page, at), kind.has_rowid and read_varint(page, at + 4))
    end
    if not (kind.is_interior and kind.has_rowid) then
      cell(page, kind.is_interior and at + 4 or at, kind.has_rowid)
    end
  end
  if kind.is_interior then child(((">I4"):unpack(page, head + 8))) end
  return kind
end

-- Calls take(record, rowid) for each record of a b-tree in order, and lose(after, last) for each
-- unreadable page or record. The lost rowids are above `after` and at most `last`. Either is nil if
-- there is no such bound, and both are in a b-tree without rowids. `lose` is optional.
function M.walk(file, root, take, lose)
  lose = lose or ignore
  local function cell(...)
    local record, rowid = read_record(file, ...)
    if record then return take(record, rowid) end
    lose(rowid and rowid > math.mininteger and rowid - 1 or nil, rowid)
  end

  local ancestors = {} -- A stale page can lead back to one of them.
  local function descend(number, after, last)
    if ancestors[number] then return lose(after, last) end
    local function child(below, rowid_max)
      descend(below, after, rowid_max or last)
      after = rowid_max
    end
    ancestors[number] = true
    if not visit(file, number, child, cell) then lose(after, last) end
    ancestors[number] = nil
  end

  descend(root)
end

-- ---- orphans: the subtrees below damaged interior pages ----

-- Returns the set of the free pages, or nil if their list is damaged.
local function free_pages(file)
  local free, trunk = {}, (">I4"):unpack(file:page(1), 33)
  while trunk ~= 0 do
    local page = not free[trunk] and file:page(trunk)
    if not page or (">I4"):unpack(page, 5) > file.usable_bytes // 4 - 2 then return nil end
    free[trunk] = true
    for i = 1, (">I4"):unpack(page, 5) do
      free[(">I4"):unpack(page, 5 + 4 * i)] = true
    end
    trunk = (">I4"):unpack(page)
  end
  return free
end

-- Returns the page of the pointer map that covers a page, or nil if the file has no such map. Only
-- their positions identify the map's pages: their first byte can be that of an interior page.
local function map_page_of(file, number)
  if not file.has_pointer_map or number < 2 then return nil end
  local map = number - (number - 2) % (file.usable_bytes // MAP_ENTRY_BYTES + 1)
  return map == file.LOCK_PAGE and map + 1 or map
end

-- Follows the parents in the pointer map from a page to its root. Returns nil if one is unknown.
local function root_of(file, number)
  local seen = {}
  while not seen[number] do
    seen[number] = true
    local map = map_page_of(file, number)
    local page = map and map < number and file:page(map)
    if not page then return nil end
    local kind, parent = (">BI4"):unpack(page, (number - map - 1) * MAP_ENTRY_BYTES + 1)
    if kind ~= MAP_CHILD then return kind == MAP_ROOT and number or nil end
    number = parent
  end
end

-- Adds the reachable pages of a b-tree to the set `accounted`. Returns true if a damaged one may be
-- an interior page. All leaves of a b-tree have the same depth.
local function account_tree(file, root, accounted)
  local leaf_depth, damaged_depth
  local function descend(number, depth)
    if accounted[number] then return end
    accounted[number] = true
    local kind = visit(file, number, function(child) descend(child, depth + 1) end, ignore)
    if not kind then
      damaged_depth = math.min(damaged_depth or depth, depth)
    elseif not kind.is_interior then
      leaf_depth = depth
    end
  end
  descend(root, 1)
  return damaged_depth ~= nil and damaged_depth ~= leaf_depth
end

-- Returns a list of the top pages of the orphans, with two more fields:
--   roots      by top page: the root of its b-tree, if that is known
--   is_whole   true if no damaged page is hidden below another, and all orphans are intact and
--              have a known root
function M.orphans(file)
  local accounted = file:page(1) and free_pages(file)
  if not accounted then return { roots = {} } end

  local page_count = (">I4"):unpack(file:page(1), 29)
  local orphans, owners, pages, has_parent = { roots = {}, is_whole = true }, {}, {}, {}
  for _, root in ipairs(file.roots) do
    if account_tree(file, root, accounted) then owners[#owners + 1] = root end
  end
  local only_owner = file.has_all_roots and #owners == 1 and owners[1] or nil

  local function note_child(number) has_parent[number] = true end
  for number = 1, page_count do
    if not accounted[number] and number ~= map_page_of(file, number) then
      if visit(file, number, note_child, ignore) then pages[#pages + 1] = number end
      if not file:page(number) then orphans.is_whole = false end
    end
  end

  for _, number in ipairs(pages) do
    if not has_parent[number] then
      orphans[#orphans + 1], orphans.roots[number] = number, only_owner or root_of(file, number)
      if not orphans.roots[number] then orphans.is_whole = false end
    end
  end
  return orphans
end

return M
