-- Tries some of the pending timers with the new version of an app. The state machine itself checks
-- that each timer still has a command that takes its arguments. Only running a timer shows whether
-- that command also copes with them, and with the migrated state.
local channel = require "moonclave.channel"
local fail = require "moonclave.cli.base.errors".fail
local rows = require "moonclave.cli.deploy.rows"

local M = {}

local TRIED_MAX = 10 -- for each command
-- The positions of some parts of the system root, and of the call within a stored timer
-- (src/script/fsm/core/system_root.c).
local QUEUE, TIMES, LAST_ID, SHIFT, CALL_AT = 1, 2, 4, 5, 17
local KEY = ">i8c1i8" -- of a timer in the queue: its time, "T" and its id

-- Returns the name from a timer's call, which is the msgpack list [command, argument].
local function command_of(timer)
  local head = timer:byte(CALL_AT + 1)
  if head < 0xc0 then return timer:sub(CALL_AT + 2, CALL_AT + 1 + (head & 31)) end
  local size_bytes = 1 << (head >= 0xd9 and head - 0xd9 or head - 0xc4)
  return (string.unpack(">s" .. size_bytes, timer, CALL_AT + 2))
end

local function part(machine, position)
  local root = machine:system_root()
  return root and machine:get(root, position)
end

-- Returns a timer of the queue as { command, id, key, time }.
local function timer_of(machine, key, command)
  local time, _, id = KEY:unpack(key)
  return { command = command, id = id, key = key, time = time - (part(machine, SHIFT) or 0) }
end

-- Calls visit(key, command) for each pending timer, the earliest first.
local function each_timer(machine, visit)
  if not machine:system_root() then return end
  for key, timer in machine:scan(part(machine, QUEUE)) do
    if type(timer) ~= "string" then break end -- The expiries follow the timers.
    visit(key, command_of(timer))
  end
end

-- Returns the number of pending timers by command, and a list of the earliest timers of each.
function M.pending(machine)
  local counts, earliest = {}, {}
  each_timer(machine, function(key, command)
    counts[command] = (counts[command] or 0) + 1
    if counts[command] <= TRIED_MAX then
      earliest[#earliest + 1] = timer_of(machine, key, command)
    end
  end)
  return counts, earliest
end

-- Returns the timers of a set of commands that are due by `time_ms`, the earliest first. Each is
-- { command, id, key, time }.
function M.due(machine, commands, time_ms)
  local list = {}
  if not next(commands) then return list end
  each_timer(machine, function(key, command)
    local timer = commands[command] and timer_of(machine, key, command)
    if timer and timer.time <= time_ms then list[#list + 1] = timer end
  end)
  return list
end

-- Returns the sorted names of the commands that have pending timers in `new`, but none in `old`.
function M.started(old, new)
  local before, names = M.pending(old), {}
  for command in pairs((M.pending(new))) do
    if not before[command] then names[#names + 1] = command end
  end
  table.sort(names)
  return names
end

-- Returns a number that is below the ids of all timers that the machine sets from now on.
function M.last_id(machine) return part(machine, LAST_ID) or 0 end

-- Returns the pending timers whose id is above `last_id`, or is the optional `repeated_id`.
function M.set_since(machine, last_id, repeated_id)
  local list, times = {}, part(machine, TIMES)
  local function add(id)
    local time = machine:get(times, -id)
    if not time then return end
    local key = KEY:pack(time, "T", id)
    list[#list + 1] = timer_of(machine, key, command_of(machine:get(part(machine, QUEUE), key)))
  end
  if not times then return list end
  for negated_id in machine:scan(times) do
    if -negated_id <= last_id then break end
    add(-negated_id)
  end
  if repeated_id then add(repeated_id) end
  return list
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
  local counts, earliest = M.pending(new)
  local found = { before = sum((M.pending(old))), after = sum(counts), tried = 0, failing = {} }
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
    if code and code ~= "ok" and old_code == "ok" and not rows.awaits_index(code, reply) then
      if one.failed == 0 then table.insert(found.failing, one) end
      one.failed, one.error = one.failed + 1, one.error or reply.message or reply.code
    end
  end
  return found
end

return M
