-- Finds the rows on which each SELECT depends, so that a live query can ignore other writes.
-- It runs while an app loads (replicated/fsm/sql/selects.c), but rejects no app, and nodes may
-- differ in its result. When in doubt, it lets a statement depend on all rows of a table.
local declaration = require "moonclave.sandbox.declaration"
local filters = require "moonclave.node.filters"
local tokens_of = require "moonclave.sandbox.sql_tokens"

local M = {}

local OBJECT = { __jsontype = "object" }
local COLUMNS_MAX = 3 -- of one table; each costs a write one lookup while the SELECT is live
local STATEMENT_BYTES_MAX = 8192 -- The time for the proofs grows faster than the text.

-- SQLite may read these forms differently from filters.lua.
local MISREAD_PATTERNS = {
  "\u{feff}", -- a byte order mark, which counts as a space
  ":[%w_$\128-\255]*%(", -- a parameter whose name continues in parentheses
  "(['\"`])%1[%w_]+%1", -- an alias that contains its own quote
  "['\"`[]as['\"`%]]", -- the alias that filters.lua sees in `t AS left JOIN u`
}

local function may_be_misread(statement)
  local text = statement:lower()
  for _, pattern in ipairs(MISREAD_PATTERNS) do
    if text:find(pattern) then return true end
  end
  return false
end

-- Maps each table that a statement names, as in sql_next_word and sql_searched_table, to whether it
-- may be watched. A search index and the position in `_expired` depend on all rows of their table.
local function tables_of(statement, tables)
  local named, text = {}, statement:lower()
  local reads_expired = text:find "%f[%w_]_expired%f[^%w_]"
  for word in text:gmatch "[%w_]+" do
    if tables[word] and named[word] == nil then
      named[word] = not (reads_expired and tables[word].keep_ms)
    end
    local searched = (word .. "_"):match "^(.*)_search_"
    if tables[searched] and tables[searched].search then named[searched] = false end
  end
  return named
end

-- Returns the comparisons that are worth a proof, as a list of { column, parameter, is_optional }.
local function candidates_of(statement)
  local words, candidates = {}, {}
  for i, token in ipairs(tokens_of(statement)) do
    local word = token.kind == "P" and token.source or (token.text or token.source):lower()
    words[i] = (word == "is" or word == "==") and "=" or word
  end
  local text = table.concat(words, " "):gsub(" collate %S+", ""):gsub(" %S+ %.", "")

  for column, parameter in text:gmatch " (%S+) = (%S+)" do
    if column:find "^:" then
      column, parameter = parameter, column
    end
    if parameter:find "^:[%w_]+$" then
      local is_optional = text:find(parameter .. " = null", 1, true) ~= nil
      table.insert(
        candidates,
        { column = column, parameter = parameter, is_optional = is_optional }
      )
    end
  end

  return candidates
end

local function is_proven(uses, candidate)
  for _, use in ipairs(uses) do
    if not filters.requires(use, candidate.column, candidate.parameter) then return false end
  end
  return uses[1] ~= nil
end

-- Returns the columns to watch in one table. The text does not say which is the most selective, so
-- it takes the first few. Booleans and optional filters come last.
local function infer(statement, candidates, name, columns)
  local watch, count, uses = {}, 0, nil
  for _, wants_weak in ipairs { false, true } do
    for _, candidate in ipairs(candidates) do
      local kind = (columns[candidate.column] or {}).type
      local is_weak = candidate.is_optional or kind == "boolean"
      if kind and kind ~= "bytes" and is_weak == wants_weak and not watch[candidate.column] then
        uses = uses or filters.uses_of(statement, name)
        if count < COLUMNS_MAX and is_proven(uses, candidate) then
          watch[candidate.column] =
            { parameter = candidate.parameter:sub(2), is_string = kind == "string" }
          count = count + 1
        end
      end
    end
  end
  return watch
end

local function watch_of(statement, tables)
  if #statement > STATEMENT_BYTES_MAX then return nil end
  if may_be_misread(statement) then return nil end
  local watch, has_columns, candidates = {}, false, candidates_of(statement)
  for name, may_watch in pairs(tables_of(statement, tables)) do
    local columns = may_watch
        and infer(statement, candidates, name, declaration.by_name(tables[name].columns))
      or {}
    watch[name] = next(columns) and columns or setmetatable({}, OBJECT)
    has_columns = has_columns or next(columns) ~= nil
  end
  return has_columns and watch or nil
end

---`sql` is the result of schema.declare. Returns select_query.watch (replicated/rows/select.h) by
---the name of each SELECT that has a watched column.
function M.find(sql)
  local found = setmetatable({}, OBJECT)
  for name, statement in pairs(sql.queries) do
    found[name] = watch_of(statement, sql.tables)
  end
  return found
end

return M
