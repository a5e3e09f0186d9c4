-- Runs a rule that follows values through the source. Unusual code can make such a rule fail or
-- take very long, which must neither hold up an urgent deploy nor hide the other findings.
local M = {}

---The limit for one rule, which takes about ten seconds. It is a count, so that all machines agree.
M.instructions_max = 500000000

local TEXT = "the rules about %s could not be applied to this app: %s. Please report this as a "
  .. "bug of Moonclave"

local function give_up() error("they take too long", 0) end

---Returns the findings of `find(...)`, or one finding that says why there are none.
---@param topic string  what the rule is about
---@param find fun(...): moonclave.cli.check.finding[]
---@param ... any
---@return moonclave.cli.check.finding[]
function M.run(topic, find, ...)
  -- A coroutine has its own hook, so the caller's stays, such as that of a Ctrl-C in the REPL.
  local limited = coroutine.wrap(function(...)
    debug.sethook(give_up, "", M.instructions_max)
    return find(...)
  end)
  local is_done, result = pcall(limited, ...)
  if is_done then return result end

  local text = TEXT:format(topic, (tostring(result):gsub("%.$", "")))
  return { { file = "fsm.lua", line = 1, rule = "unchecked", text = text, identity = topic } }
end

return M
