-- What a deploy means for backfills: tries the first rows of each declared fill.
local by_name = require "moonclave.sandbox.declaration".by_name
local collections = require "moonclave.base.collections"
local dormant = require "moonclave.cli.deploy.dormant"
local fail = require "moonclave.base.errors".fail
local printer = require "moonclave.base.printer"
local row_formats = require "moonclave.rows"
local rows = require "moonclave.cli.deploy.rows"
local schema = require "moonclave.sandbox.schema"

local M = {}

local function check_outcome(code)
  if code == "internal" or code == "timeout" then
    fail(code, "the test of a backfill lacks memory or cannot read a row")
  end
end

local function after(entry)
  return {
    index = entry.index + 1,
    term = entry.term,
    fence_offset = entry.fence_offset,
    time = entry.time,
    seed = entry.seed,
  }
end

-- Runs one batch of each unfinished fill of the machine `new`, whose deploy was `entry`. Returns a
-- list of { column, computed, needs_consent, rows, finishes, first, error, row, sample }, or nil if
-- there are no such fills. `computed` is "first" or "again" for the pass of a computed column,
-- `rows` is the number of rows that have changed, and `first` is as in rows.between. `sample` comes
-- from `sampled`, the result of pass_risks.sample.
function M.try_fills(old, new, entry, cache, sampled)
  local list = {}
  for _, name in ipairs(printer.sorted_keys(new:fills())) do
    local written, pass = {}, new:fills()[name]
    entry = after(entry)
    check_outcome(new:try_fill(entry, name))
    rows.note_writes(written, new, entry.index, rows.schema(new))

    local changed, left = rows.between(written, cache, old, new)[1], new:fills()[name]
    list[#list + 1] = {
      column = name,
      computed = pass.computed,
      needs_consent = pass.needs_consent,
      sample = sampled[name].sample,
      rows = changed and changed.changed + changed.added or 0,
      finishes = not left,
      first = changed and changed.first or {},
      error = left and left.error,
      row = left and left.row,
    }
  end
  return list[1] and list
end

local ENDED = "%s no longer has a fill: writes do not set it, and a put that omits it clears it"
local KEPT = "%s keeps its existing values, although its fill has changed: correct wrong ones "
  .. "with `moonclave exec --each`"
local NOT_RESTARTED = "the fill of %s does not restart, because commands may have cleared values: "
  .. "if rows lack one, `moonclave failures` lets you fill them or leave them"
local ADDED = "%s gets a value in every row that lacks one, even if a command has cleared it"
local LOST_INPUT = "the fill of %s can no longer read row.%s: if it does, writes of new rows "
  .. "fail. Remove the fill, or list the columns that it reads in fill_from"
local UNTRIED_INPUT = "the function of %s can no longer read row.%s: if it does, every write "
  .. "fails. The table has no rows on which to try it"
local INCOMPLETE = "until all rows have their %s, the index %s is not ready: a range, a lookup "
  .. "that misses and a new unique value get the status 503"
local NO_DELETES = "until all rows have their %s, deleting a row of %s gets the status 503"
local ABANDONED = "the fill of %s is abandoned, and the remaining rows get no value: "
  .. "do not drop its inputs unless you want to lose their data"

-- Returns the warning for a column that was `was`, and has `pass` after the deploy, or nil.
local function warning_of(was, column, is_unfinished, pass, job)
  if not column.fill then
    return was.fill and column.optional and (is_unfinished and ABANDONED or ENDED)
  end
  if pass and pass.needs_consent then return NOT_RESTARTED end
  return job and job.has_changed_fill and KEPT
end

local function is_input(column) return column and not (column.fill or column.computed) end

-- A function without fill_from may read any ordinary column, if only for rows outside the sample.
local function add_lost_inputs(texts, text, path, old, declared)
  local columns = by_name(declared.columns)
  for _, was in ipairs(old.columns) do
    local name = was.old_name
    if is_input(was) and not schema.is_dormant_column(name) and not is_input(columns[name]) then
      texts[#texts + 1] = text:format(path, name)
    end
  end
end

local function is_empty(machine, name)
  local low = row_formats.key(name, {})
  return not machine:first_row(low, low .. row_formats.ABOVE)
end

local function add_indexes(texts, name, declared, column)
  for _, index in ipairs(declared.named_indexes or {}) do
    local has_column = collections.set(index.columns)[column] or (index.where or {})[column]
    if has_column and not index.name:find "^_" then
      texts[#texts + 1] = INCOMPLETE:format(column, name .. "." .. index.name)
    end
  end
end

-- Returns a list of warnings about the filled and computed columns of the machines before and
-- after a deploy. `sampled` is the result of pass_risks.sample.
function M.warnings(old, new, sampled, is_rollback)
  local texts, unfinished, passes = {}, old:fills(), new:fills()
  local before = schema.with_names_of(rows.schema(old), rows.schema(new))
  local declared = dormant.declared(rows.schema(new))

  for _, name in ipairs(printer.sorted_keys(before)) do
    local columns = by_name(before[name].columns)
    for _, column in ipairs(declared[name] and declared[name].columns or {}) do
      local was, path = columns[column.name], name .. "." .. column.name
      local is_unfinished = was and unfinished[before[name].old_name .. "." .. was.old_name]
      local pass = passes[path]
      local text = was and warning_of(was, column, is_unfinished, pass, sampled[path])
      if text then texts[#texts + 1] = text:format(path) end

      -- No pass tries a finished fill, so a lost input would go unnoticed until an insert fails.
      if was and column.fill and not (column.fill_from or is_rollback) then
        add_lost_inputs(texts, LOST_INPUT, path, before[name], declared[name])
      elseif was and column.computed and not is_rollback and is_empty(new, name) then
        add_lost_inputs(texts, UNTRIED_INPUT, path, before[name], declared[name])
      end

      if pass and pass.computed ~= "again" and not pass.needs_consent then
        if was and column.fill and not was.fill then texts[#texts + 1] = ADDED:format(path) end
        add_indexes(texts, name, declared[name], column.name)
        if column.references then
          texts[#texts + 1] = NO_DELETES:format(path, column.references)
        end
      end
    end
  end
  return texts
end

return M
