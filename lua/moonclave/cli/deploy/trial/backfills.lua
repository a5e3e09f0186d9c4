-- What a deploy means for filled and computed columns. It tries the first rows of each pass, warns
-- of surprises, and objects if a function fails, or if code relies on values that a pass has yet to
-- write.
local by_name = require "moonclave.sandbox.declaration".by_name
local collections = require "moonclave.base.collections"
local column_samples = require "moonclave.cli.deploy.trial.column_samples"
local computed_code = require "moonclave.cli.deploy.trial.computed_code"
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local fsm = require "moonclave.fsmcore"
local plural = require "moonclave.base.format".plural
local printer = require "moonclave.base.printer"
local readers = require "moonclave.cli.deploy.trial.readers"
local row_formats = require "moonclave.rows"
local rows = require "moonclave.cli.deploy.trial.rows"
local samples = require "moonclave.cli.deploy.calls.sample"
local schema = require "moonclave.sandbox.schema"

local M = {}

-- Runs one batch of each unfinished fill of the machine `new`, whose deploy was `entry`. Returns a
-- list of { column, computed, needs_consent, rows, finishes, first, error, row, sample }, or nil if
-- there are no such fills. `computed` is "first" or "again" for the pass of a computed column,
-- `rows` is the number of rows that have changed, and `first` is as in rows.between. `sample` comes
-- from `sampled`, the result of column_samples.take.
function M.try_fills(old, new, entry, cache, sampled)
  local list = {}
  entry = collections.merge({}, entry)
  for _, name in ipairs(printer.sorted_keys(new:fills())) do
    local written, pass = {}, new:fills()[name]
    entry.index = entry.index + 1
    samples.check_outcome(new:try_fill(entry, name))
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

-- ---- warnings ----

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
-- after a deploy. `sampled` is the result of column_samples.take.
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

-- ---- objections ----

local PLACES_SHOWN = 5

local FAILS = "the function of %s fails for the row %s: %s"
local STAYS = "%s cannot be computed for the row %s, which would stay as it is: %s"
local STOPS = "the fill of %s would stop at the row %s, until that is corrected: %s"
local READ_EARLY =
  "until a pass has reached all rows, %s is missing in some, but it is read by %s"
local CHANGED = "the computed column %s changes in %d of %s, and has both old and new values until "
  .. "a pass has reached all rows, but it is used by %s"
local EDITED = "the code of the computed column %s has changed, so rows outside the %s may have "
  .. "old values until a pass has reached them, but it is used by %s"
local NEW_COLUMN = "first add a new column with the new function, and then move the readers to it, "
  .. "when `moonclave health` no longer lists the pass"
local CURES = {
  [FAILS] = "correct the function or the row, because such writes would fail too",
  [READ_EARLY] = "first deploy the column alone, and then its readers, when `moonclave health` no "
    .. "longer lists the pass",
  [CHANGED] = NEW_COLUMN,
  [EDITED] = NEW_COLUMN .. ". If no row gets another value, use --force",
}

-- Commands read through named indexes, and unique ones reject duplicates only among stored values.
local function indexes_of(job)
  local places, name = {}, job.column.name
  for _, index in ipairs(job.declared.named_indexes or {}) do
    if collections.contains(index.columns, name) or (index.where or {})[name] then
      local text = index.name:find "^_" and "a reference"
        or (index.unique and "the unique index " or "the index ") .. index.name
      table.insert(places, text)
    end
  end
  return places
end

local function list_text(places)
  local shown = table.concat(places, ", ", 1, math.min(#places, PLACES_SHOWN))
  return places[PLACES_SHOWN + 1] and shown .. " and more" or shown
end

-- If the sample lacks some rows, an edit of a computed column's code counts as a change, because it
-- may affect only those. It does not while the running function is stuck, because it is the remedy.
local function is_edited(job)
  local old, old_names = job.old, {}
  if job.sample.is_whole or not (old and job.column.computed) then return false end
  if (old.machine:fills()[old.table .. "." .. old.column] or {}).error then return false end
  for _, column in ipairs(job.old_columns) do
    old_names[column.name] = column.old_name
  end
  return computed_code(old.files, old.column, {})
    ~= computed_code(job.new.files, job.new.column, old_names)
end

-- Returns the text of a finding and its arguments after the column's name, or nil.
local function risk_of(job, fill)
  local sample = job.sample
  if sample.error then return FAILS, sample.row, sample.error end
  if not fill or fill.finishes or fill.needs_consent then return nil end
  local is_first = fill.computed ~= "again"
  local places = is_first and readers.list(job.new, job.old) or {}
  if places[1] then return READ_EARLY, list_text(places) end
  if sample.differing == 0 and (is_first or not is_edited(job)) then return nil end
  -- During a first pass, the cluster itself rejects the calls that rely on an index.
  places = collections.append(is_first and {} or indexes_of(job), readers.list(job.new))
  if not places[1] then return nil end
  local sampled = plural(sample.rows, "sampled row")
  if sample.differing == 0 then return EDITED, sampled, list_text(places) end
  return CHANGED, sample.differing, sampled, list_text(places)
end

-- Returns the objections and the warnings about the results of column_samples.take and M.try_fills.
-- A rollback gets only warnings. A pass that ends with its first batch is no risk.
function M.risks(sampled, fills, is_rollback)
  local objections, warnings, passes = {}, {}, {}
  for _, fill in ipairs(fills or {}) do
    passes[fill.column] = fill
  end
  for _, path in ipairs(collections.keys(sampled)) do
    local fill = passes[path]
    local found = { risk_of(sampled[path], fill) }
    local text = found[1] and found[1]:format(path, table.unpack(found, 2))
    if text then
      table.insert(
        is_rollback and warnings or objections,
        is_rollback and text or text .. ": " .. CURES[found[1]]
      )
    end
    if fill and fill.error and found[1] ~= FAILS then
      table.insert(
        warnings,
        (fill.computed and STAYS or STOPS):format(path, fill.row, fill.error)
      )
    end
  end
  return objections, warnings
end

---Runs the first batch of each pass on `deploy.new`.
---@param deploy moonclave.cli.deploy.change
---@return string[] objections
---@return string[] warnings
---@return table[]? fills  the result of M.try_fills
function M.check(deploy)
  local old, new, cache = deploy.old, deploy.new, deploy.cache
  local sampled = column_samples.take(
    { machine = old, files = fsm.files(deploy.running) },
    { machine = new, files = fsm.files(deploy.bundle) },
    cache
  )
  local texts = M.warnings(old, new, sampled, deploy.entry.is_rollback)
  local fills = M.try_fills(old, new, deploy.entry, cache, sampled)
  local failures = collections.append({}, fills)
  for _, column in pairs(sampled) do
    table.insert(failures, column.sample)
  end
  for _, one in ipairs(failures) do
    one.row, one.error = deploy.mask:text(one.row), deploy.mask:text(one.error)
  end
  local objections, warnings = M.risks(sampled, fills, deploy.is_rollback)
  return objections, collections.append(texts, warnings), fills
end

return M
