-- Sorts the errors of background work into their three kinds (guide/timers.md).
-- The host asks what to do with a timer that has failed (src/replicated/fsm/calls/call.c), and a
-- worker asks whether to repeat a request. The shipped modules follow the same rules with their own
-- code (../modules/failures.lua), because they are deployed with the app.
local M = {}

local CONSTRAINTS = { duplicate = true, has_children = true, missing_parent = true }

-- Returns true for the program's reports of a Lua error, a missing command or wrong arguments.
local function blames_code(err)
  return err.code == "command_failed"
    or err.code == "no_such_command"
    or err.code == "bad_request" and type(err.fields) == "table"
end

---Returns the kind of any raised value: "temporary", "rejection" or "bug".
function M.kind_of(err)
  if type(err) ~= "table" or type(err.code) ~= "string" then return "bug" end
  local status = math.type(err.status) and err.status or err.code == "overloaded" and 429 or 400
  if status == 408 or status == 429 or status > 500 and status < 600 then return "temporary" end
  if status < 400 or status > 499 or blames_code(err) then return "bug" end
  return "rejection"
end

---Returns the kind of the error table that a timer's `command` has raised. Nothing has caught it,
---so the rejection of a module or an SQL constraint is a bug, unless it is in `expected`, the set
---of the app's expected_errors. The second result is true if it is.
---
---If the command is a module's own, this sets err.from_module.
function M.kind_of_timer_error(err, command, state, expected)
  local module = command:match "^([^.]+)%."
  if module and state._modules and state._modules[module] then
    err.from_module = err.from_module or module
  end
  local kind = M.kind_of(err)
  if kind ~= "rejection" then return kind end
  local prefix = type(err.from_module) == "string" and err.from_module .. "." or ""
  if expected[prefix .. err.code] then return "rejection", true end
  local is_passed_on = err.from_module
    or err.from_cluster
    or CONSTRAINTS[err.code] and err.table
  return is_passed_on and "bug" or "rejection"
end

return M
