-- The stages of an upgrade, with crashes, for a service of three nodes (service.lua) under a load
-- (load.lua).
local cluster = require "support.cluster"

local M = {}

-- Kills all nodes at once, and starts them again.
function M.crash_all(service, load)
  service.cluster:kill(table.unpack(service.members))
  service.cluster:start()
  load:progress()
end

-- Changes the program of each node while that node leads. n1 stops cleanly, n2 is killed, and n3
-- stops soon after a snapshot. Before the turn of n3, all nodes crash and `while_mixed` is called.
function M.roll(service, load, program, while_mixed)
  local c = service.cluster
  local function replace(name, stop)
    service:lead(name)
    load:progress()
    stop(c, name)
    load:progress()
    service.programs[name] = program
    c:start(name)
    service:lead(name)
    load:progress()
  end
  replace("n1", c.stop)
  replace("n2", c.kill)
  M.crash_all(service, load)
  if while_mixed then while_mixed() end
  service:snapshot "n3"
  replace("n3", c.stop)
end

-- Waits until each node runs this level.
function M.wait_for_level(service, level)
  for _, name in ipairs(service.cluster.names) do
    cluster.eventually(
      name .. " has level " .. level,
      function() return service:status(name).level == level end
    )
  end
end

-- Raises the level with the program `new`. The first attempt fails for a dead member, and the
-- second races with a crash of the leader.
function M.finalize(service, new)
  local c = service.cluster
  c:kill "n2"
  service:must_fail("n2 does not respond", new, "upgrade", "finalize", "--yes")
  c:start "n2"
  local leader = c:leader()
  cluster.all {
    function() c:http(leader, "POST", "/v1/admin/finalize", "{}") end,
    function()
      cluster.sleep(math.random(0, 20))
      c:kill(leader)
    end,
  }
  c:start(leader)
  service:must(new, "upgrade", "finalize", "--yes")
end

return M
