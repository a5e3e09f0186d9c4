-- Tries some of the pending timers with the new version of an app. The state machine itself checks
-- that each timer still has a command that takes its arguments. Only running a timer shows whether
-- that command also copes with them, and with the migrated state.
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local samples = require "moonclave.cli.deploy.calls.sample"
local system_root = require "moonclave.cli.stored.system_root"

local M = {}

local TRIED_MAX = 10 -- for each command
local CANCELLED = "cancelled by a command that was tried"
local NOT_RETRIED = "the deploy does not retry the failed work of %s (%d). If this version can do "
  .. "it, run `moonclave failures %s --retry --all` afterwards"

-- Returns the number of pending timers by command, a list of the earliest timers of each, and the
-- total number. ../../stored/system_root.lua describes a timer.
function M.pending(machine)
  local counts, earliest, total = {}, {}, 0
  for timer in system_root.timers(machine) do
    local count = (counts[timer.command] or 0) + 1
    counts[timer.command], total = count, total + 1
    if count <= TRIED_MAX then earliest[#earliest + 1] = timer end
  end
  return counts, earliest, total
end

-- Returns the timers of a set of commands that are due by `time_ms`, the earliest first.
function M.due(machine, commands, time_ms)
  local list = {}
  if not next(commands) then return list end
  for timer in system_root.timers(machine) do
    if timer.time > time_ms then break end
    if commands[timer.command] then list[#list + 1] = timer end
  end
  return list
end

-- Returns a list of { name, count, error }, sorted by name, for the pending timers that have no
-- command, or whose arguments their command does not accept. No timer runs.
function M.unfit(machine)
  local commands, by_name = collections.set(machine:names().commands), {}
  for timer in system_root.timers(machine) do
    local name = timer.command
    local err = not commands[name] and { message = "the app has no such command" }
      or machine:rejects(system_root.timer_body(machine, timer))
    if err then
      by_name[name] = by_name[name] or { name = name, count = 0, error = err.message }
      by_name[name].count = by_name[name].count + 1
    end
  end
  return collections.values(by_name)
end

-- Returns a warning for each kind of failed timers that could be retried with the machine's app.
function M.retryable(machine)
  local code, failed = machine:query "$failures"
  local commands, texts = collections.set(machine:names().commands), {}
  for _, one in ipairs(code == "ok" and failed.kinds or {}) do
    if commands[one.kind:match "^timer:(.*)"] then
      texts[#texts + 1] = NOT_RETRIED:format(one.kind, one.count, one.kind)
    end
  end
  return texts
end

local function is_failure(code) return code and code ~= "ok" and code ~= "skipped" end

-- Chooses the timers for M.try, if commands are to run on the machines before it.
function M.choose(old, new)
  local _, earliest, total = M.pending(new)
  return {
    earliest = earliest,
    before = old and select(3, M.pending(old)),
    after = total,
    last_id = system_root.last_id(new),
  }
end

-- Returns a list of timers for each command: those that both machines have set since M.choose.
local function set_since(old, new, chosen)
  local in_old, by_command = {}, {}
  for _, timer in ipairs(old and system_root.timers_since(old, chosen.last_id) or {}) do
    in_old[timer.key] = timer.command
  end
  for _, timer in ipairs(system_root.timers_since(new, chosen.last_id)) do
    if in_old[timer.key] == timer.command then
      by_command[timer.command] = by_command[timer.command] or {}
      table.insert(by_command[timer.command], timer)
    end
  end
  return by_command
end

-- Returns the timers to run, the earliest first. A command that renews a lease cancels a chosen
-- timer and sets another, which then takes its place. Otherwise the timer counts as skipped.
local function remaining(old, new, chosen, found)
  local list, substitutes = {}, set_since(old, new, chosen)
  for _, timer in ipairs(chosen.earliest) do
    local runs = system_root.is_pending(new, timer) and timer
      or table.remove(substitutes[timer.command] or {})
    list[#list + 1] = runs
    if not runs then samples.note_skipped(found, timer.command, CANCELLED) end
  end
  table.sort(
    list,
    function(a, b) return a.time < b.time or a.time == b.time and a.id < b.id end
  )
  return list
end

-- Runs the earliest timers of each command on both machines, each at its own time, within the
-- limits of sample.lua. `chosen` is nil, or an earlier result of M.choose. `last` is the entry of
-- the deploy. `old` is nil if the old version cannot run, and a rejection then does not count as a
-- failure. Returns a table with these fields, and the set of the commands that have succeeded with
-- the new version:
--   before, after  the number of pending timers with each version
--   tried          the number of timers that were run
--   skipped        nil, or those of the earliest timers that were not run (sample.lua)
--   failing        a list of { name, tried, failed, error, is_allowed }, for each command whose
--                  timers fail with the new version. `is_allowed` is true if the running version
--                  succeeds with none of those timers, or if the new version only lacks the command
--                  or rejects the arguments, which the deploy's options have allowed
function M.try(old, new, last, cache, chosen)
  chosen = chosen or M.choose(old, new)
  local found = { before = chosen.before, after = chosen.after, tried = 0, failing = {} }
  local commands, succeeded, new_sample, old_sample = {}, {}, samples.pair(cache)

  for i, timer in ipairs(remaining(old, new, chosen, found)) do
    local entry = collections.merge({}, last)
    entry.index, entry.time = last.index + i, math.max(timer.time, last.time)
    local function try(sample, machine)
      return sample:try(
        timer.command,
        function() return machine:try_timer(entry, timer.key) end
      )
    end

    -- A machine lacks a timer that an earlier timer has cancelled, or that migrate has set.
    local code, text = try(new_sample, new)
    local old_code = old and code ~= "skipped" and try(old_sample, old)

    -- A failed read ends the dry run, because it is no failure of the command.
    if code == "timeout" or old_code == "timeout" then
      fail("timeout", "a timer cannot read a row")
    end

    local one = commands[timer.command] or { name = timer.command, tried = 0, failed = 0 }
    commands[timer.command] = one
    if code == "skipped" then
      samples.note_skipped(found, timer.command, text)
    elseif code then
      found.tried, one.tried = found.tried + 1, one.tried + 1
    end
    if code == "ok" then succeeded[timer.command] = true end

    if is_failure(code) and (code ~= "rejected" or old and not is_failure(old_code)) then
      local is_allowed = code == "no_such_command"
        or code == "bad_request"
        or old ~= nil and old_code ~= "ok"
      if one.failed == 0 then table.insert(found.failing, one) end
      if one.failed == 0 or one.is_allowed and not is_allowed then
        one.is_allowed, one.error = is_allowed, text
      end
      one.failed = one.failed + 1
    end
  end

  return found, succeeded
end

return M
