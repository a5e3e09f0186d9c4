-- Limits the work of trying recent commands or pending timers. A single call may read many
-- thousands of rows over the network, and must neither delay a rollback nor crowd out other calls.
local channel = require "moonclave.channel"
local fsm = require "moonclave.fsmcore"

local M = {}
M.__index = M

M.TOTAL_S = 5 -- After this time, no call begins.
M.CALL_S = 4 -- After this time, a call ends at its next lookup.
M.LOOKUPS_MAX = 5000 -- A command is not repeated once its successful calls have made as many.

local function new(cache, total_s, version)
  local deadline = channel.clock() + total_s
  local warned = cache.warned and cache.warned[version] or {}
  return setmetatable(
    { cache = cache, deadline = deadline, lookups = {}, is_slow = {}, warned = warned },
    M
  )
end

-- Begins the samples of the new version and the running one, whose machines read from `cache`
-- (../rows/cache.lua). The second has no deadline, since it only repeats the calls of the first.
-- The sandbox's warnings are added to the lists cache.warned.new and cache.warned.old, if they exist.
function M.pair(cache) return new(cache, M.TOTAL_S, "new"), new(cache, math.huge, "old") end

-- Returns true during the first half of the time. Optional calls must leave the rest to the others.
function M:has_spare_time() return channel.clock() + M.TOTAL_S / 2 <= self.deadline end

-- Calls call(), which runs the command `name` on a machine. Returns its code, and then its result,
-- or the message and the code of its error. If a limit prevents or ends the call, or if it needs an
-- index that a dry run does not build, returns "skipped" and the reason.
function M:try(name, call)
  local cache, used, now = self.cache, self.lookups[name] or 0, channel.clock()
  if used >= M.LOOKUPS_MAX then return "skipped", "reads many rows, and has already worked" end
  if now > self.deadline or self.is_slow[name] then return "skipped", "out of time" end
  local before = cache.lookups
  cache.deadline = now + M.CALL_S
  local code, reply
  table.insert(
    self.warned,
    fsm.warnings(function()
      code, reply = call()
    end)
  )
  cache.deadline = nil
  if code == "timeout" and not cache.failure then
    self.is_slow[name] = true
    return "skipped", "out of time"
  end
  if code == "ok" then self.lookups[name] = used + cache.lookups - before end
  if code == "ok" or type(reply) ~= "table" then return code, reply end
  if code == "rejected" and reply.code == "index_not_ready" then
    return "skipped", "needs an index that is not ready"
  end
  return code, reply.message or reply.code, reply.code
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
