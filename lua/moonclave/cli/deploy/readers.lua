-- Finds the code that reads a column, by its name: SELECTs, and fields in the state machine's Lua.
-- Lua's source does not say which values are rows, so a field of another value can be mistaken for
-- the column, and a computed field name is missed.
local collections = require "moonclave.base.collections"
local reader = require "moonclave.cli.check.reader"
local tokens_of = require "moonclave.sandbox.sql_tokens"

local M = {}

local NOT_ROWS = collections.set { "args", "arguments", "columns", "ctx", "fsm", "state" }

-- Returns true for the path of a file in a bundle that the state machine may load.
local function may_load(path)
  return path:find "%.lua$" and path ~= "api.lua" and path ~= "policy.lua"
end

local function names_column(statement, app)
  local names = {}
  for _, token in ipairs(tokens_of(statement)) do
    if token.kind == "word" or token.kind == "name" then names[token.text:lower()] = true end
  end
  return names[app.table:lower()] and names[app.column:lower()]
end

-- A row is in a local variable, is the result of a call, or is an item of a list.
local function may_be_row(node)
  if node.kind == "name" then return node.variable and not NOT_ROWS[node.name] end
  return node.kind == "call" or node.kind == "index" and not node.key
end

-- Returns the numbers of the lines that read a field of this name.
local function lines_reading(source, column)
  local nodes, is_assigned, lines = {}, {}, {}
  if not (source:find(column, 1, true) and load(source, nil, "t")) then return lines end
  reader.read(source, {
    index = function(_, node)
      if node.key == column and may_be_row(node.base) then table.insert(nodes, node) end
    end,
    assign = function(_, target) is_assigned[target] = true end,
  })
  for _, node in ipairs(nodes) do
    if not is_assigned[node] and node.line ~= lines[#lines] then
      table.insert(lines, node.line)
    end
  end
  return lines
end

-- Returns the readers as a list of { place, identity }. The identity is the same in both versions
-- of an app, even if the reader has moved.
local function find(app)
  local found = {}
  for _, name in ipairs(collections.keys(app.selects)) do
    if names_column(app.selects[name], app) then
      table.insert(found, { place = ("the SELECT `%s`"):format(name), identity = name })
    end
  end
  for _, path in ipairs(collections.keys(app.files)) do
    local source = may_load(path) and not path:find "^lua_modules/" and app.files[path] or ""
    local texts = collections.matches(source .. "\n", "[ \t]*([^\n]*)\n")
    for _, line in ipairs(lines_reading(source, app.column)) do
      table.insert(found, { place = path .. ":" .. line, identity = texts[line] or line })
    end
  end
  return found
end

-- Returns the places that read a column, such as "the SELECT `total`" and "fsm.lua:12". `app` is
-- { files, selects, table, column }: the app's files by path, its SELECTs by name, and the names
-- that it gives to the table and the column. With `running`, which describes the running app in the
-- same way, returns only the places that are new, and none unless their number has grown.
function M.list(app, running)
  local found, before, places = find(app), running and find(running) or {}, {}
  local is_old = collections.set(collections.pluck(before, "identity"))
  for _, one in ipairs(#found > #before and found or {}) do
    if not is_old[one.identity] then table.insert(places, one.place) end
  end
  return places
end

return M
