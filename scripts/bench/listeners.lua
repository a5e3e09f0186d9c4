-- Connections that listen for changes. A value is a number between angle brackets, so one reader serves all protocols.
local uv = require "luv"

local Listeners = {}
function Listeners:__close()
  for _, socket in ipairs(self) do socket:close() end
end

-- Each of `wishes` is { port, request, the bytes that confirm it }. Calls ready() when all are confirmed, and then
-- heard(listener, number) for each value; without `heard`, input is dropped.
return function(wishes, ready, heard)
  local listeners = setmetatable({}, Listeners)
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
          confirmation, rest = nil, ""
          connect(i + 1)
        elseif heard then
          bytes = rest .. bytes
          local at = bytes:find("<#", 1, true)
          while at and at + 8 <= #bytes do
            heard(i, tonumber(bytes:match("^<#(%d+)>", at)) or 0)
            at = bytes:find("<#", at + 2, true)
          end
          rest = bytes:sub(-8)
        end
      end)
    end)
  end
  connect(1)
  return listeners
end
