-- Prepares the queries of fsm.sql with this program's SQLite. The state machine cannot do that,
-- because nodes with different releases of SQLite could disagree about whether the app loads.
local collections = require "moonclave.base.collections"
local invariants = require "moonclave.node.invariants"
local names = require "moonclave.base.names"
local normalized = require "moonclave.cli.statements".normalized
local programs = require "moonclave.kit.source.program"
local reporter = require "moonclave.cli.check.reporter"
local scans = require "moonclave.cli.check.rules.sql.scans"
local schema = require "moonclave.sandbox.schema"
local tokens_of = require "moonclave.sandbox.sql_tokens"
local tree = require "moonclave.kit.source.tree"

local M = {}

local SCANS = "it reads all of %s, and gets slower as the table grows: %s"
local RAW_SEARCH = "it fails if the searched text has punctuation, and is slow for many words: "
  .. "pass the text through words() or prefixes()"
local LACKS_INDEX = "it orders or filters by _index, for which %s has no index: use fsm.feed, "
  .. 'or add { "_index", "_number" } to the indexes of the table'
local UNITES_STAR = "it combines SELECT * with UNION ALL, and so can fail after a deploy or a "
  .. "rollback has changed the columns of a table: name the columns"
local ORDERS_BY_VALUE = "it sorts or groups by %s, which is the same value in every row, and does "
  .. "not name a column: write one query for each column, or choose the column with CASE"

local MATCHES_BYTES = "%s.%s: %s on the bytes column %s never matches in some builds of "
  .. "SQLite: write CAST(%s AS TEXT), or use instr()"

local ENDS_LIST = collections.set { "limit", "having", "window", "select" }
local ENDS_TERM =
  collections.set { ",", ")", ";", "asc", "desc", "collate", "nulls", "limit", "having" }

local function searches_raw_text(statement)
  local text = normalized(statement)
  return text:find "_search%s*%(%s*:" or text:find "%smatch%s+:"
end

local function unites_star(statement)
  local text = normalized(statement)
  local has_star = text:find "%f[%w_]select%s*%*" or text:find "[,.]%s*%*"
  return has_star and text:find "%f[%w_]union%s+all%f[^%w_]"
end

-- Returns the first parameter that is a whole term of an ORDER BY or a GROUP BY, or nil.
local function ordering_parameter(statement)
  local tokens, depth, is_in_list = tokens_of(statement), 0, {} -- by the depth of parentheses
  local function word(i) return tokens[i] and tokens[i].source:lower() end
  for i, token in ipairs(tokens) do
    if token.kind == "(" or token.kind == ")" then
      is_in_list[depth + 1] = nil
      depth = depth + (token.kind == "(" and 1 or -1)
    elseif word(i) == "by" or ENDS_LIST[word(i)] then
      is_in_list[depth] = word(i) == "by"
    elseif token.kind == "P" and is_in_list[depth] then
      local begins_term = word(i - 1) == "by" or word(i - 1) == ","
      if begins_term and ENDS_TERM[word(i + 1) or ";"] then return token.source end
    end
  end
end

-- Returns the first table that a statement names, if it orders or filters by `_index`, and none of
-- its tables has the index for that.
local function lacking_index(statement, tables)
  local first, is_in_clause, uses_index = nil, false, false
  for word in normalized(statement):gmatch "[%w_]+" do
    if tables[word] and schema.has_write_order(tables[word]) then return nil end
    first = first or tables[word] and word
    is_in_clause = word == "where"
      or word == "by"
      or word == "on"
      or is_in_clause and word ~= "select"
    uses_index = uses_index or is_in_clause and word == "_index"
  end
  return uses_index and first or nil
end

-- Returns the node that gives a query its name, or nil.
local function definition_of(program, name, statement)
  for _, value in ipairs(program.fsm.named[name]) do
    local is_query = tree.is_named(value.owner, "queries")
      or tree.is_named(value.owner, "invariants")
      or program:constant(value) == statement
    if is_query then return value.place or value end
  end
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
    local is_stored = not (step.detail:find "CONSTANT ROW" or step.detail:find "VIRTUAL TABLE")
    first = first or is_stored and not own[name] and name
  end

  local words = normalized(statement)
  local stops = #plan == 1
    and not sorts
    and words:find " order by .* limit "
    and not words:find " where "
    and not words:find " group "
  return not stops and first or nil
end

-- Returns a set of the names that are `bytes` columns in all tables of a statement that have them.
local function bytes_columns(tokens, tables)
  local is_bytes = {}
  for _, token in ipairs(tokens) do
    for _, column in ipairs((tables[(token.text or ""):lower()] or {}).columns or {}) do
      is_bytes[column.name] = is_bytes[column.name] ~= false and column.type == "bytes"
    end
  end
  return is_bytes
end

---Finds each LIKE or GLOB on a `bytes` column.
---@param app check.app
---@param report check.report
function M.check_patterns(app, report)
  local function check(place, name, statement)
    local tokens = tokens_of(statement)
    local function word(i) return (tokens[i] and tokens[i].text or ""):lower() end
    local is_bytes = bytes_columns(tokens, app.sql.tables)
    for i = 2, #tokens do
      local column = word(word(i - 1) == "not" and i - 2 or i - 1)
      if (word(i) == "like" or word(i) == "glob") and is_bytes[column] then
        local text = MATCHES_BYTES:format(place, name, word(i):upper(), column, column)
        report(definition_of(app.program, name, statement), "select", text)
      end
    end
  end

  for _, name in ipairs(names.of(app.sql.queries)) do
    check("sql.queries", name, app.sql.queries[name])
  end
  for _, name in ipairs(names.of(app.sql.invariants or {})) do
    check("invariants", name, app.sql.invariants[name])
  end
end

---Returns a finding for each query that is not valid, and a note for each that scans a whole table,
---lacks the index on `_index`, passes a parameter to FTS5 as it is, combines
---`SELECT *` with UNION ALL, or sorts by a parameter.
---@param machine table  one of moonclave.fsmcore that has loaded the app
---@param files table<string, string>
---@return { file: string, line: integer, rule: string, text: string, note?: true }[]
function M.check(machine, files)
  local queries, findings = (machine:sql() or {}).queries or {}, {}
  for _, name in ipairs(names.of(queries)) do
    local function add(rule, text)
      local at = definition_of(programs.of(files), name, queries[name])
      local more = { note = rule ~= "select" or nil, subject = name, cause = text }
      text = ("sql.queries.%s: %s"):format(name, text)
      table.insert(findings, reporter.finding(at, rule, text, more))
    end

    local plan, _, wrong = machine:check_select(queries[name])
    local scan = not wrong and scanned(plan, queries[name])
    local lacking = not wrong and lacking_index(queries[name], machine:sql().tables)
    if wrong then add("select", wrong) end
    if lacking then
      add("scan", LACKS_INDEX:format(lacking))
    elseif scan then
      add("scan", SCANS:format(scans.advise(queries[name], scan, machine:sql().tables)))
    end

    if searches_raw_text(queries[name]) then add("search", RAW_SEARCH) end
    if unites_star(queries[name]) then add("union", UNITES_STAR) end
    local parameter = ordering_parameter(queries[name])
    if parameter then add("sort", ORDERS_BY_VALUE:format(parameter)) end
  end

  for _, one in ipairs(invariants.mistakes(machine)) do
    local at = definition_of(programs.of(files), one.name, one.sql)
    table.insert(findings, reporter.finding(at, "select", one.text))
  end
  return findings
end

return M
