-- Repeats the last commands of the log with the running version and the new one, since a version
-- may load without errors, and then fail in every write. Both machines get the same inputs in the
-- same order. A call that is rejected, or finds that its work is done, changes nothing. So it is
-- tried again with other arguments (variants.lua), until it reaches the code that writes.
--
-- A batch could use up the limits of sample.lua all by itself, so it is tried with a few of its
-- items first, and as a whole only after all other calls.
local replies = require "moonclave.cli.deploy.calls.replies"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local samples = require "moonclave.cli.deploy.calls.sample"
local variants = require "moonclave.cli.deploy.calls.variants"

local M = {}

local SEARCHES_MAX = 10 -- A command is no longer varied after this many calls in a row have failed.

-- Runs a call with these arguments on both machines. Returns the result of replies.compare, and
-- whether the running version has changed any data.
local function attempt(replay, call, arguments)
  local function try(sample, machine)
    local reply = sample:reply_of(
      call.name,
      function() return machine:apply(call.entry, call.name, arguments, call.user, call.caller) end
    )
    samples.check_outcome(reply.code)
    return reply
  end

  local writes, hash = not replay.is_uneven and replay.writes, replay.old:hash()
  if writes then writes:align(call.entry) end
  local new = try(replay.new_sample, replay.new)
  local old = new.code ~= "skipped" and try(replay.old_sample, replay.old) or nil
  local outcome = replies.compare(old, new)
  if not old then return outcome end
  if writes and (old.code == "ok" or new.code == "ok") then
    local sample, began = replay.new_sample, channel.clock()
    for _, at in ipairs(writes:compare(call.entry.index, old.code == new.code)) do
      table.insert(replay.written, { call = call, outcome = outcome, at = at })
    end
    sample.deadline = sample.deadline + channel.clock() - began -- It has its own limits.
  end

  -- Once a write has reached only one machine, other replies may differ for that reason alone.
  if replay.is_uneven then outcome.difference = nil end
  replay.is_uneven = replay.is_uneven or old.code == "skipped" and new.code == "ok"

  if old.code == "ok" then
    replay.is_always_duplicate[call.name] = false
  elseif old.error_code == "duplicate" and replay.is_always_duplicate[call.name] == nil then
    replay.is_always_duplicate[call.name] = true
  end
  return outcome, replay.old:hash() ~= hash
end

-- Runs a variant of the arguments, and records it in `call`. `counts` is nil, or the set of the
-- verdicts that may become the call's outcome. Returns true if no further variant is needed.
local function try_variant(replay, call, arguments, variant, counts)
  arguments = variants.apply(arguments, variant)
  local outcome, has_written = attempt(replay, call, arguments)
  outcome.arguments, outcome.is_varied = arguments, next(variant) ~= nil
  local new, old = outcome.new, outcome.old or {}
  local is_idle = old.code == "ok" and not has_written

  -- A stricter check may be right to reject made-up arguments that have no effect anyway.
  if is_idle and counts and outcome.verdict == "rejects" then return false end
  replies.note(call, outcome, counts)
  -- If no finding explains why the machines differ from here on, their writes would mislead.
  if counts and not counts[outcome.verdict] and has_written then replay.writes = nil end
  if new.code ~= "ok" and old.code ~= "ok" then
    return new.code == "skipped" or old.code == "skipped"
  end

  -- An id that differs between the versions would lead later calls to different data.
  local is_shared = new.code == old.code and collections.equal(new.body, old.body)
  replay.variants:keep(is_idle and {} or variant, arguments, is_shared and old.body or nil)
  if has_written and variant[variants.FIELD] then
    replay.id_fields[call.name] = variant[variants.FIELD]
  end
  if new.code == "ok" then replay.succeeded[call.name] = true end
  return not (is_idle and new.code == "ok")
end

-- A failure of both versions on made-up arguments says nothing about the app's real traffic.
local OF_FURTHER = collections.set { "breaks", "fails_for_rejection", "rejects", "succeeds" }
local OF_UNUSED = collections.set { "breaks", "fails_for_rejection", "succeeds" }

-- Tries variants of the arguments until one writes. A whole batch gets new ids at once.
local function try_call(replay, call, arguments, is_whole)
  local name, maker, sample = call.name, replay.variants, replay.new_sample
  local function try_each(list, counts, is_optional)
    for _, variant in ipairs(list) do
      if is_optional and not sample:has_spare_time() then break end
      if try_variant(replay, call, arguments, variant, counts) then return true end
    end
  end

  local searches, field = replay.searches[name], replay.id_fields[name]
  replay.cache.credit = not (searches or replay.is_urgent) and samples.FETCHES_MIN or nil
  local is_done = not (is_whole and field) and try_each(maker:usual(arguments))
    or try_each(maker:renewed(arguments, field), OF_FURTHER)
    or (searches or 0) < SEARCHES_MAX and try_each(maker:further(arguments), OF_FURTHER, true)
  replay.searches[name], replay.cache.credit = is_done and 0 or (searches or 0) + 1, nil
end

-- Returns the last call of each command that has succeeded.
local function last_successes(calls)
  local is_done, list = {}, {}
  for i = #calls, 1, -1 do
    local call = calls[i]
    if call.outcome.verdict == "succeeds" and not is_done[call.name] then
      is_done[call.name], list[#list + 1] = true, call
    end
  end
  return list
end

-- A batch may fail only at its full size, or may be valid only as a whole.
local function try_batches(replay, calls)
  local is_last = collections.set(last_successes(calls))
  for _, call in ipairs(calls) do
    if call.is_shortened and (is_last[call] or call.outcome.verdict == "is_rejected") then
      try_call(replay, call, call.arguments, true)
    end
  end
end

-- A command that creates or updates an item has only updated items so far, so it is repeated with
-- unused strings. This has limits of its own, which the other calls cannot have used up.
local function try_unused(replay, calls)
  replay.new_sample, replay.old_sample = samples.pair(replay.cache)
  for _, call in ipairs(last_successes(calls)) do
    local arguments = variants.shortened(call.arguments)
    for _, variant in ipairs(replay.variants:with_unused_strings(arguments)) do
      if replay.new_sample:has_spare_time() then
        try_variant(replay, call, arguments, variant, OF_UNUSED)
      end
    end
  end
end

-- Returns the field `rejections` of the result of M.try.
local function rejections(calls, mask)
  local groups = {}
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
  return collections.values(groups)
end

-- Tries `calls`, a list of { name, entry, arguments, user, caller }, on the machines `job.old` and
-- `job.new`, which read from `job.cache`.
-- `job.writes` is nil or the object of writes.lua. With `job.is_urgent`, no call gets a credit.
-- Returns the result of replies.summarize for `job.mask`, with these fields:
--   commands   instead of `calls`
--   is_uneven  true if the running version was too slow for a call that the new one has applied.
--              The replies of later calls were not compared
--   writes     the result of replies.of_writes
--   rejections a list of { name, code, count, error }, by command and error code, for the calls
--              that the new version rejects, and that the running version does not accept either
--   untested   the names of the new version's commands that have never succeeded
--   needs_copy true if a copy of the rows may give a better result: calls have run out of time, or
--              the running version has only ever rejected a command with `duplicate`
-- Also returns the object of variants.lua, which knows the identifiers that were replaced.
function M.try(calls, job)
  local replay = collections.merge(
    { searches = {}, id_fields = {}, succeeded = {}, is_always_duplicate = {} },
    job
  )
  replay.variants, replay.written = variants.new(), {}
  replay.new_sample, replay.old_sample = samples.pair(job.cache)

  local names = job.new:names().commands
  local had, has = collections.set(job.old:names().commands), collections.set(names)
  for _, call in ipairs(calls) do
    if had[call.name] and not has[call.name] then
      local reply = samples.reply("skipped", "the new version has no such command")
      replies.note(call, replies.compare(nil, reply))
    else
      local arguments = variants.shortened(call.arguments)
      call.is_shortened = not rawequal(arguments, call.arguments)
      try_call(replay, call, arguments)
    end
  end
  try_batches(replay, calls)
  for _, at in ipairs(replay.writes and not replay.is_uneven and replay.writes:catch_up() or {}) do
    table.insert(replay.written, { call = { name = "a command" }, outcome = {}, at = at })
  end
  try_unused(replay, calls)

  local result = replies.summarize(calls, job.mask)
  result.commands, result.calls, result.is_uneven = result.calls, nil, replay.is_uneven or nil
  result.writes = replies.of_writes(replay.written, job.mask)
  result.rejections, result.untested = rejections(calls, job.mask), names
  M.note_tested(result, replay.succeeded)
  for _, is_always in pairs(replay.is_always_duplicate) do
    result.needs_copy = result.needs_copy or is_always
  end
  local is_late =
    collections.set(collections.pluck(result.skipped or {}, "why"))[samples.OUT_OF_TIME]
  result.needs_copy = result.needs_copy or is_late and not job.is_urgent
  return result, replay.variants
end

-- Removes a set of commands that have succeeded from `untested` in a result of M.try.
function M.note_tested(result, succeeded)
  result.untested = collections.filter(
    result.untested,
    function(name) return not succeeded[name] end
  )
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
