-- Runs the function of an action, and turns its outcome into an answer for the command `work`.
local classify_error = require "moonclave.worker.classify_error"
local failures = require "moonclave.failures"
local values = require "moonclave.runner.values"

-- The errors of the cluster and of moonclave.http are not the app's answers, so their class says
-- whether the code is at fault.
local KINDS =
  { bad_call = "bug", failed_call = "bug", not_executed = "temporary", outage = "temporary" }

-- Returns the kind of an action's error, which has this class.
local function kind_of(err, class)
  if type(err) ~= "table" then return "bug" end
  if err.code == "http_not_public" then return "rejection" end -- The URL is at fault.
  if class ~= "other" then return KINDS[class] or failures.kind_of(err) end
  local status = tonumber(err.status)
  if status and failures.means_try_again(status, true) then return "temporary" end
  return failures.kind_of(err, nil, true)
end

-- Returns a rejection without its metatable, and without a status that the cluster would take for
-- the action's own request to try again. 409 is the usual status of a command's rejection.
local function rejection_of(err)
  local plain = {}
  for name, value in pairs(err) do
    plain[name] = value
  end
  if failures.kind_of(plain, nil, true) ~= "rejection" then plain.status = nil end
  return plain
end

-- A SELECT has no effects to repeat, so a temporary error does not count as one of its attempts,
-- and it can wait for an import of any length. A bug would only return in the next attempt.
local function mark_select(answer, kind, class)
  if kind == "bug" then
    answer.final = true
  elseif class == "rejection" or class == "not_executed" then
    answer.waits = true
  end
end

local function text_of(err) return values.has_code(err) and values.text_of(err) or tostring(err) end

-- `call` is a call that the command `work` has returned. Returns the answer for that command, its
-- approximate size in bytes, and true if the attempt has failed in a call of fsm.lua.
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
    local class, is_select = classify_error(err), call.action:find "^select:"
    local kind = kind_of(err, class)
    if kind ~= "rejection" then
      answer.failure, answer.status = values.cut(text_of(err)), kind == "bug" and 500 or nil
      answer.retry_after_ms = values.retry_after_of(err)
      if is_select then mark_select(answer, kind, class) end
      return answer, #answer.failure, class == "failed_call"
    end

    field, result = "error", rejection_of(err)
    -- The action may have had its effect before it sent the rejected command, query or request.
    if class == "rejection" and not is_select then
      result.from_cluster = true
    elseif class ~= "other" and result.code == "http_not_public" then
      result.outcome_unknown = true
    end
  end

  local text, wrong = values.encode(result)
  answer[field] = values.decode(text)
  if wrong then
    answer.failure, answer.final = values.cut(("the %s %s"):format(field, wrong)), true
  end
  return answer, #(text or "")
end
