-- Finds commands, queries and actions that always failed, with their first error. A run in which
-- all writes fail cannot find bugs, and proves nothing.
local meaning_of = require "moonclave.client.errors".meaning

local M = {}

local TRIES_MIN = 5 -- a request with fewer attempts is not reported as always failing
local RAISED = { command_failed = true, bad_request = true }

---@class moonclave.sim.tried
---@field tried integer
---@field done integer
---@field raised? string   the first error that was not a rejection by the app
---@field rejected? string  the first rejection by the app
---@field status? any       the first invalid HTTP status in an error of the app

---Records one outcome. Errors of the cluster (no leader, timeout) do not count.
---@param tally table<string, moonclave.sim.tried>  by kind and name, such as "command put"
---@param kind "command"|"query"|"action"
---@param name string
---@param err? table  nil: it succeeded
function M.note(tally, kind, name, err)
  if err and meaning_of(err) ~= "outcome" then return end

  local key = kind .. " " .. name
  local one = tally[key] or { tried = 0, done = 0 }
  tally[key] = one

  one.tried = one.tried + 1
  if not err then
    one.done = one.done + 1
  elseif RAISED[err.code] and err.rejected == nil then
    one.raised = one.raised or tostring(err.message or err.code)
  else
    one.rejected = one.rejected or ("%s (%s)"):format(err.message or "no message", err.code)
  end

  -- A client would get 409 instead of an invalid status, so the app's author must be told.
  local status = err and err.status
  if
    status ~= nil and not (math.type(status) == "integer" and status >= 400 and status <= 599)
  then
    one.status = one.status or status
  end
end

---Adds `more` to `sums`.
function M.add(sums, more)
  for key, one in pairs(more or {}) do
    local sum = sums[key] or { tried = 0, done = 0 }
    sums[key] = sum
    sum.tried, sum.done = sum.tried + one.tried, sum.done + one.done
    sum.raised, sum.rejected = sum.raised or one.raised, sum.rejected or one.rejected
  end
end

---Returns the requests that never succeeded, sorted by name. Each is a table such as `{ what =
---"command put", tried = 7, raised = true, text = FIRST_ERROR }`.
---@param tally table<string, moonclave.sim.tried>
function M.never_done(tally)
  local list = {}
  for key, one in pairs(tally) do
    if one.done == 0 and one.tried >= TRIES_MIN then
      list[#list + 1] = {
        what = key,
        tried = one.tried,
        raised = one.raised ~= nil,
        text = one.raised or one.rejected,
      }
    end
  end
  table.sort(list, function(a, b) return a.what < b.what end)
  return list
end

---Describes an element of M.never_done. `text` stands for its error.
---@param one { what: string, tried: integer, raised: boolean }
---@param text string
---@return string
function M.describe(one, text)
  local outcome = one.raised and "fails" or "is rejected"
  return ("every %s %s, %d of %d: %s"):format(one.what, outcome, one.tried, one.tried, text)
end

return M
