-- Sends one call until it has an outcome: decides which node to ask, how long to wait, and whether
-- to ask again. Every call is safe to repeat, because a command has an idempotency key or a
-- session, or only renews or releases a lease. The guide's page on HTTP lists the errors.
local clock = require "moonclave_client.clock"
local json = require "moonclave_client.json"
local nodes = require "moonclave_client.nodes"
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
    name = name,
    path = "/v1/" .. kind .. "/" .. name:gsub("[^A-Za-z0-9_.~-]", escaped),
    body = type(arguments) == "nil" and "" or json.encode(arguments, "arguments"),
    wait_s = 0,
    parameters = "",
  }
end

-- Sends the call to one node. Returns "result" and the result, or a meaning (see MEANINGS) and the
-- error. Without a valid response, returns "again" or "unknown" and a message.
local function attempt(client, call, progress, seconds)
  local now, node = client.host.now, progress.node
  local began = now()
  local deadline = began + seconds + call.wait_s
  local function watch()
    if client.closed then return client.closed.message end
    if now() < began + call.wait_s + progress.patience_s then return nil end
    if nodes.substitute(node, began) then return "the node is silent or not ready" end
    nodes.check(client, node, deadline)
  end

  -- The timeout has no decimal point, which would depend on the locale.
  local path = ("%s?timeout=%de-3%s"):format(
    call.path,
    math.ceil(seconds * NODE_SHARE * 1000),
    call.parameters
  )
  local status, body, sent = nodes.request(client, node, {
    method = "POST",
    path = path,
    headers = "content-type: application/json\r\n"
      .. progress.credentials.header
      .. (call.once or ""),
    body = call.body,
    watch = watch,
  }, deadline)
  if not status then return sent and "unknown" or "again", body end

  local value, integer = json.decode(body)
  if integer then
    error(
      (
        "%s was answered, but the answer has the integer %s, which %s cannot hold: "
        .. "let the app return it as a string"
      ):format(call.name, integer, _VERSION),
      0
    )
  end
  if status == 200 and type(value) ~= "nil" then return "result", value end

  local err = type(value) == "table" and value.error
  if type(err) ~= "table" or type(err.code) ~= "string" then
    local message = ("the response, with the status %d, is not that of a node"):format(status)
    if status < 400 or status >= 500 then return "unknown", message end
    err = { code = "bad_response", message = message }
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
    progress.name = progress.credentials.name
    progress.owner = progress.owner or progress.name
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

-- This function and the next are the steps of M.ask, which keeps their state in `progress`. A step
-- returns nothing if the call continues, and otherwise the same as `attempt`.
local function get_token(client, _, progress)
  local credentials, why = token.get(client, progress.rejected)
  progress.credentials = credentials
  if why then
    return "rejected", M.error { code = "unauthorized", status = 401, message = why }
  end
end

local function ask_node(client, call, progress, seconds)
  local began, reasons = client.host.now(), progress.reasons
  -- Under another owner, the same key would apply the command again. The owner of the unknown
  -- attempts is the name in their token, or else the token itself.
  local name = progress.credentials.name
  local owner = name or progress.credentials.header
  if call.key and (progress.owner or owner) ~= owner then
    progress.maybe_done, reasons["not sent again"] = true, OTHER_OWNER
    return "rejected", {}
  end

  local meaning, value = attempt(client, call, progress, seconds)
  if meaning == "result" then return meaning, value end

  local label, status = nodes.label(progress.node), type(value) == "table" and value.status
  -- The last attempt may be cut short, so its timeout must not replace an earlier, better reason.
  reasons[label] = meaning == "again" and value == "timeout" and reasons[label] or value

  if status == 401 and client.sign_in and not progress.rejected then
    progress.rejected, progress.credentials = progress.credentials, nil
    return
  end
  if meaning == "outcome" or meaning == "rejected" then return meaning, value end

  if meaning == "unknown" then
    progress.maybe_done, progress.name, progress.owner = true, name, owner
  end
  if status == 504 and not call.once then
    progress.attempt_s = math.huge -- Each attempt of a slow query starts from the beginning.
  elseif client.host.now() - began >= seconds * NODE_SHARE then
    progress.attempt_s = progress.attempt_s * 2
  end
  move_on(client, progress, began)

  -- Only a worker has a session instead of a key. It sends smaller commands while disks are full.
  local is_worker = call.once and call.once:find "^moonclave%-session"
  if is_worker and status == 507 and not progress.maybe_done then return "rejected", value end
end

local function give_up(client, call, reasons, maybe_done)
  if client.closed and not (maybe_done and call.once) then return nil, client.closed end
  local list = {}
  for address, why in pairs(reasons) do
    list[#list + 1] = address .. ": " .. tostring(why)
  end
  table.sort(list)
  local what = not maybe_done and "was not executed: no node accepted it in time"
    or call.once and "may or may not have been applied"
    or "was not answered in time"
  return nil,
    M.error {
      code = maybe_done and "timeout" or "unavailable",
      key = call.key,
      outcome_unknown = maybe_done and call.once and true or nil,
      message = ("%s %s (%s)"):format(call.name, what, table.concat(list, "; ")),
    }
end

-- Returns true if the end of a step also settles the earlier attempts of a command.
local function settles(meaning, err)
  return meaning == "result"
    or meaning == "outcome" and not INCONCLUSIVE[err.status .. " " .. err.code]
end

-- Records whether a key's outcome is unknown, so that it stays unknown when the program sends the
-- key again. `record` is nil, or has the `name` of the token. A user's token is not kept, because
-- the program may know that its next token is for the same user.
local function remember(client, key, record)
  if not key then return end
  local keys = client.unsettled
  keys.newer[key], keys.older[key] = record, nil
  keys.count = keys.count + (record and 1 or 0)
  if keys.count < UNSETTLED_MAX then return end
  client.unsettled = { newer = {}, older = keys.newer, count = 0 }
end

---Returns the result of a call, or nil and an error. The client's coroutines share the nodes, the
---token, and `client.current`: the node to ask first.
---@param call table from M.call. A command also has `once`, the header lines that make its retries
---  safe, and its `key`. `wait_s` is the time for which the node may delay its response. A call
---  that is useless after `urgent_s` gets shorter attempts. A command without a key succeeds if it
---  is rejected with `done_code` after an attempt that may have been applied
---@param timeout_s number for all attempts together, in addition to `wait_s`
function M.ask(client, call, timeout_s)
  if call.once then timeout_s = math.min(timeout_s, COMMAND_S_MAX) end
  local elapsed = clock.stopwatch(client.host)
  local useful_s = math.min(timeout_s, call.urgent_s or timeout_s)
  local earlier = client.unsettled.newer[call.key] or client.unsettled.older[call.key]
  local progress = {
    maybe_done = earlier ~= nil,
    name = earlier and earlier.name,
    owner = earlier and earlier.name,
    node = client.current,
    credentials = client.credentials,
    attempt_s = math.min(math.max(useful_s / 4, ATTEMPT_S_MIN), ATTEMPT_S_MAX),
    patience_s = PATIENCE_S,
    pause_s = PAUSE_S,
    failures = 0,
    reasons = {},
    left_s = function() return timeout_s + call.wait_s - elapsed() end,
  }

  -- The outcome of a shorter attempt than `last_s` could only be unknown.
  local left_s, last_s = timeout_s, math.min(0.05, timeout_s / 10)
  while left_s >= last_s and not client.closed do
    local step = progress.credentials and ask_node or get_token
    local meaning, value = step(client, call, progress, math.min(progress.attempt_s, left_s))
    local is_settled = settles(meaning, value)
    if is_settled then remember(client, call.key, nil) end
    if meaning == "result" then return value end

    if meaning and progress.maybe_done and call.once then
      if call.done_code and value.code == call.done_code then return true end
      if not is_settled and not (call.key and is_purged(value)) then break end
    end
    if meaning and not is_settled and value.outcome_unknown then
      remember(client, call.key, { name = progress.name })
    end
    if meaning then return nil, value end
    left_s = progress.left_s()
  end
  if progress.maybe_done then remember(client, call.key, { name = progress.name }) end
  return give_up(client, call, progress.reasons, progress.maybe_done)
end

return M
