-- Decides how many pieces of a transfer go into one round trip.
--
-- One piece at a time leaves a distant link idle. On a slow link or a busy node, however, more
-- pieces gain nothing, and only delay other clients. So the window grows only while a round trip
-- takes less than twice as long as the fastest one.
local channel = require "moonclave.channel"

local PIECES_MAX = 8
local READ_BYTES, READ_S = 262144, 60.0 -- the size of a piece of `backup/read`, and its timeout

local M = {}
M.__index = M

-- Returns a window. Its field `pieces` is the number of pieces for the next round trip, from 1 to
-- 8, or to `pieces_max` if that is given and lower. It also shrinks after a round trip of
-- `slow_s` seconds or more, if that is given.
function M.new(pieces_max, slow_s)
  return setmetatable({
    pieces = 1,
    pieces_max = math.min(pieces_max or PIECES_MAX, PIECES_MAX),
    fastest_s = math.huge,
    slow_s = slow_s or math.huge,
  }, M)
end

-- Adapts the window to a successful round trip that has taken this long.
function M:adapt(seconds)
  self.fastest_s = math.min(self.fastest_s, seconds)
  local step = seconds < math.min(2 * self.fastest_s, self.slow_s) and 1 or -1
  self.pieces = math.max(1, math.min(self.pieces + step, self.pieces_max))
end

-- Starts again from one piece after a failed round trip. If that had several pieces, they may have
-- exceeded a limit of the node, so the window never becomes as large again.
function M:back_off()
  if self.pieces > 1 then self.pieces_max = self.pieces - 1 end
  self.pieces = 1
end

-- Returns a function that returns the next bytes of the backup or history that is open on `node`,
-- or "" at the end.
function M.reader(node)
  local window = M.new()
  return function()
    local began, pieces = channel.clock(), window.pieces
    local bytes = node:rpc("backup/read", { { bytes = pieces * READ_BYTES } }, pieces * READ_S)
    window:adapt(channel.clock() - began)
    return bytes
  end
end

return M
