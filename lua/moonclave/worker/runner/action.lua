-- Runs the function of an action, and turns its outcome into an answer for the command `work`.
local REFUSALS = require "moonclave.worker.refusals"
local values = require "moonclave.modules.runner.values"

-- The client errors that a later attempt may not get. Services answer 409 while an earlier request
-- with the same idempotency key is still running.
local TEMPORARY = { [408] = true, [409] = true, [425] = true, [429] = true }

-- The errors of the cluster that blame the app's code.
local BUGS =
  { bad_request = true, command_failed = true, no_such_command = true, too_large = true }

local function kind_of(err)
  return values.is_rejection(err) and ((getmetatable(err) or {}).__name or "plain")
end

-- Returns true if an error is a rejection, which another attempt would get again. The errors of
-- moonclave.http have a status from 500 on. For the app's own commands, 409 is the usual status of
-- a rejection.
local function is_final(err)
  local kind = kind_of(err)
  if not kind or kind == "moonclave.error" then return false end
  if kind == "moonclave.rejection" and values.is_refusal(err) then return false end
  if err.code == "http_not_public" then return true end -- The URL is at fault, not the service.
  local status = tonumber(err.status)
  if not status or status == 409 and kind == "moonclave.rejection" then return true end
  return status >= 400 and status < 500 and not TEMPORARY[status]
end

local function is_bug(err)
  local kind = kind_of(err)
  if kind == "moonclave.error" then return BUGS[err.code] end
  return not kind or (getmetatable(err) or {}).is_http_mistake
end

-- A SELECT has no effects to repeat, so a temporary rejection does not count as one of its
-- attempts. It can therefore wait for an import of any length.
local function is_refused_select(call, err)
  if not call.action:find "^select:" then return false end
  if kind_of(err) == "moonclave.error" then return REFUSALS[err.code] end
  return kind_of(err) == "moonclave.rejection" and values.is_refusal(err)
end

local function retry_after_of(err)
  local ms = type(err) == "table" and tonumber(err.retry_after_ms)
  return ms and ms > 0 and math.ceil(math.min(ms, 1 << 48)) or nil
end

local function text_of(err)
  return values.is_rejection(err) and values.text_of(err) or tostring(err)
end

-- `call` is a call that the command `work` has returned. Returns the answer for that command, and
-- its approximate size in bytes.
return function(action, call)
  local answer = { key = call.key, token = call.token }
  local fine, result, err = pcall(action, call.input, call)
  if not fine then
    -- The data of the process may be half changed, so the process must end.
    if result == "not enough memory" then error(result, 0) end
    result, err = nil, result or "nil was raised"
  end
  local field = "result"
  if not result and err ~= nil then
    if not is_final(err) then
      answer.failure, answer.retry_after_ms = values.cut(text_of(err)), retry_after_of(err)
      answer.bug = is_bug(err) or nil
      answer.refused = is_refused_select(call, err) or nil
      return answer, #answer.failure
    end
    field, result = "error", {}
    for name, value in pairs(err) do
      result[name] = value
    end -- without its metatable
  end
  local text, wrong = values.encode(result)
  answer[field] = values.decode(text)
  if wrong then
    answer.failure, answer.final = values.cut(("the %s %s"):format(field, wrong)), true
  end
  return answer, #(text or "")
end
