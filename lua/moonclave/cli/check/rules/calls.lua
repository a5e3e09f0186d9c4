-- Finds code that expects nil and an error from a call that raises its errors: a function of a
-- module, fsm.command and its relatives, or a function of moonclave.cluster.
local collections = require "moonclave.base.collections"

local OF_FSM = collections.set { "command", "query", "check" }
local OF_CLUSTER = collections.set { "command", "query", "sql", "admin", "live" }
local RAISING = { fsm = OF_FSM, ctx = OF_FSM, cluster = OF_CLUSTER }
local ASSERT = "%s raises its errors, and `assert` would fail for a result of nil or false: "
  .. "remove `assert`"
local RESULTS = "%s returns one value and raises its errors, so the next variable is always nil: "
  .. "remove it, or catch rejections with `ok, result = moonclave.try(f, ...)`"

---@param app check.app
---@param report check.report
return function(app, report)
  local program = app.program
  local function check(node, at, text)
    local call = program.calls[node]
    local callee = call and not (call.protector or node.method) and call.callee or {}
    local base, key = callee.base, callee.key
    if not key then return end
    local owner = program:name_of(base) or base.name == "ctx" and "ctx"
    if owner == "module" or (RAISING[owner] or {})[key] then
      report(at, "call", text:format((base.name or owner) .. "." .. key))
    end
  end

  for _, node in ipairs(program.all.nodes) do
    -- An `assert` with its own message is meant to test the result.
    local call, takers = program.calls[node], node.variables or node.targets
    if call and call.name == "assert" and #call.arguments == 1 then
      check(call.arguments[1], node, ASSERT)
    elseif takers and #takers > #node.values then
      check(node.values[#node.values], node.values[#node.values], RESULTS)
    end
  end
end
