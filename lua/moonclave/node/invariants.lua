-- Lists and runs the invariants of an app, for the tools. An invariant is a SELECT that must return
-- no row. A running cluster checks them in monitor/invariants.lua.
local names_of = require "moonclave.sandbox.declaration".names_of

local M = {}

local ROWS_SHOWN = 5

---@class invariants.Invariant
---@field name string
---@field sql string It can be nested in another statement.
---@field text? string In a result of `mistakes`, its name and why it is invalid.

---@class invariants.Finding
---@field name string
---@field rows? table[] The first rows that break the invariant.
---@field has_more? boolean
---@field error? table Why it is not known whether the invariant holds.

---Returns the invariants of an app, sorted by name.
---@param machine table  one of moonclave.fsmcore that has loaded the app
---@return invariants.Invariant[]
function M.of(machine)
  local statements, list = (machine:sql() or {}).invariants or {}, {}
  for i, name in ipairs(names_of(statements) or {}) do
    list[i] = { name = name, sql = statements[name] }
  end
  return list
end

---Returns the invariants that SQLite cannot prepare.
---@param machine table
---@return invariants.Invariant[]
function M.mistakes(machine)
  local list = {}
  for _, invariant in ipairs(M.of(machine)) do
    local _, _, why = machine:check_select(invariant.sql)
    if why then
      invariant.text = ("invariants.%s: %s"):format(invariant.name, why)
      list[#list + 1] = invariant
    end
  end
  return list
end

---Runs an invariant. Returns nil if it holds.
---@param invariant invariants.Invariant
---@param select fun(statement: string): table[]?, table?  returns the rows, or nil and an error
---@return invariants.Finding?
function M.run(invariant, select)
  local rows, err =
    select(("SELECT * FROM (%s) LIMIT %d"):format(invariant.sql, ROWS_SHOWN + 1))
  if not rows then return { name = invariant.name, error = err } end
  if not rows[1] then return nil end
  local shown = table.move(rows, 1, ROWS_SHOWN, 1, {})
  return { name = invariant.name, rows = shown, has_more = #rows > ROWS_SHOWN }
end

return M
