-- Patterns and cursors, for KEYS, SCAN, HSCAN, SSCAN and ZSCAN.
--
-- A scan walks the names in order, so it returns every name that exists throughout, and each once.
-- Clients expect a number as the cursor. So state.cursors keeps the last name of each page under a
-- number, and scans are commands.
local keyspace = require "keyspace"
local parse = require "parse"

local scanning = {}

local CURSOR_MS = 3600 * 1000 -- a scan with an older cursor begins again
-- a page ends after the item with which it reaches this size, whatever COUNT says
local PAGE_BYTES = 1 << 20
local SHORT = 64 -- bytes. Redis returns a value in one page only if none of its texts is longer

-- ---- patterns ----

local function literal(text) return (text:gsub("%p", "%%%0")) end

-- The set such as [^a-c] whose "[" is before glob[i], as a Lua pattern; and the position of its
-- "]".
local function set_at(glob, i)
  local negated, listed, members = glob:sub(i, i) == "^", {}, {}
  if negated then i = i + 1 end
  while i <= #glob and glob:sub(i, i) ~= "]" do
    local low, high = glob:byte(i), glob:byte(i)
    if glob:find("^\\.", i) then
      low, high, i = glob:byte(i + 1), glob:byte(i + 1), i + 1
    elseif glob:find("^.%-.", i) then
      high, i = glob:byte(i + 2), i + 2
    end
    for byte = math.min(low, high), math.max(low, high) do
      listed[byte] = true
    end
    i = i + 1
  end
  for byte = 0, 255 do
    if (listed[byte] or false) ~= negated then members[#members + 1] = string.char(byte) end
  end
  return members[1] and "[" .. literal(table.concat(members)) .. "]" or "[^\0-\255]", i
end

-- Returns a function that says whether a name matches Redis' pattern, and the prefix that all such
-- names have.
function scanning.matcher(glob)
  local parts, i = { "" }, 1 -- the Lua patterns between the stars
  while i <= #glob do
    local piece = glob:sub(i, i)
    if piece == "*" then
      parts[#parts + 1], piece = "", ""
    elseif piece == "?" then
      piece = "."
    elseif piece == "[" then
      piece, i = set_at(glob, i + 1)
    else
      if piece == "\\" and i < #glob then i = i + 1 end
      piece = literal(glob:sub(i, i))
    end
    parts[#parts], i = parts[#parts] .. piece, i + 1
  end
  parts[1] = "^" .. parts[1]
  parts[#parts] = parts[#parts] .. "$"
  return function(name)
    local last = 0
    for _, part in ipairs(parts) do
      -- the first match of each part is the best, so nothing is tried twice
      last = select(2, name:find(part, last + 1))
      if not last then return false end
    end
    return name ~= "" or #glob <= 1
  end,
    glob:match "^[^*?[\\]*"
end

-- ---- cursors ----

function scanning.check_cursor(text)
  local digits = text:match "^[+-]?0*(%d*)$"
  local too_large = digits
    and (#digits > 20 or #digits == 20 and digits > "18446744073709551615")
  if not digits or too_large or text == "+" or text == "-" then parse.fail "invalid cursor" end
end

-- Reads the options after the cursor, which is args[first]. Only SCAN, whose cursor comes first,
-- takes a type.
function scanning.options(args, first)
  local options = { cursor = args[first], size = 10, glob = "*" }
  for i = first + 1, #args, 2 do
    local word, value = args[i]:upper(), args[i + 1] or parse.syntax()
    if word == "COUNT" then
      options.size = parse.integer(value)
      if options.size < 1 then parse.syntax() end
    elseif word == "MATCH" then
      options.glob = value
    elseif word == "TYPE" and first == 1 then
      options.type = value:lower()
    else
      parse.syntax()
    end
  end
  return options
end

-- The next cursor, and the matching keys in one page of `items`. If `all` lists the keys, they are
-- the only page. `with_texts`: the reply also has the items, which are strings.
function scanning.page(state, ctx, items, options, all, with_texts)
  local matches, prefix = scanning.matcher(options.glob)
  local names, found, cursor, bytes = all or {}, {}, "0", 0
  if not all then
    for name in range(items, { after = state.cursors[options.cursor], prefix = prefix }) do
      if #names == options.size or bytes >= PAGE_BYTES then
        cursor = tostring(keyspace.serial(state, ctx))
        state.cursors[cursor] = names[#names]
        expire(state.cursors, cursor, ctx.time + CURSOR_MS)
        break
      end
      names[#names + 1], bytes = name, bytes + #name + (with_texts and #items[name] or 0)
    end
  end
  for _, name in ipairs(names) do
    if matches(name) then found[#found + 1] = name end
  end
  return cursor, found
end

local function all_short(names, items, with_texts)
  for _, name in ipairs(names) do
    if #name > SHORT or with_texts and #items[name] > SHORT then return false end
  end
  return true
end

-- HSCAN, SSCAN or ZSCAN. `small(items, value)` lists the keys of a value that has few enough for a
-- single page. `show(item)`, if given, is the text that follows each key.
function scanning.command(kind, small, show)
  return function(state, args, ctx, database)
    scanning.check_cursor(args[2])
    local items, value = keyspace.find(state, database, args[1], kind)
    if not items then return { "0", {} } end
    local options, with_texts = scanning.options(args, 2), kind == "hash"
    -- a scan that has begun continues in pages
    local all = not state.cursors[options.cursor] and small(items, value)
    all = all and all_short(all, items, with_texts) and all
    local cursor, names = scanning.page(state, ctx, items, options, all, with_texts)
    if not show then return { cursor, names } end
    local shown = {}
    for i, name in ipairs(names) do
      shown[2 * i - 1], shown[2 * i] = name, show(items[name])
    end
    return { cursor, shown }
  end
end

return scanning
