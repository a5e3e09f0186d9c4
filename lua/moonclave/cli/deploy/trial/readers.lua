-- Finds the code that reads a column, by its name: SELECTs, and fields in the state machine's Lua.
-- Lua's source does not say which values are rows, so a field of another value can be mistaken for
-- the column, and a computed field name is missed.
local collections = require "moonclave.base.collections"
local programs = require "moonclave.kit.source.program"
local statements = require "moonclave.cli.statements"

local M = {}

local NOT_ROWS = collections.set { "args", "arguments", "columns", "ctx", "fsm", "state" }

-- A row is in a local variable, is the result of a call, or is an item of a list.
local function may_be_row(node)
  if node.kind == "name" then return node.variable and not NOT_ROWS[node.name] end
  return node.kind == "call" or node.kind == "index" and not node.key
end

-- Returns the readers as a list of { place, identity }. The identity is the same in both versions
-- of an app, even if the reader has moved.
local function find(app)
  local found = {}
  for _, name in ipairs(collections.keys(app.selects)) do
    local words = statements.names(app.selects[name])
    if words[app.table:lower()] and words[app.column:lower()] then
      table.insert(found, { place = ("the SELECT `%s`"):format(name), identity = name })
    end
  end
  for _, node in ipairs(programs.of(app.files).loadable.nodes) do
    local is_read = node.key == app.column and may_be_row(node.base) and not node.new_value
    local place = is_read and node.path .. ":" .. node.line
    if place and place ~= (found[#found] or {}).place then
      local texts = collections.matches(app.files[node.path] .. "\n", "[ \t]*([^\n]*)\n")
      table.insert(found, { place = place, identity = texts[node.line] or node.line })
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
