-- The page on alerts, from the rules that `moonclave monitor alerts` prints.
local alerts = require "moonclave.node.monitor.alerts"
local markdown = require "scripts.docs.support.markdown"

local INTRODUCTION = [[
This page is generated from the rules that `moonclave monitor alerts` prints
[for Prometheus](monitoring.md#set-up-prometheus-and-grafana). Each name gets the prefix
`Moonclave`, and an alert fires when its condition has held for the duration. The rules are
unstable, and a few name the `code` of a [problem](problems.md), so print them again after an
upgrade. The others keep working once you have installed them.

`NeedsRemedy` covers every problem that needs action, so it may follow a more specific alert.
Alertmanager can choose the recipient by its label `remedy`, such as the developers for `fix_app`.]]

---@return string
return function()
  local rows = {}
  for i, alert in ipairs(alerts) do
    local condition = "`" .. alert.condition .. "`"
    rows[i] = { alert.name, alert.severity, condition, alert.duration, alert.summary }
  end
  local head = { "Name", "Severity", "Condition", "Duration", "Summary" }
  return markdown.page { "# Alert rules", INTRODUCTION, markdown.table(head, rows) }
end
