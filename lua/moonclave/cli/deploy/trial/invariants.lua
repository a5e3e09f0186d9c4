-- Checks the new version's invariants after the migration, and again after the repeated commands
-- and timers. A machine cannot run a SELECT, so its changes are made in a copy of the SQL tables.
--
-- An invariant stops the deploy only if fewer rows break it with the running version. Otherwise the
-- deploy may be the repair, or may only be the first to declare it. A new invariant about new
-- tables or columns stops it too, because nothing else may find a wrong migration.
local collections = require "moonclave.base.collections"
local differences = require "moonclave.cli.differences"
local invariants = require "moonclave.node.invariants"
local records = require "moonclave.cli.sql".records
local statements = require "moonclave.cli.statements"
local temporary_rows = require "moonclave.cli.backups.rows"

local M = {}

M.STEPS_MAX = 200000000 -- of SQLite, for each SELECT; enough for a few million rows

local UNCHECKED = "the dry run has not checked the invariant %s: %s"
local BROKEN = "the invariant %s is broken after %s, first by %s: "
local IS_NEW = "it holds with the running version, so correct the code or the invariant"
local IS_UNKNOWN =
  "the running version cannot run it, so the cause may be the new version or old data"
local IS_WORSE = "%d rows break it, but only %d with the running version"
local IS_OLD = "this may not be due to the new version, so it does not stop the deploy"

-- Runs invariants on a copy of the tables in `rows` (../../backups/rows.lua), after `changes` from
-- machine:kept_changes. Returns the results of invariants.run by name.
local function run(list, changes, rows)
  if not list[1] then return {} end
  local copy <close>, found = temporary_rows.new("-", rows.paths), {}
  copy:derive(rows, changes)
  copy.steps_max = M.STEPS_MAX
  for _, invariant in ipairs(list) do
    found[invariant.name] = invariants.run(invariant, function(statement)
      local result, code, message = copy:select(statement)
      return result and records(result), { code = code, message = message }
    end)
  end
  return found
end

-- Returns how many rows a statement finds after `changes`, or nil if it fails.
local function count(job, sql, changes)
  local counting = { name = "n", sql = ("SELECT count(*) AS n FROM (%s)"):format(sql) }
  local rows = run({ counting }, changes, job.rows).n.rows
  return rows and rows[1].n
end

-- Returns why an invariant that `changes` break stops the deploy. Returns nil if it may be as
-- broken after the running version's, or if it reads a column that a fill has yet to write.
local function why_new(job, invariant, changes, old_changes)
  local words = statements.names(invariant.sql)
  for path in pairs(job.new:fills()) do
    local name, column = path:match "(.*)%.(.*)"
    if words[name] and words[column] then return nil end
  end

  -- The new statement may need the new version's tables.
  local sql = job.old:check_select(invariant.sql) and invariant.sql
    or job.running[invariant.name]
  if not sql then return IS_UNKNOWN end
  local before = count(job, sql, old_changes)
  if before == 0 then return IS_NEW end
  local after = before and sql == invariant.sql and count(job, sql, changes)
  return after and after > before and IS_WORSE:format(after, before) or nil
end

---Returns the texts of the `objections` and `warnings`. Without `job.rows`, the result has
---`needs_copy` if there is anything to check.
---@param job { old: any, new: any, mask: deploy.mask, rows: table?, running: table? }
---@param migrated string The kept changes of the new version before the commands.
---@return { objections: string[], warnings: string[], needs_copy: boolean? }
function M.check(job, migrated)
  local result, old, new = { objections = {}, warnings = {} }, job.old, job.new
  local function add(list, text, ...) table.insert(result[list], text:format(...)) end
  job.running = (old:sql() or {}).invariants or {}
  for _, name in ipairs(collections.keys(job.running)) do
    if not ((new:sql() or {}).invariants or {})[name] then
      add("warnings", "the new version lacks the invariant %s", name)
    end
  end
  local stages = {
    { old:version() == new:version() and "the switch" or "the migration", migrated, "" },
    { "the repeated commands", new:kept_changes(), old:kept_changes() },
  }

  -- The same statement has the same result on the same rows.
  local list = collections.filter(
    invariants.of(new),
    function(one) return job.running[one.name] ~= one.sql or stages[2][2] ~= stages[2][3] end
  )
  if list[1] and not job.rows then
    result.needs_copy = true
    local names = table.concat(collections.pluck(list, "name"), ", ")
    add("warnings", UNCHECKED, names, "the SQL tables are too large, or could not be copied")
    return result
  end

  local is_settled, excused = {}, {}
  for _, stage in ipairs(stages) do
    local when, changes, old_changes = table.unpack(stage)
    local found = run(list, changes, job.rows)
    for _, one in ipairs(list) do
      local finding = found[one.name] or {}
      if finding.error then
        is_settled[one] = true
        add("warnings", UNCHECKED, one.name, job.mask:text(finding.error.message))
      elseif finding.rows then
        local shown = job.mask:differences { { path = {}, after = finding.rows[1] } }
        local text =
          BROKEN:format(one.name, when, differences.cut(differences.texts(shown)[1].after))
        local why = why_new(job, one, changes, old_changes)
        if why then table.insert(result.objections, text .. why) end
        is_settled[one], excused[one.name] =
          why, not why and (excused[one.name] or text .. IS_OLD) or nil
      end
    end
    list = collections.filter(list, function(one) return not is_settled[one] end)
  end
  collections.append(result.warnings, collections.values(excused))
  return result
end

return M
