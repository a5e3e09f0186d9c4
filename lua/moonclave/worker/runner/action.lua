-- Runs the function of an action, and turns its outcome into an answer for the command `work`.
local NOT_EXECUTED = require "moonclave.worker.not_executed"
local failures = require "moonclave.modules.failures"
local values = require "moonclave.modules.runner.values"

-- The errors of the cluster that blame the app's code. Its other errors are outages.
local MISTAKES =
  { bad_request = true, command_failed = true, no_such_command = true, too_large = true }
-- The mistakes that may be those of fsm.lua, whose version may be newer than that of the action.
local OF_FSM = { command_failed = true, too_large = true }

local function origin_of(err)
  local metatable = getmetatable(err)
  return type(metatable) == "table" and metatable or {}
end

-- Returns the kind of an action's error. The errors of the cluster and of moonclave.http are not
-- the app's answers, so they say by their type whether the code is at fault.
local function kind_of(err)
  if type(err) ~= "table" then return "bug" end
  local origin = origin_of(err)
  if origin.__name == "moonclave.error" then
    return MISTAKES[err.code] and "bug" or "temporary"
  end
  if err.code == "http_not_public" then return "rejection" end -- The URL is at fault.
  if origin.is_http_error then return origin.is_http_mistake and "bug" or "temporary" end
  if origin.__name == "moonclave.rejection" then return failures.kind_of(err) end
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
local function mark_select(answer, err, kind)
  if kind == "bug" then
    answer.final = true
  elseif origin_of(err).__name == "moonclave.rejection" or NOT_EXECUTED[err.code] then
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
    local kind = kind_of(err)
    if kind ~= "rejection" then
      answer.failure, answer.status = values.cut(text_of(err)), kind == "bug" and 500 or nil
      answer.retry_after_ms = values.retry_after_of(err)
      if call.action:find "^select:" then mark_select(answer, err, kind) end
      local is_of_fsm = origin_of(err).__name == "moonclave.error" and OF_FSM[err.code]
      return answer, #answer.failure, is_of_fsm
    end
    field, result = "error", rejection_of(err)
  end
  local text, wrong = values.encode(result)
  answer[field] = values.decode(text)
  if wrong then
    answer.failure, answer.final = values.cut(("the %s %s"):format(field, wrong)), true
  end
  return answer, #(text or "")
end
