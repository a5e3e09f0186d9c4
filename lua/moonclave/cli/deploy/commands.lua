-- Repeats the last commands of the log with the running version and the new one, since a version
-- may load without errors, and then fail in every write. Both machines get the same inputs in the
-- same order. A call that neither version accepts changes nothing, so it is tried again with other
-- arguments (variants.lua), until it reaches the code behind the command's checks.
local replies = require "moonclave.cli.deploy.replies"
local collections = require "moonclave.base.collections"
local samples = require "moonclave.cli.deploy.sample"
local variants = require "moonclave.cli.deploy.variants"

local M = {}

local SEARCHES_MAX = 10 -- A command is no longer varied after this many calls in a row have failed.

-- Runs a variant of a call on both machines, and returns the result of replies.compare.
local function attempt(replay, call, variant)
  local arguments = variants.apply(call.arguments, variant)
  local function try(sample, machine)
    local reply = sample:reply_of(
      call.name,
      function() return machine:apply(call.entry, call.name, arguments, call.user, call.caller) end
    )
    replay.check_outcome(reply.code)
    return reply
  end

  local new = try(replay.new_sample, replay.new)
  local old = new.code ~= "skipped" and try(replay.old_sample, replay.old) or nil
  local outcome = replies.compare(old, new)
  outcome.arguments, outcome.is_varied = arguments, next(variant) ~= nil
  if not old then return outcome end

  -- Once a write has reached only one machine, other replies may differ for that reason alone.
  if replay.is_uneven then outcome.difference = nil end
  replay.is_uneven = replay.is_uneven or old.code == "skipped" and new.code == "ok"

  if old.code == "ok" then
    replay.is_always_duplicate[call.name] = false
  elseif old.error_code == "duplicate" and replay.is_always_duplicate[call.name] == nil then
    replay.is_always_duplicate[call.name] = true
  end

  if new.code == "ok" or old.code == "ok" then
    -- An id that differs between the versions would lead later calls to different data.
    local is_shared = new.code == old.code and collections.equal(new.body, old.body)
    replay.variants:keep(variant, arguments, is_shared and old.body or nil)
  end
  return outcome
end

-- Runs a variant, and records it in `call`. `counts` is nil, or the set of the verdicts that may
-- become the call's outcome. Returns true if no further variant is needed, because a version has
-- succeeded or has skipped the call.
local function try_variant(replay, call, variant, counts)
  local outcome = attempt(replay, call, variant)
  local code, old_code = outcome.new.code, (outcome.old or {}).code
  if code == "ok" then replay.succeeded[call.name] = true end
  replies.note(call, outcome, counts)
  return code == "ok" or code == "skipped" or old_code == "ok" or old_code == "skipped"
end

-- A failure of both versions on made-up arguments says nothing about the app's real traffic.
local OF_FURTHER = collections.set { "breaks", "fails_for_rejection", "rejects", "succeeds" }
local OF_UNUSED = collections.set { "breaks", "fails_for_rejection", "succeeds" }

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
local function rejections(calls, mask)
  local groups, list = {}, {}
  for _, call in ipairs(calls) do
    local reply = call.outcome.new
    if call.outcome.verdict == "is_rejected" then
      local code = tostring(reply.error_code or reply.code)
      local key = call.name .. " " .. code
      groups[key] = groups[key]
        or {
          name = call.name,
          code = mask:text(code),
          count = 0,
          error = mask:text(tostring(reply.body or code)),
        }
      groups[key].count = groups[key].count + 1
    end
  end
  for i, key in ipairs(collections.keys(groups)) do
    list[i] = groups[key]
  end
  return list
end

-- Tries `calls`, a list of { name, entry, arguments, user, caller }, on the machines `job.old` and
-- `job.new`, which read from `job.cache`. job.check_outcome(code) raises if a call has no outcome.
-- Returns the result of replies.summarize for `job.mask`, with these fields:
--   commands   instead of `calls`
--   is_uneven  true if the running version was too slow for a call that the new one has applied.
--              The replies of later calls were not compared
--   rejections a list of { name, code, count, error }, by command and error code, for the calls
--              that the new version rejects, and that the running version does not accept either
--   untested   the names of the new version's commands that have never succeeded
--   stops_at_duplicate  true if the running version has rejected a command with `duplicate`, and
--              has never succeeded with it. Rows that are newer than the state may be the cause
-- Also returns the object of variants.lua, which knows the identifiers that were replaced.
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
      local reply = samples.reply("skipped", "the new version has no such command")
      replies.note(call, replies.compare(nil, reply))
    else
      try_call(replay, call)
    end
  end
  try_unused(replay, calls)

  local result = replies.summarize(calls, job.mask)
  result.commands, result.calls, result.is_uneven = result.calls, nil, replay.is_uneven or nil
  result.rejections, result.untested = rejections(calls, job.mask), names
  M.note_tested(result, replay.succeeded)
  for _, is_always in pairs(replay.is_always_duplicate) do
    result.stops_at_duplicate = result.stops_at_duplicate or is_always
  end
  return result, replay.variants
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
