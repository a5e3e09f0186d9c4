-- Compares what the running version and the new one do with the same call, for commands
-- (commands.lua) and for queries (queries.lua). Both versions have the same time, seed and rows, so
-- a difference comes from the code or from the migration.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local differences = require "moonclave.cli.differences"
local printer = require "moonclave.base.printer"
local samples = require "moonclave.cli.deploy.calls.sample"

local null = channel.null

local M = {}

---@class deploy.call
---@field name string
---@field arguments any
---@field user? table
---@field caller? string
---@field is_from_app? boolean True for a query that api.lua has sent.
---@field is_varied? boolean True for a query with made-up arguments.
---@field outcome? deploy.outcome The most serious outcome of its attempts.
---@field differing? deploy.outcome The attempt with the most serious difference.

---@class deploy.reply What one version does with a call, as from sample:reply_of.
---@field code string "ok", "skipped", or the code of an error.
---@field body any The result, the message of the error, or the reason for skipping.
---@field error_code? string
---@field error? table The whole error.

---@class deploy.outcome
---@field verdict string One of VERDICTS.
---@field old? deploy.reply Missing if the new version has skipped the call.
---@field new deploy.reply
---@field difference? string One of DIFFERENCES.
---@field at? { keys: table, before: any, after: any } Where the replies first differ.
---@field arguments? any The arguments of this attempt, if they are not the call's own.
---@field is_varied? boolean True if some of those were made up.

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
-- How a call with the verdict "succeeds" or "is_rejected" may still differ, in the same order.
local DIFFERENCES = {
  "accepts", -- Only the running version rejects the call.
  "differs", -- The results differ, or the rejections.
  "repaired", -- Only the running version fails.
  "adds", -- The new reply only has more fields.
}
local RANKS = {}
for _, list in ipairs { VERDICTS, DIFFERENCES } do
  for rank, kind in ipairs(list) do
    RANKS[kind] = rank
  end
end

-- ---- one call ----

local function is_rejection(code) return code == "rejected" or code == "bad_request" end

local function verdict_of(old_code, code)
  if code == "ok" then return "succeeds" end
  if code == "skipped" then return "skipped" end
  if is_rejection(code) then return old_code == "ok" and "rejects" or "is_rejected" end
  if old_code == "ok" then return "breaks" end
  if old_code == "skipped" then return "fails_uncompared" end
  return is_rejection(old_code) and "fails_for_rejection" or "fails_in_both"
end

-- Returns "record" for a table with a string key, "object" or "array" for another table, or the
-- type of any other value.
local function shape_of(value)
  if type(value) ~= "table" or value == null then return math.type(value) or type(value) end
  for key in next, value do
    if type(key) == "string" then return "record" end
  end
  return getmetatable(value) and "object" or "array"
end

local CONTAINERS = collections.set { "record", "object", "array" }

-- Sets found.differs and found.adds to the first difference of each kind. Only a record can get a
-- new field: a list that grows, or a map that was empty, has other contents.
local function walk(found, keys, before, after, is_field)
  local shape = shape_of(before)
  if CONTAINERS[shape] and shape == shape_of(after) then
    local both = collections.merge(collections.merge({}, before), after)
    for _, key in ipairs(printer.sorted_keys(both)) do
      keys[#keys + 1] = key
      walk(found, keys, before[key], after[key], type(key) == "string")
      keys[#keys] = nil
      if found.differs then return end
    end
  elseif
    shape ~= shape_of(after) or before ~= after and (before == before or after == after)
  then
    local kind = before == nil and is_field and "adds" or "differs"
    found[kind] = found[kind]
      or { keys = { table.unpack(keys) }, before = before, after = after }
  end
end

-- Returns the part of a rejection that should stay the same. An edit moves the lines that a message
-- names, and the message about invalid arguments lists the valid ones.
local function rejection_of(reply)
  if reply.code == "bad_request" then return { code = reply.code } end
  local message = tostring(reply.body):gsub("%.lua:%d+", ".lua")
  return collections.merge(collections.merge({}, reply.error or {}), { message = message })
end

-- This is much faster than `walk`, and most results are the same.
local function has_same_bytes(a, b)
  local is_packed, bytes = pcall(channel.pack, a)
  return is_packed and bytes == select(2, pcall(channel.pack, b))
end

local function difference_of(old, new)
  local found = {}
  if old.code == "ok" then
    if has_same_bytes(old.body, new.body) then return nil end
    walk(found, { "result" }, old.body, new.body)
  elseif not is_rejection(old.code) then
    return "repaired"
  elseif new.code == "ok" then
    return "accepts"
  else
    walk(found, { "error" }, rejection_of(old), rejection_of(new))
  end
  return found.differs and "differs" or found.adds and "adds", found.differs or found.adds
end

---Compares the replies of the two versions to a call.
---@param old? deploy.reply
---@param new deploy.reply
---@return deploy.outcome
function M.compare(old, new)
  local outcome = { old = old, new = new, verdict = verdict_of(old and old.code, new.code) }
  local is_answered = outcome.verdict == "succeeds" or outcome.verdict == "is_rejected"
  if is_answered and old and old.code ~= "skipped" then
    outcome.difference, outcome.at = difference_of(old, new)
  end
  return outcome
end

---Records an attempt in `call`, as far as it is more serious than the earlier ones.
---@param call deploy.call
---@param outcome deploy.outcome
---@param counts? table<string, boolean> If given, only attempts with these verdicts count.
function M.note(call, outcome, counts)
  if counts and not counts[outcome.verdict] then return end
  if not call.outcome or RANKS[outcome.verdict] < RANKS[call.outcome.verdict] then
    call.outcome = outcome
  end
  local rank = RANKS[outcome.difference]
  if rank and (not call.differing or rank < RANKS[call.differing.difference]) then
    call.differing = outcome
  end
end

-- ---- the example of a finding ----

local function shown(value) return differences.cut(printer.line(value, true)) end

local function call_text(call, outcome, mask)
  local user = call.user and " as " .. shown(call.user.id) or ""
  local arguments = outcome.arguments or call.arguments
  return mask.is_off and arguments ~= nil and shown(arguments) .. user or nil
end

local function difference_text(at, mask)
  -- A large table is only counted. Strings are shortened last, since a part is not in the source.
  local counted = differences.shorten({ at })[1]
  local one = { path = mask:path(at.keys), has_labels = not mask.is_off }
  local is_message = at.keys[1] == "error" and at.keys[2] == "message"
  for _, side in ipairs { "before", "after" } do
    one[side] = counted[side .. "_keys"] and at[side]
      or is_message and mask:text(at[side])
      or mask:value(at[side])
  end
  local texts, cut = differences.texts(differences.shorten { one })[1], differences.cut
  return ("%s  %s -> %s"):format(
    cut(texts.path),
    cut(texts.before or "nil"),
    cut(texts.after or "nil")
  )
end

local function example(outcome, kind, mask)
  if outcome.at then return difference_text(outcome.at, mask) end
  local was_error = kind == "accepts" or kind == "repaired"
  return mask:text(tostring((was_error and outcome.old or outcome.new).body))
end

-- ---- all calls ----

local function add_finding(findings, kind, call, outcome, mask)
  local key = RANKS[kind] .. call.name
  local one = findings[key]
  if not one then
    one = { name = call.name, kind = kind, count = 0, is_varied = true, has_users = true }
    one[outcome.difference and "text" or "error"] = example(outcome, kind, mask)
    one.call = call_text(call, outcome, mask)
  end

  findings[key], one.count = one, one.count + 1
  one.is_varied = one.is_varied and outcome.is_varied == true
  one.has_users = one.has_users and call.user ~= nil
end

local function listed(findings, tried)
  for _, one in pairs(findings) do
    one.tried = tried[one.name]
  end
  return collections.values(findings)
end

---Summarizes calls that have an outcome. The result has:
---  calls        the number of calls that were tried
---  succeeded    the number of those that have succeeded with the new version, without a finding
---  compared     the number of those that both versions have run
---  skipped      nil, or the calls that were not tried (sample.lua)
---  findings     a list of { name, kind, count, tried, error, is_varied, has_users, call }, the
---               most serious first. `count` of the `tried` calls of a name have the verdict
---               `kind`. `error` is the first error. `is_varied` says that none of those calls had
---               its real arguments, and `has_users` that each had a ctx.user
---  differences  a similar list for DIFFERENCES, with the first one as `text` instead of `error`
---If the mask is off, `call` has the arguments and the user of that first call.
---@param calls deploy.call[]
---@param mask deploy.mask
---@return table
function M.summarize(calls, mask)
  local result, tried, findings, differing =
    { calls = 0, succeeded = 0, compared = 0 }, {}, {}, {}
  for _, call in ipairs(calls) do
    local outcome = assert(call.outcome)
    local verdict = outcome.verdict
    if verdict == "skipped" then
      samples.note_skipped(result, call.name, outcome.new.body)
    else
      result.calls, tried[call.name] = result.calls + 1, (tried[call.name] or 0) + 1
      if outcome.old.code ~= "skipped" then result.compared = result.compared + 1 end
    end

    if verdict == "succeeds" then
      result.succeeded = result.succeeded + 1
    elseif verdict ~= "skipped" and verdict ~= "is_rejected" then
      add_finding(findings, verdict, call, outcome, mask)
    end
    if call.differing then
      add_finding(differing, call.differing.difference, call, call.differing, mask)
    end
  end
  result.findings, result.differences = listed(findings, tried), listed(differing, tried)
  return result
end

---Describes the first differences of writes.lua as { name, kind, text, is_varied, call }.
---@param list { call: deploy.call, outcome: deploy.outcome, at: table }[]
---@param mask deploy.mask
---@return table[]
function M.of_writes(list, mask)
  local writes = {}
  for i, one in ipairs { table.unpack(list, 1, differences.FIRST) } do
    writes[i] = { name = one.call.name, kind = "writes", is_varied = one.outcome.is_varied }
    writes[i].text, writes[i].call =
      difference_text(one.at, mask), call_text(one.call, one.outcome, mask)
  end
  return writes
end

-- ---- texts ----

local EXPLANATIONS = {
  breaks = "the running version succeeds",
  fails_for_rejection = "probably a new bug: the running version rejects them without failing",
  fails_uncompared = "the running version was too slow to compare",
  rejects = "newly rejected: the running version succeeds",
  fails_in_both = "the running version fails too",
  accepts = "no longer rejected: only the running version has this error",
  differs = "the answer differs from the running version's",
  repaired = "repaired: only the running version has this error",
  adds = "the answer only has new fields",
  writes = "the running version writes the first value, and the new version the second",
}

---Returns the lines of the report for the findings and differences of a result of M.summarize.
---@param result table
---@return string[]
function M.lines(result)
  local lines = {}
  for _, list in ipairs { result.findings, result.differences, result.writes } do
    for _, one in ipairs(list) do
      local sign = one.kind == "adds" and "+"
        or (one.error or one.kind == "accepts") and "!"
        or "~"
      local text = one.error or one.text
      local varied = one.is_varied and " (some arguments were replaced by made-up values)" or ""
      local share = one.count and ("%d of %d:"):format(one.count, one.tried) or "writes"
      lines[#lines + 1] = ("%s %s  %s %s"):format(sign, one.name, share, text)
      lines[#lines + 1] = "  " .. EXPLANATIONS[one.kind] .. varied
      lines[#lines + 1] = one.is_kept_out and "  the new access rules keep these callers out"
      lines[#lines + 1] = one.call and "  called with " .. one.call
    end
  end
  return lines
end

---Returns the objections of --same-answers to a result of M.summarize. A call that the change
---itself keeps from being compared counts too, since it is the most likely one to differ.
---@param result table
---@return string[]
function M.changes(result)
  local list = {}
  for _, findings in ipairs { result.findings, result.differences } do
    for _, one in ipairs(findings) do
      if one.kind ~= "adds" and one.kind ~= "fails_in_both" then
        local text = "%s answers differently in %d of %d calls: %s"
        list[#list + 1] = text:format(one.name, one.count, one.tried, one.error or one.text)
      end
    end
  end
  for _, one in ipairs(result.writes or {}) do
    list[#list + 1] = ("%s writes other data: %s"):format(one.name, one.text)
  end
  for _, one in ipairs(result.skipped or {}) do
    -- A SELECT is run only if it has changed, so at least one of its calls must be compared.
    local is_unknown = one.why == samples.UNSTEADY
      and collections.contains(result.untested or {}, one.name)
    if is_unknown or not samples.is_limit(one.why) then
      list[#list + 1] = ("the answers of %s cannot be compared: %s"):format(one.name, one.why)
    end
  end
  return list
end

return M
