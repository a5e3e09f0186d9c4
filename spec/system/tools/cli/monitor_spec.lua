-- `moonclave monitor`: promtool checks the alert rules and the expressions of the Grafana board.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.base.printer".json
local reader = require "support.clients.reader"
local shell = require "support.shell"

local SLOW = "disk_persist_duration_seconds_bucket"
local ROUTE = '{kind="route",name="GET /a"}'
-- Each row has a series, its values on a healthy node (one per minute), and the values that make
-- exactly one alert fire.
local SERIES = {
  { 'role{role="leader"}', "1x4 0 1x14", NoLeader = "0x20" },
  { 'role{role="follower"}', "0x20" },
  { "info", "1x20", ClusterDown = "1 stale" },
  { "disk_full", "0x20", DiskFull = "0x19 1" },
  { "state_trusted", "1x4 0 1x14", StateNotTrusted = "0x20" },
  { "up", "1x4 0 1x14", NodeDown = "0x20" },
  { "ready", "0x2 1x17", NodeNotReady = "0x20" },
  { "peer_silent_seconds", "0.1x4 40 0.1x14", PeerSilent = "0+60x20" },
  { "peer_lag_entries", "50000x2 300x17", PeerBehind = "0+2000x20" },
  { "term", "1 2 3 4x17", ManyElections = "1+1x20" },
  { SLOW .. '{le="0.131072"}', "0+999x20", SlowDisk = "0+900x20" },
  { SLOW .. '{le="0.524288"}', "0+1000x20" },
  { SLOW .. '{le="+Inf"}', "0+1000x20" },
  { "sql_file_bytes", "400x20", NoSpaceForCopy = "600x20" },
  { "disk_free_bytes", "500x4 300 500x14" },
  { "sql_locked", "0x4 1 0x14" },
  { "sql_differing_members", "0x20", RowsDiffer = "0x9 1x10" },
  { "sql_comparison_age_seconds", "1x4 700 1x14", RowsUncompared = "0+60x20" },
  { "sql_wal_bytes", "0x4 900000000 0x14", TablesInUse = "900000000x20" },
  { "peer_clock_offset_seconds", "-1x20", ClockOff = "-3x20" },
  { 'limit_used{limit="state"}', "70x20", LimitNear = "90x20" },
  { 'limit_max{limit="state"}', "0x9 100x10" },
  { "state_divergences_total", "1x9 0x10", StateDiverged = "0x9 1x10" },
  { "archive_index", "7x4 0 7x14", ArchiveOld = "7x4 0x15" },
  { "archive_age_seconds", "1x8 70 1x10", ArchiveOld = "1x4 0+1x15" },
  { "certificate_remaining_seconds", "1300000-60x20", CertificateExpires = "1200000-60x20" },
  -- The node above is of a release without a notice, and this one has a certificate of six days.
  { 'certificate_remaining_seconds{id="b"}', "400000-60x20" },
  { 'certificate_notice_seconds{id="b"}', "129600x20" },
  { 'token_remaining_seconds{token="a"}', "600-60x9 stale", TokenExpires = "1200000-60x20" },
  { "api_worker_faults_total", "3x20", WorkerFaults = "3x15 4x4" },
  { 'app_problems{code="a.b",severity="warning"}', "0x4 3x2 0x12", AppProblem = "3x20" },
  { 'app_problems{code="a.c",severity="critical"}', "0x4 3 0x14", AppCritical = "3x20" },
  { 'app_problems{code="a.d",severity="note"}', "3x20" },
  { 'problems{remedy="repair",severity="warning"}', "1x9 0x10", NeedsRemedy = "1x20" },
  { 'problems{remedy="repair",severity="note"}', "1x20" },
  { 'problems{remedy="wait",severity="warning"}', "1x20" },
  { 'problems{code="paused",severity="note"}', "1x9 stale", PolicyPaused = "1x20" },
  { 'problems{code="no_app",remedy="restore_or_deploy"}', "1 stale", NoApp = "1x9 stale" },
  { 'problems{code="apply_blocked",remedy="repair"}', "1 stale", ApplyStopped = "1x9 stale" },
  { 'problems{code="apply_stopped",remedy="check_machine"}', "1 stale" },
  { "timers_failed_total", "0+1x20" }, -- A temporary rejection counts here too.
  { 'app_problems{code="timer_failed",severity="note"}', "1x20" },
  { 'app_problems{code="timer_failed",severity="warning"}', "0x20", TimersFail = "0x9 1x10" },
  -- Half of this route's calls are rejected, and the others get 503 while the leader changes.
  { "app_calls_total" .. ROUTE, "0+100x20" },
  { "app_rejections_total" .. ROUTE, "0+50x20" },
  {
    "app_errors_total" .. ROUTE,
    "0x4 50 100x14",
    CallsFail = "0+9x20",
    CallsUnavailable = "0+9x20",
  },
  { 'app_invariant_rows{name="a"}', "0x9 stale", InvariantBroken = "0x9 1x10" },
  {
    'app_problems{code="invariant_broken",severity="critical"}',
    "0x20",
    InvariantBroken = "0x9 1x10",
  },
  { "app_failing_calls" .. ROUTE, "_x15 5 stale", CallsFail = "9+9x20" },
  {
    'app_problems{code="call_failing",severity="warning"}',
    "_x15 5 stale",
    CallsFail = "9+9x20",
  },
}

-- Returns a unit test for promtool: within twenty minutes only this alert fires, or none if it is
-- nil.
local function scene(alert)
  local input = { { series = 'up{job="other"}', values = "0x20" } }
  for _, row in ipairs(SERIES) do
    local name, labels = row[1]:match "^([%l_]+){?(.-)}?$"
    local series = ('%s%s{job="shop",instance="n1",%s}'):format(
      name == "up" and "" or "moonclave_",
      name,
      labels
    )
    input[#input + 1] = { series = series, values = row[alert] or row[2] }
  end
  return {
    interval = "1m",
    input_series = input,
    promql_expr_test = {
      {
        expr = 'count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[1h]))',
        eval_time = "20m",
        exp_samples = {
          alert and { labels = ('{alertname="Moonclave%s"}'):format(alert), value = 1 },
        },
      },
    },
  }
end

describe("moonclave monitor", function()
  local rules = shell.must("'%s' monitor alerts --job shop", shell.program)
  local board = shell.must("'%s' monitor grafana", shell.program)

  local function promtool(verb, input)
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/rules.yml", rules)
    shell.write(folder.path .. "/input.yml", json(input))
    return expect.exit(
      0,
      shell.run("cd '%s' && env -u LD_PRELOAD promtool %s rules input.yml", folder.path, verb)
    )
  end

  it(
    "has alerts that each fire for their own fault, but not for rejections or a failover #extra",
    function()
      local tests = { scene() }
      for alert in rules:gmatch "alert: Moonclave(%a+)" do
        tests[#tests + 1] = scene(alert)
      end
      assert.equal(32, #tests)
      promtool("test", { rule_files = { "rules.yml" }, tests = tests })
    end
  )

  it("has a board whose expressions parse #extra", function()
    local list = {}
    for expression in board:gmatch '"expr":"(.-[^\\])"' do
      list[#list + 1] = {
        record = "r" .. #list,
        expr = expression:gsub("\\", ""):gsub("%$__rate_interval", "1m"),
      }
    end
    assert.matches(
      "SUCCESS: 1%d%d rules",
      promtool("check", { groups = { { name = "board", rules = list } } })
    )
  end)

  it(
    "has a board that begins with the whole cluster's calls, and marks deploys #extra",
    function()
      local decoded, input, checks = require "dkjson".decode(board), {}, {}
      for series, values in pairs {
        ['app_calls_total{kind="command",name="a",'] = "0+600x9",
        ['app_calls_total{kind="route",name="b",'] = "0+600x9",
        ['app_errors_total{kind="command",name="a",'] = "0x9",
        ['app_errors_total{kind="route",name="b",'] = "0+60x9",
        ['app_failing_calls{kind="route",name="b",'] = "7x9",
        ["app_index{"] = "1x4 8x4",
      } do
        for node = 1, 2 do
          local name = ('moonclave_%sjob="$job",instance="n%d"}'):format(series, node)
          input[#input + 1] = { series = name, values = values }
        end
      end
      local function check(target, time, values)
        local samples = {}
        for labels, value in pairs(values) do
          samples[#samples + 1] = { labels = labels, value = value }
        end
        local expression = target.expr:gsub("%$__rate_interval", "2m")
        checks[#checks + 1] = { expr = expression, eval_time = time, exp_samples = samples }
      end
      local panels, deploys = decoded.panels, decoded.annotations.list[1]
      check(panels[1].targets[1], "5m", { ['{kind="route",name="b"}'] = 7 })
      check(panels[2].targets[1], "5m", { ['{kind="command"}'] = 10, ['{kind="route"}'] = 20 })
      check(panels[3].targets[1], "5m", { ['{kind="route",name="b"}'] = 2 })
      check(deploys, "5m", { ["{}"] = 8 })
      check(deploys, "6m", {})
      promtool(
        "test",
        { tests = { { interval = "1m", input_series = input, promql_expr_test = checks } } }
      )
    end
  )

  cluster.it(
    "works as the guide says, names only series that nodes serve, and draws them all #extra",
    function()
      cluster.in_folder(function(folder)
        local someone <close> = reader.new(folder)
        assert.equal(5, someone:follow(reader.path "monitoring"))
        cluster.eventually("the leader knows its peers", function()
          local served = shell.must(
            "LD_PRELOAD= curl -s --noproxy '*' 'http://127.0.0.1:[%d-%d]/metrics'",
            someone.port + 3,
            someone.port + 5
          )
          for name in served:gmatch "# TYPE (%S+)" do
            assert(board:find(name .. "[_bucket]*{"), name)
          end
          for name in (board .. rules):gmatch "moonclave_[%w_]+" do
            -- These nodes have no certificate, tokens or bugs, so those metrics have no samples.
            local is_empty = name:find "_remaining_seconds$"
              or name:find "_notice_seconds$"
              or name:find "_failing_calls$"
              or name:find "_invariant_rows$"
            local line = is_empty and "\n# TYPE " or "\n"
            if not served:find(line .. name .. "[ {]") then return false, name end
          end
          return true
        end)
      end)
    end
  )

  it("rejects an unknown subject and an invalid job name", function()
    assert.matches(
      "say what to print",
      expect.exit(2, shell.run("'%s' monitor bored", shell.program))
    )
    assert.matches(
      "use only letters",
      expect.exit(2, shell.run("'%s' monitor alerts --job 'a: b'", shell.program))
    )
  end)
end)
