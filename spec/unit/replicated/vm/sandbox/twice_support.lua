-- Like support.units.fsm, but `value` and `failure` also run the body as a one-off transaction, and
-- assert that it has the same outcome there.
local assert = require "luassert"
local support = require "support.units.fsm"

local M = setmetatable({}, { __index = support })

-- Removes the positions from the texts in a value, and the advice on limits of steps.
local function comparable(value)
  if type(value) == "string" then
    return (
      value:gsub("fsm%.lua:%d+: ", ""):gsub("exec:%d+: ", ""):gsub("endless loop[,?].*", "")
    )
  end
  if type(value) ~= "table" then return value end
  local copy = {}
  for key, inner in pairs(value) do
    copy[key] = comparable(inner)
  end
  return copy
end

-- A transaction cannot see the locals of `before`, so it calls the app's command in that case.
local function exec(body, options)
  options = options or {}
  local code = options.before and "return command.run {}" or "local command = {}; " .. body
  local machine = support.machine(support.app(body, options.before), options)
  -- A transaction takes no `arguments`, but it is charged for them before it rejects them.
  return support.exec(machine, { code = code, arguments = options.arguments }, options.entry)
end

function M.value(body, options)
  local value, code, report = support.value(body, options), exec(body, options)
  assert.equal("ok", code, report.message)
  assert.same(comparable(value), comparable(report.result), body)
  return value
end

function M.failure(body, options)
  local message, reply, machine = support.failure(body, options)
  local code, other = exec(body, options)
  assert.same(
    { "command_failed", comparable(message) },
    { code, comparable(other.message) },
    body
  )
  return message, reply, machine
end

return M
