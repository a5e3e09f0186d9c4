-- Repeats the nodes' samples of recent queries (src/node/host/requests/samples.c) with the running
-- version and the new one: first after the migration, and again after the recent commands, since
-- the reply of a command need not show what it has written.
local Rule = require "moonclave.worker.rule"
local replies = require "moonclave.cli.deploy.calls.replies"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local plural = require "moonclave.base.format".plural
local samples = require "moonclave.cli.deploy.calls.sample"
local selects = require "moonclave.cli.deploy.calls.selects"
local variants = require "moonclave.cli.deploy.calls.variants"

local M = {}

local METHOD, ASK_S = "app/samples", 3
local STEPS_MAX = 10000000 -- A call that needs more with the running version is not tried.
local NAMED_LATE_MAX = 3
local LACKS = {
  forbidden = "reading them needs the role admin",
  no_such_command = "releases before 1.2.0 keep none",
}

-- ---- the samples ----

-- Returns the id and the response of each member. The node that this program is connected to is
-- asked as usual, because the members' own addresses need not be reachable from here.
local function ask_members(cluster, status)
  local result, err = cluster.client:rpc(METHOD, nil, cluster:where())
  local ids, addresses = { status.id }, {}
  for _, server in ipairs(status.configuration) do
    if server.id ~= status.id then
      ids[#ids + 1], addresses[#addresses + 1] = server.id, server.current_address
    end
  end
  local others = cluster.client:ask_each(addresses, METHOD, ASK_S)
  return ids, { { result = result, err = err }, table.unpack(others) }
end

local function why_none(response)
  if response.err then return LACKS[response.err.code] or "no response" end
  if not response.result.enabled then return "query_samples is off" end
  return not response.result.calls[1] and "no query within a day, or since a restart or purge"
end

-- Any file but fsm.lua may be a part of api.lua.
local function changes_api(found)
  local running = fsm.files(found.app.bundle)
  for path, text in pairs(found.contents) do
    if path ~= "fsm.lua" and running[path] ~= text then return true end
  end
  return false
end

---Fetches the samples of all members. Returns { cluster, calls, lacking, has_new_api }, where
---`lacking` has { nodes, why } for the members that have sent none. ../report/init.lua describes
---`found`.
---@param cluster table
---@param status table  that of the node in `cluster`
---@param found? table  unless the app stays the same
---@return table
function M.fetch(cluster, status, found)
  local ids, responses = ask_members(cluster, status)
  local calls, by_body, nodes = {}, {}, {}
  for i, response in ipairs(responses) do
    local why = why_none(response)
    if why then nodes[why] = collections.append(nodes[why] or {}, { ids[i] }) end
    for _, sample in ipairs(why and {} or response.result.calls) do
      local body, is_from_app = table.unpack(sample)
      local is_readable, values = pcall(channel.unpack, body)
      if is_readable and not by_body[body] then
        by_body[body] =
          collections.merge(samples.call(values[1]), { is_from_app = is_from_app })
        calls[#calls + 1] = by_body[body]
      end
    end
  end

  local lacking = {}
  for i, why in ipairs(collections.keys(nodes)) do
    table.sort(nodes[why])
    lacking[i] = { nodes = nodes[why], why = why }
  end
  return {
    cluster = cluster,
    calls = calls,
    lacking = lacking,
    has_new_api = found and changes_api(found),
  }
end

-- ---- trying them ----

-- Iterates over the calls. The query that has taken the least time so far comes next, so that a
-- slow one cannot crowd out the others.
local function fairly(calls)
  local queues, by_name, last, since = {}, {}, nil, 0
  for _, call in ipairs(calls) do
    if not by_name[call.name] then
      by_name[call.name] = { seconds = 0 }
      queues[#queues + 1] = by_name[call.name]
    end
    table.insert(by_name[call.name], call)
  end
  return function()
    if last then last.seconds = last.seconds + channel.clock() - since end
    last, since = nil, channel.clock()
    for _, queue in ipairs(queues) do
      if queue[1] and (not last or queue.seconds < last.seconds) then last = queue end
    end
    return last and table.remove(last, 1)
  end
end

local function ask(job, which, sample, call)
  local reply = sample:reply_of(call.name, function()
    if not job.selects:needs_machine(which, call.name) then return "ok", call.arguments end
    return job[which]:query(call.name, call.arguments, call.user, call.caller)
  end)
  samples.check_outcome(reply.code)
  return reply
end

-- Sets the outcome of each call. The new version has the cluster's own limit of steps, since only
-- that tells an endless loop from slower code.
local function try_calls(job, calls, entry)
  local new_sample, old_sample = samples.pair(job.cache)
  old_sample.deadline = new_sample.deadline -- Here the running version goes first.
  job.old:apply(entry, "") -- An unknown command only sets the time and the seed.
  job.new:apply(entry, "")
  job.old:limit(STEPS_MAX)
  for call in fairly(calls) do
    local old = ask(job, "old", old_sample, call)
    local new = old.code == "skipped" and old or ask(job, "new", new_sample, call)
    if new.code ~= "skipped" and job.selects:has(call.name) then
      old, new = job.selects:complete(call, old, new)
    end
    local outcome = replies.compare(old, new)
    outcome.is_varied = call.is_varied
    for _, reply in ipairs { old, new } do
      if reply.code == "ok" then reply.body = nil end -- All results may not fit into memory.
    end
    replies.note(call, outcome)
  end
  job.old:limit(0)
end

-- Returns the queries that the new version rejects in every call, and some of whose calls a client
-- would really lose. A new api.lua may send other arguments than the running one has sent.
local function always_rejected(calls, has_new_api)
  local is_rejected = {}
  for _, call in ipairs(calls) do
    local outcome = call.outcome
    local is_outdated = has_new_api and call.is_from_app and outcome.new.code == "bad_request"
    if outcome.verdict == "succeeds" then
      is_rejected[call.name] = false
    elseif
      outcome.verdict == "rejects"
      and not is_outdated
      and is_rejected[call.name] == nil
    then
      is_rejected[call.name] = true
    end
  end
  return is_rejected
end

-- Returns the strictest word of an access rule that admits one of the calls of a finding.
local function strictest_rule(calls, finding)
  local strictest = "public"
  for _, call in ipairs(calls) do
    if call.name == finding.name and call.outcome.verdict == finding.kind then
      local role = call.caller and call.caller:match "^[^.]*" or call.user and "user"
      local rule = role == "anonymous" and "public" or role
      if call.is_from_app or not Rule.LEVELS[rule] then return "internal" end
      if Rule.level(rule) > Rule.level(strictest) then strictest = rule end
    end
  end
  return strictest
end

-- The repeated commands may have written under made-up identifiers, so a query must also ask for
-- those. `kept` is the object of variants.lua that has them.
local function with_variants(calls, kept)
  local list = {}
  for _, call in ipairs(calls) do
    for _, variant in ipairs(kept:usual(call.arguments)) do
      local copy = collections.merge({}, call)
      copy.arguments, copy.is_varied =
        variants.apply(call.arguments, variant), next(variant) ~= nil
      list[#list + 1], copy.outcome = copy, nil
    end
  end
  return list
end

---Tries a result of M.fetch at `entry`. `job` is as for commands.try, and also has `rows` from
---rows.between. Returns the result of replies.summarize, with these fields:
---  lacking   as from M.fetch
---  untested  the names of the new version's queries that were not run
---  later     after try_again, a summary of the calls that differ only then
---A finding has `blocks` if it needs --force. Also returns try_again, which takes the second
---result of commands.try.
---@param fetched table
---@param job table
---@param entry table
---@return table result
---@return fun(kept: table) try_again
function M.try(fetched, job, entry)
  job = collections.merge(
    { selects = selects.of(fetched.cluster, job.old, job.new, job.rows) },
    job
  )
  local had, has =
    collections.set(job.old:names().queries), collections.set(job.new:names().queries)
  local calls, removed = {}, {}
  for _, fetched_call in ipairs(fetched.calls) do
    local call = collections.merge({}, fetched_call)
    if had[call.name] and has[call.name] then
      calls[#calls + 1] = call
    elseif had[call.name] and not (call.is_from_app and fetched.has_new_api) then
      local reply = { code = "skipped", body = "the new version has no such query" }
      removed[#removed + 1], call.outcome = call, replies.compare(nil, reply)
    end
  end
  if calls[1] then try_calls(job, calls, entry) end

  local result, unchanged = replies.summarize(collections.append(removed, calls), job.mask), {}
  local is_rejected = always_rejected(calls, fetched.has_new_api)
  for _, call in ipairs(calls) do
    local verdict = call.outcome.verdict
    if verdict ~= "skipped" then has[call.name] = nil end
    local is_same = verdict == "succeeds" or verdict == "is_rejected"
    if is_same and not call.differing and not job.selects:has(call.name) then
      unchanged[#unchanged + 1] = call
    end
  end
  result.lacking, result.untested = fetched.lacking, collections.keys(has)

  local function mark(findings, tried)
    for _, one in ipairs(findings) do
      local fails = one.kind == "breaks" or one.kind == "fails_for_rejection"
      one.blocks = fails or one.kind == "rejects" and is_rejected[one.name] or nil
      one.admitted_by = strictest_rule(tried, one)
    end
  end
  mark(result.findings, calls)
  return result,
    function(kept)
      local again = with_variants(unchanged, kept)
      if not again[1] then return end
      try_calls(job, again, entry)
      result.later, is_rejected = replies.summarize(again, job.mask), {}
      mark(result.later.findings, again)
    end
end

---Withdraws the objections to calls that the new version would never run, because its access rules
---reject their clients. A query that now needs a user may well rely on ctx.user.
---@param result table The result of M.try.
---@param rules table<string, string|table> The effective rule of each query.
function M.apply_access(result, rules)
  for _, summary in ipairs { result, result.later } do
    for _, one in ipairs(summary.findings) do
      if rules[one.name] and Rule.level(rules[one.name]) > Rule.level(one.admitted_by) then
        one.blocks, one.is_kept_out = nil, true
      end
    end
  end
end

-- ---- texts ----

---Returns the lines for the skipped calls of a result of M.try. The time ends for all queries at
---once, so they share a line if there are many.
---@param skipped? { name: string, why: string, count: integer }[]
---@return string[]
function M.skipped_lines(skipped)
  local lines, late = {}, {}
  local function add(count, name, why)
    lines[#lines + 1] = ("%s of %s: %s"):format(plural(count, "call"), name, why)
  end
  for _, one in ipairs(skipped or {}) do
    late[#late + 1] = one.why == samples.OUT_OF_TIME and one or nil
  end
  local is_shared = #late > NAMED_LATE_MAX
  for _, one in ipairs(skipped or {}) do
    if not (is_shared and one.why == samples.OUT_OF_TIME) then
      add(one.count, one.name, one.why)
    end
  end
  if is_shared then
    add(collections.sum(late, "count"), #late .. " queries", samples.OUT_OF_TIME)
  end
  return lines
end

---Returns the lines of the report for a result of M.try.
---@param result table
---@return string[]
function M.lines(result)
  local lines = { "no recent call of a query was repeated" }
  if result.calls > 0 then
    local failed = collections.sum(result.findings, "count")
    local differ = collections.sum(result.differences, "count")
    lines[1] = ("%s of queries: %d with the same answer%s%s"):format(
      plural(result.calls, "recent call"),
      result.calls - failed - differ,
      differ > 0 and (", %d with another"):format(differ) or "",
      failed > 0 and (", %d failed"):format(failed) or ""
    )
  end
  collections.append(lines, replies.lines(result))

  local later = result.later and replies.lines(result.later) or {}
  lines[#lines + 1] = later[1] and "only after the repeated commands, which write other data:"
  collections.append(lines, later)
  for _, one in ipairs(result.lacking) do
    lines[#lines + 1] = ("no samples from %s: %s"):format(
      table.concat(one.nodes, ", "),
      one.why
    )
  end
  return lines
end

---Returns a text for each finding in a result of M.try that needs --force.
---@param result table
---@return string[]
function M.objections(result)
  local list = {}
  for _, summary in ipairs { result, result.later } do
    for _, one in ipairs(summary.findings) do
      list[#list + 1] = one.blocks
        and ("the query %s %s with the new version, in %d of %d recent calls%s: %s"):format(
          one.name,
          one.kind == "rejects" and "never succeeds, and is rejected" or "fails",
          one.count,
          one.tried,
          summary == result and "" or " after the repeated commands",
          one.error
        )
    end
  end
  return list
end

return M
