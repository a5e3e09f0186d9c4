-- Bugs that the host prevents, because the core knows neither the disk behind an id nor which
-- request waits for an index (see all.lua).
local assert = require "luassert"
local world = require "unit.node.host.world"

return function(bug)
  bug(
    7,
    "the host does not answer a request with another leader's entry at its index",
    { "answer_by_index" },
    function()
      local w <close> = world.cluster { nodes = 3 }
      w:isolate "n1"
      local lost = w.n1:submit("lost", { timeout_ms = 60000 })
      w:settle()
      w:elect "n2"
      w:heal "n1"
      w:advance(150)
      assert.equal("ok done 1 lost", w.n1:answer(lost)) -- It was sent to the new leader.
    end
  )

  bug(26, "the host stops after a failed write", { "failed_write_ignored" }, function()
    local w <close> = world.elected { nodes = 3 }
    w.n1:submit "x"
    w.n1:iterate()
    w.n1.host:persisted(w.n1.writes[1].sequence, "io_error", "it clicks")
    assert.equal("io_error", w.n1.fatal and w.n1.fatal.code)
    assert.is_false(w.n1.host:iterate())
  end)

  bug(
    38,
    "the host rejects a wiped voter that returns under its old id",
    { "wiped_believed" },
    function()
      local w <close> = world.elected { nodes = 3 }
      w.n3:crash()
      w.n3:wipe()
      w.n3:start()
      local ok, code = w:connect("n3", "n1")
      assert.same({ nil, "wiped" }, { ok, code })
      assert.is_true(w.n3.host:status().wiped)
      w:settle()
      w:advance(3000)
      assert.same({ "uninitialized", 0 }, { w.n3.host:status().role, w.n3.disk.cluster })
    end
  )

  bug(
    39,
    "the host logs a follower that has lost acknowledged entries",
    { "forgetting_believed" },
    function()
      local w <close> = world.elected { nodes = 3 }
      w.n1:submit "x"
      w:advance(150)
      w.n2:crash()
      w:lose("n1", "n2")
      local last = #w.n2.disk.entries
      w.n2.disk.entries[last] = nil
      w.n2:start()
      w:connect_all()
      w:advance(500)
      local told = (
        "^error n2 has lost acknowledged entries: its log ends at %d, "
        .. "but it had acknowledged %d%%."
      ):format(last - 1, last)
      assert.equal(1, w.n1:logged(told))
      local forgot = {}
      for _, peer in ipairs(w.n1.host:status().peers) do
        forgot[peer.id] = peer.forgot
      end
      assert.same({ n2 = true, n3 = false }, forgot)
      assert.equal(last, #w.n2.disk.entries) -- it was sent again
    end
  )
end
