-- Finds mistakes in the names of actions and compensations, and the commands of background work
-- that clients can call too. A name that is computed is missed.
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local nearest = require "moonclave.program".nearest
local programs = require "moonclave.kit.source.program"

local M = {}

local NOTE = { note = true }
local TIMERS = collections.set { "after", "at", "every" }
local METHODS = { call = "call", add_compensation = "compensation", command = "command" }
local MISTYPED = "api.actions has no `%s`, and nothing calls its `%s`: correct the name"
local UNDEFINED = "the app has no command or action `%s`, which is a compensation: %s"
local UNCALLED = "the option `actions` names `%s`, which no workflow calls: %s"
local AMBIGUOUS = "`%s` is both a command and an action, so a compensation of that name runs the "
  .. "command and never the action: rename the command"
local OPEN = "a timer or a workflow uses `%s`, which clients can call too: declare it with "
  .. 'access = "internal" in fsm.declare, or with the access that you intend'

-- Returns the names that the state machine uses, as a list of { kind, name, node }. The kinds are
-- "call" for an action, "command" for background work, and "compensation" for either.
local function uses_in(program)
  local uses = {}
  local function add(kind, node, given)
    local value = kind and given and program:resolve(given) or {}
    local name = program:constant(kind == "compensation" and (value.fields or {}).name or value)
    if name then table.insert(uses, { kind = kind, name = name, node = node }) end
  end
  for _, node in ipairs(program.fsm.nodes) do
    local call = program.calls[node]
    if call and call.method then add(METHODS[call.method], node, call.given[1]) end
    if call and TIMERS[call.callee.key] then add("command", node, call.arguments[2]) end
    if node.field == "command" or node.field == "compensation" then
      add(node.field, node, node)
    end
  end
  return uses
end

-- Returns the values in a script's tables with this name, by their keys.
local function entries_of(program, script, name)
  local entries = {}
  for _, value in ipairs(program:values_under(script, name)) do
    if value.field then entries[value.field] = entries[value.field] or value end
  end
  return entries
end

---Returns a table whose keys are the names that an app's source spells out in api.actions.
---@param files table<string, string>
---@return table<string, any>
function M.defined(files)
  local program = programs.of(files)
  return entries_of(program, program.api, "actions")
end

---Returns a table whose keys are the names that an app uses as actions: those in api.actions and in
---`flow:call`, and the compensations that are not commands.
---@param files table<string, string>
---@param served table machine:names(), or an empty table
---@return table<string, any>
function M.used(files, served)
  local actions, commands = M.defined(files), collections.set(served.commands)
  for _, use in ipairs(uses_in(programs.of(files))) do
    local is_action = use.kind == "call"
      or use.kind == "compensation" and not commands[use.name]
    if is_action then actions[use.name] = true end
  end
  return actions
end

local function advice_for(similar, otherwise)
  return similar and ("did you mean `%s`?"):format(similar) or otherwise
end

---An action that api.lua lacks may have a worker elsewhere. It is therefore reported only if
---api.lua has a similarly named action that no workflow calls. A mistyped compensation shows only
---when it is needed, so it passes only if all actions of the app have their workers elsewhere, and
---no command has a similar name.
---@param app check.app
---@param report check.report
function M.check_names(app, report)
  local uses, actions, uncalled =
    uses_in(app.program), M.defined(app.files), M.defined(app.files)
  local known = entries_of(app.program, app.program.fsm, "commands")
  collections.merge(collections.merge(known, actions), collections.set(app.served.commands))
  for _, use in ipairs(uses) do
    if use.kind ~= "command" then uncalled[use.name] = nil end
  end

  for _, use in ipairs(uses) do
    if use.kind == "call" and not actions[use.name] then
      local similar = nearest(use.name, names.of(uncalled))
      if similar then report(use.node, "action", MISTYPED:format(use.name, similar), NOTE) end
    elseif use.kind == "compensation" and not known[use.name] then
      local advice = advice_for(
        nearest(use.name, names.of(known)),
        next(actions) and "define it, or add `-- check: ignore` if an external worker runs it"
      )
      if advice then report(use.node, "action", UNDEFINED:format(use.name, advice), NOTE) end
    end
  end
end

---Notes each name in the option `actions` of workflows that is not known as an action, and each
---action that has the name of a command.
---@param app check.app
---@param report check.report
function M.check_options(app, report)
  local program, configured = app.program, nil
  for _, module in ipairs(app.modules) do
    if module.kind == "workflows" then
      configured = collections.merge(configured or {}, (module.options or {}).actions)
    end
  end
  if not configured then return end
  local actions = M.used(app.files, app.served)
  collections.merge(actions, collections.set((app.api or {}).actions))

  for _, name in ipairs(names.of(configured)) do
    if not (actions[name] or name:find "^select:") then
      local advice = advice_for(
        nearest(name, names.of(actions)),
        "remove it, or add `-- check: ignore` if a workflow computes the name"
      )
      local option = entries_of(program, program.fsm, "actions")[name]
      report(option, "action", UNCALLED:format(name, advice), NOTE)
    end
  end

  for _, name in ipairs(app.served.commands) do
    if actions[name] or configured[name] then
      local command = entries_of(program, program.fsm, "commands")[name]
      report(command, "action", AMBIGUOUS:format(name), NOTE)
    end
  end
end

---Notes each command that a timer or a workflow uses, and that clients can call although it
---declares no access. This needs the effective access rules in `app.rules`.
---@param app check.app
---@param report check.report
function M.check_background(app, report)
  local is_settled = collections.merge({}, app.served.access)
  for _, use in ipairs(app.rules and uses_in(app.program) or {}) do
    local name = use.name
    local is_open = (app.rules.commands[name] or "internal") ~= "internal"
    if use.kind ~= "call" and is_open and not is_settled[name] then
      local more = { note = true, subject = name, cause = OPEN }
      is_settled[name] = report(use.node, "access", OPEN:format(name), more)
    end
  end
end

return M
