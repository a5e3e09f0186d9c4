-- Reads the system root, which holds the data that a state machine keeps beside the app's state.
-- This is the only file of the tools that knows its layout (src/replicated/fsm/core/system_root.c).
--
-- A *timer* is { command, id, key, time }: `key` is for machine:try_timer, and `time` is the
-- replicated time in milliseconds at which the timer is due.
local channel = require "moonclave.channel"
local tree = require "moonclave.cli.stored.tree"
local without_tombstones = require "moonclave.sandbox.schema".without_tombstones

local M = {}

local QUEUE, TIMERS, EXPIRIES, LAST_ID, SHIFT, MARKS, FAILURES, IMPORTS =
  1, 2, 3, 4, 5, 7, 9, 12
local UNDONE_VERSION = 14
local TIMER_KEY = ">i8c1i8" -- in the queue: the time, "T" and the id
local COMMAND_AT = 18 -- in a stored timer: after two times and the head of [command, argument]

-- Decodes only the name of a stored timer's command, because its argument may be large.
local function command_of(stored)
  local head = stored:byte(COMMAND_AT)
  local format = head < 0xc0 and "c" .. (head & 31)
    or ">s" .. (1 << head - (head >= 0xd9 and 0xd9 or 0xc4))
  return (format:unpack(stored, COMMAND_AT + 1))
end

-- ---- in a machine ----

-- Returns the first two arguments of the functions in tree.lua, followed by a path.
local function at(machine, ...) return machine, machine:system_root() or false, ... end

local function timer_of(key, stored, shift_ms)
  local time, _, id = TIMER_KEY:unpack(key)
  return { command = command_of(stored), id = id, key = key, time = time - (shift_ms or 0) }
end

-- Returns an iterator over the pending timers, the earliest first. The machine must not change
-- while the iterator is in use.
function M.timers(machine)
  local next_item, shift_ms = tree.entries(at(machine, QUEUE)), tree.get(at(machine, SHIFT))
  return function()
    local key, stored = next_item()
    -- The expiries follow the timers, and have the value true.
    if type(stored) == "string" then return timer_of(key, stored, shift_ms) end
  end
end

-- Returns true unless a timer of this machine has run or has been cancelled.
function M.is_pending(machine, timer) return tree.get(at(machine, QUEUE, timer.key)) ~= nil end

-- Returns the msgpack of a pending timer's [command, argument].
function M.timer_body(machine, timer)
  return tree.get(at(machine, QUEUE, timer.key)):sub(COMMAND_AT - 1)
end

-- Returns a number that is below the ids of all timers that the machine sets from now on.
function M.last_id(machine) return tree.get(at(machine, LAST_ID)) or 0 end

-- Returns the pending timers whose id is above `last_id`, or is the optional `repeated_id`.
function M.timers_since(machine, last_id, repeated_id)
  local list = {}
  local function add(id)
    local time = tree.get(at(machine, TIMERS, -id))
    if not time then return end
    local key = TIMER_KEY:pack(time, "T", id)
    list[#list + 1] =
      timer_of(key, tree.get(at(machine, QUEUE, key)), tree.get(at(machine, SHIFT)))
  end
  for negated_id in tree.entries(at(machine, TIMERS)) do
    if -negated_id <= last_id then break end
    add(-negated_id)
  end
  if repeated_id then add(repeated_id) end
  return list
end

-- Returns the highest version of the app that was rolled back, or 0.
function M.undone_version(machine) return tree.get(at(machine, UNDONE_VERSION)) or 0 end

-- Returns the number of keys in the machine's state that will expire.
function M.count_expiries(machine) return tree.count(at(machine, EXPIRIES)) end

-- Returns an iterator over the expiries: the keys of the path as msgpack, and the replicated time.
function M.expiries(machine)
  local next_item, shift_ms = tree.entries(at(machine, EXPIRIES)), tree.get(at(machine, SHIFT))
  return function()
    local path, time_ms = next_item()
    if path then return path, time_ms - (shift_ms or 0) end
  end
end

-- ---- in a backup: `root` is the third result of reader:roots() ----

-- Returns true if an import has begun and not ended.
function M.is_importing(machine, root) return tree.count(machine, root, IMPORTS) > 0 end

-- Returns true if an unfinished import has locked the SQL table `name`.
function M.is_locked(machine, root, name)
  for _, record in tree.entries(machine, root, IMPORTS) do
    if tree.get(machine, record, "tables", name) then return true end
  end
  return false
end

-- Returns the work that is due at the replicated time `now_ms`, as a table with these fields:
--   timers    the number of timers, by command
--   expiries  the number of expired keys, by the first key of their path
--   rows      { written_before_ms, index, all } for each SQL table with rows beyond its keep_ms
-- `sql_tables` has the declarations of the SQL tables, by name.
function M.overdue(machine, root, sql_tables, now_ms)
  local timers, expiries, rows = {}, {}, {}
  local shift_ms = tree.get(machine, root, SHIFT) or 0

  for key, stored in tree.entries(machine, root, QUEUE) do
    if stored == true or TIMER_KEY:unpack(key) - shift_ms > now_ms then break end
    local command = command_of(stored)
    timers[command] = (timers[command] or 0) + 1
  end

  for path, time_ms in tree.entries(machine, root, EXPIRIES) do
    if time_ms - shift_ms <= now_ms then
      local top = channel.unpack(path)[1]
      expiries[top] = (expiries[top] or 0) + 1
    end
  end

  for name, declared in pairs(without_tombstones(sql_tables)) do
    for time_ms, index in tree.entries(machine, root, MARKS, name) do
      if time_ms - shift_ms + declared.keep_ms > now_ms then
        if rows[name] then rows[name].all = false end
        break
      end
      rows[name] = { written_before_ms = time_ms - shift_ms, index = index, all = true }
    end
  end

  return { timers = timers, expiries = expiries, rows = rows }
end

-- ---- in a stream of msgpack ----

-- Reads a system root without keeping it in memory. stream:next() must return the next scalar or
-- the size of the next table, and then its kind, such as "map". stream:skip(count) skips values.
--
-- Calls take_timers(command, count) for the pending and the failed timers, and
-- take_expiry(path, stored_ms) for each expiry, where `path` is its keys in msgpack. Returns the
-- milliseconds to subtract from each `stored_ms`, and the number of unfinished imports or nil.
function M.read(stream, take_timers, take_expiry)
  local numbers = {}
  for part = 1, stream:next() do
    local number, kind = stream:next()
    numbers[part] = number
    for _ = 1, kind == "map" and number or 0 do
      local key = stream:next()
      if part == QUEUE then
        local stored, stored_kind = stream:next()
        if stored_kind == "string" then take_timers(command_of(stored), 1) end
      elseif part == EXPIRIES then
        take_expiry(key, (stream:next()))
      elseif part == FAILURES then
        local count = stream:next()
        take_timers(key, count)
        stream:skip(2 * count)
      else
        stream:skip(1)
      end
    end
  end
  return numbers[SHIFT] or 0, numbers[IMPORTS]
end

return M
