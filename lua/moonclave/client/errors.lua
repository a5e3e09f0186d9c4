-- Classifies each error code by whether the request was executed, or may still take effect.
local M = {}

-- A node or the cluster has rejected the request, so it was certainly not executed. Another node,
-- or the same node later, may accept it.
local AGAIN = {
  not_leader = true,
  unavailable = true,
  shutting_down = true,
  overloaded = true,
  disk_full = true,
}

-- The request may or may not have been executed.
local UNKNOWN = { timeout = true, commit_unknown = true, internal = true }

-- These codes are the state machine's reply to the command itself.
local OUTCOME = {
  command_failed = true,
  no_such_command = true,
  bad_request = true,
  idempotency_conflict = true,
}

-- These rejections are final, but say nothing about earlier attempts.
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

-- Returns true if this rejection by the app means "try again". The cluster does not store such a
-- reply (src/replicated/request/request.h), so an earlier attempt may still be applied. The code
-- "overloaded" has the status 429 unless the error specifies another.
local function means_retry(err)
  local status = math.type(err.status) == "integer" and err.status or 0
  if status < 400 or status > 599 then return err.code == "overloaded" end
  return status == 408 or status == 429 or status > 500
end

-- Classifies an error response as one of:
--   "outcome"  the request's final result
--   "again"    not executed; retry on another node, or later
--   "unknown"  may have been executed
--   "rejected"  this attempt was not executed, and the client does not retry
function M.meaning(err)
  local code = err.code
  if err.rejected ~= nil then return means_retry(err) and "rejected" or "outcome" end
  if OUTCOME[code] then return "outcome" end
  if AGAIN[code] then return "again" end
  if UNKNOWN[code] then return "unknown" end
  if FINAL[code] then return "rejected" end
  return "outcome"
end

-- Returns true if an error also settles the earlier attempts of a command. A deploy between two
-- attempts may have removed the command, or changed its arguments.
function M.settles(err)
  if M.meaning(err) ~= "outcome" then return false end
  return err.rejected ~= nil or err.code == "command_failed" or not OUTCOME[err.code]
end

return M
