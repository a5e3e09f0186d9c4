-- Loads api.lua and policy.lua in this process, and asks the nodes for the secrets that api.lua
-- needs.
local access = require "moonclave.cli.check.access"
local channel = require "moonclave.channel"
local collections = require "moonclave.base.collections"
local fsm = require "moonclave.fsmcore"
local narrowing = require "moonclave.cli.deploy.narrowing"
local printer = require "moonclave.base.printer"
local scripts = require "moonclave.scripts"
local source = require "moonclave.cli.check.source"

local M = {}

local RESPONSE_S = 2

-- Adds to report.problems each secret that a node lacks, because that node could not load api.lua.
function M.check_secrets(report, cluster, secrets)
  if not secrets[1] then return end

  local members = cluster:members()
  local addresses = collections.pluck(members, "address")
  for _, name in ipairs(secrets) do
    local lacking, silent = {}, {}
    for i, response in ipairs(cluster.client:ask_each(addresses, "secret/" .. name, RESPONSE_S)) do
      if not response.result then
        table.insert(response.err and silent or lacking, members[i].id)
      end
    end

    if lacking[1] then
      table.insert(
        report.problems,
        (
          "api.lua: the secret %s is missing on %s (set it in the node's environment, or "
          .. "put a file of that name into the folder of --app-secrets)"
        ):format(name, table.concat(lacking, ", "))
      )
    end

    if silent[1] then
      table.insert(
        report.warnings,
        ("api.lua needs the secret %s, and %s did not say whether it is there"):format(
          name,
          table.concat(silent, ", ")
        )
      )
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

-- Checks that the scripts of found.bundle load, and adds the reason for each failure to `list`.
-- Adds to found.report.warnings, and sets the report's `access`, `opens`, `reveals`, `closes` and
-- `narrows`. Sets its `rejected` if a node lacks a secret, because the trial would fail there.
-- Sets found.api to the report of worker/load.lua, if api.lua loads. `machine` has loaded the new
-- version.
function M.check(found, cluster, config, machine, list)
  local function packed(method)
    return function() return channel.pack(cluster:rpc(method)) end
  end
  local ports = {
    status = packed "status",
    members = packed "members",
    config = packed "config",
  }
  local function problem(_, why) list[#list + 1] = why end
  local secrets, rules, api =
    source.load_scripts(found.bundle, channel.pack(config), machine:names(), ports, problem)

  local missing = {}
  M.check_secrets({ problems = missing, warnings = found.report.warnings }, cluster, secrets)
  if missing[1] then found.report.rejected = table.concat(missing, ";\n") end
  if not rules then return end

  local app = cluster.client:rpc("app", nil, { again = true })
  local running = access.running(app)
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
  collections.append(found.report.warnings, access.undeclared(rules, after.declare))
end

return M
