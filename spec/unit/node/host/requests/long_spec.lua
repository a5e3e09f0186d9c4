-- Tests that long commands and queries run in the background, while Raft continues and other work
-- is not starved.
local world = require "unit.node.host.world"

local function busy(node) return node.machine.runs_in == "background" end

local function finish(w, ...)
  for _, node in ipairs { ... } do
    assert.is_true(busy(node), node.id .. " runs nothing in the background")
    node.host:background_done()
  end
  w:settle()
end

local function assert_no_election(w, term)
  for _, node in ipairs(w.nodes) do
    local status = node.host:status()
    assert.same(
      { term, "n1", true, 0 },
      { status.term, status.leader, status.ready, status.counters.transfers }
    )
  end
end

describe("a long command", function()
  it("causes no election, and later commands are committed and wait for it", function()
    local w <close> = world.elected()
    local before = w.n1.host:status()
    local long = w.n1:submit("long", { timeout_ms = 60000 })
    w:advance(200)
    local after = w.n2:submit("after", { timeout_ms = 60000 })
    w:advance(10000)
    assert_no_election(w, before.term)
    for _, node in ipairs(w.nodes) do
      local status = node.host:status()
      assert.same(
        { before.applied_index, before.state_hash, before.commit_index + 2 },
        { status.applied_index, status.state_hash, status.commit_index }
      )
    end
    finish(w, w.n1, w.n2, w.n3)
    assert.same(
      { "ok done 1 long", "ok done 2 after" },
      { w.n1:answer(long), w.n2:answer(after) }
    )
    assert_no_election(w, before.term)
  end)

  it("lets waiting queries run before the next long command", function()
    local w <close> = world.lone()
    w.n1:submit "long 1"
    w.n1:submit "long 2"
    w:advance(100)
    local query = w.n1:query("q", { stale = true })
    w:advance(100)
    finish(w, w.n1)
    assert.equal("ok answer 1 q", w.n1:answer(query))
    assert.is_true(busy(w.n1))
  end)

  it(
    "with large arguments sends similar commands to the background, until one is short",
    function()
      local w <close> = world.lone()
      local function starts_in_background(prefix, size)
        w.n1:submit(prefix .. ("x"):rep(size))
        w:settle()
        return busy(w.n1)
      end
      assert.is_true(starts_in_background("long ", 20000))
      w:advance(100)
      finish(w, w.n1)
      w:advance(100)
      assert.is_false(starts_in_background("short ", 10000))
      assert.is_true(starts_in_background("short ", 19000))
      finish(w, w.n1)
      w:advance(100)
      assert.is_false(starts_in_background("short ", 19000))
      assert.equal(4, #w.n1.machine.commands)

      -- A similar command may be too small to begin such a series, but can still end it.
      for _, step in ipairs { { "long ", 8300 }, { "short ", 7000 } } do
        assert.is_true(starts_in_background(table.unpack(step)))
        w:advance(step[1] == "long " and 100 or 0)
        finish(w, w.n1)
        w:advance(100)
      end
      assert.is_false(starts_in_background("short ", 7000))
    end
  )

  it("is not counted as a crash if the node stops, and is applied after the restart", function()
    local w <close> = world.lone()
    w.n1:submit "long"
    w:advance(100)
    w.n1.host:stop()
    w:advance(20000)
    assert.same({ 1, 0, 0 }, { w.n1.stopped, w.n1.page.applying, #w.n1.machine.commands })
    w.n1:restart()
    w:advance(3000)
    finish(w, w.n1)
    assert.equal(1, #w.n1.machine.commands)
  end)
end)

describe("a long query", function()
  it("causes no election, and is answered from the state at its start", function()
    local w <close> = world.elected { settings = { follower_reads = 0 } } -- The leader keeps it.
    local term, query = w.n1.term, w.n1:query "long"
    w:advance(100)
    local command = w.n1:submit "c"
    w:advance(4000)
    assert_no_election(w, term)
    finish(w, w.n1)
    assert.same(
      { "ok answer 0 long", "ok done 1 c" },
      { w.n1:answer(query), w.n1:answer(command) }
    )
  end)

  it("runs only once although the forwarding follower sends it again", function()
    local w <close> = world.elected { settings = { follower_reads = 0 } }
    local query = w.n2:query "long"
    w:advance(3500)
    finish(w, w.n1)
    assert.equal("ok answer 0 long", w.n2:answer(query))
    w:advance(1200)
    assert.equal(1, w.n1:counters().long_calls)
  end)

  it("is interrupted at its request's timeout", function()
    local w <close> = world.lone()
    local query = w.n1:query("long", { timeout_ms = 700 })
    w:advance(600)
    assert.is_false(w.n1.host:interrupted())
    w:advance(200)
    assert.is_true(w.n1.host:interrupted())
    local code, body = w.n1:reply_to(query)
    assert.equal("timeout", code)
    assert.matches("the query ran until the request's timeout", body.message)
    finish(w, w.n1)
    assert.equal("ok done 1 c", w.n1:request "c")
  end)

  it("is interrupted when its request is cancelled", function()
    local w <close> = world.lone()
    local query = w.n1:query "long"
    w:settle()
    w.n1.host:cancel(query)
    w:settle()
    assert.is_true(w.n1.host:interrupted())
    finish(w, w.n1)
    assert.is_nil(w.n1:answer(query))
  end)

  it("yields to commands and short queries for a quarter of its duration afterwards", function()
    local w <close> = world.lone()
    local first, second = w.n1:query "long 1", w.n1:query "long 2"
    w:advance(1000)
    local command, short = w.n1:submit "c", w.n1:query "q"
    w:advance(1000)
    finish(w, w.n1)
    assert.same(
      { "ok answer 0 long 1", "ok done 1 c", "ok answer 1 q" },
      { w.n1:answer(first), w.n1:answer(command), w.n1:answer(short) }
    )
    w:advance(490)
    assert.equal("ok done 2 d", w.n1:request "d")
    assert.is_false(busy(w.n1))
    w:advance(20)
    finish(w, w.n1)
    assert.equal("ok answer 2 long 2", w.n1:answer(second))
  end)

  it("starts right after the previous one if nothing else is waiting", function()
    local w <close> = world.lone()
    w.n1:query "long 1"
    w.n1:query "long 2"
    w:advance(1000)
    finish(w, w.n1)
    assert.is_true(busy(w.n1))
  end)
end)
