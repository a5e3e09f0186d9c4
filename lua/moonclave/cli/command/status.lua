local collections = require "moonclave.base.collections"
local format = require "moonclave.base.format"
local servers_of = require "moonclave.node.monitor.servers"
local view = require "moonclave.cli.shell.view"

local LEADER_S = 2.0

local function about_cluster(status)
  local leader = (status.leader or "") == "" and ("no leader is known to %s"):format(status.id)
    or ("leader %s (%s)"):format(status.leader, status.leader_address)
  return ("cluster %s: %s, term %d, commit %d"):format(
    status.cluster or "",
    leader,
    status.term or 0,
    status.commit_index or 0
  )
end

local function add_latency(lines, status, leader)
  local latency = view.latency(leader)
  if (status.leader or "") ~= "" and latency then
    lines[#lines + 1] = "commits of the last seconds: " .. latency
  end
end

-- Describes the snapshot of the node that was asked.
local function add_snapshot(lines, status)
  local snapshot = status.snapshot or {}
  local has_one = (snapshot.index or 0) > 0
  local text = has_one
      and ("%s: snapshot at index %d, %d bytes; its log begins at %d"):format(
        status.id,
        snapshot.index,
        snapshot.size,
        status.first_index
      )
    or ""
  if snapshot.taking then
    text = text
      .. (has_one and "; taking a new snapshot now" or status.id .. " takes a snapshot now")
  end
  if text ~= "" then lines[#lines + 1] = text end
end

local function add_timers(lines, status)
  local timers = status.timers
  if not timers or timers.pending + timers.expiring + timers.failed == 0 then return end
  local text = "timers: %d pending, %d failed since the start; keys that will expire: %d%s"
  lines[#lines + 1] = text:format(
    timers.pending,
    timers.failed,
    timers.expiring,
    timers.late_ms >= 1000 and ("; timers are %d s late"):format(timers.late_ms // 1000)
      or timers.next_ms and "; next at " .. format.utc(timers.next_ms)
      or ""
  )
end

local function add_indexes(lines, status)
  local new = status.tables_indexes
  if not new then return end
  local text = "new indexes: %d building, %d validating, %d failed "
    .. "(`moonclave health` has details)"
  lines[#lines + 1] = text:format(new.building, new.validating, new.failed)
end

local function add_fills(lines, status)
  local fills = status.tables_fills
  if not fills then return end
  local text = "fills: %d running, %d failed; %d rows done (`moonclave health` has details)"
  lines[#lines + 1] = text:format(fills.running, fills.failed, fills.checked_rows)
end

local function add_dormant(lines, status)
  if not status.dormant then return end
  local dormant = require "moonclave.cli.deploy.cluster.dormant"
  lines[#lines + 1] = ("dormant: %s"):format(dormant.line(status.dormant))
end

local function add_tasks(lines, leader)
  for _, task in ipairs(leader.tasks or {}) do
    lines[#lines + 1] = ("task %s: %s%s"):format(
      task.name,
      task.state,
      task.error and (" (errors: %d; the last: %s)"):format(task.failures, task.error) or ""
    )
  end
end

local function add_warnings(lines, status)
  local function warn(is_true, text, ...)
    if is_true then lines[#lines + 1] = status.id .. text:format(...) end
  end

  local app, policy = status.app or {}, status.policy or {}
  warn(
    status.role == "uninitialized",
    " waits until every node of its --peers has answered, or one of --join lets it in: start them, "
      .. "all with the same --peers"
  )
  warn(app.waiting, " is waiting for the cluster's first app (`%s health`)", arg[0])
  warn((app.error or "") ~= "", " cannot run the app: %s", app.error)
  warn(
    (status.consistency or "consistent") ~= "consistent",
    " does not serve from its state: %s (`%s health`)",
    status.consistency,
    arg[0]
  )
  warn(
    (status.halted_at or 0) > 0,
    " has stopped applying entries: it %s entry %d (see `%s health`)",
    status.halted_at == status.halt_requested_at and "was asked to halt before"
      or "crashed twice on",
    status.halted_at,
    arg[0]
  )
  local long = status.long_entry or {}
  warn(
    long.index,
    " has been running entry %d (%s) for %d s (see `%s health`)",
    long.index,
    long.work,
    (long.elapsed_us or 0) // 1000000,
    arg[0]
  )
  warn(
    (status.deploying_at or 0) > 0,
    " is upgrading the app (entry %d): requests wait until it is done",
    status.deploying_at
  )
  warn(
    ((status.snapshot or {}).restore_index or 0) > 0,
    ": a restore is under way, so backups, snapshots and deploys are rejected "
      .. "(`%s restore --abort` cancels it)",
    arg[0]
  )

  warn(
    (policy.problem or "") ~= "",
    ": the membership policy fails, and nothing is changed: %s",
    policy.problem
  )
  warn(policy.paused, ": the membership policy is paused (`%s member resume`)", arg[0])

  warn(status.disk_full, " has a full disk: free some space, and it resumes by itself")
  warn(
    status.tables_wait,
    " cannot read a row, and applies nothing while it waits for the %s (`%s health`)",
    status.tables_wait,
    arg[0]
  )
  warn(
    status.tables == "lacking" and not status.tables_wait,
    " lacks rows of the SQL tables, and applies nothing without a copy (`%s health`)",
    arg[0]
  )
  warn(
    status.tables == "full",
    " has no disk space for the rows of the SQL tables: free some space"
  )
  warn(
    status.tables == "locked",
    " cannot write the SQL tables, because another program has locked tables.db"
  )
  warn(
    status.tables == "delayed",
    " is behind with the SQL tables, as while it builds an index: SELECTs of new rows wait"
  )

  warn(
    status.wiped,
    " has lost its data: check its --data and its mount. If the data is gone, remove it, then "
      .. "let it join again"
  )
  warn(
    status.insecure,
    " was started with --insecure: every client that reaches it has full control"
  )
  warn(status.stopping, " is stopping")
end

-- Returns the text for a node's status. `leader` is the leader's status, or else the same one.
local function describe(status, members, leader)
  local lines = { about_cluster(status) }
  add_latency(lines, status, leader)
  add_snapshot(lines, status)
  add_timers(lines, status)
  lines[#lines + 1] = view.keys(status.sessions or {})
  add_indexes(lines, leader)
  add_fills(lines, leader)
  add_dormant(lines, leader)
  add_tasks(lines, leader)
  add_warnings(lines, status)
  lines[#lines + 1] = view.members(members)
  if (status.level or 0) > 0 then
    lines[#lines + 1] = "the cluster runs level " .. status.level
  end
  collections.append(lines, view.releases(servers_of(leader)))
  return table.concat(lines, "\n")
end

return {
  describe = describe, -- The REPL shows status() in the same way.
  summary = "show the leader, the members and their progress",
  usage = "[--addr HOST:PORT] [--json]",
  help = [[
Shows the cluster as one node sees it: the leader, the term, the commit index, the recent commit
latency (p50 is the median), the node's snapshot, and the status of each task of api.lua.

`moonclave help member list` explains the table of members. Below it are the members' supported
levels and their releases of Moonclave, Lua and SQLite.

  moonclave status --addr 127.0.0.1:5002
  moonclave status --json
]],
  connects = true,
  flags = { { "json", "one JSON object: {status, members}" } },
  run = function(_, cluster)
    local status = cluster:rpc "status"
    local members, leader = cluster:rpc "members", nil
    if
      (status.leader or "") ~= ""
      and status.leader ~= status.id
      and (status.leader_address or "") ~= ""
    then
      -- If the leader cannot be reached, the first node's own, shorter response is used.
      local there = { address = status.leader_address, timeout = LEADER_S }
      local richer = cluster.client:rpc("members", nil, there)
      members, leader = richer or members, richer and cluster.client:rpc("status", nil, there)
    end
    return { status = status, members = members }, describe(status, members, leader or status)
  end,
}
