-- The alert rules for Prometheus. `moonclave monitor alerts` prints them, and `make reference`
-- writes them into the guide.

---@class monitor.Alert
---@field name string without the prefix "Moonclave"
---@field severity "critical"|"warning"
---@field duration string how long the condition must hold before the alert fires
---@field condition string in PromQL, without the matcher for the job
---@field summary string what has happened, and what to do

---@type monitor.Alert[]
return {
  {
    name = "NoLeader",
    severity = "critical",
    duration = "1m",
    condition = 'max by (job) (moonclave_role{role="leader"}) == 0',
    summary = "The cluster has no leader. Start a majority of the voters, and check the "
      .. "network between them.",
  },
  {
    name = "ClusterDown",
    severity = "critical",
    duration = "1m",
    condition = "absent(moonclave_info)",
    summary = "Prometheus cannot scrape any node. Check that the nodes are running, and check "
      .. "the job's name and token.",
  },
  {
    name = "NoApp",
    severity = "critical",
    duration = "1m",
    condition = 'max by (job) (moonclave_problems{code="no_app"}) > 0',
    summary = "The cluster has no app and no data. Unless the service is new, restore a "
      .. "backup.",
  },
  {
    name = "ApplyStopped",
    severity = "critical",
    duration = "1m",
    condition = 'max by (job, instance) (moonclave_problems{code="apply_blocked"} or '
      .. 'moonclave_problems{code="apply_stopped"}) > 0',
    summary = "A node applies no commands, because one entry does not end or has made it "
      .. "halt. Run `moonclave health`, which names the entry.",
  },
  {
    name = "DiskFull",
    severity = "critical",
    duration = "0m",
    condition = "max_over_time(moonclave_disk_full[1m]) == 1",
    summary = "The node's disk is full. Free some space, and the node will resume "
      .. "automatically.",
  },
  {
    name = "StateNotTrusted",
    severity = "critical",
    duration = "2m",
    condition = "moonclave_state_trusted == 0",
    summary = "The node's state differs from that of other nodes. Run `moonclave health` for "
      .. "details.",
  },
  {
    name = "AppCritical",
    severity = "critical",
    duration = "1m",
    condition = "max by (job, code) "
      .. '(moonclave_app_problems{code!="invariant_broken",severity="critical"}) > 0',
    summary = "The app reports the critical problem `{{ $labels.code }}`. Run `moonclave "
      .. "health` for advice.",
  },
  {
    name = "InvariantBroken",
    severity = "critical",
    duration = "0m",
    condition = "max by (job, name) (moonclave_app_invariant_rows) > 0",
    summary = "Rows break the invariant `{{ $labels.name }}`. Show them with `moonclave sql "
      .. "--invariant {{ $labels.name }}`.",
  },
  {
    name = "NodeDown",
    severity = "warning",
    duration = "2m",
    condition = "up == 0",
    summary = "The node is not responding. Start it, or replace it.",
  },
  {
    name = "NodeNotReady",
    severity = "warning",
    duration = "5m",
    condition = "moonclave_ready == 0",
    summary = "The node is running but cannot serve requests. Run `moonclave health` to find "
      .. "out why.",
  },
  {
    name = "PeerSilent",
    severity = "warning",
    duration = "2m",
    condition = "moonclave_peer_silent_seconds > 10",
    summary = "The leader has lost contact with a node. Check that node and the network.",
  },
  {
    name = "PeerBehind",
    severity = "warning",
    duration = "5m",
    condition = "moonclave_peer_lag_entries > 10000",
    summary = "A node is not keeping up with the leader. Check its disk and its network.",
  },
  {
    name = "ManyElections",
    severity = "warning",
    duration = "0m",
    condition = "max by (job) (changes(moonclave_term[15m])) > 4",
    summary = "The leader is changing frequently. Look for the cause with `moonclave events`.",
  },
  {
    name = "PolicyPaused",
    severity = "warning",
    duration = "15m",
    condition = 'max by (job) (moonclave_problems{code="paused"}) > 0',
    summary = "The membership policy is paused, so no spare replaces a failed voter. Run "
      .. "`moonclave member resume` after the maintenance.",
  },
  {
    name = "SlowDisk",
    severity = "warning",
    duration = "5m",
    condition = "histogram_quantile(0.99, "
      .. "rate(moonclave_disk_persist_duration_seconds_bucket[5m])) > 0.25",
    summary = "Disk writes are taking more than 250 ms. Give the node a faster or dedicated "
      .. "disk.",
  },
  {
    name = "TablesInUse",
    severity = "warning",
    duration = "5m",
    condition = "moonclave_sql_locked == 1 or moonclave_sql_wal_bytes > 256 * 1024 * 1024",
    summary = "A lock or a long read is holding up the file of the SQL tables. Run `moonclave "
      .. "health` to find the cause.",
  },
  {
    name = "NoSpaceForCopy",
    severity = "warning",
    duration = "10m",
    condition = "moonclave_sql_file_bytes > moonclave_disk_free_bytes",
    summary = "The disk has no space for a second copy of the SQL tables, which the node "
      .. "needs to restore a backup or catch up safely. Enlarge the disk.",
  },
  {
    name = "ClockOff",
    severity = "warning",
    duration = "5m",
    condition = "abs(moonclave_peer_clock_offset_seconds) > 2",
    summary = "A node's clock differs from the clocks of the majority. Check its time "
      .. "synchronisation (NTP).",
  },
  {
    name = "LimitNear",
    severity = "warning",
    duration = "5m",
    condition = "moonclave_limit_used / (moonclave_limit_max > 0) >= 0.8",
    summary = "The limit `{{ $labels.limit }}` is at least 80% used. `limits` in the node's "
      .. "`/v1/status` says what to change.",
  },
  {
    name = "RowsDiffer",
    severity = "critical",
    duration = "0m",
    condition = "moonclave_sql_differing_members > 0",
    summary = "The node has other SQL rows than another member. Run `moonclave repair doctor "
      .. "--rows`, which shows the difference and how to repair it.",
  },
  {
    name = "RowsUncompared",
    severity = "warning",
    duration = "5m",
    condition = "moonclave_sql_comparison_age_seconds > 600",
    summary = "The node no longer compares its SQL rows with the other members. Run "
      .. "`moonclave health` to find the cause.",
  },
  {
    name = "StateDiverged",
    severity = "warning",
    duration = "0m",
    condition = "increase(moonclave_state_divergences_total[1h]) > 0",
    summary = "The node's state has diverged from that of the other nodes. Run `moonclave "
      .. "check` on the app, and test the machine's memory.",
  },
  {
    name = "ArchiveOld",
    severity = "warning",
    duration = "2m",
    condition = "max by (job) (max_over_time(moonclave_archive_index[1w])) > 0 unless min by "
      .. "(job) (moonclave_archive_age_seconds and moonclave_archive_index > 0) < 60",
    summary = "The backup archive may be missing recent writes. Check that `moonclave backup "
      .. "--follow` is running, and read its output.",
  },
  {
    name = "CertificateExpires",
    severity = "warning",
    duration = "5m",
    condition = "moonclave_certificate_remaining_seconds < 14 * 86400 unless "
      .. "moonclave_certificate_remaining_seconds > moonclave_certificate_notice_seconds",
    summary = "The node's TLS certificate expires soon, or has expired. Replace its files.",
  },
  {
    name = "TokenExpires",
    severity = "warning",
    duration = "15m",
    condition = "min by (job, token) (moonclave_token_remaining_seconds) < 14 * 86400",
    summary = "The token `{{ $labels.token }}` expires within two weeks, or has expired. Give "
      .. "its clients a new one.",
  },
  {
    name = "WorkerFaults",
    severity = "warning",
    duration = "0m",
    condition = "increase(moonclave_api_worker_faults_total[10m]) > 0",
    summary = "A worker process that runs api.lua has stalled or crashed. Read the node's log.",
  },
  {
    name = "AppProblem",
    severity = "warning",
    duration = "5m",
    condition = "max by (job, code) "
      .. '(moonclave_app_problems{code!="timer_failed",code!="call_failing",'
      .. 'severity="warning"}) > 0',
    summary = "The app reports the problem `{{ $labels.code }}`. Run `moonclave health` for "
      .. "advice.",
  },
  {
    name = "CallsFail",
    severity = "warning",
    duration = "2m",
    condition = "max by (job, kind, name) (moonclave_app_failing_calls) > 0",
    summary = "The {{ $labels.kind }} `{{ $labels.name }}` keeps failing through a bug of the "
      .. "app. Correct the app, or roll it back.",
  },
  {
    name = "CallsUnavailable",
    severity = "warning",
    duration = "10m",
    condition = "sum by (job, kind, name) (rate(moonclave_app_errors_total[5m])) / sum by "
      .. "(job, kind, name) (rate(moonclave_app_calls_total[5m])) > 0.05 unless on (job, "
      .. "kind, name) moonclave_app_failing_calls",
    summary = "Over 5% of the calls of `{{ $labels.name }}` end in errors such as timeouts. "
      .. "Run `moonclave health`, and check the services that the app calls.",
  },
  {
    name = "TimersFail",
    severity = "warning",
    duration = "0m",
    condition = "max by (job) "
      .. '(moonclave_app_problems{code="timer_failed",severity="warning"}) > 0',
    summary = "Timers have failed, or keep being rejected. Run `moonclave health` for advice.",
  },
  {
    name = "NeedsRemedy",
    severity = "warning",
    duration = "15m",
    condition = 'max by (job, remedy) (moonclave_problems{severity!="note",remedy!="wait"}) > '
      .. "0",
    summary = "A problem has needed the remedy `{{ $labels.remedy }}` for 15 minutes. Run "
      .. "`moonclave health`, and see that remedy in `moonclave help problems`.",
  },
}
