-- What a deploy means for backfills: tries the first rows of each declared fill.
local by_name = require "moonclave.sandbox.declaration".by_name
local fail = require "moonclave.cli.base.errors".fail
local printer = require "moonclave.cli.printer"
local rows = require "moonclave.cli.deploy.rows"
local schema = require "moonclave.sandbox.schema"

local M = {}

local function check_outcome(code)
  if code == "internal" or code == "timeout" then
    fail(code, "the test of a backfill lacks memory or cannot read a row: use --skip-dry-run")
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
-- list of { column, rows, finishes, first, error, row }, or nil if there are no such fills. `rows`
-- is the number of rows that have changed, and `first` is as in rows.between.
function M.try_fills(old, new, entry, cache)
  local list = {}
  for _, name in ipairs(printer.sorted_keys(new:fills())) do
    local written = {}
    entry = after(entry)
    check_outcome(new:try_fill(entry, name))
    rows.note_writes(written, new, entry.index, rows.schema(new))
    local changed, left = rows.between(written, cache, old, new)[1], new:fills()[name]
    list[#list + 1] = {
      column = name,
      rows = changed and changed.changed + changed.added or 0,
      finishes = not left,
      first = changed and changed.first or {},
      error = left and left.error,
      row = left and left.row,
    }
  end
  return list[1] and list
end

local ENDED = "%s.%s no longer has a fill: writes neither set it nor keep it up to date"
local CONTINUED = "the fill of %s.%s continues: if you have changed its function, "
  .. "the rows that are done keep their earlier values"
local ABANDONED = "the fill of %s.%s is abandoned, and the remaining rows get no value: "
  .. "do not drop its inputs unless you want to lose their data"

-- Returns a warning for each optional column whose fill the deploy removes, or meets unfinished.
function M.warnings(old, new)
  local texts, after_deploy, unfinished = {}, rows.schema(new), old:fills()
  local before = schema.with_names_of(rows.schema(old), after_deploy)
  for _, name in ipairs(printer.sorted_keys(before)) do
    local kept = after_deploy[name]
    local columns = by_name(kept and not kept.dormant and kept.columns or {})
    for _, was in ipairs(before[name].columns) do
      local column = not schema.is_dormant_column(was.name) and columns[was.name]
      if was.fill and column and column.optional then
        local text = not column.fill and ENDED
        if unfinished[before[name].old_name .. "." .. was.old_name] then
          text = column.fill and CONTINUED or ABANDONED
        end
        if text then texts[#texts + 1] = text:format(name, was.name) end
      end
    end
  end
  return texts
end

return M
