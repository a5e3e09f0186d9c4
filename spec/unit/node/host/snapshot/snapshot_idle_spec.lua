-- Snapshots that shorten the next start: those of an idle node, and the last one of a node that
-- stops.
local support = require "unit.node.host.snapshot_support"

local write = support.write

local function lone(entries, size)
  local w =
    support.lone { snapshot_idle_entries = 20, trailing_entries = 2, stop_timeout_ms = 2000 }
  write(w, entries, size)
  return w
end

local function taken(w) return w.n1.host:status().snapshot.taken end

describe("an idle node", function()
  it("takes one snapshot once enough entries would be replayed", function()
    local w <close> = lone(10)
    w:advance(20000)
    write(w, 10)
    w:advance(4999)
    assert.equal(0, taken(w))
    w:advance(1)
    assert.equal(1, taken(w))
    w:advance(20000)
    assert.equal(1, taken(w))
  end)

  it("needs exactly snapshot_idle_entries, and still counts as idle after 100 more", function()
    for _, more in ipairs { 0, 100 } do
      local w <close> = lone(18)
      write(w, more)
      w:advance(5000)
      assert.equal(1, taken(w))
    end
  end)

  it("takes no snapshot while entries keep arriving", function()
    local w <close> = lone(20)
    for _ = 1, 2 do
      write(w, 110)
      w:advance(5000)
    end
    assert.equal(0, taken(w))
    w:advance(5000)
    assert.equal(1, taken(w))
  end)

  it("takes no snapshot while few entries arrive that total more than 1 MiB", function()
    local w <close> = lone(20)
    for _ = 1, 2 do
      write(w, 3, 400000)
      w:advance(5000)
    end
    assert.equal(0, taken(w))
    write(w, 2, 400000)
    w:advance(5000)
    assert.equal(1, taken(w))
  end)

  it("needs more entries after a larger snapshot", function()
    local w <close> = lone(20, 4096)
    w:advance(5000)
    write(w, 30)
    w:advance(20000)
    assert.equal(1, taken(w))
    write(w, 20)
    w:advance(5000)
    assert.equal(2, taken(w))
  end)
end)

describe("a stopping node", function()
  it("leaves a snapshot of everything, and a short log", function()
    local w <close> = lone(30)
    w.n1.host:stop()
    w:settle()
    assert.same({ 1, 32, 30 }, { w.n1.stopped, w.n1.disk.snapshot.index, w.n1.disk.base.index })
  end)

  it("keeps about trailing_bytes of large entries", function()
    local w <close> = support.lone { snapshot_idle_entries = 20, trailing_bytes = 20000 }
    write(w, 30, 4096)
    w.n1.host:stop()
    w:settle()
    assert.near(27, w.n1.disk.base.index, 2)
  end)

  it("does not compact a log that is shorter than trailing_entries", function()
    local w <close> = support.lone { snapshot_idle_entries = 20 }
    write(w, 30)
    w.n1.host:stop()
    repeat
      w.n1:iterate()
      assert.not_equal("compact", (w.n1.jobs[1] or {}).kind)
    until not w.n1:work(1)
    assert.equal(32, w.n1.disk.snapshot.index)
  end)

  it("writes no snapshot for a few entries", function()
    local w <close> = lone(10)
    w.n1.host:stop()
    w:settle()
    assert.same({ 1 }, { w.n1.stopped, w.n1.disk.snapshot })
  end)

  it("waits for a slow snapshot for half of stop_timeout_ms", function()
    local w <close> = lone(30)
    local began = w.now
    w.n1.host:stop()
    w.n1:iterate()
    assert.not_equal(1, w.n1.stopped)
    w.n1:fire_timer()
    w.n1:iterate()
    assert.same({ 1, 1000000 }, { w.n1.stopped, w.now - began })
  end)
end)
