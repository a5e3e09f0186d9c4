-- Makes Ctrl-C end the whole input that is running. It raises an error, which a `pcall` of the user
-- or of a tool would take for an ordinary failure: an interrupted deploy would then go on without
-- the check that it was making.
--
-- Code that the REPL runs must therefore clean up with `<close>`, and not after a `pcall`.
local tty = require "moonclave.tty"

local M = {}

local SIGINT = 2

local function unless_interrupted(count, ...)
  if tty.interrupts() ~= count then tty.interrupt() end
  return ...
end

-- The count also reveals an interrupt that a message handler or a `__close` has replaced.
local function passing_interrupts(protected_call)
  return function(...) return unless_interrupted(tty.interrupts(), protected_call(...)) end
end

-- This process does not get the signal while it waits in os.execute.
local function unless_child_interrupted(succeeded, how, number)
  if how == "signal" and number == SIGINT then tty.interrupt() end
  return succeeded, how, number
end

---Keeps Ctrl-C from ending the program, and replaces `pcall`, `xpcall` and `os.execute` with
---functions that let it pass up to tty.interruptible.
function M.install()
  tty.survive_interrupts()
  _G.pcall, _G.xpcall = passing_interrupts(pcall), passing_interrupts(xpcall)

  local execute = os.execute
  _G.os.execute = function(...) return unless_child_interrupted(execute(...)) end
end

return M
