-- Finds mistakes in the steps of workflows.
local collections = require "moonclave.base.collections"
local names = require "moonclave.base.names"
local tree = require "moonclave.kit.source.tree"

local M = {}

local MODULE_VERSION = 6 -- An app may pin an older module, which lacks `irreversible`.
local OPTIONS = { "compensation", "irreversible" }
local UNSTATED = "%s does not say what becomes of its effect if the workflow fails: give it the "
  .. 'option { compensation = "NAME" }, or { compensation = false } if the effect may stay, or '
  .. "{ irreversible = true } to have `moonclave failures` list it for a person"
local CAUGHT = "`%s` around a workflow's step also catches Lua errors, such as a misspelled name, "
  .. "and leaves no trace of them: use `moonclave.try`, which catches only rejections"
local UNAWAITED = "no workflow waits for the signal `%s`: they wait for %s"

-- ---- compensations ----

local function has_compensations(module)
  return module.kind == "workflows" and module.version >= MODULE_VERSION
end

-- Returns false only if the source shows that the options of a call have none of OPTIONS.
local function may_declare(program, arguments)
  local last = arguments[#arguments]
  if not arguments[3] then -- The last argument may stand for several.
    local is_call = last and last.kind == "call"
    return last ~= nil
      and (last.word == "..." or is_call and (#arguments == 1 or last.target.key == "unpack"))
  end
  local options = program:resolve(arguments[3])
  if options.kind ~= "table" then return options.word ~= "nil" end
  for _, name in ipairs(OPTIONS) do
    for _, value in ipairs(program:values_at(options, name)) do
      if value.word ~= "nil" then return true end
    end
  end
  return options.subscripts[1] ~= nil
end

-- Returns true if the statement after the one with this call is a flow:add_compensation.
local function is_compensated_next(program, node)
  local position = tree.position_in(node.parent.body, node)
  if not position then return is_compensated_next(program, node.parent) end
  return (program.calls[node.parent.body[position + 1]] or {}).method == "add_compensation"
end

---Finds the calls that do not say what becomes of their effect. Such a call keeps each failed
---workflow in `moonclave failures` for ever, even if it has only sent a mail.
---@param app check.app
---@param report check.report
function M.check_compensations(app, report)
  if not collections.find(app.modules, has_compensations) then return end
  local program = app.program
  local has_own_call = program:functions_named("call")[1]
  for _, call in ipairs(program.fsm.calls) do
    local is_step = call.method == "call"
      and (not has_own_call or (program:name_of(call.object) or call.object.name) == "flow")
    local is_open = is_step and not may_declare(program, call.given)
    if is_open and not is_compensated_next(program, call.node) then
      local action = program:constant(call.given[1])
      local subject = action and ("the call of `%s`"):format(action) or "this call"
      report(call.node, "compensation", UNSTATED:format(subject))
    end
  end
end

-- ---- pcall ----

-- Returns the variable of the flow that an expression is. For a function, returns that of an outer
-- flow whose methods it calls, or that it passes on.
local function flow_of(program, node, seen)
  local value = program:resolve(node)
  if program.roles[value.variable] == "flow" then return value.variable end
  if not value.scope or seen[value] then return nil end
  seen[value] = true
  return tree.has(value, function(part)
    local flow = part.within == value and part.parent.arguments and flow_of(program, part, seen)
    return flow and flow.scope ~= value.scope and flow
  end)
end

---Finds a `pcall` or an `xpcall` around a step. It would turn a mistake in the workflow's code into
---an error that the workflow handles, for example by refunding an order.
---@param app check.app
---@param report check.report
function M.check_pcalls(app, report)
  for _, call in ipairs(app.program.fsm.calls) do
    local catches_all = call.protector == "pcall" or call.protector == "xpcall"
    for _, argument in ipairs(catches_all and call.node.arguments or {}) do
      if flow_of(app.program, argument, {}) then
        report(call.node, "pcall", CAUGHT:format(call.protector), { note = true })
      end
    end
  end
end

-- ---- signals ----

-- Returns the list of the names that the app waits for, or nil if it may compute one.
local function waits_of(program)
  local waits = {}
  for _, node in ipairs(program.all.nodes) do
    local call = program.calls[node]
    if call and call.method == "wait" and call.given[1] then
      local name = program:constant(call.given[1])
      if not name then return nil end
      waits[name] = true
    elseif node.key == "wait" and program:name_of(node) == "flow.wait" then
      if not program.callers[node] then return nil end
    end
  end
  return names.of(waits)
end

---Finds the signals that nothing waits for.
---@param app check.app
---@param report check.report
function M.check_signals(app, report)
  local program, waits = app.program, waits_of(app.program)
  for _, call in ipairs(waits and program.all.calls or {}) do
    local signal = call.callee.key == "signal" and program:fields_of(call.arguments[1])
    local name = signal and signal.id and program:constant(signal.name)
    if waits and name and not collections.contains(waits, name) then
      local listed = waits[1] and table.concat(waits, ", ") or "nothing"
      report(call.node, "name", UNAWAITED:format(name, listed))
    end
  end
end

return M
