-- A node that lacks the rows of the SQL tables fetches a copy of their file from another member.
local base = require "native.base"
local files = require "host.world_files"
local merged = require "support.merged"
local world = require "host.world"

describe("a node that has lost its SQL tables", function()
  -- All nodes restart from a snapshot of an app with tables, and n1 leads. The files of n1 and n3
  -- are far ahead of that snapshot, and the file of n2 is empty. `prepare` is called
  -- before any node has restarted.
  local function restarted(prepare)
    local w = world.cluster { settings = { compare_states = 0 } }
    w.n1:request "x"
    w:advance(500)
    for _, node in ipairs(w.nodes) do
      node:run_admin "snapshot"
      node.disk.snapshot.has_tables = true
      node.disk.tables = files.tables_file(node.disk.snapshot.index + 100, "rows")
    end
    w.n2.disk.tables = files.tables_file(0, "")
    prepare(w)
    for _, node in ipairs(w.nodes) do
      node:restart()
    end
    w:connect_all()
    w:elect "n1"
    return w
  end

  it("gets a copy from a leader whose file is ahead of its state", function()
    -- A node that compares states sends only what it has compared, and it cannot compare an index
    -- that it has not applied.
    local w <close> = restarted(function(w) w.n1.options.settings = { compare_states = 1 } end)
    w:advance(2000)
    assert.equal(w.n1.disk.tables, w.n2.disk.tables)
  end)

  it("lets its event loop sleep while it waits for a copy", function()
    local w <close> = restarted(function(w) w:isolate "n2" end)
    w:advance(100)
    assert.equal(1, w.n2:logged "applies nothing until another member has sent a copy")
    assert.is_false(w.n2.host:iterate())
  end)

  it("accepts a copy from a leader that it knows only in an earlier incarnation", function()
    local w <close> = restarted(function(w)
      function w:deliver(packet)
        if packet.kind ~= "state_note" or base.unpack(packet.note).tables ~= "piece" then
          return getmetatable(self).deliver(self, packet)
        end
        local successor = merged(packet.identity, { incarnation = 7 })
        self[packet.to].host:receive_state_note(successor, packet.note)
      end
    end)
    w:advance(2000)
    assert.equal(w.n1.disk.tables, w.n2.disk.tables)
  end)
end)
