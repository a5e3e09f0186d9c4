-- The faults of an upgrade. Each takes the testbed, which also has the `network` and the `load`.
local M = {}

-- Each fault restarts the node `name`, which changes its program, and returns a description.
-- `other` is another node.
M.RESTARTS = {
  function(t, name, other)
    t:lead(name)
    t.cluster:kill(name, other)
    t.load:progress()
    t.cluster:start(name, other)
    return "killed as the leader, together with " .. other
  end,
  function(t)
    t.cluster:kill(table.unpack(t.cluster.names))
    t.cluster:start()
    return "killed with all nodes"
  end,
  function(t, name, other)
    t:lead(name)
    t.network:cut(name, other)
    t.load:progress()
    t.cluster:leader(name)
    t.cluster:kill(name)
    t.cluster:launch(name)
    t.load:progress()
    assert(t.network:heal() > 0, "the partition has had no effect")
    return "cut off as the leader, together with " .. other .. ", and killed there"
  end,
  function(t, name, other)
    t:lead(other)
    t.network:cut(other, other)
    t.cluster:stop(name)
    t.cluster:start(name)
    t.load:progress()
    t.cluster:leader(other)
    assert(t.network:heal() > 0, "the partition has had no effect")
    return "stopped while the leader " .. other .. " was cut off"
  end,
  function(t, name, other)
    t:lead(name)
    t.cluster:kill(other)
    t:snapshot(name)
    t.cluster:stop(name)
    t.cluster:start(name)
    t.cluster:kill(name)
    t.cluster:start(name, other)
    return ("stopped as the leader after a snapshot, while %s was down, and then killed"):format(
      other
    )
  end,
}

-- Each of these faults interrupts a `finalize`, and returns a description. `other` is a follower.
M.INTERRUPTIONS = {
  function(t, leader, other)
    t.network:cut(other, other)
    t.cluster:kill(leader)
    return ("the leader %s was killed, and %s was cut off"):format(leader, other)
  end,
  function(t, leader, other)
    t.network:cut(leader, other)
    return ("the leader %s was cut off, together with %s"):format(leader, other)
  end,
  function(t, _, other)
    t.network:cut(other, other)
    return ("the follower %s was cut off"):format(other)
  end,
  function(t)
    t.cluster:kill(table.unpack(t.cluster.names))
    t.cluster:launch()
    return "all nodes were killed"
  end,
}

return M
