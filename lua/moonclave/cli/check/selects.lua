-- Prepares the queries of fsm.sql with this program's SQLite. The state machine cannot do that,
-- because nodes with different releases of SQLite could disagree about whether the app loads.
local names = require "moonclave.kit.sim.names"

local M = {}

local SCANS =
  "it reads all of %s, and gets slower as the table grows: select by the key, or add an index"

-- Returns the number of the line in fsm.lua that gives the query its name, or 0.
local function line_of(source, name)
  local at = source:find("%f[%w_]" .. name:gsub("%p", "%%%0") .. "%s*=%s*[\"'[]")
  return at and select(2, source:sub(1, at):gsub("\n", "")) + 1 or 0
end

-- Returns the first table, or its alias, that the plan scans in full. Scans of subqueries, which
-- the plan names earlier, do not count. Neither does a scan in the requested order that ends at a
-- LIMIT, unless WHERE skips rows.
local function scanned(plan, statement)
  local own, first, sorts = {}, nil, false
  for _, step in ipairs(plan) do
    local made = step.detail:match "^CO%-ROUTINE (.*)" or step.detail:match "^MATERIALIZE (.*)"
    local name = step.detail:match "^SCAN ([%w_]+)"
      or step.detail:match "^SEARCH ([%w_]+) USING AUTOMATIC"
    if made then own[made] = true end
    sorts = sorts or step.detail:find "TEMP B%-TREE"
    if
      name
      and not own[name]
      and not step.detail:find "CONSTANT ROW"
      and not step.detail:find "VIRTUAL TABLE"
    then
      first = first or name
    end
  end
  local words = statement:upper()
  local stops = #plan == 1
    and not sorts
    and words:find "%f[%w_]ORDER%s+BY%f[^%w_].*%f[%w_]LIMIT%f[^%w_]"
    and not words:find "%f[%w_]WHERE%f[^%w_]"
    and not words:find "%f[%w_]GROUP%f[^%w_]"
  return not stops and first or nil
end

---Returns a finding for each query that is not valid, and a note for each that scans a whole table.
---@param machine table  one of moonclave.fsm that has loaded the app
---@param files table<string, string>
---@return { file: string, line: integer, rule: string, text: string, note?: true }[]
function M.check(machine, files)
  local queries, findings = (machine:sql() or {}).queries or {}, {}
  for _, name in ipairs(names.of(queries)) do
    local plan, _, wrong = machine:check_select(queries[name])
    local scan = not wrong and scanned(plan, queries[name])
    if wrong or scan then
      findings[#findings + 1] = {
        file = "fsm.lua",
        line = line_of(files["fsm.lua"], name),
        note = scan and true or nil,
        rule = scan and "scan" or "select",
        text = ("sql.queries.%s: %s"):format(name, wrong or SCANS:format(scan)),
      }
    end
  end
  return findings
end

return M
