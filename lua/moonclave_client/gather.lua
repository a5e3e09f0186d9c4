-- Sends a list of commands and queries in parts, one request after another.
local retry = require "moonclave_client.retry"
local sessions = require "moonclave_client.sessions"
local try = require "moonclave_client.try"

local LINE_BYTES = 64 -- allows for the usual key or sequence number, and the punctuation of a line

---Implements client:gather.
---@param client table
---@param entries any[]
---@param call_of fun(client: table, entry: any): table raises an error if the entry is wrong
---@param timeout_s number
---@return any[]? results
---@return table? err
return function(client, entries, call_of, timeout_s)
  local results, errors, part, bytes = {}, {}, {}, 0
  local outage, was_late -- The first is the error of the calls that are no longer sent.

  local function send_part()
    local together, commands = {}, {}
    for _, call in ipairs(outage and {} or part) do
      -- A gathered request has only one session, so the keys of earlier sessions are sent alone.
      if not call.sequence then table.insert(together, call) end
      if call.needs_key then table.insert(commands, call) end
    end
    if commands[1] then sessions.number(client, commands) end
    if together[1] then retry.settle(client, together, timeout_s) end

    for _, call in ipairs(part) do
      if not (call.has_ended or outage) then retry.settle(client, { call }, timeout_s) end
      if not call.has_ended then retry.give_up(client, call, outage) end
      results[call.position], errors[call.position] = call.result, call.err

      -- A single query may be slow, but any other delay shows an outage.
      if call.is_late and (call.once or not call.maybe_done or was_late) then
        local message = "the call was not sent, because an earlier one has run out of time"
        outage = client.closed or retry.error { code = "unavailable", message = message }
      end
      was_late = call.is_late
    end
    if commands[1] then sessions.finish(client, commands, client.host.now() + timeout_s) end
    part, bytes = {}, 0
  end

  for position = 1, #entries do
    local fine, call = try(call_of, client, entries[position])
    if fine then
      local more = #call.name + #call.body + LINE_BYTES
      if #part >= client.window or bytes + more > client.gathered_bytes_max then send_part() end
      call.position, part[#part + 1], bytes = position, call, bytes + more
    else
      errors[position] = retry.error { code = "bad_request", message = call }
    end
  end
  send_part()

  local failed, is_unknown = {}, nil
  for position = 1, #entries do
    if type(results[position]) == "nil" then -- A null pointer of LuaJIT equals nil.
      failed[#failed + 1], is_unknown = position, is_unknown or errors[position].outcome_unknown
    end
  end
  if not failed[1] then return results end

  local format = "%d of %d calls have failed, the first at position %d with %s"
  return nil,
    retry.error {
      code = "calls_failed",
      message = format:format(#failed, #entries, failed[1], tostring(errors[failed[1]])),
      outcome_unknown = is_unknown,
      results = results,
      errors = errors,
    }
end
