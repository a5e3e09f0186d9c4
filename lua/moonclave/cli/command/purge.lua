-- The nodes do the work by themselves (src/node/host/entries/purge.c). This command starts it, and
-- follows their status.
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local dormant = require "moonclave.cli.deploy.cluster.dormant"
local duration = require "moonclave.base.format".duration
local fail = require "moonclave.base.errors".fail
local progress = require "moonclave.node.monitor.purge"
local require_app = require "moonclave.cli.cluster".require_app
local sorted_keys = require "moonclave.base.printer".sorted_keys

local RESPONSE_S, POLL_S = 2.0, 0.1

local DORMANT_NOTE = "Dormant data remains, and the app cannot delete it: %s. "
  .. "Run `moonclave dormant --drop`, and purge again."
local FEED_NOTE = "The feed %s keeps the columns %s of each deleted row of %s for %s. "
  .. "Purge again after that time."
local NOT_REACHED = [[
Older backups, archives and exports, the nodes' log output, and the folders of former members may
still have the deleted data. See `moonclave help data/erase-personal-data-gdpr`.]]

-- A node that lacks rows applies nothing. The entry would stay in its log, and would delete the
-- files that `repair salvage` has kept as soon as the node starts again.
local function check_leader(cluster)
  local status = cluster:ask_leader("status", true)
  require_app(status)
  if status.tables ~= "lacking" then return end
  fail(
    "unavailable",
    "the purge is NOT complete, and has not begun: %s lacks rows of the SQL tables. `%s health` "
      .. "says what to do first",
    status.id,
    arg[0]
  )
end

-- Each entry erases a slice of the stored replies. The index of the last one identifies the purge.
local function begin(cluster)
  while true do
    local done, result = pcall(cluster.admin, cluster, "purge")
    if done and result.index > 0 then return result.index end
    if not done and result.code ~= "timeout" then error(result, 0) end
    if not done then
      fail(
        "timeout",
        "the purge is NOT complete: the cluster has not applied the request in time, and may still "
          .. "do so. See `moonclave health`, and run this command again"
      )
    end
  end
end

-- Returns a report { id, state, reason } for each member. The state is "purged", "partial",
-- "pending" or "down".
local function ask(cluster, members, index)
  local nodes = {}
  local addresses = collections.pluck(members, "address")
  for i, response in ipairs(cluster.client:ask_each(addresses, "status", RESPONSE_S)) do
    local id, status = members[i].id, response.result
    if not status then
      local state = response.err.code == "timeout" and "pending" or "down"
      nodes[i] = { id = id, state = state, reason = "no answer: " .. response.err.message }
    elseif status.id ~= id then
      nodes[i] = { id = id, state = "down", reason = status.id .. " answers at its address" }
    else
      local obstacle, remains = progress.obstacle(status, index), progress.remains(status)
      local state = obstacle and "pending" or remains and "partial" or "purged"
      nodes[i] = { id = id, state = state, reason = obstacle or remains }
    end
  end
  return nodes
end

local function ids_in(nodes, state)
  local ids = {}
  for _, node in ipairs(nodes) do
    if node.state == state then ids[#ids + 1] = node.id end
  end
  return ids
end

-- The members are read again each time, because a node that joins may be sent an older snapshot.
local function await(cluster, members, index)
  local deadline = channel.clock() + cluster:left()
  while true do
    local now = cluster.client:rpc("members", nil, cluster:where(RESPONSE_S))
    members = now and now[1] and now or members
    local nodes = ask(cluster, members, index)
    local pending = ids_in(nodes, "pending")
    if not pending[1] or channel.clock() >= deadline then
      cluster:wait_text(nil)
      return nodes
    end
    cluster:wait_text("waiting for " .. table.concat(pending, ", "))
    cluster.sleep(POLL_S)
  end
end

return {
  summary = "remove deleted data from the disks of all nodes",
  usage = "[flags]",
  help = [[
Data that a command has deleted stays in the nodes' data folders for some time: in the log, in older
snapshots, in stored replies, and in unused parts of files. This command removes all of that from
every member, while the cluster keeps serving. Delete the data with your app's commands first. It
needs the role `operate` and a leader.

Commands are delayed briefly while a node rewrites its log. Each node also builds its search indexes
again, which SELECTs of new rows wait for, and reads the tables whose key is a single integer once,
in the background.

It waits for the nodes, and prints a line for each. The exit code is 1 unless all have finished. A
node that is down or slow finishes by itself later; run the command again to confirm that.

A purge also erases the stored replies of all sessions and idempotency keys. A retry of an earlier
command is then rejected with sequence_too_old, and is never executed twice. `inspect replay` cannot
go back before a purge.

A purge clears the samples of recent queries, and deletes the files that a node has kept for
diagnosis: tables.damaged, tables.salvaged* and divergence-*. Beside a node's folder DATA, a purge
empties DATA.removed, and fails if DATA.before-recovery exists. Backups and archives that were made
earlier are not changed. See `moonclave help data/erase-personal-data-gdpr`.

  moonclave purge --addr 127.0.0.1:5001 --timeout 600
]],
  connects = true,
  run = function(_, cluster)
    local members = cluster:members()
    check_leader(cluster)
    local index = begin(cluster)

    local nodes, lines = await(cluster, members, index), {}
    for i, node in ipairs(nodes) do
      lines[i] = ("%s: %s%s"):format(
        node.id,
        node.state,
        node.reason and ": " .. node.reason or ""
      )
    end

    local complete = #ids_in(nodes, "purged") == #nodes
    lines[#lines + 1] = complete
        and ("No node has data that was deleted before index %d."):format(index)
      or ids_in(nodes, "partial")[1] and "The purge is NOT complete."
      or "The purge is NOT complete. Each node finishes it by itself when it can: run this command "
        .. "again to confirm that."

    lines[#lines + 1] = NOT_REACHED
    local notes = { (NOT_REACHED:gsub("\n", " ")) }
    local remains = dormant.line(cluster:ask_leader("status").dormant)
    if remains then notes[2] = DORMANT_NOTE:format(remains) end
    local tables = (cluster:ask_leader("app").sql or {}).tables or {}
    for _, name in ipairs(sorted_keys(tables)) do
      local kept = tables[name].deletions
      notes[#notes + 1] = kept
        and FEED_NOTE:format(
          kept.feed,
          table.concat(kept.columns, ", "),
          kept.table,
          duration(tables[name].keep_ms / 1000)
        )
    end
    table.move(notes, 2, #notes, #lines + 1, lines)

    local report = { index = index, complete = complete, nodes = nodes, notes = notes }
    return report, table.concat(lines, "\n"), complete and 0 or 1
  end,
}
