-- Finds the mistakes in a new version's code: those that `moonclave check` finds and the running
-- version lacks, and those that show only beside the running version or the cluster's data.
-- ../report/init.lua describes `found`.
local actions = require "moonclave.cli.check.rules.fsm.actions"
local analyser = require "moonclave.cli.check.analyser"
local bounded = require "moonclave.cli.check.bounded"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local doubled_timers = require "moonclave.cli.check.stages.doubled_timers"
local fsm = require "moonclave.fsmcore"
local gate = require "moonclave.cli.check.gate"
local levels = require "moonclave.cli.deploy.cluster.level"
local lost_expiries = require "moonclave.cli.deploy.findings.lost_expiries"
local new_fields = require "moonclave.cli.deploy.findings.new_fields"
local new_steps = require "moonclave.cli.deploy.findings.new_steps"

local M = {}

-- ---- comparing two versions ----

---@class moonclave.cli.deploy.change
---@field running string  the running bundle
---@field bundle string  the new one
---@field old table  the machine before the deploy
---@field new table  the machine after it
---@field copy_old fun(): table  returns a copy of `old`
---@field entry table  the entry of the deploy
---@field about table  has the cluster's `settings` and `level`
---@field config table  the argument of `init`
---@field cache table  the source of the machines' rows (../../rows/cache.lua)
---@field mask deploy.mask
---@field is_rollback? boolean

local function texts_of(findings)
  local texts, shared = {}, {}
  for _, one in ipairs(findings) do
    table.insert(one.is_shared and shared or texts, gate.text_of(one))
  end
  return texts, shared
end

-- Matches the SELECT of a feed (../../../modules/fsm.lua), and captures the name of its table.
local FEED_TABLE = 'FROM "([^"]+)" WHERE %(_index, _number%) > %(:index, :number%)'
local FEED_MOVED = "the feed `%s` would read the table %s instead of %s, so its readers would skip "
  .. "the rows that are older than their cursors: give the feed another name"

-- A cursor does not record its table. A new or renamed table has no rows that it would skip.
---@param deploy moonclave.cli.deploy.change
---@return string[]
local function moved_feeds(deploy)
  local old, new, texts = deploy.old:sql() or {}, deploy.new:sql() or {}, {}
  for _, name in ipairs(collections.keys(new.queries or {})) do
    local from = ((old.queries or {})[name] or ""):match(FEED_TABLE)
    local to = new.queries[name]:match(FEED_TABLE)
    if from and to and from ~= to and old.tables[to] then
      texts[#texts + 1] = FEED_MOVED:format(name, to, from)
    end
  end
  return texts
end

---Compares the migrations of two bundles, which needs no state.
---@param running string
---@param bundle string
---@param from table<string, integer>  the versions of the data, as in inexact.lua
---@param to table<string, integer>  those of the new app
---@return string[]
function M.in_source(running, bundle, from, to)
  local old, new = fsm.files(running), fsm.files(bundle)
  return (texts_of(bounded.run("migrations", new_steps.find, old, new, from, to)))
end

---Examines a deploy, and changes neither of its machines.
---@param deploy moonclave.cli.deploy.change
---@return string[] objections
---@return string[] warnings  the findings that the running version shares
function M.in_deploy(deploy)
  local findings = deploy.is_rollback and {} or new_fields.find(deploy)
  collections.append(findings, lost_expiries.find(deploy))
  -- Each such deploy adds a timer, so it does not help that the running version has done the same.
  collections.append(findings, doubled_timers.in_deploy(deploy))
  local objections, warnings = texts_of(findings)
  collections.append(deploy.is_rollback and warnings or objections, moved_feeds(deploy))
  return objections, warnings
end

---Examines the substitute of `restore --app`, which has been deployed over itself.
---@param deploy moonclave.cli.deploy.change  with `old` equal to `new`, which is spoiled
---@return string[]
function M.in_substitute(deploy)
  local findings = new_fields.find(deploy)
  local timers = doubled_timers.in_each_deploy(deploy.new, deploy.bundle, deploy.entry)
  return collections.map(collections.append(findings, timers), gate.text_of)
end

-- ---- the sequence of `moonclave check` ----

-- Returns a member whose release has fewer options in api.lua, if there is one. No level covers
-- those, and a member notices an unknown option only when a handler uses it.
local function find_old_member(status)
  for _, member in ipairs(status.configuration or {}) do
    local version = tostring(member.id == status.id and status.version or member.version)
    if version:find "^1%.1%." then return { id = member.id, version = version } end
  end
end

-- Returns the running version as a subject of ../../check/sequence.lua, or nil if there is none.
local function running_subject(found, cluster, place)
  local bundle = found.app and found.app.bundle
    or found.report.replaces and cluster:rpc("app/bundles").running
  if not bundle then return nil end
  local api =
    { route_types = (cluster.client:rpc("app", nil, { again = true }) or {}).route_types }
  return gate.load(
    collections.merge({ bundle = bundle, level = found.status.level, api = api }, place)
  )
end

local function used_actions(app)
  return app and app.machine and actions.used(app.files, app.machine:names()) or {}
end

-- Returns a text for each action that the new version has removed from api.actions, although its
-- workflows still name it. Its calls would wait for an external worker.
local function removed_actions(app, running, loaded)
  local kept, used, texts = actions.defined(app.files), used_actions(app), {}
  for _, name in ipairs(collections.keys(actions.defined(running.files))) do
    if used[name] and not (kept[name] or collections.contains(loaded, name)) then
      local text = "api.actions no longer has `%s`, so its calls would wait: keep it, unless an "
        .. "external worker now runs it"
      texts[#texts + 1] = text:format(name)
    end
  end
  return texts
end

-- Sets found.stopping to the texts of the new findings that predict a wrong result, and adds the
-- other new findings to the report's warnings. For a rejected version, all findings are warnings.
function M.check(found, cluster)
  local report, trial, api = found.report, found.trial or {}, found.api or {}
  local place = {
    config = found.app and (found.app.config or channel.object {}),
    settings = found.about and found.about.settings,
  }
  local running = running_subject(found, cluster, place)
  local app = gate.load(collections.merge({
    bundle = found.bundle,
    level = levels.of_next_app(cluster, found.status),
    old_member = find_old_member(found.status),
    path = not found.is_from_cluster and report.app or nil,
  }, place))
  app.warned = trial.warned and table.concat(trial.warned.new)
  if running then running.warned = trial.warned and table.concat(trial.warned.old) end

  local is_checked, new, all = pcall(function()
    -- If an external worker runs a compensation, only the running version shows that it is an
    -- action.
    local known = collections.append(collections.keys(used_actions(running)), api.actions)
    app.api = { route_types = api.route_types, actions = known }
    return gate.find(app, running)
  end)
  if not is_checked then
    found.stopping = { "the source cannot be checked: " .. tostring(new) }
    return
  end
  found.stopping = running
      and not report.rejected
      and removed_actions(app, running, api.actions)
    or {}

  local is_new, is_known = collections.set(new), collections.set(trial.objections)
  for _, one in ipairs(all) do
    local counts, text = is_new[one] or gate.NEVER_EXCUSED[one.rule], gate.text_of(one)
    -- An unused argument is shown even if the running version has it, because it may expose rows.
    if (counts or one.rule == "unused") and not is_known[text] then
      local stops = counts and gate.stops(one) and not report.rejected
      table.insert(stops and found.stopping or report.warnings, text)
    end
  end
end

---Warns of the ranges in the previous app that the cluster's level rejects. That app may have last
---run before `upgrade finalize`.
---@param found table
function M.check_previous(found)
  local level = found.status.level
  if level < analyser.RANGES_LEVEL then return end
  local app = gate.load { bundle = found.bundle, level = level, with_libraries = true }
  for _, one in ipairs(analyser.apply(app, "ranges")) do
    local text = "at level %d, %s:%d would fail: %s"
    table.insert(found.report.warnings, text:format(level, one.file, one.line, one.text))
  end
end

return M
