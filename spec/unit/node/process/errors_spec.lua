-- How a node groups the app's errors, and merges the groups of several nodes.
local function new_node() return dofile "lua/moonclave/node/monitor/errors.lua" end

local function note(node, name, time_ms, traceback, message)
  node.note {
    kind = "command",
    app_hash = "a",
    name = name,
    last_ms = time_ms,
    traceback = traceback,
    message = message,
  }
end

describe("the groups of recent errors", function()
  it("are limited to the 100 most recent, and count the errors that were displaced", function()
    local node = new_node()
    for line = 1, 103 do
      note(node, "put", line, ("fsm.lua:%d: in f"):format(line))
      note(node, "put", line, "fsm.lua:1: in f")
    end
    local part = node.part()
    assert.are.same({ 100, 3, 5 }, { #part.errors, part.dropped, part.errors[100].line })
  end)

  it("have the app's innermost line, or the caller that the message blames", function()
    local node, frames =
      new_node(), "rocks/moonclave/fsm.lua:9: in f\nlib.lua:2: in g\nfsm.lua:3: in h"
    note(node, "put", 2, frames, "other.lua:1: wrong")
    note(node, "put", 1, frames, "fsm.lua:3: wrong")
    local groups = node.part().errors
    assert.are.same({ "lib.lua", "fsm.lua" }, { groups[1].file, groups[2].file })
  end)

  it(
    "have the version that ran a command, although the node applied its deploy later",
    function()
      local node = new_node()
      for _, index in ipairs { 4, 6 } do
        node.note { kind = "command", app_hash = "old", index = index, last_ms = index }
      end
      node.note_version { app_hash = "new", index = 5 }
      local groups = node.part().errors
      assert.are.same({ "new", "old" }, { groups[1].app_hash, groups[2].app_hash })
    end
  )

  it(
    "get the version that ran a command, even if they were read while the node lagged",
    function()
      local node = new_node()
      node.note { kind = "command", app_hash = "old", index = 6, last_ms = 1 }
      node.part()
      node.note_version { app_hash = "new", index = 5 }
      local groups = node.part().errors
      assert.are.same({ 1, "new", 1 }, { #groups, groups[1].app_hash, groups[1].count })
    end
  )

  it("do not change by being read", function()
    local node = new_node()
    for time_ms = 300, 1, -1 do
      note(node, "put", time_ms, "fsm.lua:1: in f")
    end
    assert.are.same({ 300, 300 }, { node.part().errors[1].count, node.part().errors[1].count })
  end)

  it("are merged with the first time, the latest example and all calls", function()
    local n1, n2 = new_node(), new_node()
    note(n1, "put", 10, "fsm.lua:1: in f", "first")
    note(n2, "add", 20, "fsm.lua:1: in f", "second")
    note(n1, "put", 30, "fsm.lua:1: in f", "third")
    local sum = n1.merge { nodes = { n1 = n1.part(), n2 = n2.part() } }.errors[1]
    assert.are.same(
      { 3, 10, 30, "third", 2 },
      { sum.count, sum.first_ms, sum.last_ms, sum.message, #sum.calls }
    )
  end)
end)
