-- Replays a node's history with this program. The replica itself checks the snapshot's hash and the
-- hashes that are recorded in the log. At the end, the state's hash and the chain of results are
-- compared with the node's. The chain also reveals a difference that a later command overwrites.
local add = require "moonclave.cli.upgrade.report".add
local backups = require "moonclave.cli.backups"
local folders = require "moonclave.folders"
local fsm = require "moonclave.fsmcore"
local history = require "moonclave.cli.history"
local replayers = require "moonclave.cli.rows.replayer"

local ATTEMPTS = 3
-- These errors are about this machine, and say nothing about the program.
local INCONCLUSIVE = { io_error = true, disk_full = true }

-- A busy node may drop the start of its history during the download, with those read records.
local function fetch_whole(node)
  local past = history.fetch(node):fetch_records(node, true)
  node:rpc("backup/log", { { from = past.index + 1 } }, node:left())
  return past
end

local function fetch(node)
  for _ = 2, ATTEMPTS do
    local done, result = pcall(fetch_whole, node)
    if done then return result end
    if result.code ~= "not_found" then error(result, 0) end
  end
  return fetch_whole(node)
end

-- Counts the commands and timers of an entry, and notes the names of those that have succeeded.
local function tally(run, entry, outcome)
  local function note(counter, name, code)
    run[counter] = run[counter] + 1
    if code == "ok" and name then run.succeeded[name] = true end
  end
  for _, timer in ipairs(outcome.timers) do
    note("timers", timer.body[1], timer.code)
  end
  if entry.type ~= "command" or not outcome.ran then return end
  note("commands", entry.payload.command, outcome.code)
end

-- Applies all entries, and keeps `run` up to date. Returns the state's hash and the chain.
local function apply(run, past, node)
  local replica <close> = replayers.new(past.later)
  local progress <close> = backups.progress(node, "replaying", past.last - past.index, tostring)
  past:restore(replica)
  run.app = replica:system()
  for index, bytes in past:each() do
    run.index = index
    local outcome = replica:apply(bytes)
    tally(run, folders.entry(bytes), outcome)
    if outcome.loaded then
      local app = replica:system()
      if app.bundle ~= run.app.bundle then run.succeeded = {} end
      run.app = app
    end
    progress(index - past.index)
  end
  run.app = replica:system()
  return replica:hash(), run.app.chain
end

-- Reports a replay that has stopped with an error. Returns the deployed app if it is known.
local function report_stop(report, node, past, run, err)
  if not err.code or INCONCLUSIVE[err.code] then error(err, 0) end
  local place = run.index == past.index and "the snapshot of index" or "entry"
  add(report.problems, "replay", "the replay stops at %s %d: %s", place, run.index, err.message)
  local hash = run.app and ("%016x"):format(select(2, fsm.files(run.app.bundle)))
  return hash == node:rpc "status".app.hash and run.app or nil
end

---Replays the history of the node that has this status, and adds the findings to the report.
---@return table? app  the deployed { bundle, config }, unless the replay has stopped before it
---@return table<string, true>? succeeded  the commands that have succeeded, if all has matched
return function(report, node, status)
  local past = fetch(node)
  local run = { index = past.index, commands = 0, timers = 0, succeeded = {} }
  local done, hash, chain = pcall(apply, run, past, node)
  if not done then return report_stop(report, node, past, run, hash) end

  local range = past:range(past.last)
  if hash ~= past.state_hash then
    local text = "the replay of %s gives a different state: its hash is %s here, and %s on %s"
    add(report.problems, "replay", text, range, hash, past.state_hash, status.id)
  elseif chain ~= past.chain then
    local text =
      "the replay of %s ends in the same state as on %s, but a reply or an earlier state differs"
    add(report.problems, "replay", text, range, status.id)
  elseif past.last == past.index then
    add(
      report.not_covered,
      "replay",
      "the log, because %s has no entries after its snapshot",
      status.id
    )
  else
    report.replay = {
      node = status.id,
      first = past.index + 1,
      last = past.last,
      commands = run.commands,
      timers = run.timers,
    }
    return run.app, run.succeeded
  end
  return run.app
end
