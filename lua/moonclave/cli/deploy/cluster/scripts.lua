-- Checks that api.lua and policy.lua load, and asks the nodes for the secrets that api.lua needs.
--
-- Only the user's own api.lua is loaded in this process. It has no sandbox, so one that comes from
-- the cluster would give whoever has deployed it the rights of the operator.
local access = require "moonclave.cli.check.bundle.access"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local loading = require "moonclave.cli.check.bundle.loading"
local narrowing = require "moonclave.cli.deploy.report.narrowing"
local printer = require "moonclave.base.printer"
local scripts = require "moonclave.scripts"

local M = {}

local RESPONSE_S = 2
local RULES_UNREPORTED = "changes to the access rules are not shown, because no trial on the nodes "
  .. "has reported them"
local SECRET_MISSING = "api.lua: the secret %s is missing on %s (set it in the node's environment, "
  .. "or put a file of that name into the folder of --app-secrets, not as UTF-16)"
local SECRET_UNKNOWN = "api.lua needs the secret %s, and %s did not say whether it is there"
local RULES_UNKNOWN = "the node does not know the running app's access rules, so `opens` lists "
  .. "everything that the new version allows"

-- Adds to report.problems each secret that a node lacks, because that node could not load api.lua.
-- If older data `enters_level_7`, also adds each secret that this level reads differently.
function M.check_secrets(report, cluster, secrets, enters_level_7)
  if not secrets[1] then return end

  local members = cluster:members()
  local addresses = collections.pluck(members, "address")
  for _, name in ipairs(secrets) do
    local lacking, silent = {}, {}
    for i, response in ipairs(cluster.client:ask_each(addresses, "secret/" .. name, RESPONSE_S)) do
      if not response.result then
        table.insert(response.err and silent or lacking, members[i].id)
      elseif enters_level_7 and response.result ~= true then -- src/node/server/app_secrets.h
        local text = "on %s the secret %s %s. Signatures and hashes in the backup may no longer "
          .. "match: save the secret as you want the app to get it"
        table.insert(report.problems, text:format(members[i].id, name, response.result))
      end
    end

    if lacking[1] then
      table.insert(report.problems, SECRET_MISSING:format(name, table.concat(lacking, ", ")))
    end
    if silent[1] then
      table.insert(report.warnings, SECRET_UNKNOWN:format(name, table.concat(silent, ", ")))
    end
  end
end

local function warn_of_hidden_routes(warnings, running, routes)
  for _, route in ipairs(printer.sorted_keys(routes)) do
    local method, path = route:match "^(%S+) +(.*)"
    local is_dashboard = method == "GET" and (path .. "/"):find "^/ui/"
    if not running[route] and (is_dashboard or scripts.is_built_in(method, path)) then
      local text =
        "the route `%s` hides a built-in one: choose another path if clients need that"
      table.insert(warnings, text:format(route))
    end
  end
end

-- Returns { commands, queries, declare, modules, routes, route_types } for the running app, whose
-- `bundle` is fetched if it is nil. `app` is nil or the response to the method of that name. It
-- lacks the internal commands and queries, so it is used for them only if the app does not load.
function M.running_declarations(cluster, app, settings, level, bundle)
  local machine = fsm.new(settings, level)
  bundle = bundle or cluster:rpc("app/bundles").running
  local names = bundle and machine:restore_begin(bundle) == "ok" and machine:names()
    or app
    or {}
  return {
    commands = names.commands,
    queries = names.queries,
    declare = names.declare,
    modules = names.modules,
    routes = access.running(app).routes,
    route_types = app and app.route_types,
  }
end

-- Returns the response to the method `app`, or nil. Waits if the node with this status is loading
-- api.lua, as it does after a start, because it reports no access rules or earlier ones meanwhile.
function M.running_app(cluster, status)
  if status.workers.loading then cluster:await_applied(status.app.index) end
  return (cluster.client:rpc("app", nil, { again = true }))
end

-- Returns the results of loading.load_scripts.
local function load_here(found, cluster, config, machine, list)
  local ports = {}
  for _, method in ipairs { "status", "members", "config" } do
    ports[method] = function() return channel.pack(cluster:rpc(method)) end
  end
  local function problem(_, why) list[#list + 1] = why end
  local packed = channel.pack(config)
  return loading.load_scripts(found.bundle, packed, machine:names(), ports, problem)
end

-- Sets found.api for a first deploy, if api.lua loads without the leader's config. Otherwise only
-- the nodes' trial can tell whether it is wrong.
function M.load_first(found, cluster, machine)
  found.api = select(3, load_here(found, cluster, channel.object {}, machine, {}))
end

-- Returns the same as load_here, from the nodes' trial.
local function load_on_nodes(found, machine, list)
  local loads, _, why = scripts.check_policy(found.bundle) -- A policy runs in the sandbox.
  if not loads then list[#list + 1] = why end

  local secrets, names = loading.listed_secrets(found.bundle), machine:names()
  local has_api = found.contents["api.lua"] or names.modules
  local api = found.try_on_members().api or not has_api and {} or nil
  return secrets, api and loading.rules_of(api, names), api
end

-- Checks that the scripts of found.bundle load, and adds the reason for each failure to `list`.
-- Adds to found.report.warnings, and sets the report's `access`, `opens`, `reveals`, `closes` and
-- `narrows`. Sets its `rejected` if a node lacks a secret, because the trial would fail there.
-- Sets found.api to the report of worker/load.lua, if api.lua loads. `machine` has loaded the new
-- version. For a bundle from the cluster, found.try_on_members() must return the response to a
-- trial on the nodes, or an empty table.
function M.check(found, cluster, config, machine, list)
  local secrets, rules, api
  if found.is_from_cluster then
    secrets, rules, api = load_on_nodes(found, machine, list)
  else
    secrets, rules, api = load_here(found, cluster, config, machine, list)
  end

  local missing = {}
  M.check_secrets({ problems = missing, warnings = found.report.warnings }, cluster, secrets)
  if missing[1] then found.report.rejected = table.concat(missing, ";\n") end
  if not rules then
    if found.is_from_cluster and not found.report.rejected then
      table.insert(found.report.warnings, RULES_UNREPORTED)
    end
    return
  end

  local app = M.running_app(cluster, found.status)
  local running = access.running(app)
  if not app or app.roles_unknown then table.insert(found.report.warnings, RULES_UNKNOWN) end
  if app and app.token_header and app.token_header ~= api.token_header then
    local text = "api.token_header is no longer %s: clients that send their token in that header "
      .. "will be locked out"
    table.insert(found.report.warnings, text:format(app.token_header))
  end
  warn_of_hidden_routes(found.report.warnings, running.routes, rules.routes)

  found.report.access, found.api = rules, api
  found.report.opens = access.opened(running, rules)
  found.report.closes = access.closed(running, rules)

  local before = M.running_declarations(
    cluster,
    app,
    found.about and found.about.settings,
    found.status.level,
    found.app and found.app.bundle
  )
  local after = { declare = machine:names().declare, route_types = api.route_types }
  found.report.reveals = access.revealed(before, after, rules)
  found.report.narrows = fsm.array(narrowing.list(before, after))
  local undeclared = access.undeclared(rules, after.declare)
  collections.append(found.report.warnings, collections.pluck(undeclared, "text"))
end

return M
