-- What must be true of the work in fsm.lua. The model knows only what the operator and the workers
-- have done, the app's journal, and the lists of `moonclave failures`.
--
--   * Accepted work is done, waiting, ended by the app, or listed, and is listed only for a reason.
--   * A finished command does not run again, and is undone only by its compensation.
--   * A compensation needs a rejection, a timeout, an outage, or a dismissal that has named it.
--   * A child does not go on after its timeout, and its bug stays listed.
--   * Only an operator repeats an action that has no attempts left.
--   * An action without a compensation is listed if it may have had its effect, and a dismissal or
--     a later rejection compensates the steps before it.
--
-- An *item* is a timer, a job, a schedule or a workflow. A workflow's `family` lists the workflow
-- that was accepted, which is its `root`, and that workflow's children.
local M = {}
M.__index = M

local STEPS = {
  order = { "hold", "mark_paid", "ship", "mail" },
  trip = { "reserve" },
  leg = { "book", "confirm" },
  billing = {},
  invoice = { "charge", "send" },
}
local REVERSIBLE = { "hold", "mark_paid", "audit", "reserve", "book", "charge" }
local PAUSE_MS_MAX = 60000 -- after a temporary error
local WAKE_MS = 10 -- A workflow may wake a few timers after its signal.

-- `count(situation)` is called for the situations that a search should reach.
function M.new(count) return setmetatable({ items = {}, problems = {}, count = count }, M) end

local function describe(item, text) return ("%s (%s %s)"):format(text, item.kind, item.label) end

local function report(self, item, format, ...)
  table.insert(self.problems, describe(item, format:format(...)))
end

-- `due` is the time of the first run, if the work repeats.
function M:accept(input, due, root)
  local item = { input = input, kind = input.kind, label = input.label, due = due }
  item.outcomes, item.refunded, item.attempts = {}, {}, input.attempts
  item.root, item.family = root or item, root and root.family or {}
  table.insert(item.family, item)
  table.insert(self.items, item)
  self.items[item.label] = item
  for _, child in ipairs(input.children or {}) do
    self:accept(child, nil, item)
  end
end

-- ---- timers, jobs and schedules ----

-- `outcomes` has the last outcome of each run, by its due time if the work repeats. An operator
-- changes a failure to "retried" or "dismissed".
local FAILED = { bug = true, rejection = true, outage = true }

local function follow_period(self, item, seen)
  local period_ms = item.input.period_ms
  if not item.outcomes[seen.due] and seen.due ~= item.due then
    report(self, item, "work is lost: a run is for %d, not %d", seen.due, item.due)
  end
  -- A late run of a repeating timer stands for all that were due meanwhile.
  local missed = item.kind == "every" and (seen.time - seen.due) // period_ms or 0
  item.due = math.max(item.due, seen.due + (missed + 1) * period_ms)
end

local function run_plain(self, item, seen)
  local run = item.due and seen.due or 1
  local before = item.outcomes[run]
  if before and before ~= "retried" then
    report(self, item, "work has run although its last outcome was %s", before)
  end
  item.limited_at = seen.outcome == "temporary" and seen.time
  if item.limited_at then return end
  if item.due then follow_period(self, item, seen) end
  if item.kind == "job" and (seen.outcome == "bug" or seen.outcome == "outage") then
    item.attempts = item.attempts - 1
    if item.attempts > 0 then return end
  end
  item.outcomes[run] = seen.outcome
end

local function plain_difference(item, failure, time)
  local failed = 0
  for _, outcome in pairs(item.outcomes) do
    if outcome == "retried" then return "work is lost: its retry does not run" end
    failed = failed + (FAILED[outcome] and 1 or 0)
  end
  local is_waiting = item.limited_at and time <= item.limited_at + PAUSE_MS_MAX
  if item.due and item.due <= time and not is_waiting then
    return "work is lost: it does not continue"
  end
  if not item.due and not item.outcomes[1] or failed > 0 and not failure then
    return "work is lost: it is neither done nor listed"
  end
  if failure and failed == 0 then
    return "work is listed without a reason: " .. failure.error
  end
  if item.due and failure and failure.count < failed then
    return ("work is lost: %d runs are listed, not %d"):format(failure.count, failed)
  end
end

-- ---- workflows ----

local function may_compensate(item)
  return item.root.has_reason or item.has_timed_out or item.is_named or item.root.is_named
end

local function compensate(self, item, seen)
  local step = seen.compensates
  if item.outcomes[step] ~= "done" or item.refunded[step] then
    report(self, item, "%s was compensated, but was not in effect", step)
  elseif not may_compensate(item) then
    local text = item.root.has_dismissal and "a dismissal has compensated more than it named"
      or ("compensated without a rejection, after the outcome %s"):format(item.root.last_error)
    report(self, item, "%s", text)
  end
  item.refunded[step] = true
end

local function attempt_action(self, item, seen)
  if item.attempts == 0 then report(self, item, "an action was repeated without a retry") end
  item.attempts = math.max(item.attempts - 1, 0)
  if seen.outcome == "outage" and item.attempts == 0 then
    item.has_reason, item.has_outage = true, true
  end
  if seen.outcome == "rejection" and item.outcomes.mail then item.has_unreversed_mail = true end
end

local function give_up(item)
  local leg = item.family[2]
  item.has_reason = item.has_reason or not item.input.goes_on
  if not leg then return end
  leg.has_timed_out = true
  leg.keeps_bug = leg.has_bug
end

local function take_step(self, item, seen)
  local step = seen.step
  if item.outcomes[step] == "done" then report(self, item, "%s has run again", step) end
  if item.has_timed_out then
    report(self, item, "%s has run after the child's timeout", step)
  end
  if step == "mail" then attempt_action(self, item, seen) end
  if seen.outcome == "rejection" then item.root.has_reason = true end
  if seen.outcome == "done" and step == "give_up" then give_up(item) end
  if seen.paid_at and item.paid_at and seen.paid_at > item.paid_at + WAKE_MS then
    report(self, item, "flow:now has moved by %d ms", seen.paid_at - item.paid_at)
  end
  item.outcomes[step], item.has_bug = seen.outcome, item.has_bug or seen.outcome == "bug"
end

local function run_workflow(self, item, seen)
  local step, is_done = seen.step, seen.outcome == "done"
  if step == "close_order" then
    if item.was_paid then report(self, item, "a paid order was cancelled") end
    return
  end
  if seen.outcome == "undone" then
    item.was_paid = item.was_paid or step == "mark_paid"
    return report(self, item, "the finished command %s was undone", step)
  end
  if not is_done then item.root.last_error = seen.outcome end
  item.had_bug = item.had_bug or seen.outcome == "bug"
  if step == "on_end" or step == "refund" then
    item.has_stuck_end = seen.outcome == "bug" or seen.outcome == "rejection"
    if is_done and step == "refund" then compensate(self, item, seen) end
    if is_done and step == "on_end" then item.status = seen.status end
  else
    take_step(self, item, seen)
  end
end

local function may_be_listed(self, item)
  local bugs, outcomes = self.version.bugs, item.outcomes
  if item.has_bug or item.keeps_bug or item.has_stuck_end or item.has_outage then
    return true
  end
  if item.has_unreversed_mail then return true end
  if item ~= item.root then return item.had_bug and may_compensate(item) end
  if item.kind ~= "order" or item.status then return false end
  return item.input.weak and (bugs.line_1 or bugs.line_2)
    or outcomes.audit == "done" and not self.version.audits
    or outcomes.mail == "bug" and item.attempts == 0
end

-- Compares the effects of a workflow whose family has ended with the status of its root.
local function effects_difference(item)
  local is_kept = item.root.status == "done" and not item.has_timed_out
  if not is_kept and not may_compensate(item) and not item.root.has_dismissal then
    return "work is lost: it has ended without a rejection, and is not listed"
  end
  for _, step in ipairs(is_kept and STEPS[item.kind] or {}) do
    if item.outcomes[step] ~= "done" then return "work is lost: it is done without " .. step end
  end
  for _, step in ipairs(REVERSIBLE) do
    if item.outcomes[step] == "done" and (item.refunded[step] or false) == is_kept then
      return ("%s is %s"):format(step, is_kept and "compensated" or "not compensated")
    end
  end
end

local function workflow_difference(self, item, listed)
  local failure = listed[item.label]
  if failure and not may_be_listed(self, item) then
    return "work is listed without a reason: " .. failure.error
  elseif not failure and item.keeps_bug then
    return "a child's bug is not listed after its timeout"
  elseif not failure and item.has_outage then
    return "work is lost: an outage has ended it, and it is not listed"
  elseif not failure and item.has_unreversed_mail then
    return "an action may have had its effect, and is not listed"
  end
  for _, member in ipairs(item.family) do
    if listed[member.label] and (not member.status or member.has_stuck_end) then return nil end
  end
  if not item.root.status then return "work is lost: it is neither done nor listed" end
  return effects_difference(item)
end

-- ---- events ----

-- `seen` is an entry of the journal, or the like for an attempt of a worker.
function M:run(seen)
  local item = self.items[seen.label];
  (STEPS[item.kind] and run_workflow or run_plain)(self, item, seen)
  self.count(("%s: %s"):format(seen.step == "ring" and item.kind or seen.step, seen.outcome))
end

-- An order that is waiting for its payment must see the time of the signal.
function M:pay(label, time)
  local item = self.items[label]
  item.paid_at = item.outcomes.hold == "done" and time or nil
end

-- A deploy resumes the suspended workflows, so a bug counts only if it happens again.
function M:deploy(version)
  self.version = version
  for _, item in ipairs(self.items) do
    item.has_bug = item.has_bug and item.outcomes.mail == "bug"
  end
end

-- Of repeating work, only the latest failure runs again.
function M:retry(label, failure)
  local item = self.items[label]
  if item.kind == "order" and item.outcomes.mail then
    item.attempts = item.attempts > 0 and item.attempts or item.input.attempts
  elseif STEPS[item.kind] then
    item.has_bug = false
  else
    item.outcomes[item.due and failure.due or 1], item.attempts = "retried", 1
  end
end

-- `named` has the labels of the workflows whose compensation the question has announced.
function M:dismiss(label, named)
  local item = self.items[label]
  for run, outcome in pairs(STEPS[item.kind] and {} or item.outcomes) do
    if FAILED[outcome] then item.outcomes[run] = "dismissed" end
  end
  item.root.has_dismissal = true
  item.has_bug, item.keeps_bug, item.has_outage = false, false, false

  local mail = item.outcomes.mail
  if item.status then
    item.has_unreversed_mail = false
  elseif mail and mail ~= "rejection" then
    item.has_unreversed_mail = true
    self.count "mail: abandoned"
  end

  for _, other in ipairs(named) do
    self.items[other].is_named = true
  end
end

-- Describes the work that still waits, or contradicts `listed`, which has the failures by label.
function M:unsettled(listed, time)
  local differences = {}
  for _, item in ipairs(self.items) do
    local text
    if STEPS[item.kind] then
      text = workflow_difference(self, item, listed)
    else
      text = plain_difference(item, listed[item.label], time)
    end
    differences[#differences + 1] = text and describe(item, text)
  end
  return differences
end

return M
