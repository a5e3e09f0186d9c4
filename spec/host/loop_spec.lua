-- The turn of the host: its timer, idle turns, and when a node is ready.
local world = require "host.world"

local cluster, lone = world.cluster, world.lone

describe("an idle turn", function()
  it("gives the core nothing to do", function()
    local w <close> = lone()
    w.n1:submit "x"
    w:settle()
    local steps = w.n1:counters().steps
    for _ = 1, 5 do
      assert.is_false(w.n1.host:turn())
    end
    assert.equal(steps, w.n1:counters().steps)
  end)

  it("resets no timer", function()
    local w <close> = cluster()
    w.n2.timer = "untouched"
    w.n2.host:turn()
    assert.equal("untouched", w.n2.timer)
  end)
end)

describe("a follower with the app", function()
  it("does not try to bring it where its leader has none", function()
    local w <close> = world.new { nodes = 3 }
    w.n1.options.bundle = ""
    w:bootstrap()
    w:elect "n1"
    w:advance(150)
    local steps = w.n2:counters().steps
    for _ = 1, 5 do
      w.n2.host:turn()
    end
    assert.equal(steps, w.n2:counters().steps)
  end)
end)

describe("a node that is ready", function()
  it("stays so while it has more to apply", function()
    local w <close> = lone { apply_slice_us = 10 }
    assert.is_true(w.n1.host:ready())
    w.n1.on_apply = function() w.now = w.now + 10 end
    for i = 1, 5 do
      w.n1:submit("c" .. i)
    end
    w.n1.host:turn()
    w.n1:flush()
    assert.is_true(w.n1.host:turn())
    assert.is_true(w.n1.host:ready())
  end)
end)

describe("a timer", function()
  it("that is not the core's is not given to it", function()
    local w <close> = lone()
    w.now = w.now + 10000000
    w.n1.host:timer() -- from before it led: alone, the core wants none any more
    local steps = w.n1:counters().steps
    w.now = w.now + 10000000
    w.n1.host:timer()
    w.n1.host:turn()
    assert.equal(steps, w.n1:counters().steps)
  end)

  it("ends what waits at its deadline to the microsecond", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local t = w.n1:submit("x", { timeout_ms = 10 })
    w.n1:turn()
    w.now = w.now + 9999
    w.n1:turn()
    assert.is_nil(w.n1:answer(t))
    w.now = w.now + 1
    w.n1:turn()
    assert.equal("unavailable", w.n1:answer(t))
  end)
end)

describe("a turn", function()
  it("is not over while those who waited for the app are still to be looked at", function()
    local w <close> = world.new { nodes = 1 }
    w.n1:start()
    local t = w.n1:submit("x", { timeout_ms = 60000 })
    local loaded_in
    for turn = 1, 20 do
      local more = w.n1.host:turn()
      if #w.n1.loaded > 0 and not loaded_in then
        loaded_in = turn
        assert.is_true(more)
      end
      if not more then w.n1:flush() end
    end
    assert.equal("ok done 1 x", w.n1:answer(t))
  end)

  it(
    "tells what was refused before it what it was refused for, however late it comes",
    function()
      local w <close> = lone()
      local t = w.n1:submit(("x"):rep(20000000), { timeout_ms = 1 })
      w.now = w.now + 1000000
      w.n1:turn()
      assert.equal("too_large", w.n1:answer(t))
    end
  )
end)

describe("a timer that is a client's", function()
  it("leaves the core alone", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    w.n1:submit("x", { timeout_ms = 1 })
    w.n1:turn()
    local steps = w.n1:counters().steps
    w.now = w.now + 1000
    w.n1.host:timer()
    w.n1.host:turn()
    assert.equal(steps, w.n1:counters().steps)
  end)
end)

describe("a node is ready", function()
  it("only while it is a member as far as it knows", function()
    local w <close> = cluster()
    assert.is_true(w.n1.host:ready())
    w:isolate "n1"
    w.n1:admin("remove", { id = "n1" }) -- nobody hears of it, and it leads on
    w.n1:turn()
    assert.same(
      { true, false, false },
      { w.n1.host:is_leader(), w.n1.host:ready(), w.n1.host:status().stopping }
    )
  end)

  it(
    "when it has applied what was committed as it first knew the leader and the app",
    function()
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
        w.n1.host:turn()
        w.n1:flush()
        w.n1:read_log()
        if w.n1.host:ready() then ready_at = ready_at or #w.n1.machine.commands end
      end
      assert.equal(5, ready_at)
    end
  )

  it(
    "again when it has applied what it missed, though it hears of leader and commands in one turn",
    function()
      local w <close> = world.new { nodes = 3 }
      w.n3.options.apply_slice_us = 10
      w:bootstrap()
      w:elect "n1"
      w:advance(150)
      w.n3.on_apply = function() w.now = w.now + 10 end
      w:isolate "n3"
      while w.n3.leader ~= "" do
        w.n3:fire_timer()
        w.n3:turn()
      end
      assert.is_false(w.n3.host:ready())
      for i = 1, 5 do
        w.n1:submit("c" .. i)
      end
      w:settle()
      w:heal "n3"
      repeat
        w.n1:fire_timer()
        w.n1:turn()
        w:deliver_all()
        w.n2:turn()
      until #w.n3.writes > 0
      w:deliver_all()
      w.n3:flush()
      for applied = 1, 5 do
        w.n3.host:turn()
        assert.same(
          { "n1", applied, applied == 5 },
          { w.n3.leader, #w.n3.machine.commands, w.n3.host:ready() }
        )
      end
    end
  )
end)
