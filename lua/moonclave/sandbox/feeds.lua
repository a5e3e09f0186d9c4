-- Makes the SELECT of a feed that reports deletions, and declares the table of its tombstones,
-- which src/replicated/fsm/sql/deletions.c writes. It runs on every node, as a part of schema.lua.
--
-- The table's name has a hash of the feed's name, its `where` and the types that it keeps. A deploy
-- that changes any of those therefore replaces the table, and the feed's cursors expire.
local declaration = require "moonclave.sandbox.declaration"
local tokens_of = require "moonclave.sandbox.sql_tokens"

local M = {}

M.LEVEL = 8

-- A reader needs no tombstone up to the index `checked`. One that begins with an empty copy gets
-- that index as `_checked`, because it then reads rows that are older than expired tombstones.
-- The search for tombstones ends with the page, or each page of a backlog could examine them all.
local SELECT = [[
SELECT _epoch() AS _epoch, _index, _number, iif(:index > 0, :checked, max(
coalesce((SELECT max(_index) FROM {tombstones}), 0),
coalesce((SELECT _index FROM _expired WHERE name = '{tombstones}'), 0))) AS _checked,
0 AS _deleted, {columns}
FROM "{table}" WHERE (_index, _number) > (:index, :number) AND ({where}
) UNION ALL SELECT _epoch(), _index, _number, :checked, 1, {keys}
FROM (SELECT _index, _number, {copied} FROM {tombstones}){alias}
WHERE :index > 0
AND (_index, _number) > (max(:index, :checked), iif(:checked < :index, :number, 1 << 62))
AND _index <= coalesce((SELECT _index FROM "{table}" WHERE (_index, _number) > (:index, :number)
AND ({where}
) ORDER BY _index, _number LIMIT 1 OFFSET :limit), 1 << 62) AND ({where}
) AND NOT EXISTS (SELECT 1 FROM "{table}" WHERE {same_key} AND ({where}
)) ORDER BY 2, 3 LIMIT
coalesce(CASE WHEN :index > 0 AND :epoch NOT IN (-1, _epoch()) THEN _cursor_invalid() END, (
SELECT _cursor_expired() FROM _expired WHERE name = '{tombstones}' AND :index > 0
AND (_index, _number) > (:index, :number) AND _index > :checked), :limit)]]

-- These match the words of a `where` that can change its result although no column has changed.
local UNSTEADY = {
  " [(,] 'now' ",
  " %( 'subsec%a*' ",
  " current_date ",
  " current_time ",
  " current_timestamp ",
  " date %( %) ",
  " %l*time %( %) ",
  " julianday %( %) ",
  " unixepoch %( %) ",
  " strftime %( %S+ %) ",
  " _index ",
  " _number ",
  " rowid ",
}

---@class moonclave.sandbox.feed
---@field table string
---@field columns string
---@field where string
---@field keep_ms integer

---@param name string
---@param format string
---@param ... any
local function fail(name, format, ...)
  declaration.fail("the feed " .. name, " reports deletions, so " .. format, ...)
end

---@param token? table
---@return string  a name in lower case and without quotes, or any other token as it is written
local function word_of(token)
  if not token then return "" end
  return token.kind ~= "P" and token.text and token.text:lower() or token.source
end

---Returns the list of columns for a deletion, in which all but the key are NULL.
---@param name string
---@param feed moonclave.sandbox.feed
---@param key string[]
---@return string
local function keys_of(name, feed, key)
  local items, depth = { "" }, 0
  for _, token in ipairs(tokens_of(feed.columns)) do
    depth = depth + (token.kind == "(" and 1 or token.kind == ")" and -1 or 0)
    if token.kind == "," and depth == 0 then
      items[#items + 1] = ""
    else
      items[#items] = items[#items] .. word_of(token) .. " "
    end
  end

  local list, is_listed = {}, {}
  for i, item in ipairs(items) do
    if item:find "%* $" then fail(name, "its `columns` must name each column, without *") end
    list[i] = "NULL"
    for _, column in ipairs(key) do
      if item == column .. " " or item == ("%s . %s "):format(feed.table, column) then
        list[i], is_listed[column] = ('"%s"'):format(column), true
      end
    end
  end
  for _, column in ipairs(key) do
    if not is_listed[column] then
      fail(name, "its `columns` must have `%s` of the key", column)
    end
  end
  return table.concat(list, ", ")
end

---Returns the columns that a tombstone keeps, which begin with the key, and the words of `where`.
---@param name string
---@param feed moonclave.sandbox.feed
---@param tables table<string, table>
---@return string[], string
local function copied_of(name, feed, tables)
  local key, columns = tables[feed.table].key, declaration.by_name(tables[feed.table].columns)
  local copied, is_copied, words = { table.unpack(key) }, {}, {}
  for _, column in ipairs(key) do
    is_copied[column] = true
  end

  local tokens, has_select = tokens_of(feed.where), false
  for i, token in ipairs(tokens) do
    local word, before = word_of(token), word_of(tokens[i - 1])
    words[i], has_select = word, has_select or word == "select"
    local is_source = before == "from"
      or before == "join"
      or before == "in"
      or has_select and (before == "," or before == "(") and not columns[word]
    local bare = word:gsub("'", ""):lower():gsub("_search$", "")
    if is_source and tables[bare] and word_of(tokens[i + 1]) ~= "." then
      local text = "its `where` cannot read the table %s, whose changes it would miss: keep the "
        .. "value in a column of %s, or use `check`"
      fail(name, text, bare, feed.table)
    elseif columns[word] and columns[word].json then
      local text = "its `where` cannot use the document %s, which would be kept after a deletion: "
        .. "use a computed column"
      fail(name, text, word)
    elseif columns[word] and not is_copied[word] then
      copied[#copied + 1], is_copied[word] = word, true
    end
  end

  local text = " " .. table.concat(words, " ") .. " "
  for _, pattern in ipairs(UNSTEADY) do
    if text:lower():find(pattern) then
      fail(name, "its `where` can use only the declared columns, and not the clock")
    end
  end
  return copied, text
end

---@param name string
---@param definition string
---@return string
local function table_name(name, definition)
  local hash = 0xcbf29ce484222325 -- FNV-1a
  for at = 1, #definition do
    hash = (hash ~ definition:byte(at)) * 0x100000001b3
  end
  local label = name:lower():gsub("[^a-z0-9]", ""):gsub("search", "")
  return ("deleted_%s_%016x"):format(label:sub(1, 32), hash)
end

---Adds the table of a feed's tombstones to a schema, and returns the feed's SELECT.
---@param name string
---@param feed moonclave.sandbox.feed
---@param tables table<string, table>
---@param table_of fun(declared: table): table  makes a table of a schema from its declaration
---@return string
function M.add(name, feed, tables, table_of)
  local source = tables[feed.table]
  if source.keep_ms then
    local text = "its table cannot have keep_ms, whose rows would vanish unreported: delete old "
      .. "rows in a timer instead"
    fail(name, text)
  end

  local copied, words = copied_of(name, feed, tables)
  local columns, types = { log_index = "integer", log_number = "integer" }, {}
  local selected, same_key, by_name = {}, {}, declaration.by_name(source.columns)
  for i, column in ipairs(copied) do
    local own = ("c%03d"):format(i) -- A rename leaves it alone. These sort before the key.
    types[i] = by_name[column].type .. "?"
    columns[own], selected[i] =
      types[i], ('%s AS "%s", %s AS _%s'):format(own, column, own, own)
    same_key[i] = source.key[i] and ('"%s" = _%s'):format(column, own)
  end

  local tombstones = table_name(name, name .. words .. table.concat(types))
  tables[tombstones] =
    table_of { columns = columns, key = { "log_index", "log_number" }, keep_ms = feed.keep_ms }
  tables[tombstones].deletions = { feed = name, table = feed.table, columns = copied }

  return (
    SELECT:gsub("{([%l_]+)}", {
      table = feed.table,
      columns = feed.columns,
      where = feed.where,
      tombstones = tombstones,
      keys = keys_of(name, feed, source.key),
      copied = table.concat(selected, ", "),
      alias = words:find(" " .. feed.table .. " %. ") and (' AS "%s"'):format(feed.table) or "",
      same_key = table.concat(same_key, " AND "),
    })
  )
end

return M
