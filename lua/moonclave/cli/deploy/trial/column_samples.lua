-- Calls the function of each filled or computed column for a sample of rows, in two versions of an
-- app. A function counts as changed if the versions differ for a sampled row.
local by_name = require "moonclave.sandbox.declaration".by_name
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local printer = require "moonclave.base.printer"
local row_formats = require "moonclave.rows"
local rows = require "moonclave.cli.deploy.trial.rows"
local samples = require "moonclave.cli.deploy.calls.sample"
local schema = require "moonclave.sandbox.schema"

local ABOVE = row_formats.ABOVE

local M = {}

local ROWS_MAX, BYTES_MAX = 2000, 8 << 20 -- of the sample for one column

-- A *side* is one column in one version: { machine, files, selects, table, column }. `key` lacks
-- the table's name. Returns "ok" and the value, "command_failed" and the message, or "bad_request"
-- if that version lacks the function or the row.
local function call(side, key)
  if not side then return "bad_request" end
  local path, low = side.table .. "." .. side.column, side.table .. key
  local code, result = side.machine:call_fill(path, low, low .. ABOVE)
  samples.check_outcome(code)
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
-- { machine, files }, before and after the deploy. Returns a table that has
-- { sample = { rows, is_whole, differing }, has_changed_fill } by "TABLE.COLUMN". `differing`
-- counts the rows whose computed value changes, and `is_whole` says that the sample has all rows. A
-- fill has changed if it gives a row a value that is neither the stored one nor the old fill's.
function M.take(old, new, cache)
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

return M
