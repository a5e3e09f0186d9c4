-- Tries some of the pending timers with the new version of an app. The state machine itself checks
-- that each timer still has a command that takes its arguments. Only running a timer shows whether
-- that command also copes with them, and with the migrated state.
local channel = require "moonclave.channel"
local fail = require "moonclave.cli.cluster".fail

local M = {}

local TRIED_MAX = 10 -- for each command
-- The positions of two parts of the system root, and of the call within a stored timer
-- (src/script/fsm/timers.c).
local QUEUE, SHIFT, CALL_AT = 1, 5, 17

-- Returns the name from a timer's call, which is the msgpack list [command, argument].
local function command_of(timer)
  local head = timer:byte(CALL_AT + 1)
  if head < 0xc0 then return timer:sub(CALL_AT + 2, CALL_AT + 1 + (head & 31)) end
  local size_bytes = 1 << (head >= 0xd9 and head - 0xd9 or head - 0xc4)
  return (string.unpack(">s" .. size_bytes, timer, CALL_AT + 2))
end

-- Returns the number of pending timers by command, and a list of the earliest timers of each
-- command, as { command, key, time }.
local function pending(machine)
  local counts, earliest, parts, root = {}, {}, {}, machine:system_root()
  if not root then return counts, earliest end
  for position, part in machine:scan(root) do
    parts[position] = part
  end
  for key, timer in machine:scan(parts[QUEUE]) do
    local command = type(timer) == "string" and command_of(timer)
    if command then counts[command] = (counts[command] or 0) + 1 end
    if command and counts[command] <= TRIED_MAX then
      local time = string.unpack(">i8", key) - (parts[SHIFT] or 0)
      earliest[#earliest + 1] = { command = command, key = key, time = time }
    end
  end
  return counts, earliest
end

local function sum(counts)
  local total = 0
  for _, count in pairs(counts) do
    total = total + count
  end
  return total
end

-- Runs the earliest timers of each command on both machines, each at its own time, until the clock
-- reaches `deadline`. `last` is the entry of the deploy. Returns a table with these fields:
--   before, after  the number of pending timers with each version
--   tried          the number of timers that were run
--   failing        a list of { name, tried, failed, error }, for each command whose timers fail
--                  only with the new version
function M.try(old, new, last, deadline)
  local counts, earliest = pending(new)
  local found = { before = sum((pending(old))), after = sum(counts), tried = 0, failing = {} }
  local commands = {}
  for i, timer in ipairs(earliest) do
    if channel.clock() > deadline then break end
    local entry = {
      index = last.index + i,
      term = last.term,
      fence_offset = last.fence_offset,
      time = math.max(timer.time, last.time),
      seed = last.seed,
    }
    -- A machine lacks a timer that an earlier timer has cancelled, or that migrate has set.
    local code, reply = new:try_timer(entry, timer.key)
    local old_code = old:try_timer(entry, timer.key) or "ok"
    if code == "timeout" or old_code == "timeout" then
      fail("timeout", "a timer cannot read a row")
    end
    local one = commands[timer.command] or { name = timer.command, tried = 0, failed = 0 }
    commands[timer.command] = one
    if code then
      found.tried, one.tried = found.tried + 1, one.tried + 1
    end
    if code and code ~= "ok" and old_code == "ok" then
      if one.failed == 0 then table.insert(found.failing, one) end
      one.failed, one.error = one.failed + 1, one.error or reply.message or reply.code
    end
  end
  return found
end

return M
