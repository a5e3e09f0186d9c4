-- `moonclave log`: merges the lines that the nodes keep (src/node/process/monitor/recent_log.c).
local collections = require "moonclave.base.collections"
local fail = require "moonclave.base.errors".fail
local format = require "moonclave.base.format"

local LEVELS = { "debug", "info", "warn", "error" }
local RANKS = { DEBUG = 1, INFO = 2, WARN = 3, ERROR = 4 }

---@alias log.Line { node: string, time: string, level: string, component: string, text: string }

---Returns the last `options.limit` lines of a node that the options select.
---@param id string
---@param kept string
---@param options table
---@return log.Line[] lines
---@return integer count of all lines that the options select
local function select_lines(id, kept, options)
  local selected, lines, rank_min = {}, {}, RANKS[options.level:upper()]
  for line, level in kept:gmatch "(%S+ (%u+) [^\n]*)\n" do
    local has_text = not options.grep or line:find(options.grep, 1, true)
    if has_text and RANKS[level] >= rank_min then selected[#selected + 1] = line end
  end

  for i = math.max(#selected - options.limit + 1, 1), #selected do
    local time, level, component, text =
      format.utf8(selected[i]):match "^(%S+) (%u+) +(%S+) +(.*)"
    lines[#lines + 1] =
      { node = id, time = time, level = level:lower(), component = component, text = text }
  end
  return lines, #selected
end

---Merges the nodes' lines by their time. Those of one node keep their order, even if its clock was
---set back.
---@param by_node log.Line[][] The lists are emptied.
---@param limit integer
---@return log.Line[]
local function merge_newest(by_node, limit)
  local newest_first, merged = {}, {}
  while #newest_first < limit do
    local newest
    for _, lines in ipairs(by_node) do
      if lines[1] and (not newest or lines[#lines].time >= newest[#newest].time) then
        newest = lines
      end
    end
    if not newest then break end
    newest_first[#newest_first + 1] = table.remove(newest)
  end

  for i = #newest_first, 1, -1 do
    merged[#merged + 1] = newest_first[i]
  end
  return merged
end

---@param report { lines: log.Line[], count: integer, unanswered: string[] }
---@return string
local function text_of(report)
  local texts = {}
  for i, line in ipairs(report.lines) do
    local head = ("%s %s %-5s %-6s "):format(
      line.time,
      line.node,
      line.level:upper(),
      line.component
    )
    texts[i] = head .. line.text
  end

  if report.count == 0 then texts[1] = "No such lines are kept." end
  if report.count > #report.lines then
    table.insert(
      texts,
      1,
      ("The last %d of %d lines: raise --limit."):format(#texts, report.count)
    )
  end
  if report.unanswered[1] then
    texts[#texts + 1] = table.concat(report.unanswered, ", ")
      .. " did not answer. Such a node is unreachable, is busy, or runs an older release."
  end
  return table.concat(texts, "\n")
end

return {
  summary = "show the nodes' recent log lines",
  usage = "[ID...] [flags]",
  help = [[
Prints the newest log lines of all nodes, or of the nodes with these ids, in the order of their
clocks. It needs no leader. Each node keeps its last 256 KiB of lines until it restarts, except for
the access log. For older lines and those of a stopped node, read the node's standard error.

  moonclave log
  moonclave log n2 --level warn
  moonclave log --grep 5c1f09be77a2d340

The last example finds the lines about a request by its id. `moonclave events --once` shows past
events, and `moonclave inspect log` the entries of the replicated log.

You need the role `admin`, because an app may log its secrets. Moonclave's own secrets and tokens
are never logged. The exit code is 1 if a node did not answer.
]],
  topic = "monitoring",
  unstable = true,
  connects = true,
  arguments = { "ID..." },
  flags = {
    { "grep", "only the lines that contain this text", value = "TEXT" },
    {
      "level",
      "only the lines of this level or a higher one: debug, info, warn or error",
      value = "WORD",
      one_of = LEVELS,
      default = "debug",
    },
    {
      "limit",
      "how many lines to print (50)",
      value = "N",
      min = 1,
      max = 1000000,
      default = 50,
    },
  },
  run = function(options, cluster)
    local gathered = cluster:rpc "cluster/log"
    local members = collections.append(collections.keys(gathered.nodes), gathered.unanswered)
    local ids = collections.keys(collections.set(options[1] and options or members))

    local report, by_node = { count = 0, unanswered = {} }, {}
    for _, id in ipairs(ids) do
      if not collections.contains(members, id) then
        fail(
          "not_found",
          "%s is no member: the members are %s",
          id,
          table.concat(members, ", ")
        )
      elseif gathered.nodes[id] then
        local lines, count = select_lines(id, gathered.nodes[id].lines, options)
        by_node[#by_node + 1], report.count = lines, report.count + count
      else
        table.insert(report.unanswered, id)
      end
    end

    report.lines = merge_newest(by_node, options.limit)
    return report, text_of(report), report.unanswered[1] and 1 or 0
  end,
}
