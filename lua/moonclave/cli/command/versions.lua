-- `moonclave versions`: the running and the previous version of the app.
local format = require "moonclave.base.format"
local fsm = require "moonclave.fsmcore"
local versions = require "moonclave.cli.deploy.cluster.versions"

---@param version versions.Version
---@param level integer the cluster's compatibility level
---@return table
local function describe(version, level)
  local machine = fsm.new(nil, level)
  return {
    hash = version.hash,
    version = machine:restore_begin(version.bundle) == "ok" and machine:version() or nil,
    action = version.action,
    time_ms = version.time_ms,
    user = version.user,
    token = version.token,
  }
end

---@param label string
---@param about table a result of `describe`
---@return string
local function text_of(label, about)
  local token = about.token and "the token " .. about.token
  local author = about.user and about.user .. (token and " with " .. token or "") or token
  return ("%-9s version %s (%s)\n  when    %s%s\n  by      %s"):format(
    label,
    about.version or "unknown",
    about.hash,
    about.time_ms and format.utc(about.time_ms) or "unknown",
    about.action == "rollback" and ", in a rollback" or "",
    author or "unknown"
  )
end

return {
  summary = "show when the kept versions were deployed, and by whom",
  usage = "[flags]",
  help = [[
Lists the versions of the app that the cluster keeps: the running one, and the previous one, to
which `moonclave rollback` returns. Each has its `version`, its hash, the time of its deploy, and
the login name and the token's name of whoever deployed it.

The names are those that `moonclave deploy` or `moonclave rollback` has sent, and the nodes do not
verify them. Their own record is the event `audit`. The names are unknown for a cluster's first app,
and for a deploy below compatibility level 7 (see `moonclave help upgrade finalize`).

  moonclave versions

You need the role `operate`.
]],
  topic = "deploys",
  unstable = true,
  connects = true,
  run = function(_, cluster)
    local kept, level = versions.fetch(cluster), cluster:ask_leader("status").level
    local report = {
      running = describe(assert(kept.running), level),
      previous = kept.previous and describe(kept.previous, level),
    }
    report.running.restored = kept.is_restored

    local lines = { text_of("running", report.running) }
    if kept.is_restored then
      lines[2] = ("  from    a backup, restored at index %d"):format(kept.index)
    end
    if report.previous then
      lines[#lines + 1] = text_of("previous", report.previous)
      lines[#lines + 1] =
        "`moonclave rollback --dry-run --diff` shows what a rollback would change."
    else
      lines[#lines + 1] = "No previous version is kept."
    end
    return report, table.concat(lines, "\n")
  end,
}
