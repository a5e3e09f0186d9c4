-- Runs one function of api.actions, for api.lua and sim.lua.
local values = require "moonclave.workflows.values"

-- As for commands, the statuses 408, 429 and those from 500 on mean "try again". So do the errors
-- of moonclave.http, which have such a status, and the cluster's own errors.
local function is_final(err)
  if not values.is_refusal(err) or (getmetatable(err) or {}).__name == "moonclave.error" then
    return false
  end
  local status = tonumber(err.status) or 409
  return status < 500 and status ~= 408 and status ~= 429
end

local function text_of(err)
  if not values.is_refusal(err) then return tostring(err) end
  return err.message and ("%s: %s"):format(err.code, err.message) or err.code
end

-- `call` is a call that the command `work` has returned. Returns the answer for that command, and
-- its approximate size in bytes.
return function(action, call)
  local answer = { key = call.key, attempt = call.attempt }
  local fine, result, err = pcall(action, call.input, call)
  if not fine then
    result, err = nil, result or "nil was raised"
  end
  local field = "result"
  if not result and err ~= nil then
    if not is_final(err) then
      answer.failure = values.cut(text_of(err))
      return answer, #answer.failure
    end
    field, result = "error", {}
    for name, value in pairs(err) do
      result[name] = value
    end -- without its metatable
  end
  local text, wrong = values.encode(result)
  answer[field], answer.failure =
    values.decode(text), wrong and ("the %s %s"):format(field, wrong)
  return answer, #(text or "")
end
