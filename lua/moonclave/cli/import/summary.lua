-- Describes what the plan of an import (plan.lua) does to the cluster's data.
local collections = require "moonclave.base.collections"
local modes = require "moonclave.cli.import.modes"
local plural = require "moonclave.base.format".plural
local printer = require "moonclave.base.printer"

local M = {}

local ID_LEAD_MAX = 1 << 31 -- as in src/replicated/replica/import.c

local name_of = printer.state_path

local function describe_additions(plan, note)
  for i, addition in ipairs(plan.additions) do
    if i > plan.TABLES_SHOWN then
      note("adds: keys to %s", plural(#plan.additions - plan.TABLES_SHOWN, "more table"))
      break
    end
    note(
      "adds: %s to %s (%s%s)",
      plural(addition.count, "key"),
      addition.name,
      table.concat(addition, ", "),
      addition.count > #addition and ", ..." or ""
    )
    if plan.lists[addition.name] then
      note(
        "warning: %s was a list. If its elements have moved, this adds the wrong ones",
        addition.name
      )
    end
  end

  for _, name in ipairs(printer.sorted_keys(plan.rows)) do
    note("adds: %s to the SQL table %s", plural(plan.rows[name], "row"), name)
  end
  local kept = {}
  if plan.kept_keys > 0 then table.insert(kept, plural(plan.kept_keys, "key")) end
  if plan.kept_rows > 0 then table.insert(kept, plural(plan.kept_rows, "row")) end
  if kept[1] then
    note("keeps: %s that the cluster already has", table.concat(kept, " and "))
  end
end

local function describe_modules(plan, note, needs_mode)
  for _, name in ipairs(printer.sorted_keys(plan.module_lines)) do
    if plan.skips_modules then
      note("skips: %s, the table of a module, with its unfinished work", name_of { name })
    else
      needs_mode(
        "repeats: the jobs and calls that were open in %s, even if they were done since",
        name_of { name }
      )
    end
  end
  for _, name in ipairs(printer.sorted_keys(plan.older_modules)) do
    local older = plan.older_modules[name]
    if older.warning then
      local text = "warning: the data of the module %s has the older version %d: %s"
      note(text, name, older.version, older.warning)
    end
  end
  for _, name in ipairs(printer.sorted_keys(plan.skipped_tables)) do
    note(
      "skips: the SQL table %s, which is named after the module %s. --table includes it",
      name,
      plan.skipped_tables[name]
    )
  end
end

local function describe_replacements(plan, note, needs_mode)
  for _, path in ipairs(plan.replaced) do
    local item = plan.existing:find(path)
    if item and not item.count then
      note("replaces: %s, which is %s", name_of(path), printer.line(item.value))
    elseif item and plan.existing:has_keys(path) then
      note("replaces: %s, which has %s", name_of(path), plural(item.count, "key"))
    end
  end
  if plan.not_shown > 0 then
    note("may replace: %d more at the top of the state", plan.not_shown)
  end

  for _, key in ipairs(printer.sorted_keys(plan.overwritten)) do
    note(
      "overwrites: any present values of %s in %s. --mode missing keeps them",
      plural(plan.overwritten[key], "key"),
      name_of { key }
    )
  end
  for _, key in ipairs(plan.later_keys) do
    needs_mode("deletes: %s, which the export does not have", name_of { key })
  end

  for _, name in ipairs(printer.sorted_keys(plan.sql_tables)) do
    local is_emptied, written = plan.emptied[name], plan.rows[name]
    local is_left_out = plan.is_whole and is_emptied == nil and not plan.skipped_tables[name]
    local rows = (is_emptied or written or is_left_out) and plan.existing:count_rows(name)
    if rows and is_emptied then
      needs_mode("replaces: the SQL table %s, which has %s, by %d", name, rows, written or 0)
      for _, column in ipairs(plan.dormant_columns[name] or {}) do
        needs_mode("deletes: the values of the dormant column %s.%s", name, column)
      end
    elseif plan.collisions[name] then
      needs_mode(
        "%s: %s of the SQL table %s, first in %s",
        plan.mode == "update" and "updates" or "overwrites",
        plural(plan.collisions[name].count, "row"),
        name,
        plan.places:name(plan.collisions[name].first)
      )
      local added = written - plan.collisions[name].count
      if added > 0 then note("adds: %s to the SQL table %s", plural(added, "row"), name) end
    elseif rows and written then
      note(
        "puts: %s into the SQL table %s, which has %s%s",
        plural(written, "row"),
        name,
        rows,
        plan.mode
            and (plan.from > 1 or not plan.absent[name])
            and ", and overwrites those with the same keys"
          or ""
      )
    elseif rows then
      needs_mode("keeps: the SQL table %s with %s, which the export does not have", name, rows)
    end
  end

  if plan.is_whole and plan.cluster_timers > 0 then
    needs_mode(
      "keeps: the cluster's %s, which will run on the imported state, except for those of "
        .. "replaced modules",
      plural(plan.cluster_timers, "pending timer")
    )
  end
  local failed = plan.is_whole and plan.existing:count_failed_timers() or 0
  if failed > 0 then
    needs_mode(
      "keeps: the cluster's %s, which a retry would run on the imported state, except for those "
        .. "of replaced modules",
      plural(failed, "failed timer")
    )
  end
end

-- An import does not run the on_delete of a dormant reference. An empty parent table counts too,
-- because an earlier import may have emptied it.
local function describe_dormant_children(plan, needs_mode)
  for _, reference in ipairs(plan.dormant_references) do
    local child, parent = reference.child, reference.parent
    if plan.emptied[parent] and not plan.emptied[child] and plan.existing:count_rows(child) then
      needs_mode(
        "warning: the dormant data of %s refers to %s, and will belong to the imported rows with "
          .. "the same keys. If the file uses those keys for other rows, first run "
          .. "`moonclave dormant --drop %s`",
        reference.name,
        parent,
        reference.name
      )
    end
  end
end

local function describe_absent(plan, note)
  for _, name in ipairs(printer.sorted_keys(plan.absent)) do
    local columns = collections.filter(
      modes.absent_columns(plan, name),
      function(column) return not column.fill end
    )
    if columns[1] then
      note(
        "where the file lacks these columns of %s, they %s: %s",
        name,
        plan.mode == "update" and "keep their values" or "get their defaults or NULL",
        table.concat(collections.pluck(columns, "name"), ", ")
      )
    end
  end
end

local function describe_rules(plan, note)
  if plan.rules.orphan_line then
    local place = plan.places:name(plan.rules.orphan_line)
    note("skips: the rows whose parents are missing, as in %s", place)
  end
  local names = {}
  for _, name in ipairs(printer.sorted_keys(plan.rules.unchecked)) do
    if plan.existing:count_rows(name) then names[#names + 1] = name end
  end
  if not names[1] then return end
  note(
    "unchecked: conflicts with the rows that stay in %s. The import %s",
    table.concat(names, ", "),
    plan.mode == "missing" and "skips and lists such rows, and those that refer to them"
      or (
        "stops at the first %s that duplicates one in a unique index or deletes its parent, "
        .. "and keeps the earlier %ss"
      ):format(plan.places.unit, plan.places.unit)
  )
end

-- Returns a list of lines that say what a finished plan does. The second result is true if the
-- plan does more than replace the tables of the state that it names, so that the user must choose a
-- mode.
function M.describe(plan)
  local lines, is_ambiguous = {}, false
  local function note(text, ...) lines[#lines + 1] = text:format(...) end
  local function needs_mode(...)
    is_ambiguous = true
    note(...)
  end

  describe_absent(plan, note)
  if plan.mode == "missing" then
    describe_additions(plan, note)
  else
    describe_replacements(plan, note, needs_mode)
    describe_dormant_children(plan, needs_mode)
  end
  describe_modules(plan, note, needs_mode)
  describe_rules(plan, note)

  if plan.omitted_timers > 0 then
    note(
      "omits: the %s of the app in the export, so the imported data has none",
      plural(plan.omitted_timers, "pending timer")
    )
  end

  if plan.fence > 0 or plan.key_check.largest > ID_LEAD_MAX then
    note "may revoke: all leases and feed cursors, if ids have to jump ahead as after a restore"
  end
  if plan.key_check.too_large then
    note(
      "warning: ctx.new_id() cannot skip keys above 2^51, such as %d. Create rows with "
        .. "ctx.sql.insert, which never overwrites a row",
      plan.key_check.too_large
    )
  end

  if plan.precedes_purge then
    note "erased: the export is older than a purge, so erased data may come back: erase it again"
  end
  for _, name in ipairs(printer.sorted_keys(plan.rows)) do
    local keep_ms = plan.sql_tables[name].keep_ms
    if keep_ms then
      note("renews: the rows of %s count as written now, and are kept for %d ms", name, keep_ms)
    end
  end

  if plan.dropped_expiries > 0 then
    note("drops: the expiries, so the imported keys stay until the app deletes them")
  end
  if plan.expired > 0 then
    note(
      "deletes: %s whose expiry has passed, first in line %d. Expiries are in milliseconds since "
        .. "1970. --without-expiries keeps such keys",
      plural(plan.expired, "key"),
      plan.first_expired
    )
  end

  if plan.may_be_partial then
    note "warning: the export was made during an unfinished import, so its data may be incomplete"
  end
  return lines, is_ambiguous
end

return M
