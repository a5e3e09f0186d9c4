-- Tests an iteration of the host's event loop: its timer, idle iterations, and when a node is
-- ready.
local world = require "unit.node.host.world"

local cluster, lone = world.cluster, world.lone

describe("an idle event loop iteration", function()
  it("does not step the Raft core", function()
    local w <close> = lone()
    w.n1:submit "x"
    w:settle()
    local steps = w.n1:counters().steps
    for _ = 1, 5 do
      assert.is_false(w.n1.host:iterate())
    end
    assert.equal(steps, w.n1:counters().steps)
  end)

  it("does not reset the timer", function()
    local w <close> = cluster()
    w.n2.timer = "untouched"
    w.n2.host:iterate()
    assert.equal("untouched", w.n2.timer)
  end)
end)

describe("a follower that was started with an app", function()
  it("does not try to deploy it when its leader has none", function()
    local w <close> = world.new { nodes = 3 }
    w.n1.options.bundle = ""
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    local steps = w.n2:counters().steps
    for _ = 1, 5 do
      w.n2.host:iterate()
    end
    assert.equal(steps, w.n2:counters().steps)
  end)
end)

describe("a node that is ready", function()
  it("stays ready while it has more entries to apply", function()
    local w <close> = lone { apply_slice_us = 10 }
    assert.is_true(w.n1.host:ready())
    w.n1.on_apply = function() w.now = w.now + 10 end
    for i = 1, 5 do
      w.n1:submit("c" .. i)
    end
    w.n1.host:iterate()
    w.n1:flush()
    assert.is_true(w.n1.host:iterate())
    assert.is_true(w.n1.host:ready())
  end)
end)

describe("the host's timer", function()
  it("does not step the Raft core when the core has no timeout pending", function()
    local w <close> = lone()
    w.now = w.now + 10000000
    -- This timeout is from before the election. A lone leader needs no further ones.
    w.n1.host:timer()
    local steps = w.n1:counters().steps
    w.now = w.now + 10000000
    w.n1.host:timer()
    w.n1.host:iterate()
    assert.equal(steps, w.n1:counters().steps)
  end)

  it("ends a waiting request at its deadline, to the microsecond", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local t = w.n1:submit("x", { timeout_ms = 10 })
    w.n1:iterate()
    w.now = w.now + 9999
    w.n1:iterate()
    assert.is_nil(w.n1:answer(t))
    w.now = w.now + 1
    w.n1:iterate()
    assert.equal("unavailable", w.n1:answer(t))
  end)
end)

describe("an event loop iteration", function()
  it("reports more work when the app has just loaded and requests wait for it", function()
    local w <close> = world.new { nodes = 1 }
    w.n1:start()
    local t = w.n1:submit("x", { timeout_ms = 60000 })
    local loaded_in
    for iteration = 1, 20 do
      local more = w.n1.host:iterate()
      if #w.n1.loaded > 0 and not loaded_in then
        loaded_in = iteration
        assert.is_true(more)
      end
      if not more then w.n1:flush() end
    end
    assert.equal("ok done 1 x", w.n1:answer(t))
  end)

  it("answers a rejected request with the original error, even after its deadline", function()
    local w <close> = lone()
    local t = w.n1:submit(("x"):rep(20000000), { timeout_ms = 1 })
    w.now = w.now + 1000000
    w.n1:iterate()
    assert.equal("too_large", w.n1:answer(t))
  end)
end)

describe("a timer that fires for a client's deadline", function()
  it("does not step the Raft core", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    w.n1:submit("x", { timeout_ms = 1 })
    w.n1:iterate()
    local steps = w.n1:counters().steps
    w.now = w.now + 1000
    w.n1.host:timer()
    w.n1.host:iterate()
    assert.equal(steps, w.n1:counters().steps)
  end)
end)

describe("a node is ready", function()
  it("only while it is a member of its own latest configuration", function()
    local w <close> = cluster()
    assert.is_true(w.n1.host:ready())
    w:isolate "n1"
    -- No other node receives the change, so n1 remains the leader.
    w.n1:admin("remove", { id = "n1" })
    w.n1:iterate()
    assert.same(
      { true, false, false },
      { w.n1.host:is_leader(), w.n1.host:ready(), w.n1.host:status().stopping }
    )
  end)

  it("once it has applied everything that was committed when it found the leader", function()
    local w <close> = world.lone()
    for i = 1, 5 do
      w.n1:submit("c" .. i)
    end
    w:settle()
    w.n1:crash()
    w.n1.on_apply = function() w.now = w.now + 10 end
    w.n1.on_load = w.n1.on_apply
    w.n1:start { apply_slice_us = 10 }
    local ready_at
    for _ = 1, 100 do
      w.n1.host:iterate()
      w.n1:flush()
      w.n1:read_log()
      if w.n1.host:ready() then ready_at = ready_at or #w.n1.machine.commands end
    end
    assert.equal(5, ready_at)
  end)

  it("only after it has replayed the log that follows its snapshot", function()
    local w <close> = lone()
    w.n1:run_admin "snapshot"
    for i = 1, 5 do
      w.n1:submit("c" .. i)
    end
    w:settle()
    w.n1:restart()
    w.n1.held = true -- Nothing is committed until the first entry of the new term is stored.
    for _ = 1, 20 do
      w.n1:work()
      w.n1:iterate()
      assert(not w.n1.host:ready() or #w.n1.machine.commands == 5)
      w.n1:flush(1)
      w.n1:read_log(1)
    end
    assert.is_true(w.n1.host:ready())
  end)

  it("only after it has applied the entries that were still on their way to it", function()
    local w <close> = cluster { settings = { append_bytes_max = 4096 } }
    w:kill "n3"
    for _ = 1, 20 do
      w.n1:request(("x"):rep(4000))
    end
    w.n3:start()
    w:connect_all()
    function w:deliver(packet)
      getmetatable(self).deliver(self, packet)
      w.n3:persist()
      w.n3:read_log()
      assert(not w.n3.host:ready() or #w.n3.machine.commands == 20)
    end
    w:advance(500)
    assert.is_true(w.n3.host:ready())
  end)

  it("again only after catching up, even if leader and entries arrive together", function()
    local w <close> = world.new { nodes = 3 }
    w.n3.options.apply_slice_us = 10
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    w.n3.on_apply = function() w.now = w.now + 10 end
    w:isolate "n3"
    while w.n3.leader ~= "" do
      w.n3:fire_timer()
      w.n3:iterate()
    end
    assert.is_false(w.n3.host:ready())
    for i = 1, 5 do
      w.n1:submit("c" .. i)
    end
    w:settle()
    w:heal "n3"
    repeat
      w.n1:fire_timer()
      w.n1:iterate()
      w:deliver_all()
      w.n2:iterate()
    until #w.n3.writes > 0
    w:deliver_all()
    w.n3:flush()
    for applied = 1, 5 do
      w.n3.host:iterate()
      assert.same(
        { "n1", applied, applied == 5 },
        { w.n3.leader, #w.n3.machine.commands, w.n3.host:ready() }
      )
    end
  end)
end)
