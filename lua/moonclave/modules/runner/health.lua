-- The problems of a module's calls, for the module's health function
-- (guide/monitoring.md).
--
-- A `message` names only things from the app's source, such as an action. Ids and error texts may
-- be the data of users, so they belong into `detail`. Everything here reads indexes, so the cost
-- depends on the number of actions, but not on the number of calls.
local calls = require "moonclave.runner.calls"

local M = {}

local FAILING_MS = 30000 -- shorter faults are cured by retries, and need nobody's attention
local WAITING_MS = 60000
local ID_BYTES_MAX = 60

M.IDS_SHOWN = 3
M.FAILING_MS = FAILING_MS

---Returns a duration in words, such as "90 s" or "3 h", rounded down.
function M.duration(ms)
  if ms < 120000 then return ("%d s"):format(ms // 1000) end
  if ms < 7200000 then return ("%d min"):format(ms // 60000) end
  return ("%d h"):format(ms // 3600000)
end

---Returns a number with a noun, such as "1 job" or "2 jobs".
function M.plural(total, noun) return ("%d %s%s"):format(total, noun, total == 1 and "" or "s") end

---Returns the `detail` of a problem: the first `ids` of `total` offenders, and optionally the
---`reason` of the first one.
function M.detail(ids, total, reason)
  local shown, is_shown = {}, {}
  for _, id in ipairs(ids) do
    id = tostring(id)
    if #id > ID_BYTES_MAX then id = id:sub(1, utf8.offset(id, 0, ID_BYTES_MAX) - 1) .. "..." end
    -- A workflow may have several calls.
    if not is_shown[id] then table.insert(shown, id) end
    is_shown[id] = true
  end
  local text = table.concat(shown, ", ") .. (total > #ids and " and others" or "")
  if reason and text == shown[1] then return ("%s: %s"):format(text, reason) end
  return reason and ("%s. %s: %s"):format(text, shown[1], reason) or text
end

-- Calls that wait while others are taken or running need more workers, but they are not stuck. If
-- the running attempts hang, they time out, and are then reported as failing.
local function waiting_problem(one, subject, now_ms, words)
  local waited_ms = now_ms - one.ready_since
  local problem = {
    count = one.queued,
    detail = M.detail(one.queued_ids, one.queued),
    code = "not_taken",
    message = ("no worker has taken %s for %s: unless the state or a disk is full, %s"):format(
      subject,
      M.duration(waited_ms),
      words.not_taken
    ),
  }

  if one.is_busy or one.taken_at and now_ms - one.taken_at < WAITING_MS then
    problem.code, problem.severity = "workers_busy", "note"
    problem.message = ("%s have waited %s for a free worker"):format(
      subject,
      M.duration(waited_ms)
    )
  end
  return problem
end

---Returns the problem of `total` pieces of work that wait after a temporary error. `subject`
---names them in the plural, and `reason` is the error of the first of the `ids`.
function M.postponed_problem(subject, ids, total, reason)
  return {
    code = "waiting",
    count = total,
    message = subject
      .. " are waiting, because their requests keep meeting temporary errors: they continue by "
      .. "themselves when the cause is gone",
    detail = M.detail(ids, total, reason),
  }
end

-- The problem of the attempts that wait for each thing in state.waiting.
local WAITING = {
  process = {
    code = "not_started",
    message = "actions wait, because their processes cannot load api.lua: see the leader's log",
  },
  space = {
    code = "not_stored",
    message = "actions have finished, but the state or the leader's disk has no space for their "
      .. "outcomes: free some space, or raise state_bytes_max, before you deploy or restart, which "
      .. "would lose them",
  },
}

local function add_waiting(problems, state)
  for what, index in pairs(state.waiting) do
    local problem, ids = copy(WAITING[what]), {}
    for _, id in range(index, { limit = M.IDS_SHOWN }) do
      ids[#ids + 1] = id
    end
    problem.count, problem.detail = count(index), M.detail(ids, count(index))
    if ids[1] then problems[#problems + 1] = problem end
  end
end

---Appends the problems of the calls in `state` to a list, and returns that list. `words` has:
---  subject    function(action) that names the action's calls in the plural, such as "jobs"
---  failing    the remedy for calls that keep failing
---  not_taken  the remedy for calls that no worker takes
function M.add_problems(problems, state, ctx, words)
  add_waiting(problems, state)

  local summary, is_incomplete = calls.summary(state, ctx.time - FAILING_MS)
  for _, one in ipairs(summary) do
    local subject = words.subject(one.action)
    if one.failing > 0 and one.are_postponed then
      problems[#problems + 1] = M.postponed_problem(subject, one.ids, one.failing, one.failure)
    elseif one.failing > 0 then
      problems[#problems + 1] = {
        code = "failing",
        count = one.failing,
        message = ("%s keep failing or timing out: %s"):format(subject, words.failing),
        detail = M.detail(one.ids, one.failing, one.failure),
      }
    end

    if one.ready_since and ctx.time - one.ready_since >= WAITING_MS then
      problems[#problems + 1] = waiting_problem(one, subject, ctx.time, words)
    end

    if one.running > 0 then
      problems[#problems + 1] = {
        code = "slow",
        severity = "note",
        count = one.running,
        message = (
          "%s have been running for up to %s: the leader's log says whether they wait after a "
          .. "temporary error. If they hang, lower timeout_ms"
        ):format(subject, M.duration(ctx.time - one.running_since)),
        detail = M.detail(one.running_ids, one.running),
      }
    end
  end

  if is_incomplete then
    problems[#problems + 1] = {
      code = "unchecked",
      severity = "note",
      message = "too many actions have open calls to check them all",
    }
  end
  return problems
end

return M
