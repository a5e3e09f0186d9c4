-- The page on metrics, from the table that a node serves them from.
---@type table[]
local groups = require "moonclave.node.monitor.metrics"
local markdown = require "scripts.docs.support.markdown"

local INTRODUCTION = [[
This page is generated from the metrics that each node serves at `GET /metrics`, in the text format
of [Prometheus](monitoring.md#set-up-prometheus-and-grafana) (version 0.0.4). Labels are in braces.
Every name gets the prefix `moonclave_`, except for the standard names that begin with `process_`.
The metrics that begin with `debug_` describe internals and are unstable. All others are stable.]]

---@return string
return function()
  local blocks = { "# Metrics", INTRODUCTION }
  for _, group in ipairs(groups) do
    local rows = {}
    for i, metric in ipairs(group) do
      local labels = metric.labels and "{" .. metric.labels .. "}" or ""
      rows[i] = { ("`%s%s`"):format(metric[1], labels), metric[3] }
    end
    table.insert(blocks, "## " .. group.title)
    blocks[#blocks + 1] = group.note
    table.insert(blocks, markdown.table({ "Metric", "Description" }, rows))
  end
  return markdown.page(blocks)
end
