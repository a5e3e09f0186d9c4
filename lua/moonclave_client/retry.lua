-- Sends calls until they have outcomes: decides which node to ask, how long to wait, and whether to
-- ask again. Every call is safe to repeat, because a command has an idempotency key or a session,
-- or only renews or releases a lease. The guide's page on HTTP lists the errors.
local clock = require "moonclave_client.clock"
local json = require "moonclave_client.json"
local nodes = require "moonclave_client.nodes"
local sessions = require "moonclave_client.sessions"
local token = require "moonclave_client.token"

local M = {}

-- When a response is this late, the client checks whether the node is ready. The time doubles
-- whenever a call leaves a node, so that checks that fail under load cannot starve the call.
local PATIENCE_S = 0.3
-- The first attempt gets a quarter of the whole time, within these limits.
local ATTEMPT_S_MIN, ATTEMPT_S_MAX = 1, 3
local PAUSE_S, PAUSE_S_MAX = 0.02, 0.5 -- between rounds over all nodes; it doubles, with jitter
-- A node gets this share of an attempt's time, so that its timeout error still reaches the client.
local NODE_SHARE = 0.9
-- The time limit of a command, in seconds. A retry after the cluster has forgotten the idempotency
-- key would apply the command again. By default a key is kept at least twice this long.
local COMMAND_S_MAX = 150
local UNSETTLED_MAX = 10000 -- a client remembers at least so many keys whose outcome is unknown
local ALONE_S = 60 -- a node that has rejected a gathered request gets single ones for this long
local SESSION_ENDED =
  "the reply was lost with its session: query the state to learn the outcome"
local OTHER_OWNER = "the new token may not own the idempotency key"

-- Classifies a node's errors by status and code. "again" means that the request was not executed,
-- and "unknown" that it may have been; both are retried. "rejected" is final, but says nothing
-- about earlier attempts.
local MEANINGS = {
  ["503 unavailable"] = "again",
  ["503 not_leader"] = "again",
  ["503 shutting_down"] = "again",
  ["503 overloaded"] = "again",
  ["429 overloaded"] = "again",
  ["408 bad_response"] = "again",
  ["429 bad_response"] = "again",
  ["507 disk_full"] = "again",
  ["504 timeout"] = "unknown",
  ["507 commit_unknown"] = "unknown",
  ["500 internal"] = "unknown",
  ["401 unauthorized"] = "rejected",
  ["403 forbidden"] = "rejected",
  ["413 too_large"] = "rejected",
  ["500 script_error"] = "rejected",
}

-- The cluster may give these errors to a retry although an earlier attempt was applied.
local INCONCLUSIVE = {
  ["400 bad_request"] = true,
  ["404 no_such_command"] = true,
  ["409 idempotency_conflict"] = true,
  ["409 sequence_too_old"] = true,
  ["409 session_expired"] = true,
}

-- Any other error is the call's outcome, unless it has a status for which the cluster does not
-- store the reply under the idempotency key.
local function meaning_of(err)
  return MEANINGS[err.status .. " " .. err.code]
    or (err.status == 408 or err.status == 429 or err.status > 500) and "rejected"
    or err.code == "bad_response" and "rejected"
    or "outcome"
end

-- Returns true if the cluster knows the idempotency key, but a purge has erased the reply.
local function is_purged(err) return err.status == 409 and err.code == "sequence_too_old" end

local error_type = {
  __concat = function(left, right) return tostring(left) .. tostring(right) end,
  __tostring = function(err)
    return err.message and tostring(err.code) .. ": " .. tostring(err.message)
      or tostring(err.code)
  end,
}

---Turns a table with `code` and `message` into an error, for which tostring and `..` give a
---readable message.
function M.error(fields) return setmetatable(fields, error_type) end

-- The names of the commands and queries to which errors are the response.
local requests = setmetatable({}, { __mode = "k" })

---Returns true if a value is the rejection of a command or query, and then its name if known.
function M.is_rejection(err)
  local status = getmetatable(err) == error_type and tonumber(err.status)
  return status and status < 500 and meaning_of(err) == "outcome", status and requests[err]
end

---Returns an error that is about to reach the program, after the host has had a chance to log it.
function M.reported(client, err)
  if client.host.report and getmetatable(err) == error_type then client.host.report(err) end
  return err
end

local function escaped(byte) return ("%%%02X"):format(byte:byte()) end

---Returns a call for M.ask, of the kind "command" or "query". Raises an error if the arguments are
---not plain data.
function M.call(kind, name, arguments)
  return {
    kind = kind,
    name = name,
    path = "/v1/" .. kind .. "/" .. name:gsub("[^A-Za-z0-9_.~-]", escaped),
    body = type(arguments) == "nil" and "" or json.encode(arguments, "arguments"),
    wait_s = 0,
    parameters = "",
  }
end

-- Returns one call that carries several, as "Many calls in one request" in the guide describes.
local function gathered(calls)
  local lines, once = {}, nil
  for i, call in ipairs(calls) do
    lines[i] = ('["%s",%s,%s,%s]'):format(
      call.kind,
      json.encode(call.name, "name"),
      call.body == "" and "[]" or call.body,
      call.sequence or json.encode(call.key or call.parameters:match "%l+$" or json.null, "key")
    )
    once = once or call.session and "moonclave-session: " .. call.session.id .. "\r\n"
  end
  local body = table.concat(lines, "\n")
  return { path = "/v1/command/$calls", parameters = "", once = once, body = body, chunks = {} }
end

-- Sends a call to one node. The results are those of http.request.
local function attempt(client, call, progress, seconds)
  local now, node = client.host.now, progress.node
  local began = now()
  local deadline = began + seconds + progress.wait_s
  local function watch()
    if client.closed then return client.closed.message end
    if now() < began + progress.wait_s + progress.patience_s then return nil end
    if nodes.substitute(node, began) then return "the node is silent or not ready" end
    nodes.check(client, node, deadline)
  end

  -- The timeout has no decimal point, which would depend on the locale.
  local path = ("%s?timeout=%de-3%s"):format(
    call.path,
    math.ceil(seconds * NODE_SHARE * 1000),
    call.parameters
  )
  return nodes.request(client, node, {
    method = "POST",
    path = path,
    headers = "content-type: application/json\r\n"
      .. progress.credentials.header
      .. (call.once or ""),
    body = call.body,
    chunks = call.chunks,
    watch = watch,
  }, deadline)
end

-- Returns "result" and the result in a response, or a meaning (see MEANINGS) and the error. Without
-- a valid response, returns "again" or "unknown" and a message. "unused" means that the command's
-- session has ended without applying it.
local function interpret(client, call, credentials, status, body, sent)
  if not status then return sent and "unknown" or "again", body end

  local value, integer = json.decode(body)
  if integer then
    local message = "%s was answered, but the answer has the integer %s, which %s cannot hold: "
      .. "let the app return it as a string"
    call.problem = message:format(call.name, integer, _VERSION)
    local err = { code = "bad_response", message = call.problem, key = call.key }
    err.outcome_unknown = call.key and true
    return "rejected", M.error(err)
  end
  if status == 200 and type(value) ~= "nil" then return "result", value end

  local err = type(value) == "table" and value.error
  if type(err) ~= "table" or type(err.code) ~= "string" then
    local message = ("the response, with the status %d, is not that of a node"):format(status)
    if status < 400 or status >= 500 then return "unknown", message end
    err = { code = "bad_response", message = message }
  end

  -- The message tells the end of the command's session from an app's rejection with this code.
  local start = call.sequence and "session " .. call.key:match "%d+" .. " is not open"
  if
    start
    and err.code == "session_expired"
    and tostring(err.message):sub(1, #start) == start
  then
    client.sessions = {}
    if err.unused then return "unused", err.message end
    -- Even a first attempt may have been applied, if a proxy has repeated it.
    err = { code = "sequence_too_old", message = SESSION_ENDED }
  end

  err.status, requests[err] = status, call.name
  local meaning = meaning_of(err)
  local is_unknown = is_purged(err)
  if client.host.repeats then -- The node may have applied an earlier copy of this request.
    if meaning == "again" then meaning = "unknown" end
    is_unknown = is_unknown or meaning == "rejected" or err.code == "no_such_command"
  end
  if is_unknown and call.key then
    err.outcome_unknown, err.key = true, call.key
    call.token_name, call.owner = credentials.name, call.owner or credentials.name
  end
  return meaning, M.error(err)
end

-- Chooses the next node after an attempt that began at the time `began` has failed.
local function move_on(client, progress, began)
  local node = progress.node
  local substitute = nodes.substitute(node, began)
  if substitute then progress.patience_s = progress.patience_s * 2 end
  progress.node, progress.failures =
    substitute or nodes.after(client, node), progress.failures + 1
  if client.current == node then client.current = progress.node end
  if progress.failures % #client.nodes > 0 then return end
  local pause_s = progress.pause_s * (0.5 + math.random() / 2)
  client.host.sleep(math.min(pause_s, math.max(progress.left_s(), 0)))
  progress.pause_s = math.min(progress.pause_s * 2, PAUSE_S_MAX)
end

-- Returns true if the end of an attempt also settles the earlier attempts of a command.
local function settles(meaning, err)
  return meaning == "result"
    or meaning == "outcome" and not INCONCLUSIVE[err.status .. " " .. err.code]
end

-- Records whether a key's outcome is unknown, so that it stays unknown when the program sends the
-- key again. `record` is nil, or has the `name` of the token. A user's token is not kept, because
-- the program may know that its next token is for the same user.
local function remember(client, call, record)
  local key = call.lasting_key
  if not key then return end
  local keys = client.unsettled
  keys.newer[key], keys.older[key] = record, nil
  keys.count = keys.count + (record and 1 or 0)
  if keys.count < UNSETTLED_MAX then return end
  client.unsettled = { newer = {}, older = keys.newer, count = 0 }
end

-- Notes that a command may have been applied, if its key is unsettled.
local function recall(client, call)
  local keys = client.unsettled
  local earlier = keys.newer[call.lasting_key] or keys.older[call.lasting_key]
  if earlier and not call.maybe_done then
    call.maybe_done, call.token_name, call.owner = true, earlier.name, earlier.name
  end
end

---Ends a call without a reply. `cause` is its error unless it may have been applied.
function M.give_up(client, call, cause)
  recall(client, call)
  local maybe_done, list = call.maybe_done, { cause and cause.message }
  if maybe_done then remember(client, call, { name = call.token_name }) end
  for address, why in pairs(call.reasons or {}) do
    list[#list + 1] = address .. ": " .. tostring(why)
  end
  table.sort(list)

  local what = not maybe_done and "was not executed: no node accepted it in time"
    or call.once and "may or may not have been applied"
    or "was not answered in time"
  call.has_ended = true
  call.err = not (maybe_done and call.once) and (cause or client.closed)
    or M.error {
      code = maybe_done and "timeout" or "unavailable",
      key = call.key,
      outcome_unknown = maybe_done and call.once and true or nil,
      message = ("%s %s (%s)"):format(call.name, what, table.concat(list, "; ")),
    }
end

-- Ends a call with a result, an outcome or a rejection.
local function conclude(client, call, meaning, value)
  call.has_ended, call.is_settled = true, settles(meaning, value)
  if call.is_settled then remember(client, call, nil) end

  local is_doubtful = call.maybe_done and call.once
  if meaning == "result" then
    call.result = value
  elseif is_doubtful and value.code == call.done_code then
    call.result = true
  elseif is_doubtful and not call.is_settled and not (call.key and is_purged(value)) then
    M.give_up(client, call)
  else
    call.err = value
    if value.outcome_unknown and not call.is_settled then
      remember(client, call, { name = call.token_name })
    end
  end
end

-- Acts on a call's response. Returns true if another node should be asked.
local function judge(client, call, progress, ...)
  local credentials = progress.credentials
  local meaning, value = interpret(client, call, credentials, ...)
  if meaning == "result" then return conclude(client, call, meaning, value) end

  local label, status = nodes.label(progress.node), type(value) == "table" and value.status
  -- The last attempt may be cut short, so its timeout must not replace an earlier, better reason.
  call.reasons[label] = meaning == "again" and value == "timeout" and call.reasons[label]
    or value
  if status == 401 and progress.may_refresh then
    progress.rejected = credentials
    return
  end

  if meaning == "unused" then return sessions.use_key(call, call.lasting_key) end
  if meaning == "outcome" or meaning == "rejected" then
    return conclude(client, call, meaning, value)
  end

  if meaning == "unknown" then
    call.maybe_done, call.token_name, call.owner = true, credentials.name, credentials.owner
  end
  call.elapsed = call.maybe_done and progress.elapsed
  -- Each attempt of a slow query starts from the beginning.
  if status == 504 and not call.once then progress.attempt_s = math.huge end
  if status == 507 and call.is_work and not call.maybe_done then
    conclude(client, call, "rejected", value) -- A worker then sends smaller commands.
  end
  return true
end

-- Returns the calls that have not ended, and may be sent with these credentials, if there are any.
-- Under another owner, the same key would apply the command again. The owner of the unknown
-- attempts is the name in their token, or else the token itself.
local function sendable(client, calls, credentials)
  local list, owner = {}, credentials and credentials.owner
  for _, call in ipairs(calls) do
    if owner and call.key and not call.has_ended then
      if (call.owner or owner) ~= owner then
        call.maybe_done, call.reasons["not sent again"] = true, OTHER_OWNER
        M.give_up(client, call)
      elseif call.session and call.session.owner ~= owner then
        sessions.use_key(call, sessions.new_key(client.host))
      end
    end
    if not call.has_ended then list[#list + 1] = call end
  end
  return list
end

-- Makes one attempt for all calls. Returns true if the node does not take them together.
local function ask_node(client, calls, progress, seconds)
  local began, node, is_gathered, lines = client.host.now(), progress.node, calls[2], {}
  if is_gathered and began < node.gather_at then return true end
  local request = is_gathered and gathered(calls) or calls[1]
  local status, body, sent = attempt(client, request, progress, seconds)
  progress.may_refresh = client.sign_in and not progress.rejected

  if is_gathered and (status or 200) == 200 then
    for line in (status and body or table.concat(request.chunks)):gmatch "[^\n]+\n?" do
      local position, own, value = line:match "^%[(%d+),(%d+),(.*)%]\n"
      if position then
        lines[position + 1] =
          { tonumber(own), own == "200" and value or '{"error":' .. value .. "}" }
      end
    end
    if status then
      status, body, sent = nil, "the response is incomplete", true
    end
  elseif is_gathered and status == 413 then
    client.gathered_bytes_max = #request.body / 2
    return true
  elseif
    is_gathered
    and status >= 400
    and status <= 405
    and not (status == 401 and progress.may_refresh)
  then
    node.gather_at = began + ALONE_S
    return true
  end

  local must_move
  for i, call in ipairs(calls) do
    local response = lines[i] or { status, body }
    must_move = judge(client, call, progress, response[1], response[2], sent) or must_move
  end
  if progress.rejected == progress.credentials then progress.credentials = nil end
  if not must_move then return end

  if client.host.now() - began >= seconds * NODE_SHARE then
    progress.attempt_s = progress.attempt_s * 2
  end
  move_on(client, progress, began)
end

local function get_token(client, calls, progress)
  local credentials, why = token.get(client, progress.rejected)
  progress.credentials = credentials
  for _, call in ipairs(why and calls or {}) do
    conclude(
      client,
      call,
      "rejected",
      M.error { code = "unauthorized", status = 401, message = why }
    )
  end
end

---Sends calls together until each `has_ended`, with a `result` or an `err`. If the node does not
---take gathered calls, returns early, and the caller must settle the remaining calls one by one.
---The client's coroutines share the nodes, the token, and `client.current`: the node to ask first.
---@param calls table[] from M.call. A command also has `once`, the header lines that make its
---  retries safe, and its `key`. `wait_s` is the time for which the node may delay its response. A
---  call that is useless after `urgent_s` gets shorter attempts. A command without a key succeeds
---  if it is rejected with `done_code` after an attempt that may have been applied. A worker's
---  command has `is_work`
---@param timeout_s number for all attempts together, in addition to `wait_s`
function M.settle(client, calls, timeout_s)
  for _, call in ipairs(calls) do
    if call.once then timeout_s = math.min(timeout_s, COMMAND_S_MAX) end
    recall(client, call)
    call.reasons = call.reasons or {}
  end

  local first = calls[1]
  local elapsed = first.elapsed or clock.stopwatch(client.host)
  local useful_s = math.min(timeout_s, first.urgent_s or timeout_s)
  local progress = {
    node = client.current,
    credentials = client.credentials,
    attempt_s = math.min(math.max(useful_s / 4, ATTEMPT_S_MIN), ATTEMPT_S_MAX),
    patience_s = PATIENCE_S,
    pause_s = PAUSE_S,
    wait_s = first.wait_s,
    failures = 0,
    elapsed = elapsed,
    left_s = function() return timeout_s + first.wait_s - elapsed() end,
  }

  -- The outcome of a shorter attempt than `last_s` could only be unknown.
  local last_s = math.min(0.05, timeout_s / 10)
  local left_s = first.elapsed and progress.left_s() or timeout_s
  calls = sendable(client, calls, progress.credentials)
  while calls[1] and left_s >= last_s and not client.closed do
    local step = progress.credentials and ask_node or get_token
    if step(client, calls, progress, math.min(progress.attempt_s, left_s)) then return end
    calls = sendable(client, calls, progress.credentials)
    left_s = calls[1] and progress.left_s()
  end

  for _, call in ipairs(calls) do
    call.is_late = true
    M.give_up(client, call)
  end
end

---Returns the result of one call, or nil and an error. The call can be used again. A command
---that `needs_key` gets one from sessions.lua.
function M.ask(client, call, timeout_s)
  local own = setmetatable({}, { __index = call })
  local calls, deadline = { own }, client.host.now() + timeout_s
  if call.needs_key then sessions.number(client, calls) end
  M.settle(client, calls, timeout_s)
  if call.needs_key then sessions.finish(client, calls, deadline) end
  if own.problem then error(own.problem, 0) end
  return own.result, own.err
end

return M
