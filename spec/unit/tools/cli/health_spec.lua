-- The health of a cluster, evaluated from its servers and problems.
local health = require "moonclave.node.monitor.health"

local NOTE = { code = "joint", id = "", text = "changing", disables = false, note = true }
local SLOW = { code = "slow", id = "n1", text = "is slow", disables = false, note = false }
local SILENT = { code = "silent", id = "n2", text = "is silent", disables = true, note = false }
local LAG = { code = "lag", id = "n3", text = "lags", disables = true, note = false }
local STUCK = { code = "flows.stuck", id = "", text = "flows: stuck", severity = "critical" }

-- The report of the leader n1. A letter for each server: v is a voter, l a learner.
local function report(letters, changes)
  local input = { id = "n1", leader = "n1", leads = true, servers = {} }
  for i, letter in letters:gmatch "()(.)" do
    input.servers[i] = { id = "n" .. i, address = "a:" .. i, votes = letter ~= "l" }
  end
  for k, v in pairs(changes or {}) do
    input[k] = v
  end
  return input
end

local function judge(input, ...)
  input.problems = { ... }
  return health.evaluate(input)
end

local function disputed(id) return { code = "disputed", id = id, text = "differs" } end
local function halted(id)
  return { code = "apply_stopped", id = id, text = "has halted", disables = true }
end

local function no_api(id) return { code = "no_api", id = id, text = "is broken" } end

local NO_LEADER = { leader = "", leads = false, leaderless_ms = 0 }

describe("a health report", function()
  -- stylua: ignore
  for text, case in pairs {
    ["healthy: 3 of 3 voters, survives the loss of 1"] = { report "vvvl" },
    ["healthy: 3 of 3 voters, survives the loss of 1: changing"] = { report "vvv", NOTE },
    ["healthy: as far as n1 can tell; n2 leads and knows more"] =
      { report("vvv", { leader = "n2", leads = false }) },
    ["degraded: 4 of 5 voters, survives the loss of 1: n3 lags"] = { report "vvvvv", LAG },
    ["degraded: 3 of 3 voters, survives the loss of 1: n1 is slow (and 1 more)"] =
      { report "vvv", SLOW, NOTE },
    ["degraded: 1 of 3 voters, no further failure can be survived: n3 lags (and 1 more)"] =
      { report "vvv", SILENT, LAG },
    ["degraded: 2 of 2 voters, no failure can be survived: that takes at least three voters"] =
      { report "vv" },
    ["degraded: 2 of 2 voters, no failure can be survived: that takes at least three voters; "
      .. "also: changing"] = { report "vv", NOTE },
    ["app degraded: 3 of 3 voters, survives the loss of 1: flows: stuck (and 1 more)"] =
      { report "vvv", NOTE, STUCK },
    ["degraded: 3 of 3 voters, survives the loss of 1: n1 is slow (and 2 more)"] =
      { report "vvv", STUCK, SLOW, NOTE },
    ["unavailable: the nodes disagree: n1 differs"] = { report "vvv", disputed "n1" },
    ["degraded: 3 of 3 voters, survives the loss of 1: n2 differs"] =
      { report "vvv", disputed "n2" },
    ["unavailable: the leader cannot serve commands: n1 is full"] =
      { report "v", { code = "disk_full", id = "n1", text = "is full", disables = true } },
    ["unavailable: the leader cannot serve commands: n1 has halted"] =
      { report "vvv", halted "n1" },
    ["degraded: 2 of 3 voters, no further failure can be survived: n2 has halted"] =
      { report "vvv", halted "n2" },
    ["degraded: 3 of 3 voters, survives the loss of 1: n2 is broken (and 1 more)"] =
      { report "vvv", SLOW, no_api "n2" },
    ["degraded: 3 of 3 voters, no failure can be survived: n2 is broken (and 1 more)"] =
      { report "vvv", no_api "n2", no_api "n3" },
    ["unavailable: no healthy voter runs api.lua: n1 is broken (and 2 more)"] =
      { report "vvv", no_api "n1", no_api "n2", no_api "n3" },
    ["unavailable: no healthy voter runs api.lua: n2 is silent (and 2 more)"] =
      { report "vvv", no_api "n1", SILENT, no_api "n3" },
    ["unavailable: no leader for 1.5 s"] =
      { report("", { leader = "", leads = false, leaderless_ms = 1500 }) },
    ["unavailable: no leader: n3 lags"] = { report("", NO_LEADER), LAG },
  } do
    it("says " .. text, function() assert.equal(text, judge(table.unpack(case)).text) end)
  end

  it("adds the remedies that a node of an earlier release has left out", function()
    for code, remedy in pairs {
      wiped = "replace_node",
      state = "change_setting",
      ["jobs.workers_busy"] = "add_capacity",
      ["app.workers_busy"] = "fix_app",
      ["own.invented"] = "fix_app",
    } do
      local judged = judge(report "vvv", { code = code, id = "", text = "" })
      assert.same({ remedy, remedy }, { judged.remedy, judged.problems[1].remedy })
    end
    local newer = { code = "new", id = "", text = "", remedy = "newer" }
    assert.equal("newer", judge(report "vvv", newer).remedy)
  end)

  it("has a remedy for a missing leader and for too few voters, which have no code", function()
    assert.equal("", judge(report "vvv").remedy)
    assert.equal("wait", judge(report "vvv", NOTE).remedy)
    assert.equal("add_capacity", judge(report "vv", NOTE).remedy)
    assert.equal("check_machine", judge(report("vvv", NO_LEADER), NOTE).remedy)
    local wiped = { code = "wiped", id = "n1", text = "", disables = true }
    assert.equal("replace_node", judge(report("vvv", NO_LEADER), wiped).remedy)
  end)

  it("has no remedy for a healthy cluster with a drain or a pause", function()
    for _, code in ipairs { "drained", "paused" } do
      local note = { code = code, id = "", text = "", note = true }
      assert.equal("", judge(report "vvv", note).remedy)
    end
  end)

  it("gives the remedy of the app's problem despite too few voters #extra", function()
    for _, voters in ipairs { "v", "vv" } do
      local judged = judge(report(voters), NOTE, STUCK)
      assert.same({ "degraded", "fix_app" }, { judged.state, judged.remedy })
    end
  end)

  it("gives the first of the most important problems as its reason", function()
    for why, problems in pairs {
      [""] = {},
      slow = { NOTE, SLOW, { code = "later", id = "" } },
      silent = { SLOW, SILENT, NOTE, SLOW },
      lag = { SILENT, LAG },
    } do
      assert.equal(why, judge(report "vvv", table.unpack(problems)).why)
    end
  end)
end)

describe("the health rules", function()
  -- Returns the status of a healthy leader n1, whose only peer is n2.
  local function healthy()
    -- stylua: ignore
    return {
      id = "n1", leader = "n1", leads = true, role = "leader", ready = true, lua = "5.4.4",
      version = "1", wall_ms = 100000, consistency = "consistent", leaderless_us = 0, halted_at = 0,
      deploying_at = 0, lost_index = 0, dropped_index = 0, disk_waits_us = 0,
      state_bytes = 0, memory_bytes = 0, app = {}, limits = {}, tasks = {}, timers = {},
      policy = { problem = "", oscillations = 0, stuck_ms = 0, stable_ms = 10000, voters_min = 3 },
      snapshot = { installing = 0, restore_index = 0 }, state_bytes_max = 0,
      workers = { serving = 1, wanted = 1 }, process = { log_lines_unreported = 0 },
      divergence = { key = "", repairs = 0 }, sessions = { bytes = 0, key_bytes = 0 },
      purge_index = 0, purged_index = 0, time_ms = 0, app_health = { time_ms = 0 },
      archive = { expected = false, age_ms = 100000, gap = 0 }, expiring_tokens = {},
      tables_comparison = { age_us = 0, differing = {} },
      tables_file = { bytes = 0, needed_bytes = 0, wal_bytes = 0 },
      settings = { election_timeout_ms = 1000 }, connected = { n2 = true },
      configuration = { { id = "n1", votes = true }, { id = "n2", votes = true } },
      peers = { { id = "n2", silent_us = 0, caught_up = true, lag = 0 } },
    }
  end

  local function problems(status)
    local lines = {}
    for i, problem in ipairs(health.report(status).problems) do
      lines[i] = ("%s%s %s: %s"):format(
        problem.code,
        problem.note and "?" or "",
        problem.id,
        problem.text
      )
    end
    return table.concat(lines, "\n")
  end

  it("reports a missing worker as a note, unless workers fail repeatedly", function()
    local status = healthy()
    status.workers = { serving = 0, wanted = 1, fault = "stalled", fault_repeats = false }
    assert.equal("worker? n1: had a worker that stalled", problems(status))
    status.workers.fault_repeats = true
    assert.equal("worker n1: had a worker that stalled", problems(status))
  end)

  -- Returns the status of the leader n1 of working members, each given as a word. The word is the
  -- member's zone, or "-" for none. A capital letter or "+" makes it a voter.
  local function in_zones(words)
    local status = healthy()
    status.configuration, status.peers = {}, {}
    for word in words:gmatch "%S+" do
      local id = "n" .. #status.configuration + 1
      local member =
        { id = id, votes = word:find "[%u+]" ~= nil, zone = word:lower():match "%l" }
      member.wanted = member.votes and "voter" or "learner"
      table.insert(status.configuration, member)
      if id ~= "n1" then
        status.connected[id] = true
        table.insert(status.peers, { id = id, silent_us = 0, caught_up = true, lag = 0 })
      end
    end
    return status
  end

  local function why(status) return health.report(status).why end

  it("name a zone whose loss is fatal only if the members allow better voters", function()
    for words, code in pairs {
      ["A A B c"] = "zone",
      ["A A B C"] = "zone",
      ["A A + -"] = "zone",
      ["A A A B B c"] = "zone",
      ["A A B"] = "",
      ["A A B b b"] = "",
      ["A A A a"] = "",
      ["A B C a"] = "",
      ["A A B B C"] = "",
      ["+ + + a"] = "",
    } do
      assert.equal(code, why(in_zones(words)), words)
    end
    assert.matches(
      "^degraded: 3 of 3 voters, survives the loss of 1, but not of zone a: zone a has 2 of the 3",
      health.report(in_zones "A A B c").text
    )
  end)

  it("do not propose voters that policy_voters_min rules out", function()
    local status = in_zones "A A A B C"
    assert.equal("zone", why(status))
    status.policy.voters_min = 5
    assert.equal("", why(status))
  end)

  it(
    "do not propose a member that is drained, a replica, behind or not yet in a plan",
    function()
      for _, change in ipairs {
        function(status) status.configuration[4].drained = true end,
        function(status) status.configuration[4].pin = "learner" end,
        function(status) status.configuration[4].wanted = "replica" end,
        function(status) status.configuration[4].wanted = nil end,
        function(status) status.policy.paused = true end,
        function(status) status.peers[3].caught_up = false end,
        function(status) status.connected.n4 = false end,
      } do
        local status = in_zones "A A B c"
        change(status)
        assert.not_matches("zone", problems(status))
      end
    end
  )

  it("say which zones the working voters can lose", function()
    local status = in_zones "A A B B C c"
    local summary = "healthy: 5 of 5 voters, survives the loss of 2 or of any zone"
    assert.equal(summary, health.report(status).text)
    status.peers[4].silent_us = 2000000
    assert.matches("loss of 1, but not of zone a or b: n5 silent", health.report(status).text)
    assert.same({ "a", "b" }, health.report(status).fatal_zones)
    assert.is_nil(health.report(in_zones "+ + + a").fatal_zones)
  end)

  it("report a plan that has been stuck for long, or has undone itself repeatedly", function()
    local status = in_zones "+ + +"
    status.policy.stuck_ms, status.policy.stuck_reason = 29999, "n4 has not caught up"
    status.policy.oscillations = 1
    assert.equal("", problems(status))
    status.policy.stuck_ms = 30000
    assert.matches("^plan_stuck : .* for 30 s: n4 has not caught up$", problems(status))
    status.policy.stuck_ms, status.policy.oscillations = 0, 2
    assert.matches("^plan_oscillates : .* has undone 2 of its own", problems(status))
  end)

  it("note a pause, the drained members, and a pinned voter that is silent", function()
    local status = in_zones "+ + + - -"
    status.policy.paused, status.configuration[2].pin = true, "voter"
    status.configuration[4].drained, status.configuration[5].drained = true, true
    assert.matches(
      "^paused%? : [^\n]*\ndrained%? : n4, n5 are drained[^\n]*$",
      problems(status)
    )
    assert.equal("healthy", health.report(status).state)
    status.peers[1].silent_us = 2000000
    assert.matches(
      "\npinned%? n2: is pinned as a voter, but does not respond",
      problems(status)
    )
  end)

  it("accept the silence of a drained member, unless it still votes", function()
    local status = in_zones "+ + + -"
    status.peers[3].silent_us = 2000000
    assert.equal("degraded", health.report(status).state)
    status.configuration[4].drained = true
    assert.equal("healthy", health.report(status).state)
    status.configuration[4].votes = true
    assert.matches("^degraded: 3 of 4 voters", health.report(status).text)
  end)

  it("give a connected peer time to answer a leader that has just taken over", function()
    local status = healthy()
    status.handover, status.peers[1] = true, { id = "n2", lag = 7, match = 0 }
    assert.equal("", problems(status))
    status.peers[1].silent_us = 0
    assert.equal("", problems(status))
    status.peers[1].match = 3
    assert.equal("", problems(status))
    status.peers[1].lag = 1001
    assert.equal("lag n2: is 1001 entries behind", problems(status))
    status.peers[1], status.connected.n2 = { id = "n2", lag = 7, match = 0 }, nil
    assert.equal("silent n2: has not answered in this term", problems(status))
    status.handover, status.connected.n2 = false, true
    assert.equal("silent n2: has not answered in this term", problems(status))
  end)

  it("report slow applying as a note, unless commands are slow repeatedly", function()
    local status = healthy()
    status.slow_apply = { command = "", command_count = 0, longest_us = 131000 }
    assert.equal("slow_apply? n1: applies slowly: an entry took 131 ms", problems(status))
    assert.equal("wait", health.report(status).problems[1].remedy)
    status.slow_apply.command, status.slow_apply.command_count = "put", 1
    assert.matches("^slow_apply%? n1: applies slowly: the command put", problems(status))
    status.slow_apply.command_count = 2
    assert.equal("slow_apply n1: applies slowly: the command put took 131 ms", problems(status))
    status.slow_apply.command = "" -- A slower deploy must not hide the slow commands after it.
    assert.equal("slow_apply n1: applies slowly: an entry took 131 ms", problems(status))
  end)

  it("name a slow live query of the leader in a note", function()
    local status = healthy()
    status.slow_live_query = { name = "report", took_us = 1500000 }
    assert.matches(
      "^slow_live_query%? n1: runs the live query report, .* 1500 ms",
      problems(status)
    )
    assert.equal("fix_app", health.report(status).problems[1].remedy)
  end)

  it("report only the most serious problem of a peer, and none of a removed peer", function()
    local status = healthy()
    assert.equal("", problems(status))
    status.peers[1] = { id = "n2", silent_us = 0, lag = 7 }
    assert.equal("lag n2: is 7 entries behind", problems(status))
    status.peers[1].silent_us = 2000000
    assert.equal("silent n2: silent for 2.0 s", problems(status))
    status.peers[1].departed = true
    assert.equal("", problems(status))
  end)

  it(
    "name the followers that hold commands back, and do not count one that is far behind",
    function()
      local status = healthy()
      status.configuration[3], status.connected.n3 = { id = "n3", votes = true }, true
      status.backpressure, status.applied_index, status.commit_index = true, 500, 500
      for i, id in ipairs { "n2", "n3" } do
        status.peers[i] =
          { id = id, silent_us = 0, lag = 0, applied_index = 400, apply_window = 100 }
      end
      assert.matches(
        "loss of 1: commands wait, .* than n2 and n3 can apply",
        health.report(status).text
      )
      status.peers[1].fitness = "behind"
      assert.matches(
        "^degraded: 2 of 3 .* n2 is far behind: it has 100 entries",
        health.report(status).text
      )
    end
  )

  it("show the progress of the SQL tables that a peer fetches before a snapshot", function()
    local status = healthy()
    local peer = status.peers[1]
    peer.snapshot_transfer = { received_bytes = 0, bytes = 1350 }
    peer.tables_copy = { received_bytes = 3 << 20, bytes = 8 << 20 }
    assert.equal("snapshot n2: is fetching the SQL tables: 3.0 of 8.0 MiB", problems(status))
    peer.snapshot_transfer.received_bytes = 100
    assert.equal("snapshot n2: gets a snapshot: 100 of 1350 bytes", problems(status))
  end)

  it("note a purge, and what it waits for, until the node has finished it", function()
    local status = healthy()
    status.purge_index, status.purged_index = 20, 10
    status.snapshot.index, status.first_index = 15, 5
    assert.equal(
      "purge? n1: has not finished the purge at index 20: it has not finished a snapshot",
      problems(status)
    )
    status.snapshot.index, status.first_index = 20, 21
    status.archive = { expected = true, index = 19, age_ms = 0, gap = 0 }
    assert.matches("^purge%? n1: .* keeps its log for the archiver", problems(status))
    status.purged_index = 20
    assert.equal("", problems(status))
  end)

  it("report rows that differ, and a comparison of rows that has stopped", function()
    local status = healthy()
    status.tables_comparison.differing = { n2 = "a", n3 = "b", n4 = "a" }
    assert.matches(
      "^rows_differ n1: has other rows in the table a than n2, n4: ",
      problems(status)
    )
    status.tables_comparison = { differing = {}, age_us = 660000000 }
    assert.matches("^rows_uncompared n1: .* for 11 minutes", problems(status))
  end)

  it("warn of a disk without space for a second copy of the SQL tables", function()
    local status = healthy()
    status.tables_file.bytes, status.snapshot.size, status.disk_free_bytes =
      60 << 20, 1350, 61 << 20
    assert.equal("", problems(status))
    status.disk_free_bytes = 40 << 20
    assert.matches("^tables_space n1: has 40 MiB of free .* %(60 MiB%)", problems(status))
    status.configuration[3] = { id = "n3", votes = true }
    assert.matches("^tables_space%? n1: .* give it more disk space$", problems(status))
  end)

  it("name the space that a copy needs only if the free space is known", function()
    local status = healthy()
    status.tables, status.tables_file.needed_bytes = "lacking", 60 << 20
    status.disk_free_bytes = nil
    assert.matches("lacks rows of the SQL tables", problems(status))
    status.disk_free_bytes = 40 << 20
    assert.matches("needs 61 MiB of free disk space .* has 40", problems(status))
  end)

  it("report an unfinished restore as a note, even before its first piece", function()
    local status = healthy()
    status.snapshot.restore_index, status.snapshot.staged = 7, 0
    assert.matches("^restore%? : a restore is under way[^\n]*$", problems(status))
    status.app.waiting = true
    assert.matches("^no_app : a restore has begun[^\n]*$", problems(status))
  end)

  it("report a leader that cannot validate a new index", function()
    local status = healthy()
    status.tables_indexes = { building = 0, validating = 1, failed = 0 }
    assert.equal("", problems(status))
    status.tables_indexes.error = "cannot validate t.i"
    assert.equal("tables n1: cannot validate t.i", problems(status))
  end)

  it("choose the remedy for the SQL tables by the cause", function()
    local status = healthy()
    for tables, remedy in pairs { full = "add_capacity", locked = "check_machine" } do
      status.tables = tables
      assert.equal(remedy, health.report(status).problems[1].remedy)
    end
    status.tables, status.tables_copy = "lacking", { received_bytes = 0, bytes = 1 }
    assert.equal("wait", health.report(status).problems[1].remedy)
  end)

  it("estimate the time to catch up only for a node that can apply entries", function()
    local status = healthy()
    status.far_behind, status.apply_lag_us, status.apply_pending = true, 3746e6, 9
    status.applied_index = 500
    assert.matches("far behind: it needs about 3746 s to apply 9 entries", problems(status))
    local cases = { { "lacking" }, { "full" }, { "locked" }, { status.tables, "writer" } }
    for _, case in ipairs(cases) do
      status.tables, status.tables_wait = case[1], case[2]
      assert.matches("far behind: it has 9 entries to apply", problems(status))
    end
  end)

  it("report a server that has another release of Lua than the leader", function()
    local status = healthy()
    status.configuration[2].lua = "5.4.4"
    assert.equal("", problems(status))
    status.configuration[2].lua = "5.4.6"
    assert.matches(
      "^lua n2: has Lua 5.4.6, n1 has 5.4.4: .*install one release$",
      problems(status)
    )
  end)

  it("name a member whose release would ignore the hold after a restore", function()
    local status = healthy()
    status.version, status.configuration[2].version = "1.2.0", "1.1.0"
    assert.not_matches("work_held", problems(status))
    status.work_held = true
    assert.matches("work_held n2: runs 1.1.0, which would run the held", problems(status))
  end)

  it("do not blame the app for work that waits for the end of a hold", function()
    local status = healthy()
    local function reported(code) return { result = { { code = code, message = "waits" } } } end
    status.app_health.functions = {
      cron = reported "schedule_late",
      flows = reported "suspended",
      jobs = reported "not_taken",
    }
    status.app_health.failed_timers =
      { sweep = { count = 1, pending = true, due_ms = 0, failed_ms = 3600000 } }
    local function codes() return (problems(status):gsub("[? ][^\n]*", "")) end
    assert.equal("cron.schedule_late\nflows.suspended\njobs.not_taken\ntimer_failed", codes())
    status.work_held = true
    assert.equal("work_held\nflows.suspended", codes())
  end)

  it("treat a replicated time as a note unless it is more than a minute ahead", function()
    local status = healthy()
    for off_ms, text in pairs {
      [2000] = "^$",
      [-7200000] = "^time%? : the replicated time is 2.0 hours behind",
      [60000] = "^time%? : the replicated time is 60.0 s ahead",
      [60001] = "^time : .*repair time",
    } do
      status.time_off_ms = off_ms
      assert.matches(text, problems(status))
    end
    status.time_off_ms, status.time_held_ms = -40 * 86400000, 40 * 86400000
    assert.matches("^time_held : [^\n]*40.0 days behind[^\n]*%-%-forward`$", problems(status))
  end)

  it("report a cluster-wide limit only on a node that is ready", function()
    local status = healthy()
    status.limits.state = { scope = "cluster", warning = "uses much" }
    status.limits.disk = { scope = "node", warning = "uses more" }
    assert.equal("disk n1: uses more\nstate : the cluster uses much", problems(status))
    status.ready = false
    assert.equal("disk n1: uses more", problems(status))
  end)

  it("report an archive that is more than a minute behind, and note its gap", function()
    local status = healthy()
    status.archive = { expected = true, age_ms = 60000, gap = 0 }
    assert.equal("", problems(status))
    status.archive.age_ms = 61000
    assert.matches(
      "^archive : the archive is at least 61 s behind.*%-%-unfollow`$",
      problems(status)
    )
    status.archive.age_ms, status.archive.gap = 0, 77
    assert.matches("^archive_gap%? : the archive has a gap from entry 77 ", problems(status))
  end)

  it("forget the failure of a task after a minute", function()
    local status = healthy()
    status.tasks[1] = { name = "a", state = "running", error = "no", failed_ms = 40000 }
    assert.equal("task? n1: had an error in task a: no", problems(status))
    status.tasks[1].failed_ms = 39999
    assert.equal("", problems(status))
  end)

  it("report a task that keeps failing even while it runs, as a problem of the app", function()
    local status = healthy()
    status.tasks[1] =
      { name = "a", state = "running", error = "no", failed_ms = 99000, failures_in_row = 3 }
    assert.equal("task n1: had an error in task a: no", problems(status))
    assert.equal("warning", health.report(status).problems[1].severity)
  end)

  it("report timers that are 10 seconds late, and as critical after 5 minutes", function()
    local status = healthy()
    for late_ms, severity in pairs { [9999] = false, [10000] = "warning", [300000] = "critical" } do
      status.timers.late_ms = late_ms
      local problem = health.report(status).problems[1]
      assert.equal(severity, problem ~= nil and problem.severity)
    end
  end)

  it("note a leader that has no workers for the app's api.lua", function()
    local status = healthy()
    status.workers, status.settings.api_workers =
      { serving = 0, wanted = 0, api_failed = true }, 0
    assert.matches("^no_workers%? n1: .*tasks and actions do not run", problems(status))
    status.leads = false
    assert.equal("", problems(status))
  end)

  it(
    "note that the app's health functions could not run, if their last results are old",
    function()
      local status = healthy()
      status.time_ms = 12000
      assert.matches("^health_delayed%? n1: is busy with a long call", problems(status))
    end
  )

  it("truncate a long error message without splitting a character", function()
    for _, padding in ipairs { "", "x", "xx" } do
      local status = healthy()
      status.app.error = padding .. ("€"):rep(200)
      local text = health.report(status).problems[1].text
      assert.is_true(#text >= 318 and #text <= 320 and utf8.len(text) ~= nil)
    end
  end)
end)

describe("the rule for an unfinished upgrade", function()
  it("gives a note once every member is known to support a higher level", function()
    local rule
    for _, row in ipairs(require "moonclave.node.monitor.rules") do
      if row[1] == "upgrade" then rule = row end
    end
    local function check(level, level_max)
      local members = { { level_max = 2 }, { level_max = level_max } }
      return rule[4] { leads = true, level = level, configuration = members }
    end
    assert.equal("note", rule[3])
    assert.matches("runs level 1, .*`moonclave upgrade finalize`", check(1, 2))
    for _, case in ipairs { { 1, 1 }, { 1 }, { 2, 2 }, { 0, 2 } } do
      assert.is_falsy(check(case[1], case[2]))
    end
  end)
end)
