-- SQL that is typed at the prompt: tells it from Lua, finds its end, completes its names, and
-- describes tables. A `schema` is a map of tables by name (src/replicated/rows/schema.h).
local collections = require "moonclave.base.collections"
local contents_of = require "moonclave.sandbox.indexes".contents_of
local describe_search = require "moonclave.sandbox.indexes".describe_search
local names_in = require "moonclave.cli.sql".names_in
local normalized = require "moonclave.cli.statements".normalized
local printer = require "moonclave.base.printer"
local tokens_of = require "moonclave.sandbox.sql_tokens"

local M = {}

-- Returns the text after any lines of comments, which Lua and SQL write in the same way.
function M.after_comments(text)
  local rest = not text:find "^%s*%-%-%[=*%[" and text:match "^%s*%-%-[^\n]*\n(.*)"
  return rest and M.after_comments(rest) or text
end

-- Returns true if the input begins with the SQL keyword SELECT, WITH or EXPLAIN. These words may
-- also be names in Lua, as in select("#", 1), `with = 1` and explain{ id = 1 }. No Lua begins
-- with a block comment of SQL, so such an input counts too, unless it is a write.
function M.is_select(text)
  if M.after_comments(text):find "^%s*/%*" then return not M.write_of(text) end
  local word, rest = M.after_comments(text):match "^%s*([%w_]+)%s*(.*)"
  local keyword = word and word:upper()
  if keyword ~= "SELECT" and keyword ~= "WITH" and keyword ~= "EXPLAIN" then return false end
  if rest:find "^[={,]" then return false end
  if word == keyword or keyword == "SELECT" and not rest:find "^%(" then return true end
  local is_lua, problem = load("return " .. text)
  return not (is_lua or load(text) or problem:find "<eof>$")
end

-- ---- statements that write ----

local WRITES = {
  update = '^%s*update%s+"?([%w_]+)"?%s+set%f[%W]',
  insert = '^%s*insert%s[%a%s]-into%s+"?([%w_]+)',
  delete = '^%s*delete%s+from%s+"?([%w_]+)',
}

-- Returns "update", "insert" or "delete" and the table's name, if the input is such a statement.
function M.write_of(text)
  text = M.after_comments(text)
  local after_block = text:match "^%s*/%*.-%*/(.*)"
  if after_block then return M.write_of(after_block) end
  for verb, pattern in pairs(WRITES) do
    local name = text:lower():match(pattern)
    if name then return verb, name end
  end
  local name = text:match "^%s*UPDATE%s+([%w_]+)" -- SET may be meant for the next line.
  if name then return "update", name:lower() end
end

local function placeholders(names)
  local fields = {}
  for i, name in ipairs(names) do
    fields[i] = printer.path { name } .. " = ..."
  end
  return "{ " .. table.concat(fields, ", ") .. " }"
end

-- Returns the transaction to write instead of a statement for which M.write_of has a result.
-- `declared` is the schema of its table.
function M.transaction_for(text, declared)
  local verb, name = M.write_of(text)
  local assignments = normalized(text):gsub(" where [^=].*", "")
  local columns = {}
  for _, column in ipairs(declared.columns) do
    if verb == "insert" or assignments:find(" " .. column.name .. " =") then
      columns[#columns + 1] = column.name
    end
  end
  local key, row =
    placeholders(declared.key), placeholders(columns[1] and columns or { "COLUMN" })
  local arguments = { update = key .. ", " .. row, insert = row, delete = key }
  return ("transaction\n  ctx.sql.%s(%q, %s)\nend"):format(verb, name, arguments[verb])
end

-- ---- tables and columns ----

-- Returns the columns of a declared SELECT's `rows` in the order of its statement, since a node
-- sends each row as a map. Columns that the statement does not name, as with `*`, come last.
function M.columns_of(statement, rows)
  local present, columns = {}, {}
  for _, row in ipairs(rows) do
    for name in pairs(row) do
      present[name] = true
    end
  end

  local spelled = {} -- A column without an alias has the text of its expression as its name.
  for name in pairs(present) do
    spelled[table.concat(collections.pluck(tokens_of(name), "source"), " ")] = name
  end

  local tokens, depth, item = tokens_of(statement .. "\nFROM"), 0, nil
  for i, token in ipairs(tokens) do
    local word = depth == 0 and token.source:lower()
    depth = depth + (token.kind == "(" and 1 or token.kind == ")" and -1 or 0)
    if item and (word == "," or word == "from") then
      local name = spelled[table.concat(item, " ")] or tokens[i - 1].text
      if present[name] then
        columns[#columns + 1], present[name] = name, nil
      end
      if word == "from" then break end
      item = {}
    elseif item then
      item[#item + 1] = token.source
    elseif word == "select" then
      item = {}
    end
  end
  return collections.append(columns, printer.sorted_keys(present))
end

-- Returns the word before the cursor, and the names that could stand there. These are the tables
-- after FROM and JOIN, and otherwise the columns of the tables that the statement mentions.
function M.candidates(schema, text, cursor)
  local before, word = text:sub(1, cursor):lower():match "^(.-)([%w_]*)$"
  -- The question mark stands for the word. A comment swallows it, and an open quote is a token.
  local head = " " .. normalized(before .. "?")
  if not head:find "%?$" or head:find " ['\"`[] " then return "", {} end

  if head:find " from %?$" or head:find " join %?$" then
    return word, printer.sorted_keys(schema)
  end

  local qualifier = head:match "([%w_]+)%.%?$"
  local columns, tables = names_in(schema, text, qualifier)
  return word, qualifier and columns or collections.append(columns, tables)
end

local function add_references(lines, schema, name)
  for _, from in ipairs(printer.sorted_keys(schema)) do
    for _, column in ipairs(schema[from].columns) do
      if column.references and (from == name or column.references == name) then
        lines[#lines + 1] = ("reference: %s.%s -> %s%s"):format(
          from,
          column.name,
          column.references,
          column.on_delete and " (" .. column.on_delete .. ")" or ""
        )
      end
    end
  end
end

-- Returns the text of `\d TABLE`: the columns, the key, the indexes, and the references from and to
-- the table.
function M.describe(schema, name)
  local declared, rows = schema[name], {}
  for i, column in ipairs(declared.columns) do
    rows[i] = {
      column = column.name,
      type = column.json or column.type,
      nullable = column.optional and "yes" or "no",
      default = column.default ~= nil and printer.line(column.default) or nil,
    }
  end

  local lines = {
    printer.columns(rows, { columns = { "column", "type", "nullable", "default" } }),
    ("key: (%s)"):format(table.concat(declared.key, ", ")),
  }
  for _, index in ipairs(declared.indexes) do
    lines[#lines + 1] = ("index: (%s)"):format(table.concat(index, ", "))
  end
  for _, index in ipairs(declared.named_indexes or {}) do
    local unique = index.unique and "unique " or ""
    lines[#lines + 1] = ("index %s: %s%s"):format(index.name, unique, contents_of(index))
  end
  if declared.search then lines[#lines + 1] = "search: " .. describe_search(declared) end
  add_references(lines, schema, name)
  return table.concat(lines, "\n")
end

return M
