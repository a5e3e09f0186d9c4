-- Checks the parameters of the SELECTs in fsm.sql while an app loads. It runs in a Lua state of its
-- own on every node (replicated/fsm/sql/selects.c), and looks only at the text, so that no release
-- of SQLite decides whether an app loads.
--
-- Parameters from a URL are always text. In `n + 1 = :n` text matches nothing, and in `n < :n` text
-- that is not a number matches every row. A parameter therefore needs a declared type, unless it is
-- directly compared with strings, or is a LIMIT or an OFFSET, which SQLite checks.
local declaration = require "moonclave.sandbox.declaration"
local tokens_of = require "moonclave.sandbox.sql_tokens"

local fail, names_of = declaration.fail, declaration.names_of

-- A statement's shape has one character for each token:
--   C  a column of strings
--   B  a column of bytes
--   P  a parameter
--   =  a comparison
--   A  a keyword that is followed by a condition
--   L  LIMIT or OFFSET
--   R  BETWEEN
--   S  a keyword after which a column's name may stand for an expression, such as a second SELECT
--   w  any other word, or a string
local WORDS = {
  ["and"] = "A",
  ["or"] = "A",
  on = "A",
  when = "A",
  where = "A",
  limit = "L",
  offset = "L",
  between = "R",
  glob = "=",
  ["in"] = "=",
  is = "=",
  like = "=",
  having = "S",
  select = "S",
  values = "S",
  with = "S",
}
local COLUMNS = { string = "C", bytes = "B" }
local ENDS = "%f[ALSw);]" -- No operator follows the parameter.
local COMPARED =
  { "[A(]C=P" .. ENDS, "[A(]CRPAP" .. ENDS, "[A(]C=%(P[P,]*%)", "[A(]%(C[C,]*%)=%(P[P,]*%)" }

-- Returns the character of each column of the tables that the statement names. It is "w" if the
-- tables disagree.
local function columns_of(tokens, tables)
  local kinds = {}
  for _, token in ipairs(tokens) do
    local declared = token.text and tables[token.text:lower()]
    for _, column in ipairs(declared and declared.columns or {}) do
      local kind = COLUMNS[column.type] or "w"
      kinds[column.name] = (kinds[column.name] or kind) == kind and kind or "w"
    end
  end
  return kinds
end

-- Returns the statement's shape, and the text of the token at each of its positions.
local function shape_of(statement, tables)
  local tokens = tokens_of(statement)
  local columns, shape, texts = columns_of(tokens, tables), {}, {}
  for i, token in ipairs(tokens) do
    local kind = token.kind
    if kind == "word" or kind == "name" then
      kind = kind == "word" and WORDS[token.text:lower()] or columns[token.text:lower()] or "w"
    end
    local qualifies = kind == "." or tokens[i + 1] and tokens[i + 1].kind == "."
    if not qualifies then
      shape[#shape + 1], texts[#shape + 1] = kind, token.text
    end
  end
  return table.concat(shape) .. ";", texts
end

-- Returns the shape without the parameters that may be text: they become "w".
local function without_textual(shape)
  local function as_words(part) return (part:gsub("P", "w")) end
  shape = shape:gsub("LP" .. ENDS, as_words)
  for _, pattern in ipairs(shape:find "S.*S" and {} or COMPARED) do
    shape = shape:gsub(pattern, as_words)
  end
  return shape
end

local function check(place, statement, tables, declared)
  local shape, texts = shape_of(statement, tables)
  local doubtful = without_textual(shape)

  local with_bytes = shape:match("[A(]B=()P" .. ENDS)
  if with_bytes then
    fail(
      place,
      ": an argument is text, which equals no bytes: write CAST(%s AS BLOB)",
      texts[with_bytes]
    )
  end

  for at in shape:gmatch "()P" do
    local name = texts[at]:match "^:(.*)"
      or fail(place, ": write the parameter %s with a name, as in :id", texts[at])
    if name == "user" then
      if declared and declared.user then
        fail(
          place,
          ": :user is the signed-in user's id: remove `user` from the query's arguments"
        )
      end
    elseif declared and not declared[name] then
      fail(place, ": :%s is not among the query's arguments: declare it in fsm.declare", name)
    elseif not declared and doubtful:sub(at, at) == "P" then
      fail(
        place,
        ": :%s needs a type, because a URL has only text, which SQLite may not convert "
          .. "here: declare the "
          .. "query's arguments in fsm.declare",
        name
      )
    end
  end
end

-- `app` is { sql = the result of schema.declare, declare = `declare` of signatures.lua }. Raises an
-- error that names the place of a mistake.
return function(app)
  for _, name in ipairs(names_of(app.sql.queries)) do
    local arguments = (app.declare[name] or {}).arguments
    check("sql.queries." .. name, app.sql.queries[name], app.sql.tables, arguments)
  end
  return true
end
