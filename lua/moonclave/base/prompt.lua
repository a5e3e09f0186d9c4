-- Asks the user for confirmation at a terminal.
local channel = require "moonclave.channel"
local format = require "moonclave.base.format"
local tty = require "moonclave.tty"

local M = {}

local waited_s = 0

-- Returns the seconds of a monotonic clock that stops while the user is being asked. A deadline
-- that spans a question must use this clock, so that a slow answer does not cause a timeout.
function M.clock() return channel.clock() - waited_s end

-- Writes `text` and the question to the file `output`, and returns true if the user agrees. Input
-- that was typed before the question is discarded.
function M.confirm(output, text)
  local began = channel.clock()
  io.stdout:flush()
  tty.discard_input()
  output:write(format.printable(text), "\ncontinue? [y/N] ")
  output:flush()
  local line = tty.stdin():read()
  waited_s = waited_s + channel.clock() - began
  if not line then output:write "\n" end
  return (line or ""):find "^%s*[yY]" ~= nil
end

return M
