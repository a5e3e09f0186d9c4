-- Every metric that a node serves at /metrics, in groups. `moonclave monitor grafana` draws a graph
-- of each, and `make reference` writes them into the guide, below the `note` of their group.
--
-- A metric is { name, source, help }:
--
--   name    without the prefix "moonclave_". The name of a counter ends in _total, and that of a
--           histogram in _duration_seconds. Names are stable (the guide's page on stability), so
--           one that describes the implementation must begin with debug_.
--   source  a path in the node's status, or a function of the status. A boolean becomes 0 or 1, a
--           path that ends in _us or _ms is converted to seconds, and nil yields no sample. Besides
--           the keys of GET /v1/status there is `measurements` (src/node/process/monitor/status.c).
--
-- A metric with labels also has `each` and `labels`. `each` is a path or a function that leads to a
-- collection. Each element is one series, and `source` applies to the element. In a map, the key is
-- the value of the only label. In a list, a label is the element's field of that name, or its `id`.
local app = require "moonclave.node.monitor.app"
local expiry = require "moonclave.node.monitor.expiry"
local health = require "moonclave.node.monitor.health"
local rows = require "moonclave.node.monitor.rows"

local function roles(status)
  local has = { follower = false, ["pre-candidate"] = false, candidate = false, leader = false }
  if has[status.role] ~= nil then has[status.role] = true end
  return has
end

local function count_voters(status)
  local count = 0
  for _, server in ipairs(status.configuration) do
    if server.role == "voter" then count = count + 1 end
  end
  return count
end

local function peers(status)
  local list = {}
  for _, peer in ipairs(status.peers) do
    if not peer.departed then list[#list + 1] = peer end
  end
  return list
end

local function responses(status)
  local by_class = {}
  for class, count in ipairs(status.measurements.http_responses) do
    by_class[class .. "xx"] = count
  end
  return by_class
end

-- Adds up the app's problems by code and severity. One series always exists, so that an app without
-- problems can be told from a node that is not scraped.
local function app_problems(status)
  local list, by_labels = {}, {}
  local function add(code, severity, count)
    local labels = code .. " " .. severity
    if not by_labels[labels] then
      by_labels[labels] = { code = code, severity = severity, count = 0 }
      list[#list + 1] = by_labels[labels]
    end
    by_labels[labels].count = by_labels[labels].count + count
  end
  add("health_failed", "warning", 0)
  for _, problem in ipairs(app.problems(status)) do
    add(problem.code, problem.severity, problem.count)
  end
  return list
end

-- Counts the problems of the node's health report by their labels. Here too, one series always
-- exists.
local function problems(status)
  local list =
    { { code = "health_failed", remedy = "fix_app", severity = "warning", count = 0 } }
  local by_labels = { ["health_failed fix_app warning"] = list[1] }
  for _, one in ipairs(health.report(status).problems) do
    local severity = one.severity or one.note and "note" or "warning"
    local labels = ("%s %s %s"):format(one.code, one.remedy, severity)
    if not by_labels[labels] then
      by_labels[labels] =
        { code = one.code, remedy = one.remedy, severity = severity, count = 0 }
      list[#list + 1] = by_labels[labels]
    end
    by_labels[labels].count = by_labels[labels].count + 1
  end
  return list
end

local function certificate_remaining_s(status)
  local remaining_ms = expiry.certificate_remaining_ms(status)
  return remaining_ms and remaining_ms / 1000
end

local function certificate_notice_s(status)
  return status.certificate_notice_ms and status.certificate_notice_ms / 1000
end

local CALLS, TABLES = "measurements.app.calls", "measurements.app.tables"

-- stylua: ignore
return {
  { title = "Node",
    { "info", function() return 1 end, "the node and its versions",
      each = function(s) return { s } end, labels = "id,lua,version" },
    { "uptime_seconds", "uptime_ms", "time since the process started" },
    { "role", "", "1 for the role that this node has; none while it is uninitialized",
      each = roles, labels = "role" },
    { "ready", "serves", "1 if this node can serve requests" },
    { "term", "term", "the newest term that this node knows" },
    { "leader_known", function(s) return s.leader ~= "" end, "1 if this node knows the leader" },
    { "leaderless_seconds", "leaderless_us", "how long this node has known no leader" },
    { "problems", "count", "problems in this node's health report",
      each = problems, labels = "code,remedy,severity" },
  },
  { title = "Log",
    { "log_first_index", "first_index", "index of the first entry in the log" },
    { "log_last_index", "last_index", "index of the last entry in the log" },
    { "log_last_term", "last_term", "term of the last entry in the log" },
    { "commit_index", "commit_index", "the last entry known to be committed" },
    { "durable_index", "durable_index", "the last entry that is on this node's disk" },
    { "applied_index", "applied_index", "the last entry that the state machine has applied" },
    { "apply_pending_entries", "apply_pending",
      "committed and durable entries that are not applied yet" },
    { "uncommitted_bytes", "uncommitted_bytes",
      "size of the proposed entries that are not committed" },
    { "log_cache_bytes", "log_cache_bytes", "size of the entries cached in memory" },
  },
  { title = "Members", note = [[
Only the leader exports the metrics that begin with `peer_`. It is the node on which
`moonclave_role{role="leader"}` is 1.]],
    { "voters", count_voters, "nodes that vote" },
    { "learners", function(s) return #s.configuration - count_voters(s) end,
      "nodes that do not vote" },
    { "configuration_index", "configuration_index", "log index of the configuration in effect" },
    { "peer_lag_entries", "lag", "entries of this leader's log that the node does not hold",
      each = peers, labels = "peer" },
    { "peer_match_index", "match", "the last entry that the node is known to hold",
      each = peers, labels = "peer" },
    { "peer_in_flight_messages", "in_flight",
      "append messages that the node has not answered yet", each = peers, labels = "peer" },
    { "peer_silent_seconds", "silent_us",
      "time since the node's last response; absent before its first",
      each = peers, labels = "peer" },
    { "peer_clock_offset_seconds", "clock_off_ms",
      "how far a node's wall clock is ahead of a majority's",
      each = "configuration", labels = "peer" },
  },
  { title = "Snapshots",
    { "snapshot_index", "snapshot.index", "the last entry in the newest snapshot; 0: none" },
    { "snapshot_bytes", "snapshot.size", "size of the newest snapshot" },
    { "snapshot_log_bytes", "snapshot.log_bytes",
      "size of the entries applied since the newest snapshot" },
    { "snapshot_taking", "snapshot.taking", "1 while a snapshot is being taken" },
    { "snapshot_installing", function(s) return s.snapshot.installing > 0 end,
      "1 while this node receives a snapshot" },
    { "debug_snapshot_jobs", "node_counters.snapshot_jobs",
      "jobs that wait for the snapshot thread" },
    { "snapshots_taken_total", "node_counters.snapshots_taken", "snapshots taken by this node" },
    { "snapshots_installed_total", "node_counters.snapshots_installed",
      "snapshots received from a leader" },
    { "snapshot_read_bytes_total", "node_counters.snapshot_read_bytes",
      "bytes read from snapshots" },
    { "snapshot_written_bytes_total", "node_counters.snapshot_written_bytes",
      "bytes written to snapshots" },
    { "snapshot_rejections_total", "node_counters.snapshot_rejections",
      "snapshot jobs rejected by a full disk" },
  },
  { title = "Archive", note = [[
The age shows how many seconds of writes you could lose if you had to restore from the archive now.
The alert `ArchiveOld` covers every cluster that has had an archive in the past week.]],
    { "archive_index", "archive.index",
      "the last entry that `backup --follow` has archived; 0: none is known" },
    { "archive_age_seconds", "archive.age_ms",
      "age of the newest moment that the archive can restore; without one, the uptime" },
  },
  { title = "Disk",
    { "disk_full", "disk_full", "1 while the disk rejects writes" },
    { "disk_free_bytes", "disk_free_bytes", "free space on the disk of the data folder" },
    { "disk_stalled_seconds", "disk_waits_us",
      "how long the disk has completed nothing while a write waits" },
    { "debug_disk_commits_total", "node_counters.disk_commits",
      "transactions and batches of the journal" },
    { "disk_entries_total", "node_counters.disk_entries", "log entries written" },
    { "disk_written_bytes_total", "node_counters.disk_bytes", "bytes of log entries written" },
    { "disk_rejections_total", "node_counters.disk_rejections", "writes rejected by a full disk" },
    { "debug_disk_checkpoints_total", "node_counters.disk_checkpoints",
      "checkpoints of SQLite's WAL" },
    { "debug_disk_rows_inserted_total", "node_counters.disk_rows_inserted",
      "entries written to SQLite" },
    { "debug_disk_rows_trimmed_total", "node_counters.disk_rows_trimmed",
      "entries deleted after a snapshot" },
    { "disk_slow_writes_total", "counters.slow_writes", "writes that took slow_disk_ms or longer" },
    { "unfit_transfers_total", "counters.transfers",
      "leadership transfers because this node was not fit to lead" },
  },
  { title = "SQL tables",
    { "sql_file_bytes", "tables_file.bytes", "size of the file of the SQL tables" },
    { "sql_wal_bytes", "tables_file.wal_bytes",
      "size of the WAL of the SQL tables, which grows while a long read lasts" },
    { "sql_locked", function(s) return s.tables == "locked" end,
      "1 while another program keeps this node from writing the SQL tables" },
    { "sql_differing_members", function(s) return #rows.differing(s) end,
      "members that have other SQL rows than this node" },
    { "sql_compared_rows_total", "tables_comparison.rows",
      "rows that this node has compared with another member" },
    { "sql_comparison_passes_total", "tables_comparison.passes",
      "comparisons of all SQL tables that this node has completed as the leader" },
    { "sql_comparison_age_seconds", "tables_comparison.age_us",
      "time since this node last compared rows, or 0 if it has nothing to compare" },
  },
  { title = "State",
    { "state_trusted", function(s) return s.consistency == "consistent" end,
      "1 while this node answers from its state" },
    { "state_agreed_index", "divergence.agreed_index",
      "the last index at which a majority had this node's state" },
    { "debug_state_audits_total", "divergence.audits",
      "checks of the state's contents against its hash" },
    { "state_divergences_total", "divergence.found",
      "times that this node's state was found wrong" },
    { "state_repairs_total", "divergence.repairs",
      "times that the state was replaced by the leader's" },
  },
  { title = "Limits",
    { "limit_used", "used", "how much of the limit is used", each = "limits", labels = "limit" },
    { "limit_max", "max", "the limit, in bytes or as a count; 0: none",
      each = "limits", labels = "limit" },
  },
  { title = "Timers",
    { "timers_pending", "timers.pending", "timers that the app has set" },
    { "timers_late_seconds", "timers.late_ms", "how long the oldest timer is overdue here" },
    { "expiries_pending", "timers.expiring", "keys of the state that will expire" },
    { "timers_run_total", "timers.run", "commands that timers have run here" },
    { "timers_failed_total", "timers.failed", "commands of timers with an unexpected error" },
    { "keys_expired_total", "timers.expired", "keys of the state that have expired here" },
    { "debug_clock_entries_total", "counters.clock_entries",
      "entries proposed here only for their time" },
  },
  { title = "Requests",
    { "waiting_requests", "waiting", "requests that are not answered yet" },
    { "waiting_bytes", "waiting_bytes", "size of the requests that are not answered yet" },
    { "sessions", "sessions.open", "open sessions" },
    { "session_bytes", "sessions.bytes", "size of the replies kept in sessions" },
    { "idempotency_keys", "sessions.keys", "idempotency keys that are kept" },
    { "idempotency_bytes", "sessions.key_bytes", "size of the idempotency keys and their replies" },
    { "proposals_total", "counters.proposals", "entries proposed here" },
    { "debug_proposal_batches_total", "counters.propose_steps", "batches of proposed entries" },
    { "reads_total", "counters.reads", "queries for which leadership was confirmed" },
    { "debug_read_rounds_total", "counters.read_rounds",
      "rounds that confirmed leadership for queries" },
    { "live_queries", "live_queries", "distinct live queries that clients follow" },
    { "live_query_runs_total", "counters.live_runs", "runs of live queries" },
    { "debug_long_calls_total", "counters.long_calls",
      "commands, queries and deploys that ran in the background" },
    { "entries_applied_total", "counters.applied", "entries applied to the state machine" },
    { "slow_applies_total", "counters.slow_applies", "entries that took slow_apply_ms or longer" },
    { "forwarded_requests_total", "counters.forwards", "requests passed on to the leader" },
    { "handed_queries_total", "counters.handoffs",
      "long queries that this node, as the leader, has handed to another member" },
    { "http_responses_total", "", "HTTP responses by the class of their status",
      each = responses, labels = "class" },
  },
  { title = "App", note = [[
The label `kind` is `command`, `query`, `route` or `authenticate`. The `name` of a route is its
pattern, such as `GET /kv/:key`, which `request:set_operation` can divide further. The calls include
those of timers and live queries. An error is a Lua error, an exceeded limit or a full state, and a
rejection is an error code of the app or an invalid argument.

Add up the nodes' counts of queries and routes, but take those of commands from one node, because
every node runs every command. A node resets the counts whenever it loads the app: at startup, at a
deploy, and when it receives a snapshot.

The tables include only names that appear in the app's source code, and are absent if the state has
more than 100 top-level keys.]],
    { "app_problems", "count", "how many things have a problem that the app or a module reports",
      each = app_problems, labels = "code,severity" },
    { "app_failing_calls", "failures",
      "failures on all nodes of a call that keeps failing through a bug; absent for other calls",
      each = "failing_calls", labels = "kind,name" },
    { "app_invariant_rows", "rows",
      "rows that break an invariant, counted up to 1,000; absent while that is not known",
      each = "invariants", labels = "name" },
    { "app_index", "app.index", "log index of the deploy whose app this node runs" },
    { "app_calls_total", "calls", "calls of a command, query or route on this node",
      each = CALLS, labels = "kind,name" },
    { "app_errors_total", "errors",
      "calls that failed; for a route, answers with a status from 500 on",
      each = CALLS, labels = "kind,name" },
    { "app_rejections_total", "rejections",
      "calls that were rejected; for a route, a status from 400 to 499",
      each = CALLS, labels = "kind,name" },
    { "app_call_seconds_total", "time_us", "time of all calls",
      each = CALLS, labels = "kind,name" },
    { "app_call_longest_seconds", "longest_us", "time of the longest call since the app was loaded",
      each = CALLS, labels = "kind,name" },
    { "app_table_bytes", "bytes", "size of a table at the top of the state, with all that is in it",
      each = TABLES, labels = "name" },
    { "app_table_keys", "keys", "keys of a table at the top of the state",
      each = TABLES, labels = "name" },
  },
  { title = "api.lua",
    { "api_workers", "workers.serving", "processes that serve api.lua" },
    { "api_waiting_requests", "workers.requests", "requests that wait for a handler of api.lua" },
    { "api_worker_faults_total", "workers.faults",
      "workers that stalled, crashed or did not start" },
  },
  { title = "Network",
    { "client_connections", "node_counters.clients", "connections of clients" },
    { "client_evictions_total", "node_counters.clients_closed",
      "clients that were closed for their memory or for a higher role" },
    { "rate_limited_total", "node_counters.rate_limited",
      "requests of users and anonymous clients that exceeded user_rate_max" },
    { "net_connections", "node_counters.net_streams", "connections of any kind" },
    { "debug_append_messages_total", "counters.append_messages",
      "append messages sent to followers" },
    { "debug_append_entries_total", "counters.append_entries", "entries sent to followers" },
    { "net_read_bytes_total", "node_counters.net_read_bytes", "bytes read from sockets" },
    { "net_written_bytes_total", "node_counters.net_write_bytes", "bytes written to sockets" },
    { "debug_net_reads_total", "node_counters.net_reads", "socket reads that returned bytes" },
    { "debug_net_writes_total", "node_counters.net_writes", "write calls" },
    { "net_accept_failures_total", "node_counters.accepts_failed",
      "connections that could not be accepted" },
  },
  { title = "Credentials",
    { "certificate_remaining_seconds", certificate_remaining_s,
      "time until the TLS certificate expires; negative afterwards" },
    { "certificate_notice_seconds", certificate_notice_s,
      "remaining time from which the TLS certificate is reported as expiring" },
    { "token_remaining_seconds", "remaining_ms",
      "time until a token that is in use expires, if that is less than two weeks",
      each = expiry.tokens, labels = "token" },
  },
  { title = "Process",
    { "process_resident_memory_bytes", "process.resident_bytes", "resident memory" },
    { "process_open_fds", "measurements.open_files", "open file descriptors" },
    { "process_max_fds", "measurements.open_files_max", "the limit of open files" },
    { "process_cpu_seconds_total", "process.cpu_us", "processor time of all threads" },
    { "debug_blobs", "measurements.blobs", "payloads in memory" },
    { "log_lines_dropped_total", "process.log_lines_dropped",
      "log lines that were dropped because stderr was not read in time" },
    { "debug_event_loop_iterations_total", "node_counters.net_turns",
      "iterations of the event loop" },
    { "event_loop_longest_seconds", function(s) return s.node_counters.turn_us_max / 1e6 end,
      "the longest iteration of the event loop in the last ten to twenty seconds" },
    { "debug_raft_steps_total", "counters.steps", "steps of the Raft core" },
    { "replicated_time_seconds", "time_ms", "the clock that state machines see" },
    { "events_total", "", "events by type", each = "measurements.events", labels = "type" },
  },
  { title = "Latency", note = [[
These are histograms, with buckets that double from 64 microseconds to 67 seconds. The label `kind`
is `app`, `command`, `query`, `session`, `admin` or `node`.]],
    { "command_duration_seconds", "measurements.proposal",
      "time from a command's arrival to its successful answer" },
    { "commit_duration_seconds", "measurements.commit",
      "time until a proposed batch is committed and durable here" },
    { "apply_duration_seconds", "measurements.apply", "time to apply one entry" },
    { "read_round_duration_seconds", "measurements.read_round",
      "time until a majority has confirmed a read" },
    { "disk_persist_duration_seconds", "measurements.persist",
      "time of one transaction, including its sync" },
    { "http_request_duration_seconds", "", "time from a whole request to its answer",
      each = "measurements.http", labels = "kind" },
    { "rpc_request_duration_seconds", "", "time from a request to its answer",
      each = "measurements.rpc", labels = "kind" },
  },
}
