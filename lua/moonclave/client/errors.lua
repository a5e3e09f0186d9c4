-- The client's errors are tables with `code` and `message`, and tostring gives a text for people.
-- This file also says what each code means for the request: whether it was done, or may still take
-- effect.
local M = {}

---@class moonclave.client.error : moonclave.error
---@field code string      the cluster's (README.md), or the app's own
---@field message string   what happened, and what to do
---@field rejected? any    not nil: the app refused the command, and the code is the app's

M.type = {
  __name = "moonclave.error",
  __tostring = function(err)
    return err.message and ("%s: %s"):format(tostring(err.code), tostring(err.message))
      or tostring(err.code)
  end,
}

-- A node or the cluster has refused the request, so it was certainly not done. Another node, or the
-- same node later, may accept it.
local AGAIN = {
  not_leader = true,
  unavailable = true,
  shutting_down = true,
  overloaded = true,
  disk_full = true,
}

-- The request may or may not have been done.
local UNKNOWN = { timeout = true, commit_unknown = true, internal = true }

-- These codes are the state machine's answer to the command itself: every attempt would get the
-- same.
local OUTCOME = {
  command_failed = true,
  no_such_command = true,
  bad_request = true,
  idempotency_conflict = true,
}

-- These refusals are final, but say nothing about earlier attempts.
local FINAL = {
  too_large = true,
  unauthorized = true,
  forbidden = true,
  not_found = true,
  id_mismatch = true,
  script_error = true,
  conflict = true,
  sequence_too_old = true,
  session_expired = true,
  state_full = true,
}

---@param code string
---@param message string
---@return moonclave.client.error
function M.new(code, message) return setmetatable({ code = code, message = message }, M.type) end

-- Makes an error of the value that a node has sent.
function M.of(value)
  if type(value) ~= "table" or type(value.code) ~= "string" then
    value = { code = "internal", message = "the node has sent an error without a code" }
  end
  return setmetatable(value, M.type)
end

-- Does this refusal by the app mean "try again"? The cluster does not keep such a reply
-- (src/protocol/request.h), so an earlier attempt may still be done. Without a status of its own,
-- the code "overloaded" has 429.
local function means_retry(err)
  local status = math.type(err.status) == "integer" and err.status or 0
  if status < 400 or status > 599 then return err.code == "overloaded" end
  return status == 408 or status == 429 or status > 500
end

-- Classifies an error answer: "outcome" (the request's final result), "again" (not done: retry
-- elsewhere or later), "unknown" (may have been done), or "refused" (this attempt was not done, and
-- the client does not retry).
function M.meaning(err)
  local code = err.code
  if err.rejected ~= nil then return means_retry(err) and "refused" or "outcome" end
  if OUTCOME[code] then return "outcome" end
  if AGAIN[code] then return "again" end
  if UNKNOWN[code] then return "unknown" end
  if FINAL[code] then return "refused" end
  return "outcome"
end

return M
