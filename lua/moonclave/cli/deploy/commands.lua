-- Repeats the last commands of the log with the running version and the new one, since a version
-- may load without errors, and then fail in every write. Both machines get the same inputs in the
-- same order. A call that neither version accepts changes nothing, so it is tried again with other
-- arguments (variants.lua), until it reaches the code behind the command's checks.
local collections = require "moonclave.base.collections"
local samples = require "moonclave.cli.deploy.sample"
local variants = require "moonclave.cli.deploy.variants"

local M = {}

local SEARCHES_MAX = 10 -- A command is no longer varied after this many calls in a row have failed.

local function is_rejection(code) return code == "rejected" or code == "bad_request" end

-- Runs a variant of a call on both machines. Returns { code, reply, error_code, old_code,
-- is_varied }, as from sample:try. `old_code` is nil if the new version has skipped the call.
local function attempt(replay, call, variant)
  local arguments = variants.apply(call.arguments, variant)
  local function try(sample, machine)
    local code, reply, error_code = sample:try(
      call.name,
      function() return machine:apply(call.entry, call.name, arguments, call.user, call.caller) end
    )
    replay.check_outcome(code)
    return code, reply, error_code
  end

  local code, reply, error_code = try(replay.new_sample, replay.new)
  local outcome =
    { code = code, reply = reply, error_code = error_code, is_varied = next(variant) ~= nil }
  if code == "skipped" then return outcome end

  local old_code, old_reply, old_error_code = try(replay.old_sample, replay.old)
  outcome.old_code = old_code
  if old_code == "ok" then
    replay.is_always_duplicate[call.name] = false
  elseif old_error_code == "duplicate" and replay.is_always_duplicate[call.name] == nil then
    replay.is_always_duplicate[call.name] = true
  end

  if code == "ok" or old_code == "ok" then
    -- An id that differs between the versions would lead later calls to different data.
    local is_shared = code == old_code and collections.equal(reply, old_reply)
    replay.variants:keep(variant, arguments, is_shared and old_reply or nil)
  end
  return outcome
end

-- The verdicts on a call, from the most serious to the least. "fails" means an error other than a
-- rejection.
local VERDICTS = {
  "breaks", -- The new version fails, and the running version succeeds.
  "fails_for_rejection", -- The new version fails, and the running version rejects the call.
  "fails_uncompared", -- The new version fails, and the running version has skipped the call.
  "rejects", -- The new version rejects the call, and the running version succeeds.
  "fails_in_both",
  "succeeds",
  "is_rejected", -- The new version rejects the call, and the running version does not succeed.
  "skipped",
}
local RANKS = {}
for rank, verdict in ipairs(VERDICTS) do
  RANKS[verdict] = rank
end

local function verdict_of(outcome)
  local code, old_code = outcome.code, outcome.old_code
  if code == "ok" then return "succeeds" end
  if code == "skipped" then return "skipped" end
  if is_rejection(code) then return old_code == "ok" and "rejects" or "is_rejected" end
  if old_code == "ok" then return "breaks" end
  if old_code == "skipped" then return "fails_uncompared" end
  return is_rejection(old_code) and "fails_for_rejection" or "fails_in_both"
end

-- Runs a variant, and updates call.outcome, which is the most serious one so far. `counts` is nil,
-- or the set of the verdicts that may do so. Returns true if no further variant is needed, because
-- a version has succeeded or has skipped the call.
local function try_variant(replay, call, variant, counts)
  local outcome = attempt(replay, call, variant)
  outcome.verdict = verdict_of(outcome)
  if outcome.code == "ok" then replay.succeeded[call.name] = true end
  local is_worse = not call.outcome or RANKS[outcome.verdict] < RANKS[call.outcome.verdict]
  if is_worse and (not counts or counts[outcome.verdict]) then call.outcome = outcome end
  return outcome.code == "ok"
    or outcome.code == "skipped"
    or outcome.old_code == "ok"
    or outcome.old_code == "skipped"
end

-- A failure of both versions on made-up arguments says nothing about the app's real traffic.
local OF_FURTHER = collections.set { "breaks", "fails_for_rejection", "rejects", "succeeds" }
local OF_UNUSED = collections.set { "breaks", "fails_for_rejection" }

local function try_call(replay, call)
  local searches = replay.searches[call.name] or 0
  replay.searches[call.name] = 0
  for _, variant in ipairs(replay.variants:usual(call.arguments)) do
    if try_variant(replay, call, variant) then return end
  end
  for _, variant in
    ipairs(searches < SEARCHES_MAX and replay.variants:further(call.arguments) or {})
  do
    if not replay.new_sample:has_spare_time() then break end
    if try_variant(replay, call, variant, OF_FURTHER) then return end
  end
  replay.searches[call.name] = searches + 1
end

-- A command that creates or updates an item has only updated items so far. So the last successful
-- call of each command is repeated with unused strings.
local function try_unused(replay, calls)
  local is_done = {}
  for i = #calls, 1, -1 do
    local call = calls[i]
    if call.outcome.verdict == "succeeds" and not is_done[call.name] then
      is_done[call.name] = true
      for _, variant in ipairs(replay.variants:with_unused_strings(call.arguments)) do
        if replay.new_sample:has_spare_time() then
          try_variant(replay, call, variant, OF_UNUSED)
        end
      end
    end
  end
end

-- Returns the field `rejections` of the result of M.try.
local function rejections(calls)
  local groups, list = {}, {}
  for _, call in ipairs(calls) do
    local outcome = call.outcome
    if outcome.verdict == "is_rejected" then
      local code = tostring(outcome.error_code or outcome.code)
      local key = call.name .. " " .. code
      groups[key] = groups[key]
        or { name = call.name, code = code, count = 0, error = tostring(outcome.reply or code) }
      groups[key].count = groups[key].count + 1
    end
  end
  for i, key in ipairs(collections.keys(groups)) do
    list[i] = groups[key]
  end
  return list
end

-- Returns the result of M.try, without `rejections` and `untested`.
local function summarize(calls)
  local result, tried, findings = { commands = 0, succeeded = 0, findings = {} }, {}, {}
  for _, call in ipairs(calls) do
    local name, outcome = call.name, call.outcome
    local verdict = outcome.verdict
    if verdict == "skipped" then
      samples.note_skipped(result, name, outcome.reply)
    else
      result.commands, tried[name] = result.commands + 1, (tried[name] or 0) + 1
    end

    if verdict == "succeeds" then
      result.succeeded = result.succeeded + 1
    elseif verdict ~= "skipped" and verdict ~= "is_rejected" then
      local key = RANKS[verdict] .. name
      findings[key] = findings[key]
        or {
          name = name,
          kind = verdict,
          count = 0,
          error = outcome.reply,
          is_varied = true,
          has_users = true,
        }
      findings[key].count = findings[key].count + 1
      findings[key].is_varied = findings[key].is_varied and outcome.is_varied
      findings[key].has_users = findings[key].has_users and call.user ~= nil
    end
  end

  for i, key in ipairs(collections.keys(findings)) do
    result.findings[i], findings[key].tried = findings[key], tried[findings[key].name]
  end
  return result
end

-- Tries `calls`, a list of { name, entry, arguments, user, caller }, on the machines `job.old` and
-- `job.new`, which read from `job.cache`. job.check_outcome(code) raises if a call has no outcome.
-- Returns:
--   commands   the number of calls that were tried
--   succeeded  the number of those that have succeeded with the new version, without a finding
--   skipped    nil, or the calls that were not tried (sample.lua)
--   findings   a list of { name, kind, count, tried, error, is_varied, has_users }, the most
--              serious first. `count` of the `tried` calls of a command have the verdict `kind`.
--              `error` is the first error. `is_varied` says that none of those calls had its real
--              arguments, and `has_users` that each had a ctx.user
--   rejections a list of { name, code, count, error }, by command and error code, for the calls
--              that the new version rejects, and that the running version does not accept either
--   untested   the names of the new version's commands that have never succeeded
--   stops_at_duplicate  true if the running version has rejected a command with `duplicate`, and
--              has never succeeded with it. Rows that are newer than the state may be the cause
function M.try(calls, job)
  local replay = collections.merge(
    { variants = variants.new(), searches = {}, succeeded = {}, is_always_duplicate = {} },
    job
  )
  replay.new_sample, replay.old_sample = samples.pair(job.cache)

  local names = job.new:names().commands
  local is_removed = collections.set(job.old:names().commands)
  for _, name in ipairs(names) do
    is_removed[name] = nil
  end

  for _, call in ipairs(calls) do
    if is_removed[call.name] then
      call.outcome = { verdict = "skipped", reply = "the new version has no such command" }
    else
      try_call(replay, call)
    end
  end
  try_unused(replay, calls)

  local result = summarize(calls)
  result.rejections, result.untested = rejections(calls), names
  M.note_tested(result, replay.succeeded)
  for _, is_always in pairs(replay.is_always_duplicate) do
    result.stops_at_duplicate = result.stops_at_duplicate or is_always
  end
  return result
end

-- Removes a set of commands that have succeeded from `untested` in a result of M.try.
function M.note_tested(result, succeeded)
  local untested = {}
  for _, name in ipairs(result.untested) do
    untested[#untested + 1] = not succeeded[name] and name or nil
  end
  result.untested = untested
end

-- Returns the findings that need --force: the commands that break or, if there are none, those
-- that the new version always rejects. The latter would often only be a consequence of the former.
-- Made-up arguments do not count for those, because a stricter check may be right to reject them.
function M.blocking(result)
  local broken, rejected = {}, {}
  for _, one in ipairs(result.findings) do
    local rejects_real_call = one.kind == "rejects" and not one.is_varied
    if one.kind == "breaks" then
      broken[#broken + 1] = one
    elseif rejects_real_call and collections.contains(result.untested, one.name) then
      rejected[#rejected + 1] = one
    end
  end
  return broken[1] and broken or rejected
end

return M
