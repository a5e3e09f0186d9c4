local backups = require "moonclave.cli.backups"
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"
local previews = require "moonclave.cli.archive.preview"
local sql = require "moonclave.cli.sql"

-- A held time is behind the clocks, so setting it back would repair nothing.
local function check_not_held(report)
  for _, problem in ipairs(report.problems) do
    if problem.code == "time_held" then
      fail("conflict", "nothing has changed: %s", problem.text)
    end
  end
end

-- Describes the repair: how far the leader finds the time to be ahead, and which clocks it will
-- follow.
local function consequence(cluster, report)
  local off_ms = cluster:ask_leader("status", true).time_off_ms
  local is_ahead = math.type(off_ms) and off_ms > 0
  local ahead = is_ahead and format.duration(off_ms / 1000) .. " ahead" or "ahead"
  return string.format(
    "a replicated time that is %s goes back to the clocks of a majority (%s has %s)",
    ahead,
    report.id,
    format.utc(report.wall_ms)
  )
end

-- Prints what is due at `now_ms`, and returns the totals as a sentence. Only the state knows when
-- keys and rows are due, so this downloads it. The rows themselves are counted by a node.
local function count_overdue(cluster, now_ms)
  local reader <close>, about = backups.fetch(cluster, { what = "counting" })
  local overdue, rows = previews.overdue(reader, about, now_ms), 0
  for name, due in pairs(overdue.rows) do
    local statement = ('SELECT count(_index) FROM "%s" WHERE _index <= ?'):format(name)
    due.count = sql.run(cluster, statement, { due.index }, {}).rows[1][1]
    rows = rows + due.count
    if due.count == 0 then overdue.rows[name] = nil end
  end
  previews.describe_overdue(overdue, function(text, ...) cluster:print(text:format(...)) end)
  return ("This deletes %s and %s, and runs %s"):format(
    format.plural(rows, "row"),
    format.plural(collections.sum(overdue.expiries), "key"),
    format.plural(collections.sum(overdue.timers), "timer")
  )
end

local function forward_consequence(cluster)
  local status = cluster:ask_leader("status", true)
  local effect = "All timers, expiries and keep_ms that are due by then take effect"
  if (status.time_held_ms or 0) > 0 then
    -- time_ms is that of the last entry, which may be a day old.
    local now_ms = math.max(status.wall_ms, status.time_ms + status.time_held_ms)
    local counted, result = pcall(count_overdue, cluster, now_ms)
    if counted then
      effect = result
    elseif type(result) == "table" then
      cluster:print("warning: the overdue rows and keys cannot be counted: " .. result.message)
    else
      error(result, 0)
    end
  end

  return string.format(
    "a held time moves forward to the clocks of a majority (%s has %s). %s",
    status.id,
    format.utc(status.wall_ms),
    effect
  )
end

local function move_forward(options, cluster)
  if not options.yes then cluster:confirm(forward_consequence(cluster)) end
  local response = cluster:admin("rewind", { forward = true })
  if response.forward_ms == 0 then
    return response, "the replicated time is not held: there is nothing to do"
  end
  return response,
    ("the replicated time has moved forward by %.1f days"):format(
      response.forward_ms / 86400000
    )
end

return {
  summary = "set the replicated time back, or confirm a jump forward",
  usage = "[flags]",
  help = [[
The replicated time, ctx.time, never moves backwards by itself. If the clocks of a majority were
ever ahead, the time therefore stays ahead, and `moonclave health` reports it. Correct the clocks
first, and then run this command to set the time back on all nodes. It does nothing if the time is
not ahead.

Timers, expiries, sessions and idempotency keys keep the time that they have left. Times that the
app has stored in its state do not change, so they may lie in the future afterwards.

The time does not jump forward by more than 30 days by itself, as after a long stop or the restore
of an old backup. The cluster then rejects commands, and `moonclave health` reports time_held. If
the clocks are right, confirm the jump with --forward. Overdue timers then run, and expired keys and
rows are deleted. The command counts them before it asks; --yes skips the count.

  moonclave repair time
  moonclave repair time --forward
]],
  connects = true,
  flags = {
    { "forward", "move a time that is held forward to the clocks" },
    { "json", "print the result as JSON; needs --yes" },
    { "yes", "do not ask for confirmation" },
  },
  run = function(options, cluster)
    if options.forward then return move_forward(options, cluster) end
    local report = cluster:ask_leader("health", true)
    if not options.yes then cluster:confirm(consequence(cluster, report)) end
    local response = cluster:admin "rewind"
    if response.back_ms == 0 then
      check_not_held(report)
      return response, "the replicated time is not ahead: there is nothing to do"
    end
    return response,
      ("the replicated time is set back by %.1f s"):format(response.back_ms / 1000)
  end,
}
