-- The errors of background work: their three kinds (guide/timers.md), and texts
-- that are the same on every node. Both halves of a module ask M.kind_of, so this file requires
-- nothing. The program has the same rules in ../sandbox/error_kinds.lua.
-- luacheck: read globals moonclave
local M = {}

-- ---- the kinds of errors ----

local CONSTRAINTS = { duplicate = true, has_children = true, missing_parent = true }

-- Returns true for the program's reports of a Lua error, a missing command or wrong arguments.
local function blames_code(err)
  return err.code == "command_failed"
    or err.code == "no_such_command"
    or err.code == "bad_request" and type(err.fields) == "table"
end

---Returns true if an HTTP status means "try again". With `of_action`, it is one that an action has
---chosen: services answer 409 while an earlier request with the same idempotency key is running.
function M.means_try_again(status, of_action)
  if status == 409 or status == 425 then return of_action == true end
  return status == 408 or status == 429 or status > 500 and status < 600
end

---Returns the name of a rejection in fsm.expected_errors, such as "paid" or "locks.held".
function M.full_name(err)
  return type(err.from_module) == "string" and err.from_module .. "." .. err.code or err.code
end

---Returns the kind of any raised value: "temporary", "rejection" or "bug".
---
---Pass `expected`, the set of the app's expected_errors, if nothing has caught the error. The
---rejection of a module, of an SQL constraint, or of an action's command or query is then a bug,
---unless the app expects it. The second result is true if the app does. `of_action` is as for
---M.means_try_again.
function M.kind_of(err, expected, of_action)
  if type(err) ~= "table" or type(err.code) ~= "string" then return "bug" end
  local status = math.type(err.status) and err.status or err.code == "overloaded" and 429 or 400
  if M.means_try_again(status, of_action) then return "temporary" end
  if status < 400 or status > 499 or blames_code(err) then return "bug" end
  if not expected then return "rejection" end
  if expected[M.full_name(err)] then return "rejection", true end
  local is_passed_on = err.from_module
    or err.from_cluster
    or CONSTRAINTS[err.code] and err.table
  return is_passed_on and "bug" or "rejection"
end

---Lists an error that nothing has caught in `moonclave errors`, if it is a bug. `work` and `name`
---say which work has met it, and `ctx` is a module's.
function M.report(ctx, work, name, err)
  if ctx.error_kind(err) ~= "bug" then return end
  local traceback = type(err.traceback) == "string" and err.traceback or nil
  moonclave._report_bug(work, name, M.describe_bug(err), traceback)
end

---Returns the text of an error with a code. If the error is a bug only because nothing has caught
---it, the text says what to do.
function M.describe_bug(err)
  local text = tostring(err.message or err.code)
  local is_passed_on = err.from_module or err.from_cluster
  if not is_passed_on or M.kind_of(err) ~= "rejection" then return text end
  local advice = "%s. To go on, catch this rejection with moonclave.try. If you add "
    .. '"%s" to fsm.expected_errors, it ends the work, and a workflow runs its compensations'
  if err.from_cluster then
    advice = "%s. A command or query of the action was rejected with %s, and the action may "
      .. "already have had its effect: check that first. To go on without repeating the action, "
      .. "catch the rejection in the workflow, with moonclave.try around flow:call"
  end
  return advice:format(text, M.full_name(err))
end

-- ---- texts that can be stored in the state ----

-- The sandbox keeps addresses out of messages and tracebacks. The remaining difference between the
-- releases of Lua 5.4 is how they name functions that are called implicitly, such as metamethods.

---Returns a message without the notes that Lua has added since 5.4.3.
function M.message(text)
  return (text:gsub(" %(metamethod '%l+'%)", ""):gsub(" %(for iterator 'for iterator'%)", ""))
end

---Returns the positions in a traceback, one "FILE:LINE" per line, or nil if there are none. If
---`is_own` is true, positions in Moonclave's modules are omitted.
function M.positions(traceback, is_own)
  local positions = {}
  for frame in (traceback or ""):gmatch "[^\n]+" do
    if not (is_own and frame:find "/moonclave/") then
      positions[#positions + 1] = frame:match "^.-:%d+%f[:\0]"
    end
  end
  return positions[1] and table.concat(positions, "\n")
end

---Returns the message for a function, `name`, that has returned nil or false and a second value
---instead of raising a rejection.
function M.wrong_results(name, result, err)
  local advice = 'to reject, write error { code = "...", message = "..." }'
  return ("%s returned %s and a %s: %s"):format(name, result, type(err), advice)
end

---The text that replaces that of a failure if `are_hidden` is true.
M.HIDDEN = "the app has failed: an operator can see why"

---Returns true if the caller must not see the texts and tracebacks of errors in the app's Lua.
function M.are_hidden(ctx)
  local role = ctx.caller.role
  return role == "user" or role == "anonymous"
end

return M
