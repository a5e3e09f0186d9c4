-- Connections that listen for changes. A value is a number between angle brackets, so one reader
-- serves all protocols. One process plays all listeners, and each waits for the others. So input is
-- only noted, and parsed afterwards.
local uv = require "luv"

local Listeners = {}
Listeners.__index = Listeners

function Listeners:__close()
  for _, socket in ipairs(self) do
    socket:close()
  end
end

-- Calls heard(listener, number, time) for each value that has come since the last call, in the
-- order of arrival.
function Listeners:parse(heard)
  local notes, rests = self.notes, self.rests
  for at = self.parsed + 1, #notes, 3 do
    local i, time, bytes = table.unpack(notes, at, at + 2)
    bytes = (rests[i] or "") .. bytes
    for number in bytes:gmatch "<#(%d+)>" do
      heard(i, tonumber(number), time)
    end
    rests[i] = bytes:sub(-8)
  end
  self.parsed = #notes
end

-- Each of `wishes` is { port, request, the bytes that confirm it }. Calls ready() when all are
-- confirmed. Later input is dropped, unless `keeps` is true.
return function(wishes, ready, keeps)
  local notes, count, hrtime = {}, 0, uv.hrtime
  local listeners = setmetatable({ notes = notes, parsed = 0, rests = {} }, Listeners)
  local function connect(i)
    if not wishes[i] then return ready() end
    local port, request, confirmation = table.unpack(wishes[i])
    local socket, rest = uv.new_tcp(), ""
    listeners[i] = socket
    socket:connect("127.0.0.1", port, function(problem)
      assert(not problem, problem)
      socket:write(request)
      socket:read_start(function(_, bytes)
        assert(bytes, "a listener was disconnected")
        if confirmation then
          rest = rest .. bytes
          if not rest:find(confirmation, 1, true) then return end
          confirmation = nil
          connect(i + 1)
        elseif keeps then
          notes[count + 1], notes[count + 2], notes[count + 3], count =
            i, hrtime(), bytes, count + 3
        end
      end)
    end)
  end
  connect(1)
  return listeners
end
