-- Describes dormant data (src/script/fsm/features/dormant.c), for the commands that mention it.
local plural = require "moonclave.cli.base.format".plural
local schema = require "moonclave.sandbox.schema"
local sorted_keys = require "moonclave.cli.printer".sorted_keys

local M = {}

---Returns a list of texts such as "the table coupons".
---@param dormant? table  the field `dormant` of a node's status, or the result of machine:dormant
function M.list(dormant)
  local texts = {}
  local function add(format, ...) texts[#texts + 1] = format:format(...) end
  if not dormant then return texts end
  for _, name in ipairs(sorted_keys(dormant.tables)) do
    add("the table %s", name)
  end
  for _, name in ipairs(sorted_keys(dormant.columns)) do
    for _, column in ipairs(dormant.columns[name]) do
      add("the column %s.%s", name, column)
    end
  end
  for _, name in ipairs(sorted_keys(dormant.modules)) do
    add("the module %s", name)
  end
  for _, name in ipairs(sorted_keys(dormant.timers)) do
    local count = dormant.timers[name]
    if not dormant.modules[name:match "^(.-)%."] then
      add("%s of %s", plural(count, "timer"), name)
    end
  end
  return texts
end

---Returns the same texts on one line, or nil if nothing is dormant.
function M.line(dormant) return dormant and table.concat(M.list(dormant), ", ") end

---Returns a warning for each dormant column of a stored schema whose values a write can clear.
function M.warnings(tables)
  local texts = {}
  local text = "a write that changes %s clears that row's dormant %s.%s, which is filled again "
    .. "when it returns, even if a command had set it"
  for _, name in ipairs(sorted_keys(tables)) do
    for _, column in ipairs(tables[name].columns) do
      if column.cleared_by and schema.is_dormant_column(column.name) then
        local inputs = table.concat(column.cleared_by, " or ")
        texts[#texts + 1] = text:format(inputs, name, column.renamed_from[1])
      end
    end
  end
  return texts
end

---Returns a stored schema without its dormant tables and columns, and whether it had any.
function M.declared(tables)
  local declared, had_any = {}, false
  for name, stored in pairs(tables) do
    local columns = {}
    for _, column in ipairs(stored.columns) do
      columns[#columns + 1] = not schema.is_dormant_column(column.name) and column or nil
    end
    had_any = had_any or stored.dormant or #columns < #stored.columns
    declared[name] = not stored.dormant and {} or nil
    for field, value in pairs(declared[name] and stored or {}) do
      declared[name][field] = field == "columns" and columns or value
    end
  end
  return declared, had_any
end

return M
