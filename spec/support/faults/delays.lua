-- TCP relays that delay all data, like a link to another region. They run on the loop of
-- support/cluster.lua.
local cluster = require "support.cluster"
local uv = require "luv"

local M = {}

---Returns links with this round trip, for a `<close>` variable. `links.to(port, claims)` returns
---the port of a new relay, and `links.bytes` counts the bytes that all relays have received.
function M.links(round_trip_ms)
  local links, handles = { bytes = 0 }, {}
  local function keep(handle)
    handles[handle] = true
    return handle
  end
  -- Timers with equal delays fire in the order in which they were started.
  local function carry(from, to)
    from:nodelay(true)
    from:read_start(function(_, bytes)
      local timer = keep(uv.new_timer())
      links.bytes = links.bytes + #(bytes or "")
      uv.update_time()
      timer:start(round_trip_ms // 2, 0, function()
        handles[timer] = nil
        timer:close()
        if bytes then
          to:write(bytes)
        else
          to:shutdown()
        end
      end)
    end)
  end
  function links.to(port, claims)
    local server, own_port = keep(uv.new_tcp()), cluster.free_port(claims)
    assert(server:bind("127.0.0.1", own_port))
    server:listen(64, function()
      local near, far = keep(uv.new_tcp()), keep(uv.new_tcp())
      server:accept(near)
      far:connect("127.0.0.1", port, function(problem)
        if problem then return near:shutdown() end
        carry(near, far)
        carry(far, near)
      end)
    end)
    return own_port
  end
  return setmetatable(links, {
    __close = function()
      for handle in pairs(handles) do
        handle:close()
      end
    end,
  })
end

return M
