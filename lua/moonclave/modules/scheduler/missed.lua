-- The runs that a schedule has missed. They count as failed runs (runs.lua), unless the schedule
-- runs often or the app has chosen to leave them out. `failed_runs[name].gaps` has those that a
-- retry can make up for, oldest first. The module of 1.1.0 ignores it, and lists only their count.
local times = require "moonclave.scheduler.times"

---@class scheduler.gap
---@field task table the command and the arguments that the schedule had
---@field times integer[] in milliseconds since 1970, oldest first

local M = {}

local GAPS_MAX, TIMES_MAX = 10, 100 -- for each schedule, and for each gap

---The `failure` of a schedule that is listed only for missed runs.
M.FAILURE = 'runs were missed: retry or dismiss them, and give the schedule `missed`, as "all", '
  .. '"latest" or "skip"'

---Returns true if no run of the schedule may be left out silently.
---@param schedule table
---@return boolean
function M.must_list(schedule)
  return (schedule.missed or "all") == "all" and times.is_rare(schedule.cron)
end

---Lists the times of a schedule from `first` until before `before`. Of a longer gap than it keeps,
---it counts one further run, so that the schedule stays listed after a retry.
---@param state table
---@param name string
---@param task table
---@param first integer
---@param before integer
---@param ctx table
function M.note(state, name, task, first, before, ctx)
  local schedule = state.schedules[name]
  if first >= before or not M.must_list(schedule) then return end
  local missed, has_more = times.between(schedule, first, before, TIMES_MAX, ctx)

  state.failed_runs[name] = state.failed_runs[name]
    or { count = 0, first = first, last = missed[#missed], failure = M.FAILURE, task = false }
  local failed = state.failed_runs[name]
  failed.count = failed.count + #missed + (has_more and 1 or 0)
  failed.gaps = failed.gaps or moonclave.array {}
  if #failed.gaps < GAPS_MAX then table.insert(failed.gaps, { task = task, times = missed }) end
end

---Removes the oldest missed run from a schedule's failed runs, and returns its task and its time.
---@param failed { count: integer, gaps: scheduler.gap[]? }
---@return table, integer
function M.take(failed)
  local gaps = assert(failed.gaps)
  local task, due = copy(gaps[1].task), table.remove(gaps[1].times, 1)
  if not gaps[1].times[1] then table.remove(gaps, 1) end
  if not gaps[1] then failed.gaps = nil end
  failed.count = failed.count - 1
  return task, due
end

---Returns the missed runs that are kept, in words.
---@param gaps scheduler.gap[]
---@return string
function M.describe(gaps)
  local texts = {}
  for i, gap in ipairs(gaps) do
    local total, first = #gap.times, times.date(gap.times[1])
    texts[i] = total == 1 and first
      or ("%d from %s to %s"):format(total, first, times.date(gap.times[total]))
  end
  return "missed runs: " .. table.concat(texts, ", ")
end

return M
