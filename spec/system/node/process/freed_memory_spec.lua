-- A running node returns the memory of deleted data to the system.
local cluster = require "support.cluster"
local moonclave = require "moonclave"

local MIB = 1 << 20

-- Every `spared`-th item is kept, so that no large area of memory becomes free as a whole.
local APP = [[
local fsm = { commands = {}, queries = {} }
function fsm.init() return { items = {} } end
function fsm.commands.fill(state, c)
  local value = ("v"):rep(c.size)
  for i = c.from, c.to do state.items[-i] = value end
end
function fsm.commands.thin(state, c)
  for i = 1, c.count do
    if i % c.spared ~= 0 then state.items[-i] = nil end
  end
end
function fsm.commands.ignore() end
function fsm.queries.waste(_, c)
  local list = {}
  for i = 1, c.count do list[i] = ("v"):rep(c.size) .. i end
  return #list
end
function fsm.queries.intact(state, c)
  local value, found = ("v"):rep(c.size), 0
  for _, item in pairs(state.items) do found = found + (item == value and 1 or 0) end
  return found
end
return fsm
]]

describe("a node", function()
  local sanitized = require "support.shell".read(cluster.program):find("__asan_init", 1, true)

  cluster.it(
    "returns the memory of deleted items and of a query's garbage, and can reuse it",
    function()
      if sanitized then return pending "the sanitizer has an allocator of its own" end
      local c <close> = cluster.new { nodes = 1 }
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, APP)
      c:start()
      local client <close> =
        assert(moonclave.connect { addresses = { c:address "n1" }, timeout = 60 })
      local function resident() return client:rpc "status".process.resident_bytes end
      local function command(...) assert.is_nil(select(2, client:command(...))) end
      local empty = resident()

      command("fill", { from = 1, to = 40000, size = 900 })
      command("fill", { from = 40001, to = 44000, size = 9000 })
      assert.is_true(resident() > empty + 64 * MIB)
      command("thin", { count = 44000, spared = 1000 })
      assert.equal(4000, client:query("waste", { count = 4000, size = 9000 }))
      cluster.eventually(
        "the memory is returned",
        function()
          return resident() < empty + 20 * MIB,
            ("%.1f MiB stay"):format((resident() - empty) / MIB)
        end
      )

      assert.equal(40, client:query("intact", { size = 900 }))
      command("fill", { from = 50001, to = 90000, size = 900 })
      assert.equal(40040, client:query("intact", { size = 900 }))
    end
  )

  cluster.it(
    "frees the buffers in which it has sent a large command to other nodes #extra",
    function()
      if sanitized then return pending "the sanitizer has an allocator of its own" end
      local c <close> = cluster.new {
        nodes = 5,
        patient = true,
        flags = {
          "--entry-bytes-max=9000000",
          "--log-cache-bytes-max=0",
          "--election-timeout-ms=8000", -- The limit below does not allow for a change of leader.
        },
      }
      c.app = c.folder .. "/fsm.lua"
      cluster.write_file(c.app, APP)
      c:start()
      local client <close> =
        assert(moonclave.connect { addresses = { c:address(c:leader()) }, timeout = 60 })
      local function resident() return client:rpc "status".process.resident_bytes end
      local empty = resident()
      assert.is_nil(select(2, client:command("ignore", { text = ("v"):rep(8 * MIB) })))
      -- The four buffers take 32 MiB. The node keeps three others of 8 MiB for the next command.
      cluster.eventually(
        "the memory is returned",
        function()
          return resident() < empty + 42 * MIB,
            ("%.1f MiB stay"):format((resident() - empty) / MIB)
        end
      )
    end
  )
end)
