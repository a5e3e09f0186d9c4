-- Waiting requests: their deadlines, their order and their memory.
local world = require "unit.node.host.world"

describe("many waiting requests", function()
  it("time out at their own deadlines, in any order of arrival and cancellation", function()
    local w <close> = world.elected()
    w.n1:warm_up(400)
    w:isolate "n1"
    local due, asked = {}, {}
    for i = 1, 200 do
      local ms = (i * 7919) % 500 + 1
      local t = w.n1:submit("x", { timeout_ms = ms })
      asked[#asked + 1] = { request_id = t, ms = ms }
    end
    w.n1:iterate()
    for i = 1, 200, 3 do
      w.n1.host:cancel(asked[i].request_id)
      asked[i].cancelled = true
    end
    local began = w.now
    for step = 50, 500, 50 do
      w:advance(50)
      for _, a in ipairs(asked) do
        local over = began + a.ms * 1000 <= w.now
        local expected = not a.cancelled and over and "timeout" or nil
        assert.are.equal(expected, w.n1:answer(a.request_id), a.ms .. " at " .. step)
      end
    end
    assert.are.same({}, due)
    assert.are.equal(0, w.n1.host:status().waiting)
  end)
end)

describe("the memory of a request", function()
  it("is freed when it is answered, or when the host is freed", function()
    local before = world.host.blobs()
    do
      local w <close> = world.elected()
      for _ = 1, 20 do
        for i = 1, 50 do
          w.n1:submit(("x"):rep(i * 37))
        end
        w:settle()
      end
      w:isolate "n1"
      for i = 1, 50 do
        w.n1:submit(("x"):rep(i * 370))
      end -- These are still waiting when the host is freed.
      w.n1:iterate()
    end
    assert.are.equal(before, world.host.blobs())
  end)
end)

describe("the host's timer", function()
  it("is set to the earliest deadline, whenever that request arrived", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local now = w.now
    for _, ms in ipairs { 50, 20, 80, 10, 90, 30, 70 } do
      w.n1:submit("x", { timeout_ms = ms })
      w.n1:iterate()
    end
    assert.equal(now + 10000, w.n1.timer)
    w.n1:submit("x", { timeout_ms = 5000 })
    w.n1:iterate()
    assert.equal(now + 10000, w.n1.timer)
  end)
end)

describe("requests with the same deadline", function()
  it("time out in the order of their arrival", function()
    local w <close> = world.new { nodes = 3 }
    w:bootstrap()
    local request_ids = {}
    for i = 1, 9 do
      request_ids[i] = w.n1:submit("x", { timeout_ms = 10 })
    end
    w.n1:iterate()
    w.now = w.now + 10000
    w.n1:iterate()
    assert.same(request_ids, w.n1.reply_order)
  end)
end)
