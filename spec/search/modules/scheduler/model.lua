-- The model of runs_spec.lua. It knows what the operator has done, and reads the app's log. Each
-- due time of a schedule is a run, which has one of these states:
--
--   due       it has not begun
--   waiting   its command has met a temporary error
--   started   its workflow is open
--   failed    it must be listed
--   retried   an operator has retried it
--   ending    a new line or a delete has ended it, which the log must report
--   reported  the log has reported that it was left out
--   done      it has succeeded
--
-- The module of 1.0.0-rc2 loses the task of a run whose schedule changes. If that module is
-- deployed while such a run is unfinished, the run `is_excused`. It must still not succeed twice.
local M = {}
M.__index = M

local DATE = "(%d+%-%d+%-%d+T[%d:]+Z)"
local MAY_PAY = { due = true, waiting = true, started = true, retried = true }

local function date_of(time) return os.date("!%FT%TZ", time // 1000) end

local function check(is_right, run, problem)
  if is_right then return end
  error(("%s: the run of %s for %s is %s"):format(problem, run.name, run.date, run.state), 0)
end

---`met` counts the situations that the model has seen, by their names.
function M.new(met)
  return setmetatable({ schedules = {}, runs = {}, removed = {}, met = met }, M)
end

local function meet(self, situation) self.met[situation] = (self.met[situation] or 0) + 1 end

local function runs_of(self, name)
  self.runs[name] = self.runs[name] or {}
  return self.runs[name]
end

---Adds the runs that have become due until `time`.
function M:pass(time)
  for name, schedule in pairs(self.schedules) do
    while schedule.next <= time do
      local due = schedule.next
      runs_of(self, name)[due] =
        { name = name, date = date_of(due), state = "due", failures = 0 }
      schedule.next = due + schedule.period_ms
    end
  end
end

-- ---- the operator ----

-- `ended` is the set of the states that this change ends.
local function change(self, name, kind, ended)
  for _, run in pairs(runs_of(self, name)) do
    local has_begun = run.to ~= nil
    if run.state ~= "done" then
      run.is_changed = run.is_changed or has_begun or ended[run.state]
      meet(self, ("%s while %s"):format(kind, run.state))
    end
    if ended[run.state] and not (run.state == "retried" and run.is_detached) then
      run.is_retry, run.state = run.state == "retried", "ending"
    end
  end
end

function M:set(name, period_ms, to, time)
  local schedule = self.schedules[name]
  if schedule and schedule.period_ms == period_ms then
    change(self, name, "set", {})
    schedule.to = to
    return
  end
  change(self, name, "new line", { due = true, waiting = true })
  local first = time - time % period_ms + period_ms
  self.schedules[name] = { period_ms = period_ms, to = to, next = first }
end

function M:delete(name)
  change(self, name, "delete", { due = true, waiting = true, retried = true })
  self.schedules[name] = nil
end

function M:retry(name, due)
  local run = runs_of(self, name)[due]
  check(run.state == "failed" or run.is_excused, run, "a run is retried without a reason")
  if run.state == "failed" then run.state = "retried" end
  run.is_detached = not self.schedules[name]
end

---Notes that the operator has taken this many failed runs off the list.
function M:remove_failures(name, count) self.removed[name] = (self.removed[name] or 0) + count end

---Call this after each step during which the module of 1.0.0-rc2 was deployed.
function M:excuse()
  for _, runs in pairs(self.runs) do
    for _, run in pairs(runs) do
      run.is_excused = run.is_excused or run.is_changed and run.state ~= "done"
    end
  end
end

-- ---- the log ----

local function follow_payment(self, name, to, due, outcome)
  local run = runs_of(self, name)[tonumber(due)]
  if not run then error(("wrong work: %s has run for %s"):format(name, due), 0) end
  check(run.state ~= "done", run, "work is repeated")
  if not run.is_excused then
    check(MAY_PAY[run.state], run, "wrong work")
    run.to = run.to or self.schedules[name].to
    check(to == run.to, run, ("wrong work: %s is paid instead of %s"):format(to, run.to))
  end

  if outcome == "failed" then run.failures = run.failures + 1 end
  if outcome ~= "busy" then
    run.state = outcome
  elseif run.state == "due" then
    run.state = "waiting"
  end
end

local function follow_skip(self, name, from, before)
  for _, run in pairs(runs_of(self, name)) do
    local is_open = run.state == "due" or run.state == "ending" and not run.is_retry
    if is_open and run.date >= from and (not before or run.date < before) then
      run.state = "reported"
    end
  end
end

local function follow_ended_timer(self, name, date)
  for _, run in pairs(runs_of(self, name)) do
    if run.date == date then
      check(run.state == "ending" or run.is_excused, run, "work is dropped")
      run.state = "reported"
    end
  end
end

-- The module of 1.0.0-rc2 may have retried a run with a workflow that the run has never started.
-- The current module lists that run again.
local function follow_rejected_retry(self, name, due)
  local run = runs_of(self, name)[tonumber(due)]
  check(run.is_excused, run, "a retry is rejected")
  run.failures = run.failures + 1
end

local function follow_move(self, name, to) self:set(name, self.schedules[name].period_ms, to) end

local LINES = {
  ["payment (%S+) (%S+) (%d+) (%a+)"] = follow_payment,
  ["moved (%S+) (%S+)"] = follow_move,
  ["schedule (%S+) has failed: .* is not kept .* due = (%d+)"] = follow_rejected_retry,
  ["schedule (%S+) skips its times from " .. DATE .. " until before " .. DATE] = follow_skip,
  ["schedule (%S+) is deleted, and skips its times from " .. DATE] = follow_skip,
  ["schedule (%S+) was deleted or replaced, and skips its %a+ for " .. DATE] = follow_ended_timer,
}

---Follows one line of the app's log.
function M:follow(line)
  for pattern, follow in pairs(LINES) do
    if line:find(pattern) then return follow(self, line:match(pattern)) end
  end
end

-- ---- the checks ----

---Checks an item of `moonclave failures`, whose arguments name the payee `to`.
function M:check_listed(name, due, to)
  local run = runs_of(self, name)[due]
  local is_right = run.is_excused or run.state == "failed" and run.to == to
  check(is_right, run, ("wrong work: %s is listed instead of %s"):format(to, run.to))
end

---Checks the runs of a schedule after payments have succeeded for some minutes. `listed` is its
---count in `moonclave failures`, and `next_due` is the time of its next run if it exists.
function M:check_settled(name, listed, next_due)
  local least, most = 0, 0
  for due, run in pairs(runs_of(self, name)) do
    local is_lost = run.state == "waiting"
      or run.state == "retried"
      or run.state == "ending"
      or run.state == "due" and due < next_due
    check(not is_lost or run.is_excused, run, "work is lost")
    least, most = least + (run.is_excused and 0 or run.failures), most + run.failures
  end

  local seen = listed + (self.removed[name] or 0)
  if seen >= least and seen <= most then return end
  error(("%d runs of %s have failed, but %d were listed"):format(most, name, seen), 0)
end

return M
