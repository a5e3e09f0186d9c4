-- MCP sessions and tool calls. A call is a workflow, and a list of the messages that it has sent
-- to its client. Both are replicated, so any node can resume the call's stream.
local fsm = require "moonclave.fsm" { version = 1 }
local json = require "moonclave.json"
local sha256 = require "moonclave.sha256"
local tools = require "tools"
local types = require "moonclave.types"

local HOUR_MS = 60 * 60 * 1000
local SESSION_MS, ANSWER_MS, RESULT_MS = 7 * 24 * HOUR_MS, 24 * HOUR_MS, HOUR_MS

local options = { on_end = "respond", keep_ms = RESULT_MS }
local flows = fsm.use("flows", require "moonclave.workflows", options)

local function internal(arguments) return { access = "internal", arguments = arguments } end

fsm.declare = {
  open = internal { session = "string", capabilities = types.map "any" },
  close = internal { session = "string" },
  cancel = internal { session = "string", request = "any" },
  answer = internal { session = "string", id = "string", result = "any?" },
  send = internal { session = "string", call = "string", message = "any", asks = "boolean?" },
  respond = internal(),
  session = internal { session = "string" },
  messages = internal { session = "string", call = "string", after = "integer" },
  hold = internal { seat = "integer" },
  sell = internal { seat = "integer", name = "string" },
  release = internal(),
}

function fsm.init() return { sessions = {}, seats = {} } end

-- A session belongs to the token that has opened it, so its id is useless to other clients.
local function find(state, args, ctx)
  local session = state.sessions[args.session]
  if session and session.owner == ctx.caller.name then return session end
  error { code = "no_session", status = 404, message = "no such session: start a new one" }
end

local function digest(...) return sha256.hex(json.encode { ... }):sub(1, 32) end

function fsm.commands.open(state, args, ctx)
  local session = { owner = ctx.caller.name, capabilities = args.capabilities, calls = {} }
  state.sessions[args.session] = session
  expire(state.sessions, args.session, ctx.time + SESSION_MS)
  return args.session
end

function fsm.commands.close(state, args, ctx)
  for id, call in pairs(find(state, args, ctx).calls) do
    if not call.ended then moonclave.try(flows.cancel, { id = id }) end
  end
  state.sessions[args.session] = nil
end

-- A cancellation or an answer can arrive after its call has ended, and is then ignored.
function fsm.commands.cancel(state, args, ctx)
  local id = digest(args.session, args.request)
  if find(state, args, ctx).calls[id] then moonclave.try(flows.cancel, { id = id }) end
end

function fsm.commands.answer(state, args, ctx)
  local signal = { id = args.id:match "^%x*", name = args.id, value = { result = args.result } }
  if not find(state, args, ctx).calls[signal.id] then return end
  local is_sent, err = moonclave.try(flows.signal, signal)
  if not is_sent and err.code ~= "ended" then error(err) end
end

-- Adds a message to a call's stream, unless its session has ended. A question gets an id, which
-- also names the signal that brings the answer.
function fsm.commands.send(state, args)
  local session, message = state.sessions[args.session], args.message
  local call = session and session.calls[args.call]
  if args.asks and not (call and session.capabilities[message.method:match "^%a*"]) then
    error { code = "unsupported", message = "the client cannot answer " .. message.method }
  end
  if not call or call.ended then return end
  message.jsonrpc = "2.0"
  if args.asks then message.id = args.call .. "-" .. #call.messages end
  table.insert(call.messages, json.encode(message))
  return message.id
end

-- Sends a call's result, in the transaction in which its workflow ends.
function fsm.commands.respond(state, workflow, ctx)
  local session = state.sessions[workflow.input.session]
  local call = session and session.calls[workflow.id]
  if not call then return end
  local failed, err = workflow.status ~= "done", workflow.error or { code = "cancelled" }
  -- The text of an action's failure is for operators, and may name hosts or contain secrets.
  if err.code == "call_failed" then
    err.message = "a service that this tool needs has failed"
  end
  local content = failed and (err.message or err.code) or workflow.result or "done"
  if type(content) == "string" then content = { { type = "text", text = content } } end
  local message = { id = call.request, result = { content = content, isError = failed } }
  fsm.command(
    "send",
    { session = workflow.input.session, call = workflow.id, message = message }
  )
  call.ended = true
  expire(session.calls, workflow.id, ctx.time + RESULT_MS)
end

function fsm.queries.session(state, args, ctx) return find(state, args, ctx) ~= nil end

function fsm.queries.messages(state, args, ctx)
  local call = find(state, args, ctx).calls[args.call]
  if not call then error { code = "no_call", status = 410, message = "no such call" } end
  return { ended = call.ended, messages = { table.unpack(call.messages, args.after + 1) } }
end

-- Returns the functions through which a tool talks to its client.
local function client_of(flow, input)
  local function send(method, params, asks)
    local message = { method = method, params = params }
    return flow:command(
      "send",
      { session = input.session, call = flow.id, message = message, asks = asks }
    )
  end
  local client = { notify = send }
  function client.progress(progress, total)
    local params = { progressToken = input.progress, progress = progress, total = total }
    if input.progress then send("notifications/progress", params) end
  end
  function client.ask(method, params)
    local answer = flow:wait(send(method, params, true), ANSWER_MS)
    if answer and type(answer.result) == "table" then return answer.result end
    error { code = "no_answer", message = "the client gave no answer" }
  end
  return client
end

-- Starts a call, and returns its id. A request that is sent again joins its first call.
local function start(name, state, args, ctx)
  local calls, id = find(state, args, ctx).calls, digest(args.session, args.request)
  local asked = digest(name, args.arguments)
  if not calls[id] then
    calls[id] = { request = args.request, asked = asked, messages = {} }
    expire(state.sessions, args.session, ctx.time + SESSION_MS)
    flows.start { id = id, name = name, input = args }
  end
  if calls[id].asked == asked then return id end
  error { code = "id_reused", message = "another call has this id: give each request its own" }
end

-- Each tool becomes a workflow, and a command whose declaration checks the tool's arguments.
for name, tool in pairs(tools) do
  flows.define[name] = function(flow, input)
    return tool.run(flow, input.arguments, client_of(flow, input))
  end
  local arguments = types.record(tool.arguments)
  fsm.declare["call_" .. name] =
    internal { session = "string", request = "any", progress = "any?", arguments = arguments }
  fsm.commands["call_" .. name] = function(...) return start(name, ...) end
end

-- The commands of the tool `book`.
function fsm.commands.hold(state, args)
  if state.seats[args.seat] then error { code = "taken", message = "this seat is taken" } end
  state.seats[args.seat] = {}
end

function fsm.commands.sell(state, args) state.seats[args.seat] = { name = args.name } end

function fsm.commands.release(state, step) state.seats[step.input.seat] = nil end

return fsm
