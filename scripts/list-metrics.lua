-- Rewrites the tables of metrics in the guide from lua/moonclave/node/monitor/metrics.lua.
-- `make reference` runs this script in the root of the project.
package.path = "lua/?.lua;" .. package.path

-- Replaces the first table under a heading with either the debug metrics or the stable ones.
local function rewrite(page, heading, is_debug)
  local rows = {}
  for _, group in ipairs((require "moonclave.node.monitor.metrics")) do
    local names = {}
    for _, metric in ipairs(group) do
      if (metric[1]:find "^debug_" ~= nil) == is_debug then
        local labels = metric.labels and "{" .. metric.labels .. "}" or ""
        names[#names + 1] = ("`%s%s`"):format(metric[1], labels)
      end
    end
    if names[1] then
      rows[#rows + 1] = ("| %s | %s |\n"):format(group.title, table.concat(names, " "))
    end
  end

  local input <close> = assert(io.open(page))
  local before, after =
    input:read("a"):match("^(.-\n## " .. heading .. "\n.-\n|%-[-|]+\n)(.*)$")
  assert(before, ("%s has no table under the heading %q"):format(page, heading))
  after = after:match "\n(\n.*)$" or "" -- the table may end the page
  local text = before .. table.concat(rows) .. after
  local output <close> = assert(io.open(page, "w"))
  assert(output:write(text))
end

rewrite("src/guide/monitoring.md", "Metrics", false)
rewrite("src/guide/monitoring-tools.md", "Debug metrics", true)
