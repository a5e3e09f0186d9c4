-- The part of the model that follows background work. Accepted work must be done, waiting, ended by
-- the app, or listed as a failure, and must not run twice. The operation's `kind` is one of:
--
--   ring       a timer
--   every      a repeating timer
--   scheduler  a schedule for each second, with the operation's `missed`
--   queue      a job with two attempts
--   workflows  a workflow that takes a step with a compensation, sleeps, and takes another
--
-- Except for jobs, all run the command `ring`. The journal has no entry for a run that finds this
-- command missing, or is rejected for its arguments. The work is then marked as `was_unfit`.
local M = {}
M.__index = M

local LEASE_MS = 200 -- as in fsm.lua
local BUGS = { bug = true, internal = true }

local function fail(item, format, ...)
  error(("%s (%s %d)"):format(format:format(...), item.op.kind, item.op.number), 0)
end

-- `count(situation)` is called for the situations that a search should reach.
function M.new(count) return setmetatable({ items = {}, count = count }, M) end

function M:deploy(version)
  self.version = version
  for _, item in pairs(self.items) do
    item.was_unfit = item.was_unfit or not version.ring and item.op.kind ~= "queue"
    if item.due then item.status = "open" end -- Repeating work must continue in each version.
  end
end

-- `due` is the time of the first run, if the work repeats.
function M:accept(op, due)
  self.items[op.number] = { op = op, status = "open", due = due, failures = 0, attempts = 2 }
end

local function return_attempt(item)
  item.status, item.attempts = "open", item.attempts + 1
end

-- An expired lease uses up no attempt if the leader has changed during it. If the election and the
-- expiry lie between the same two entries of the journal, their order is unknown, and the attempt
-- is `doubtful`. `uptime` is the time in milliseconds without outages. A dormant lease waits.
function M:advance(term, uptime)
  local elapsed_ms = self.uptime and self.version.module and uptime - self.uptime or 0
  for _, item in pairs(self.items) do
    local left_ms = item.lease_ms and item.lease_ms - elapsed_ms
    item.lease_ms = nil
    if left_ms and term == self.term then
      item.lease_ms = left_ms > 0 and left_ms or nil
    elseif left_ms and left_ms > 0 then
      return_attempt(item)
    elseif left_ms then
      item.doubtful = (item.doubtful or 0) + 1
    end
  end
  self.term, self.uptime = term, uptime
end

-- For each kind, a function returns the status after a run. It gets the status of a plain timer.
local after = {}

function after.ring(_, _, status) return status end

-- A worker dies of a "bug". That uses an attempt, as do "busy" and "internal".
function after.queue(item, seen, status)
  if seen.error ~= "busy" and not BUGS[seen.error] then return status end
  item.attempts = item.attempts - 1
  item.lease_ms = seen.error == "bug" and LEASE_MS or nil
  return item.attempts > 0 and "open" or "failed"
end

function after.workflows(_, seen, status)
  if BUGS[seen.error] or status == "open" then return "open" end
  return seen.error and "compensating" or "done"
end

-- Counts the runs before `due` that have failed without an entry in the journal.
local function skip_to(item, due)
  local runs, missed = (due - item.due) / item.op.period_ms, item.op.missed
  if runs < 0 or runs % 1 ~= 0 then fail(item, "a run is for %d, not %d", due, item.due) end
  if runs == 0 then return end
  if not item.was_unfit and missed ~= "latest" then
    fail(item, "work is lost: %d runs", runs)
  end
  local least = missed == "all" and runs or missed == "latest" and 0 or 1
  item.due, item.failures = due, item.failures + least
  if item.was_unfit then item.unseen_max = (item.unseen_max or 0) + runs - least end
end

-- A late run of a repeating timer, including a retried one, stands for all that were due meanwhile.
function after.every(item, seen, status)
  local period_ms = item.op.period_ms
  local missed = item.op.missed and 0 or (seen.time - seen.due) // period_ms
  local next_due = seen.due + (missed + 1) * period_ms
  if seen.due == item.retried then
    item.due, item.retried = math.max(item.due, next_due), nil
    return item.status
  end
  skip_to(item, seen.due)
  if status == "open" then return status end
  if status == "failed" then item.failures = item.failures + 1 end
  item.due = next_due
  return "repeating"
end

after.scheduler = after.every

-- `seen` is the journal's entry for a run or a compensation.
function M:run(seen)
  local item = self.items[seen.work]
  if item.attempts == 0 and (item.doubtful or 0) > 0 then
    item.doubtful = item.doubtful - 1
    return_attempt(item)
  end
  if seen.compensates then
    if item.status ~= "compensating" then fail(item, "compensated without a rejection") end
    item.status = "ended"
  elseif item.status == "open" or item.status == "repeating" then
    local is_expected = seen.error == "already_paid" and self.version.expects
    local status = not seen.error and "done" or is_expected and "ended" or "failed"
    item.status = after[item.op.kind](item, seen, seen.error == "busy" and "open" or status)
    item.was_unfit = false
  else
    fail(item, "work has run although it was %s", item.status)
  end
  self.count(item.op.kind .. ": " .. item.status)
end

-- Returns whether the work must be listed by now, and whether it may be.
local function listing_of(self, item)
  if item.due then return item.failures > 0, true end
  if item.status ~= "open" then return item.status == "failed", item.status == "failed" end
  if item.op.kind ~= "workflows" then return true, item.was_unfit end
  -- Every deploy retries the suspended workflows, so only the running version's bugs count.
  if not self.version.ring then return true, true end
  local raised = self.version.raises and item.op.error
  return raised ~= "busy", BUGS[raised]
end

local function difference(self, item, failure)
  local must, may = listing_of(self, item)
  if item.status == "compensating" or item.retried or item.due and item.status == "open" then
    return "work is lost: it does not continue"
  end
  if not failure then return must and "work is lost: it is neither done nor listed" end
  if not may then return "work is listed without a reason: " .. failure.error end
  local unseen = item.due and failure.count - item.failures or 0
  if unseen < 0 or unseen > (item.unseen_max or 0) then
    return ("work is lost: %d runs are listed, not %d"):format(failure.count, item.failures)
  end
  self.count(item.op.kind .. (item.status == "open" and ": listed while open" or ": listed"))
end

-- Describes the first work, of `kind` if that is given, that still waits or contradicts `listed`,
-- which has the failures by their operations' numbers. Returns nil if there is none.
function M:unsettled(listed, kind)
  for number, item in pairs(self.items) do
    local problem = (not kind or kind == item.op.kind)
      and difference(self, item, listed[number])
    if problem then return ("%s (%s %d)"):format(problem, item.op.kind, number) end
  end
end

-- The operator has retried all of `listed`. Of repeating work, only the latest failure runs again.
function M:retry(listed)
  for number, failure in pairs(listed) do
    local item = self.items[number]
    item.status, item.was_unfit, item.unseen_max, item.doubtful = "open", false, nil, nil
    item.retried = item.due and failure.due
    item.failures = item.due and item.op.missed ~= "latest" and failure.count - 1 or 0
  end
end

return M
