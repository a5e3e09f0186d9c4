-- Tests how the servers that have kept their data detect a leader whose data folder was replaced by
-- an older copy.
local world = require "unit.node.host.world"

describe("a loss of committed entries on the leader", function()
  it("is reported once, as soon as a server that has the entries says hello", function()
    local w <close> = world.cluster()
    assert.equal(0, w.n1.host:status().lost_index)
    local hello = { committed = 900, committed_term = 1, term = 1 }
    assert(w:hello("n2", "n1", hello))
    assert(w:hello("n2", "n1", hello))
    assert.equal(900, w.n1.host:status().lost_index)
    assert.equal(
      1,
      w.n1:logged(
        "error acknowledged entries are lost on this leader: "
          .. "n2 holds committed ones up to 900"
      )
    )
  end)

  it("is reported if the leader has a different entry at a committed index", function()
    local w <close> = world.cluster()
    assert(w:hello("n2", "n1", { committed = 1, committed_term = 7, term = 1 }))
    assert.equal(1, w.n1.host:status().lost_index)
  end)

  it("is not reported for entries of a later term, or by a follower that is behind", function()
    local w <close> = world.cluster()
    -- n1 has been deposed, and will learn of it.
    assert(w:hello("n2", "n1", { committed = 900, committed_term = 2, term = 2 }))
    assert(w:hello("n2", "n3", { committed = 900, committed_term = 1, term = 1 }))
    assert.same({ 0, 0 }, { w.n1.host:status().lost_index, w.n3.host:status().lost_index })
  end)

  it("is not reported for the leader's last entry, or for entries in its snapshot", function()
    local w <close> = world.cluster { settings = { trailing_entries = 0 } }
    w.n1:run_admin "snapshot"
    assert.same({ 2, 2, 0 }, {
      w.n1.host:hello().leads_until,
      w.n2.host:hello().committed,
      w.n2.host:hello().leads_until,
    })
    for index = 1, 2 do
      assert(w:hello("n2", "n1", { committed = index }))
    end
    assert.equal(0, w.n1.host:status().lost_index)
  end)

  it("is reported by a new leader that learned of the entries as a follower", function()
    local w <close> = world.cluster()
    assert(w:hello("n3", "n2", { committed = 900 }))
    assert.equal(900, w:elect("n2").host:status().lost_index)
  end)

  it("stops a server that was started with these entries", function()
    local w <close> = world.cluster()
    local last = w.n3.host:status().last_index
    w.n3:restart { durable = { committed = last } }
    assert(w:hello("n1", "n3", { leads_until = last }))
    assert(w:hello("n2", "n3")) -- a follower
    assert(w:hello("n1", "n3", { leads_until = last - 1, term = 0 })) -- a stale leader
    w:connect_all()
    w:advance(5000)
    assert.is_nil(w.n3.fatal)
    assert(w:hello("n1", "n3", { leads_until = last - 1 }))
    assert.is_nil(w.n3.fatal) -- It has yet to answer this hello.
    w.n1:request "a"
    assert.equal(last, w.n3.host:status().last_index)
    assert.equal("corrupt", w.n3.fatal.code)
    assert.matches(
      "n1, the leader of term 1, has lost committed entries: its log ends at " .. last - 1,
      w.n3.fatal.text,
      1,
      true
    )
  end)

  it("stops that server even if the leader sends nothing after its hello", function()
    local w <close> = world.cluster()
    local last = w.n3.host:status().last_index
    w.n3:restart { durable = { committed = last } }
    assert(w:hello("n1", "n3", { leads_until = last - 1 }))
    w:isolate "n3"
    w:advance(5000)
    assert.equal("corrupt", w.n3.fatal.code)
  end)
end)
