-- Sends one call until it has an outcome: decides which node to ask, how long to wait, and whether
-- to ask again. Every call is safe to repeat, because a command always has an idempotency key or a
-- session. The
-- guide's page on HTTP lists the errors.
local clock = require "moonclave_client.clock"
local json = require "moonclave_client.json"

local M = {}

-- A silent node gets a quarter of the whole time, within these limits, before another node is
-- asked. After a timeout the next attempt gets twice as long, for requests that are slow on every
-- node.
local ATTEMPT_S_MIN, ATTEMPT_S_MAX = 1, 3
local PAUSE_S, PAUSE_S_MAX = 0.02, 0.5 -- between rounds over all nodes; it doubles, with jitter
-- A node gets this share of an attempt's time, so that its timeout error still reaches the client.
local NODE_SHARE = 0.9
-- The time limit of a command, in seconds. A retry after the cluster has forgotten the idempotency
-- key would apply the command again. By default a key is kept at least twice this long.
local COMMAND_S_MAX = 150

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

-- Any other error is the call's outcome, unless it has a status for which the cluster does not
-- store the reply under the idempotency key.
local function meaning_of(err)
  return MEANINGS[err.status .. " " .. err.code]
    or (err.status == 408 or err.status == 429 or err.status > 500) and "rejected"
    or err.code == "bad_response" and "rejected"
    or "outcome"
end

local error_type = {
  __tostring = function(err)
    return err.message and tostring(err.code) .. ": " .. tostring(err.message)
      or tostring(err.code)
  end,
}

---Turns a table with `code` and `message` into an error, for which tostring gives a readable
---message.
function M.error(fields) return setmetatable(fields, error_type) end

local function escaped(byte) return ("%%%02X"):format(byte:byte()) end

---Returns a call for M.ask, of the kind "command" or "query". Raises an error if the arguments are
---not plain data.
function M.call(client, kind, name, arguments)
  return {
    name = name,
    path = "/v1/" .. kind .. "/" .. name:gsub("[^A-Za-z0-9_.~-]", escaped),
    headers = client.headers,
    body = type(arguments) == "nil" and "" or json.encode(arguments, "arguments"),
    wait_s = 0,
    parameters = "",
  }
end

-- Sends the call to one node. Returns "result" and the result, or a meaning (see MEANINGS) and the
-- error. Without a valid response, returns "again" or "unknown" and a message.
local function attempt(client, call, node, seconds)
  local host = client.host
  -- The timeout has no decimal point, which would depend on the locale.
  local path = ("%s?timeout=%de-3%s"):format(
    call.path,
    math.ceil(seconds * NODE_SHARE * 1000),
    call.parameters
  )
  local status, body, sent = host.post(
    node,
    { path = path, headers = call.headers .. (call.once or ""), body = call.body },
    host.now() + seconds + call.wait_s
  )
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
  err.status = status
  return meaning_of(err), M.error(err)
end

local function give_up(call, reasons, maybe_done)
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

---Returns the result of a call, or nil and an error. The client's coroutines share only
---`client.current`: the number of the node to ask first.
---@param call table from M.call. A command also has `once`, the header lines that make its retries
---  safe, and its `key`. `wait_s` is the time for which the node may delay its response
---@param timeout_s number for all attempts together, in addition to `wait_s`
function M.ask(client, call, timeout_s)
  local host, nodes = client.host, client.nodes
  if call.once then timeout_s = math.min(timeout_s, COMMAND_S_MAX) end
  local elapsed, last_s = clock.stopwatch(host), math.min(0.05, timeout_s / 10)
  local attempt_s, pause_s =
    math.min(math.max(timeout_s / 4, ATTEMPT_S_MIN), ATTEMPT_S_MAX), PAUSE_S
  local number, reasons, maybe_done, left_s = client.current, {}, false, timeout_s
  local first = number
  timeout_s = timeout_s + call.wait_s
  repeat
    local began, seconds = host.now(), math.min(attempt_s, left_s)
    local meaning, value = attempt(client, call, nodes[number], seconds)
    if meaning == "result" then return value end
    if meaning == "outcome" or meaning == "rejected" and not (maybe_done and call.once) then
      return nil, value
    end
    -- The last attempt may be cut short, so its timeout must not replace an earlier, better reason.
    local address = nodes[number].url
    reasons[address] = meaning == "again" and value == "timeout" and reasons[address] or value
    maybe_done = maybe_done or meaning == "unknown"
    if meaning == "rejected" then break end
    if host.now() - began >= seconds * NODE_SHARE then attempt_s = attempt_s * 2 end
    if client.current == number then client.current = number % #nodes + 1 end
    number = number % #nodes + 1
    if number == first then
      host.sleep(
        math.min(pause_s * (0.5 + math.random() / 2), math.max(timeout_s - elapsed(), 0))
      )
      pause_s = math.min(pause_s * 2, PAUSE_S_MAX)
    end
    left_s = timeout_s - elapsed()
  until left_s < last_s -- the outcome of a shorter attempt could only be unknown
  return give_up(call, reasons, maybe_done)
end

return M
