-- The alert rules are made from monitor/alerts.lua, and the Grafana board from monitor/metrics.lua.
local alert_rules = require "moonclave.node.monitor.alerts"
local flags = require "moonclave.cli.shell.flags"
local json = require "moonclave.base.printer".json
local metric_groups = require "moonclave.node.monitor.metrics"
local prometheus = require "moonclave.node.monitor.prometheus"

-- Limits each metric of an expression to the series that match.
local function scoped(expression, matcher)
  return (
    expression:gsub("([%w_]+)({?)", function(name, brace)
      if name == "up" or name:find "^moonclave_" or name:find "^process_" then
        return name .. "{" .. matcher .. (brace == "" and "}" or ",")
      end
    end)
  )
end

-- ---- the rules ----

local RULE = [[
      - alert: Moonclave%s
        expr: %s
        for: %s
        labels:
          severity: %s
        annotations:
          summary: %s]]

local function alerts(job)
  local parts = { "groups:\n  - name: " .. json(job) .. "\n    rules:" }
  for _, rule in ipairs(alert_rules) do
    parts[#parts + 1] = RULE:format(
      rule.name,
      scoped(rule.condition, "job=" .. json(job)),
      rule.duration,
      rule.severity,
      json(rule.summary)
    )
  end
  return table.concat(parts, "\n")
end

-- ---- the board ----

local SOURCE = { type = "prometheus", uid = "${source}" }

-- Returns the cluster's rate of a counter for each call. Every node runs every command, but only
-- one node serves a query or a route.
local function rate_by_call(counter)
  local rate = "%s by (kind, name) (rate(moonclave_app_%s_total{%s}[$__rate_interval]))"
  return ("(%s or %s)"):format(
    rate:format("max", counter, 'kind="command"'),
    rate:format("sum", counter, 'kind!="command"')
  )
end

local FAILING = "sort_desc(max by (kind, name) (moonclave_app_failing_calls))"
local DEPLOYS = "max(moonclave_app_index) > max(moonclave_app_index offset 1m)"
local LATENCY = "histogram_quantile(0.99, sum by (kind, le) (rate("
  .. 'moonclave_http_request_duration_seconds_bucket{kind=~"app|command|query"}'
  .. "[$__rate_interval])))"
local SERVICE = { -- title, expression, unit, legend
  { "Requests", "sum by (kind) " .. rate_by_call "calls", "reqps", "{{kind}}" },
  { "Errors", rate_by_call "errors" .. " > 0", "reqps", "{{kind}} {{name}}" },
  { "HTTP latency (p99)", LATENCY, "s", "{{kind}}" },
}
local FIGURES = { -- title, expression, unit, legend
  {
    "Leader",
    'moonclave_info and on (instance) moonclave_role{role="leader"} == 1',
    "none",
    "{{id}}",
  },
  { "Nodes ready", "sum(moonclave_ready)", "none" },
  { "Voters", "max(moonclave_voters)", "none" },
  { "Entries applied", "max(rate(moonclave_entries_applied_total[$__rate_interval]))", "ops" },
  {
    "Elections in the last hour",
    "max(moonclave_term - min_over_time(moonclave_term[1h]))",
    "none",
  },
  { "State", 'max(moonclave_limit_used{limit="state"})', "bytes" },
}
local OVERVIEW = [[proposals_total command_duration_seconds disk_persist_duration_seconds
  peer_lag_entries http_responses_total process_resident_memory_bytes app_call_seconds_total
  app_rejections_total app_table_bytes]]
local UNITS = { -- the first pattern that matches counts
  { "_bytes_total$", "Bps" },
  { "_seconds_total$", "percentunit" },
  { "_total$", "cps" },
  { "_bytes", "bytes" },
  { "_seconds$", "s" },
  { "", "none" },
}

local function target(id, expression, legend)
  return { refId = id, expr = scoped(expression, 'job="$job"'), legendFormat = legend }
end

local function panel(kind, title, unit, targets)
  return {
    type = kind,
    title = title,
    datasource = SOURCE,
    targets = targets,
    fieldConfig = { defaults = { unit = unit }, overrides = {} },
  }
end

-- A metric's name tells its type and its unit.
local function graph(name, labels)
  local metric, legend, targets =
    prometheus.full_name(name), "{{instance}}" .. labels:gsub(",?(%l+)", " {{%1}}"), {}
  if name:find "_duration_seconds$" then
    for i, percent in ipairs { 50, 99 } do
      local quantile = ("histogram_quantile(0.%d, rate(%s_bucket[$__rate_interval]))"):format(
        percent,
        metric
      )
      targets[i] = target("p" .. percent, quantile, legend .. " p" .. percent)
    end
  else
    targets[1] = target(
      "A",
      name:find "_total$" and ("rate(%s[$__rate_interval])"):format(metric) or metric,
      legend
    )
  end

  local title = name
    :gsub("_seconds$", "")
    :gsub("_total$", " per second")
    :gsub("_", " ")
    :gsub("^.", string.upper)
  for _, unit in ipairs(UNITS) do
    if name:find(unit[1]) then return panel("timeseries", title, unit[2], targets) end
  end
end

local function metrics_named(names)
  local by_name, list = {}, {}
  for _, group in ipairs(metric_groups) do
    for _, metric in ipairs(group) do
      by_name[metric[1]] = metric
    end
  end
  for name in names:gmatch "%S+" do
    list[#list + 1] = assert(by_name[name], name)
  end
  return list
end

local function failing_calls()
  local one =
    panel("stat", "Failing calls", "none", { target("A", FAILING, "{{kind}} {{name}}") })
  one.targets[1].instant, one.options = true, { textMode = "value_and_name" }
  one.fieldConfig.defaults.noValue = "None reported"
  one.fieldConfig.defaults.thresholds =
    { mode = "absolute", steps = { { color = "text" }, { color = "red", value = 1 } } }
  return one
end

local function deploy_marks()
  return {
    name = "Deploys",
    datasource = SOURCE,
    enable = true,
    iconColor = "blue",
    expr = scoped(DEPLOYS, 'job="$job"'),
    step = "1m",
    titleFormat = "Deploy or rollback",
  }
end

local function board(job)
  local panels, count = {}, 0
  local function put(list, one, x, y, w, h)
    count = count + 1
    list[#list + 1], one.id, one.gridPos = one, count, { x = x, y = y, w = w, h = h }
  end

  local function put_graphs(list, metrics, y)
    for i, metric in ipairs(metrics) do
      put(
        list,
        graph(metric[1], metric.labels or ""),
        (i - 1) % 3 * 8,
        y + (i - 1) // 3 * 8,
        8,
        8
      )
    end
  end

  put(panels, failing_calls(), 0, 0, 24, 4)
  for i, row in ipairs(SERVICE) do
    local one = panel("timeseries", row[1], row[3], { target("A", row[2], row[4]) })
    put(panels, one, (i - 1) * 8, 4, 8, 8)
  end

  for i, row in ipairs(FIGURES) do
    local figure = panel("stat", row[1], row[3], { target("A", row[2], row[4]) })
    figure.targets[1].instant, figure.options =
      true, { colorMode = "none", textMode = row[4] and "name" or "value" }
    put(panels, figure, (i - 1) * 4, 12, 4, 4)
  end

  put_graphs(panels, metrics_named(OVERVIEW), 16)
  for i, row in ipairs(metric_groups) do
    local group = { type = "row", title = row.title, collapsed = true, panels = {} }
    put(panels, group, 0, 39 + i, 24, 1)
    put_graphs(group.panels, row, 40 + i)
  end

  return json {
    title = "Moonclave",
    uid = "moonclave",
    schemaVersion = 39,
    refresh = "30s",
    graphTooltip = 1,
    time = { from = "now-1h", to = "now" },
    panels = panels,
    annotations = { list = { deploy_marks() } },
    templating = {
      list = {
        { name = "source", label = "Data source", type = "datasource", query = "prometheus" },
        {
          name = "job",
          label = "Cluster",
          type = "query",
          datasource = SOURCE,
          refresh = 2,
          query = "label_values(moonclave_info, job)",
          current = { text = job, value = job },
        },
      },
    },
  }
end

return {
  summary = "print alert rules for Prometheus, or a dashboard for Grafana",
  usage = "alerts | grafana [--job NAME]",
  help = [[
`alerts` prints a rule file for Prometheus. `grafana` prints a dashboard to import into Grafana: an
overview, and a graph of every metric. Both expect one Prometheus job for each cluster. Neither
needs a running node.

  moonclave monitor alerts > moonclave.rules.yml
  moonclave monitor grafana > moonclave.json
]],
  arguments = { "alerts|grafana" },
  flags = {
    {
      "job",
      "the job_name of the cluster in Prometheus (moonclave)",
      value = "NAME",
      default = "moonclave",
    },
  },
  run = function(options)
    local make = ({ alerts = alerts, grafana = board })[options[1]]
    if not make then
      flags.usage("say what to print: `%s monitor alerts`, or `grafana`", arg[0])
    end
    if not options.job:find "^[%w_./-]+$" then
      flags.usage "--job: use only letters, digits and _ . / -"
    end
    return nil, make(options.job)
  end,
}
