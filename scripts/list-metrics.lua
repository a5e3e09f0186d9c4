-- Rewrites the table of metrics in the guide from lua/moonclave/node/monitor/metrics.lua.
-- `make reference`
-- runs this script in the root of the project.
local PAGE = "src/guide/reference/monitoring.md"

package.path = "lua/?.lua;" .. package.path

local rows = {}
for i, group in ipairs((require "moonclave.node.monitor.metrics")) do
  local names = {}
  for j, metric in ipairs(group) do
    names[j] = ("`%s%s`"):format(metric[1], metric.labels and "{" .. metric.labels .. "}" or "")
  end
  rows[i] = ("| %s | %s |\n"):format(group.title, table.concat(names, " "))
end

local input <close> = assert(io.open(PAGE))
local before, after = input:read("a"):match "^(.-\n## Metrics\n.-\n|%-[-|]+\n).-\n(\n.*)$"
local text = before .. table.concat(rows) .. after
local output <close> = assert(io.open(PAGE, "w"))
assert(output:write(text))
