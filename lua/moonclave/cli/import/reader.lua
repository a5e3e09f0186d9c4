-- Checks the lines of an export, and turns them into the writes of
-- src/replicated/fsm/features/import.c.
local channel = require "moonclave.channel"
local printer = require "moonclave.base.printer"

local M = {}

local PATH_MAX = 128 -- the most levels of tables in the state
local PATH_MAX_AT_LEVEL_5 = 24
local TIME_MAX = (1 << 53) - 1
local FIELDS = { path = true, value = true, expires = true }

local function reject(text, ...) error(text:format(...), 0) end

local function is_key(key) return type(key) == "string" or math.type(key) == "integer" end

local function from_pairs(list)
  local map = channel.object {}
  if type(list) ~= "table" or list[1] == nil and printer.json(list) ~= "[]" then
    reject '"$pairs" must be a list of [key, value]'
  end
  for _, pair in ipairs(list) do
    if type(pair) ~= "table" or #pair ~= 2 or not is_key(pair[1]) then
      reject 'each element of "$pairs" must be [key, value], with a string or an integer as its key'
    end
    if map[pair[1]] ~= nil then
      reject('"$pairs" has the key %s twice', printer.line(pair[1]))
    end
    map[pair[1]] = pair[2]
  end
  return map
end

-- Returns the value without its tags. Undecided tables become empty objects, and their paths are
-- added to `undecided`.
local function untagged(value, path, undecided)
  if type(value) ~= "table" then return value end
  local tag, content = next(value)
  if tag == "$table" and next(value, tag) == nil then
    if content ~= "undecided" then reject 'the string of "$table" must be undecided' end
    undecided[#undecided + 1] = { table.unpack(path) }
    return channel.object {}
  end
  if tag == "$pairs" and next(value, tag) == nil then value = from_pairs(content) end
  for key, inner in pairs(value) do
    path[#path + 1] = key
    value[key] = untagged(inner, path, undecided)
    path[#path] = nil
  end
  return value
end

-- A small table is exported within the line of an outer one. If the line's value contains the value
-- at `keys`, returns a line for that value alone.
local function inner_line(line, keys)
  local path, value = line.path, line.value
  for i, key in ipairs(keys) do
    if i > #path then
      if type(value) ~= "table" then return nil end
      if next(value) == "$pairs" and next(value, "$pairs") == nil then
        value = from_pairs(value["$pairs"])
      end
      value = value[key]
    elseif path[i] ~= key then
      return nil
    end
  end
  return value ~= nil and { path = { table.unpack(keys) }, value = value }
end

-- Packs a line. The error for a value that the state cannot hold is raised without a source
-- position.
local function pack(line)
  local fine, bytes = pcall(channel.pack, line)
  return fine and bytes or reject("%s", (bytes:gsub("^%.", "")))
end

local function check(line)
  for name in pairs(line) do
    if not FIELDS[name] then
      reject(
        'there is no field %s: a line has "path", and "value" or "expires"',
        printer.line(name)
      )
    end
  end

  local path, expires = line.path, line.expires
  if type(path) ~= "table" or path[1] == nil then
    reject '"path" must be a list of keys, as in ["items", "a"]'
  end
  for i = 1, #path do
    if not is_key(path[i]) then reject('key %d of "path" must be a string or an integer', i) end
  end
  if #path > PATH_MAX then reject('"path" has more than %d keys', PATH_MAX) end

  if line.value == nil and expires == nil then reject '"value" or "expires" is missing' end
  if
    expires ~= nil and (math.type(expires) ~= "integer" or expires < 0 or expires > TIME_MAX)
  then
    reject '"expires" must be an integer: the milliseconds since 1970'
  end
end

local function check_row(line)
  for name in pairs(line) do
    if name ~= "table" and name ~= (line.row == nil and "rows" or "row") then
      reject(
        'there is no field %s: a line for an SQL table has "table" and "row"',
        printer.line(name)
      )
    end
  end
  if type(line.table) ~= "string" then reject '"table" must be the name of an SQL table' end
  if line.rows ~= nil then
    if printer.json(line.rows) == "[]" then return end
    reject '"rows" must be [], which empties the table: write each row on a line of its own'
  end
  if type(line.row) ~= "table" or line.row[1] ~= nil then
    reject '"row" must be an object with the values by column'
  end
end

-- Raises an error message if the row of a line does not fit its table. `checkers` has a checker
-- (moonclave.lines) for each SQL table of the app. Returns the row in the checker's form, if any.
function M.check_columns(number, line, bytes, checkers)
  local checker = checkers[line.table]
    or reject("the app has no SQL table %s", printer.line(line.table))
  if line.rows then return nil end
  local row, column, wanted, fault = checker:check(bytes, number)
  if row then return row end
  if fault then
    fault = fault:gsub("a table whose keys are not 1 to n$", "an object")
    reject("%s.%s%s", line.table, column, fault)
  end
  if not wanted then reject("%s has no column %s", line.table, printer.line(column)) end

  local value = line.row[column]
  local is_missing = value == nil or value == channel.null
  local may_be_rounded = wanted == "an integer"
    and math.type(value) == "float"
    and math.abs(value) >= 2 ^ 53
  reject(
    "%s.%s must be %s, but it is %s",
    line.table,
    column,
    wanted,
    is_missing and "missing"
      or may_be_rounded and "a float of 2^53 or more in size, which may have been rounded"
      or type(value) == "number" and printer.number(value)
      or "a " .. type(value)
  )
end

local function height_of(value)
  if type(value) ~= "table" then return 0 end
  local below = 0
  for _, inner in pairs(value) do
    if type(inner) == "table" then below = math.max(below, height_of(inner)) end
  end
  return below + 1
end

-- Raises an error message if a line with a `path` is too deep for a cluster at this level.
function M.check_depth(line, level)
  local depth = #line.path + height_of(line.value)
  local max = level > 5 and PATH_MAX or PATH_MAX_AT_LEVEL_5
  if depth <= max then return end
  reject(
    "the state would have %d levels of tables, and may have at most %d%s",
    depth,
    max,
    depth <= PATH_MAX and " until you run `moonclave upgrade finalize`" or ""
  )
end

-- Returns the ctx.index at which an export was made, or nil if its first line has no index.
-- `export` is the value in that line. Raises an error message if the numbers are invalid.
function M.fence(export)
  if type(export) ~= "table" or export.index == nil then return nil end
  local index, offset = export.index, export.fence_offset or 0
  local is_valid = math.type(index) == "integer" and math.type(offset) == "integer"
  if not is_valid or index < 0 or offset < 0 or index >= (1 << 52) - offset then
    reject "the index and the fence_offset of an export must be integers that total 0 to 2^52"
  end
  return index + offset
end

-- Checks a line that parser.lua has yielded, and returns it. If the line has a `path` or a `table`,
-- also returns its writes as msgpack, and their number. Otherwise it is the first or the last line
-- of an export. Raises an error message if the line is invalid. `keys` is the path of the table to
-- import. With `without_expiries`, a line loses its field `expires`, and gets `dropped_expiry`.
function M.read(line, bytes, may_have_tags, keys, without_expiries)
  if type(line) ~= "table" or line[1] ~= nil then
    reject 'a line must be an object: {"path": [...], "value": ...}'
  end
  if (line.export or line["end"]) and next(line, (next(line))) == nil then return line end

  if line.table ~= nil or line.row ~= nil then
    local with_next = line.with_next
    if with_next ~= nil and with_next ~= true then reject '"with_next" must be true' end
    line.with_next = nil
    check_row(line)
    if with_next then
      bytes, line.with_next = pack(line), true
    end
    return line, bytes, 1
  end

  check(line)
  local inner = #line.path < #keys and inner_line(line, keys)
  local drops = without_expiries and not inner and line.expires ~= nil
  if not (inner or drops or may_have_tags) then return line, bytes, 1 end

  line = inner or line
  local undecided, expires = {}, not drops and line.expires or nil
  line.value, line.expires = untagged(line.value, line.path, undecided), nil
  local writes = { line.value ~= nil and pack(line) or nil }
  for _, path in ipairs(undecided) do
    writes[#writes + 1] = channel.pack { path = path }
  end
  writes[#writes + 1] = expires and channel.pack { path = line.path, expires = expires }

  line.expires, line.dropped_expiry = expires, drops
  return line, table.concat(writes), #writes
end

return M
