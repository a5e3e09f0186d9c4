-- Limits the work of trying recent calls or pending timers. A single call may read many thousands
-- of rows over the network, and must neither delay a rollback nor crowd out other calls.
local channel = require "moonclave.channel"
local fail = require "moonclave.base.errors".fail
local fsm = require "moonclave.fsmcore"

local M = {}
M.__index = M

M.TOTAL_S = 5 -- After this time, no call begins.
M.CALL_S = 4 -- After this time, a call ends at its next lookup.
M.LOOKUPS_MAX = 5000 -- A command is not repeated once its successful calls have made as many.
-- A busy cluster can take half a second for each read. So the first call of each command has a
-- credit of this many reads, during which the times above do not apply (../../rows/cache.lua).
M.FETCHES_MIN = 50

M.OUT_OF_TIME, M.UNSTEADY = "out of time", "its rows have changed meanwhile"
local MANY_ROWS = "reads many rows, and has already worked"

-- Returns true if a reason for skipping a call is a limit of the dry run, and not the new version.
function M.is_limit(why) return why == M.OUT_OF_TIME or why == M.UNSTEADY or why == MANY_ROWS end

-- Raises an error if a call has no outcome, because it lacks memory or cannot read a row.
function M.check_outcome(code)
  if code == "internal" then fail(code, "not enough memory for the state here") end
  if code == "timeout" then fail(code, "a row cannot be read") end
end

-- Converts the list [name, arguments, user?, caller?] to { name, arguments, user, caller }.
function M.call(list)
  local name, arguments, user, caller = table.unpack(list, 1, 4)
  if arguments == nil then arguments = channel.null end
  if type(user) == "string" then
    user, caller = nil, user
  end
  return { name = name, arguments = arguments, user = user, caller = caller }
end

-- Converts the results of a machine's call to a reply, as in replies.lua. A message may repeat a
-- client's text, which must not begin a line of the report.
function M.reply(code, body)
  if code == "ok" or type(body) ~= "table" then return { code = code, body = body } end
  local message = tostring(body.message or body.code):gsub("\n", "\\n")
  return { code = code, body = message, error_code = body.code, error = body }
end

local function new(cache, total_s, version)
  local deadline = channel.clock() + total_s
  local warned = cache.warned and cache.warned[version] or {}
  return setmetatable(
    { cache = cache, deadline = deadline, lookups = {}, is_slow = {}, warned = warned },
    M
  )
end

-- Begins the samples of the new version and the running one, whose machines read from `cache`
-- (../../rows/cache.lua). The second has no deadline, since it only repeats the calls of the first.
-- The sandbox's warnings are added to cache.warned.new and cache.warned.old, if those lists exist.
function M.pair(cache) return new(cache, M.TOTAL_S, "new"), new(cache, math.huge, "old") end

-- Returns true during the first half of the time. Optional calls must leave the rest to the others.
function M:has_spare_time() return not self.cache:is_late(self.deadline - M.TOTAL_S / 2) end

-- Calls call(), which runs the command or query `name` on a machine, and returns the reply. If a
-- limit prevents or ends the call, or if it needs an index that a dry run does not build, its code
-- is "skipped", and its body is the reason.
function M:reply_of(name, call)
  local cache, used, now = self.cache, self.lookups[name] or 0, channel.clock()
  if used >= M.LOOKUPS_MAX then return M.reply("skipped", MANY_ROWS) end
  if cache:is_late(self.deadline) or self.is_slow[name] then
    return M.reply("skipped", M.OUT_OF_TIME)
  end
  local before = cache.lookups
  cache.deadline = now + M.CALL_S
  local code, body
  table.insert(
    self.warned,
    fsm.warnings(function()
      code, body = call()
    end)
  )
  cache.deadline = nil
  if code == "timeout" and not cache.failure then
    self.is_slow[name] = true
    return M.reply("skipped", M.OUT_OF_TIME)
  end
  if code == "ok" then self.lookups[name] = used + cache.lookups - before end
  if code == "rejected" and body.code == "index_not_ready" then
    return M.reply("skipped", "needs an index that is not ready")
  end
  return M.reply(code, body)
end

-- Like reply_of, but returns the reply's code and body.
function M:try(name, call)
  local reply = self:reply_of(name, call)
  return reply.code, reply.body
end

-- Counts a skipped call in result.skipped, which is nil or a list of { name, why, count }.
function M.note_skipped(result, name, why)
  result.skipped = result.skipped or {}
  for _, one in ipairs(result.skipped) do
    if one.name == name and one.why == why then
      one.count = one.count + 1
      return
    end
  end
  table.insert(result.skipped, { name = name, why = why, count = 1 })
end

return M
