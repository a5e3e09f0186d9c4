-- Finds the SELECTs that read one row by its key, for replicated/fsm/sql/key_selects.c. It runs
-- while an app loads, but rejects no app. They have this form, with a condition for each column of
-- the key, and possibly for others:
--
--   SELECT * or COLUMN, ... FROM TABLE WHERE COLUMN = :PARAMETER [AND ...] [LIMIT 1]
--
-- A statement of this form may still be invalid, for example if a column is named `order`.
local tokens_of = require "moonclave.sandbox.sql_tokens"

-- SQLite reads the first two as values, even if a column has that name. A word that begins with `_`
-- makes `*` show the hidden column of that name, wherever it stands.
local MISREAD_PATTERNS = { "%f[%w_]null%f[^%w_]", "%f[%w_]current_[dt][ai][tm]e", "%f[%w_]_" }

---Returns the statement with a space after each token, and in lower case except for its parameters.
---A name keeps one quote, so that it is not taken for a keyword.
---@param statement string
---@return string?
local function normalize(statement)
  for _, pattern in ipairs(MISREAD_PATTERNS) do
    if statement:lower():find(pattern) then return nil end
  end

  local text = ""
  for _, token in ipairs(tokens_of(statement)) do
    local word = token.kind == "name" and '"' .. token.text or token.source
    if word:find "%s" then return nil end
    text = text .. (token.kind == "P" and word or word:lower()) .. " "
  end
  return (text:gsub("; $", ""):gsub("limit 1 $", ""))
end

---@param statement string
---@param tables table<string, table>
---@return (string|boolean)[]? plan
local function plan_of(statement, tables)
  local text = #statement <= 8192 and normalize(statement) or ""
  local list, name, conditions = text:match '^select (.+)from "?(%S+) where (.+)'
  if not tables[name] then return nil end

  -- Each column takes its own parts out of the two lists, and nothing else may remain.
  local plan, is_all, parameters = { name }, list == "* ", {}
  list, conditions = is_all and "" or ", " .. list, "and " .. conditions
  for _, column in ipairs(tables[name].columns) do
    local count
    list, count = list:gsub(', "?' .. column.name .. " ", "", 1)
    conditions = conditions:gsub(
      'and "?' .. column.name .. " ==? :([%w_]+) ",
      function(parameter)
        parameters[column.name] = parameter
        return ""
      end,
      1
    )
    table.insert(plan, is_all or count == 1)
    table.insert(plan, parameters[column.name] or "")
  end

  for _, column in ipairs(tables[name].key) do
    if not parameters[column] then return nil end
  end
  return list .. conditions == "" and plan or nil
end

---Returns the plans by the names of their SELECTs. A plan has the table's name, and then two values
---for each declared column: whether it is selected, and the parameter that it must equal, or "".
---@param sql table the result of schema.declare
---@return table<string, (string|boolean)[]>
return function(sql)
  local plans = setmetatable({}, { __jsontype = "object" })
  for name, statement in pairs(sql.queries) do
    plans[name] = plan_of(statement, sql.tables)
  end
  return plans
end
