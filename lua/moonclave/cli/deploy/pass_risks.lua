-- Calls the function of each filled or computed column for a sample of rows, and finds the deploys
-- that would do harm: the function fails, or code relies on values that a pass has yet to write.
--
-- A function counts as changed if the two versions differ for a sampled row. If the sample lacks
-- some rows, an edit of a computed column's code counts too, because it may affect only those.
local by_name = require "moonclave.sandbox.declaration".by_name
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local computed_code = require "moonclave.cli.deploy.computed_code"
local dormant = require "moonclave.cli.deploy.dormant"
local fail = require "moonclave.base.errors".fail
local plural = require "moonclave.base.format".plural
local printer = require "moonclave.base.printer"
local readers = require "moonclave.cli.deploy.readers"
local row_formats = require "moonclave.rows"
local rows = require "moonclave.cli.deploy.rows"
local samples = require "moonclave.cli.deploy.sample"
local schema = require "moonclave.sandbox.schema"

local ABOVE = row_formats.ABOVE

local M = {}

local ROWS_MAX, BYTES_MAX = 2000, 8 << 20 -- of the sample for one column
local PLACES_SHOWN = 5

local FAILS = "the function of %s fails for the row %s: %s"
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

-- ---- the sample ----

-- A *side* is one column in one version: { machine, files, selects, table, column }. `key` lacks
-- the table's name. Returns "ok" and the value, "command_failed" and the message, or "bad_request"
-- if that version lacks the function or the row.
local function call(side, key)
  if not side then return "bad_request" end
  local path, low = side.table .. "." .. side.column, side.table .. key
  local code, result = side.machine:call_fill(path, low, low .. ABOVE)
  if code == "internal" or code == "timeout" then
    fail(code, "the test of %s lacks memory or cannot read a row", path)
  end
  return code, result
end

local function key_text(declared, row)
  local fields, is_key = {}, collections.set(declared.key)
  for position, column in ipairs(declared.columns) do
    if is_key[column.name] then fields[column.name] = row[position] end
  end
  return printer.lua(fields)
end

-- A row counts as failed if the running function succeeds for it, or if there is none and the pass
-- would call the new one.
local function sample_row(sample, job, key, row)
  local stored, code, result = row[job.position], call(job.new, key)
  local is_fill = not job.column.computed
  if code == "ok" and (result == stored or is_fill and stored == nil) then return end
  local old_code, old_result = call(job.old, key)
  if code == "ok" and is_fill then
    job.has_changed_fill = job.has_changed_fill or old_code ~= "ok" or old_result ~= result
  elseif code == "ok" then
    if old_code == "ok" and old_result ~= result then
      sample.differing = sample.differing + 1
    end
  elseif
    old_code == "ok" or old_code == "bad_request" and (job.column.computed or stored == nil)
  then
    sample.error, sample.row = result, key_text(job.declared, row)
  end
end

-- Returns { rows, is_whole, differing, error, row } for rows from both ends of a table, because
-- its oldest rows are often unlike its newest. The ends take turns, so that each has half of the
-- sample at whichever limit it stops.
local function take_sample(job, cache)
  local sample, name = { rows = 0, differing = 0 }, job.new.table
  local low = row_formats.key(name, {})
  local high, deadline = low .. ABOVE, channel.clock() + samples.TOTAL_S
  local bytes_max = cache.bytes + BYTES_MAX

  repeat
    local is_from_end = sample.rows % 2 == 1
    local key, row = job.new.machine:first_row(low, high, is_from_end)
    sample.is_whole = not key
    if not key or sample.rows == ROWS_MAX then break end

    sample.rows = sample.rows + 1
    if is_from_end then
      high = key
    else
      low = key .. ABOVE
    end
    sample_row(sample, job, key:sub(#name + 1), row)
  until sample.error or cache.bytes > bytes_max or channel.clock() > deadline
  return sample
end

local function side_of(version, name, column)
  local selects = (version.machine:sql() or {}).queries or {}
  return collections.merge({ table = name, column = column, selects = selects }, version)
end

-- Samples each filled or computed column, before any pass has run. `old` and `new` are
-- { machine, files }, before and after the deploy. Returns a table for M.list, which has
-- { sample = { rows, is_whole, differing }, has_changed_fill } by "TABLE.COLUMN". `differing`
-- counts the rows whose computed value changes, and `is_whole` says that the sample has all rows. A
-- fill has changed if it gives a row a value that is neither the stored one nor the old fill's.
function M.sample(old, new, cache)
  local jobs, tables = {}, rows.schema(new.machine)
  local before = schema.with_names_of(rows.schema(old.machine), tables)
  for name in pairs(dormant.declared(tables)) do
    local old_table = before[name] and not before[name].dormant and before[name]
    for position, column in ipairs(tables[name].columns) do
      if (column.fill or column.computed) and not schema.is_dormant_column(column.name) then
        local job = { declared = tables[name], column = column, position = position }
        local was = old_table and by_name(old_table.columns)[column.name]
        job.new = side_of(new, name, column.name)
        job.old = old_table
          and side_of(old, old_table.old_name, was and was.old_name or column.name)
        job.old_columns = old_table and old_table.columns
        job.sample = take_sample(job, cache)
        jobs[name .. "." .. column.name] = job
      end
    end
  end
  return jobs
end

-- ---- the findings ----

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

-- An edit does not count while the running function is stuck at a row, because it is the remedy.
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

-- Returns { objections, warnings, failing }: two lists of texts, and the set of the columns whose
-- failure is among them. A rollback gets only warnings. `sampled` is the result of M.sample, and
-- `fills` that of backfills.try_fills. A pass that ends with its first batch is no risk.
function M.list(sampled, fills, is_rollback)
  local risks, passes = { objections = {}, warnings = {}, failing = {} }, {}
  for _, fill in ipairs(fills or {}) do
    passes[fill.column] = fill
  end
  for _, path in ipairs(collections.keys(sampled)) do
    local found = { risk_of(sampled[path], passes[path]) }
    local text = found[1] and found[1]:format(path, table.unpack(found, 2))
    if text and is_rollback then
      table.insert(risks.warnings, text)
    elseif text then
      table.insert(risks.objections, text .. ": " .. CURES[found[1]])
    end
    risks.failing[path] = found[1] == FAILS
  end
  return risks
end

return M
