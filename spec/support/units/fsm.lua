-- Creates state machines from source text.
local fsm = require "native.machine"

local support = {}

-- Returns a machine that has loaded an app, which is the text of fsm.lua or a table of files.
function support.machine(source, options)
  options = options or {}
  local files = type(source) == "table" and source or { ["fsm.lua"] = source }
  local machine = fsm.new(options.settings)
  local code, text = machine:load(fsm.bundle(files), options.config, options.entry)
  if code ~= "ok" then error(code .. ": " .. text, 2) end
  return machine
end

-- Returns an fsm.lua whose command and query `run` have this body. The body can use `state`,
-- `command` and `ctx`.
function support.app(body, before)
  return ([[
%s
local function run(state, command, ctx)
  %s
end
return { commands = { run = run }, queries = { run = run } }]]):format(before or "", body)
end

-- Runs the body as a command on a new machine. Returns the code, the reply and the machine.
function support.run(body, options)
  options = options or {}
  local machine = support.machine(support.app(body, options.before), options)
  local code, reply =
    machine:apply(options.entry or { index = 2, term = 1 }, "run", options.arguments)
  return code, reply, machine
end

-- Returns the result of the body. Raises an error if the body fails.
function support.value(body, options)
  local code, reply = support.run(body, options)
  if code ~= "ok" then error(code .. ": " .. tostring(reply.message), 2) end
  return reply
end

-- Returns the message with which the body fails.
function support.failure(body, options)
  local code, reply, machine = support.run(body, options)
  if code ~= "command_failed" then error("expected a failure, got " .. code, 2) end
  return reply.message, reply, machine
end

-- Runs a one-off transaction as an admin. Returns the same as machine:apply.
function support.exec(machine, request, entry)
  return machine:apply_bytes(
    entry or { index = 2, term = 1 },
    fsm.body("$exec", request, nil, "admin.")
  )
end

return support
