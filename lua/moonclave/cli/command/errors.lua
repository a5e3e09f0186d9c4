local format = require "moonclave.base.format"
local listing = require "moonclave.cli.listing"
local versions = require "moonclave.cli.deploy.cluster.versions"

local plural = format.plural

local function date(ms) return os.date("!%FT%TZ", ms // 1000) end

-- Returns "running" or "previous" if the cluster keeps the version that has failed. A node that
-- lags may blame the previous version for an entry that the running one has executed.
local function kept_as(group, kept)
  if kept.running and group.app_hash == kept.running.hash then return "running" end
  local is_later = group.index and kept.index and group.index > kept.index
  if kept.previous and group.app_hash == kept.previous.hash and not is_later then
    return "previous"
  end
end

-- Adds `kept` and `source` to the groups, and `remedy` to the report.
local function add_sources(report, cluster)
  local fetched, kept = pcall(versions.fetch, cluster)
  if not fetched then
    if type(kept) ~= "table" then error(kept, 0) end
    report.source_error = kept.message
    return
  end

  local newest, in_previous = nil, {}
  for _, group in ipairs(report.errors) do
    group.kept = kept_as(group, kept)
    group.source = group.kept and listing.line(kept[group.kept].files[group.file], group.line)
    newest = newest or group.app_hash and group
    if group.kept == "previous" then in_previous[group.source or group.message] = true end
  end

  -- A rollback does not help if the previous version has failed on the same line of code.
  local is_new = newest and not in_previous[newest.source or newest.message]
  if is_new and newest.kept == "running" and kept.previous then
    report.remedy = "moonclave rollback"
  end
end

local function group_text(group)
  local calls = {}
  for i, call in ipairs(group.calls) do
    calls[i] = call.kind == "authenticate" and call.name or call.kind .. " " .. call.name
  end
  local place = group.file and ("%s:%d in "):format(group.file, group.line) or ""
  local lines = { place .. table.concat(calls, ", ") }
  local function add(label, text) lines[#lines + 1] = ("  %-10s %s"):format(label, text) end

  add("error", group.message)
  if group.source then add("source", group.source) end
  add("count", ("%d on %s"):format(group.count, table.concat(group.nodes, ", ")))
  add("first", date(group.first_ms))
  add("last", date(group.last_ms))
  local app = group.app_hash and ("version %d (%s)"):format(group.app_version, group.app_hash)
  add("app", app and app .. (group.kept and ", " .. group.kept or "") or "version unknown")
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

  if report.source_error then add("The source cannot be shown: %s", report.source_error) end
  local newest = report.errors[1]
  if newest and newest.source then
    add(
      "`moonclave source %s%s` shows the code around the newest error.",
      format.argument(newest.file .. ":" .. newest.line),
      newest.kept == "previous" and " --previous" or ""
    )
  end
  if report.remedy then
    add("The running version is failing. `%s` returns to the previous one.", report.remedy)
  end
  return table.concat(lines, "\n")
end

return {
  summary = "show the app's recent errors, by file and line",
  usage = "[flags]",
  help = [[
Lists the errors in the app's commands, queries, SELECTs, routes, api.authenticate, tasks and
background work, from all nodes, newest first. Errors on one line of one version of the app form a
group, which shows the message, traceback and request id of the latest, and that line if the cluster
still keeps the version. Only bugs are listed. To retry background work that has failed, use
`moonclave failures`.

Each node keeps its 100 most recent groups until it restarts. The list omits rejections, and errors
that fsm.lua catches itself. It also omits a status 500 that a handler returns itself, a failed
http.request (502 or 504) and a call of an unknown command (404), which --access-log records.
`moonclave source fsm.lua:12` shows the deployed code around a line.

  moonclave errors
  moonclave errors --json

You need the role `operate`, because messages may contain the app's data. The exit code is 1 if a
node did not answer.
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
    if report.errors[1] then add_sources(report, cluster) end
    return report, report_text(report, options.limit), report.unanswered[1] and 1 or 0
  end,
}
