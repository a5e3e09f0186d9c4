local plural = require "moonclave.base.format".plural

local function date(ms) return os.date("!%FT%TZ", ms // 1000) end

local function group_text(group)
  local calls = {}
  for i, call in ipairs(group.calls) do
    calls[i] = call.kind == "authenticate" and call.name or call.kind .. " " .. call.name
  end
  local place = group.file and ("%s:%d in "):format(group.file, group.line) or ""
  local lines = { place .. table.concat(calls, ", ") }
  local function add(label, text) lines[#lines + 1] = ("  %-10s %s"):format(label, text) end

  add("error", group.message)
  add("count", ("%d on %s"):format(group.count, table.concat(group.nodes, ", ")))
  add("first", date(group.first_ms))
  add("last", date(group.last_ms))
  local app = group.app_hash and ("version %d (%s)"):format(group.app_version, group.app_hash)
  add("app", app or "version unknown")
  if group.request_id then add("request", group.request_id) end
  if group.index then add("log entry", group.index) end

  local label = "traceback"
  for frame in group.traceback:gmatch "[^\n]+" do
    add(label, frame)
    label = ""
  end
  return table.concat(lines, "\n") .. "\n"
end

local function report_text(report, limit)
  local lines = {}
  local function add(text, ...) lines[#lines + 1] = text:format(...) end

  for i = 1, math.min(#report.errors, limit) do
    lines[i] = group_text(report.errors[i])
  end

  if not report.errors[1] then add "No errors are recorded." end
  if #report.errors > limit then
    add("%d of %d shown: raise --limit.", limit, #report.errors)
  end
  if report.dropped > 0 then
    add("The nodes had no space left for %s.", plural(report.dropped, "older error"))
  end

  add(
    "A node forgets its errors when it restarts. The last start was at %s.",
    date(report.since_ms)
  )
  if report.unanswered[1] then
    add("The list is incomplete: %s did not answer.", table.concat(report.unanswered, ", "))
    add "Such a node is unreachable, is busy, or runs an older release."
  end
  return table.concat(lines, "\n")
end

return {
  summary = "show the app's recent errors, by file and line",
  usage = "[flags]",
  help = [[
Lists the errors in the app's commands, queries, SELECTs, routes, api.authenticate, tasks and
background work, from all nodes, newest first. Errors on one line of one version of the app form a
group, which shows the message, traceback and request id of the latest. Only bugs are listed. To
retry background work that has failed, use `moonclave failures`.

  moonclave errors
  moonclave errors --json

You need the role `operate`. The exit code is 1 if a node did not answer.
]],
  topic = "monitoring",
  unstable = true,
  connects = true,
  flags = {
    {
      "limit",
      "how many groups to print as text (10)",
      value = "N",
      min = 1,
      max = 1000,
      default = 10,
    },
  },
  excludes = { json = "limit" },
  run = function(options, cluster)
    local report = cluster:rpc "cluster/errors"
    return report, report_text(report, options.limit), report.unanswered[1] and 1 or 0
  end,
}
