-- Tests that one client's requests leave room and time for those of the others.
local base = require "native.base"
local world = require "unit.node.host.world"

local GREEDY, OTHER, USER = 1 << 63 | 1, 1 << 63 | 2, 1 << 62 | 3

describe("a client's share of the waiting requests", function()
  -- Submits 100 commands to each node, and then one of another token. Returns how many of the
  -- former are applied.
  local function flood(w, client, body, nodes)
    for _, node in ipairs(nodes) do
      for _ = 1, 100 do
        node:submit(body, { client = client })
      end
    end
    local before, other = #w.n1.machine.commands, nodes[#nodes]:submit(body, { client = OTHER })
    w:settle()
    assert.matches("^ok", nodes[#nodes]:answer(other))
    return #w.n1.machine.commands - before - 1
  end

  it("is eight ninths for a token and a seventeenth for a user, and is freed again", function()
    local w <close> = world.lone { settings = { waiting_requests_max = 90 } }
    for _ = 1, 2 do
      assert.same({ 80, 6 }, { flood(w, GREEDY, "x", { w.n1 }), flood(w, USER, "x", { w.n1 }) })
    end
  end)

  it("includes on the leader the requests that followers have forwarded", function()
    local w <close> = world.elected { settings = { waiting_requests_max = 90 } }
    assert.equal(80, flood(w, GREEDY, "x", { w.n2, w.n3 }))
  end)

  it("also limits their size", function()
    local w <close> =
      world.lone { settings = { client_memory_max = 90000, entry_bytes_max = 2000 } }
    assert.equal(80, flood(w, GREEDY, ("x"):rep(1000), { w.n1 }))
  end)
end)

describe("a client's query", function()
  it("overtakes the backlog of two other clients", function()
    local w <close> = world.lone { apply_slice_us = 100 }
    local other, ran_before = nil, 0
    w.n1.on_query = function()
      w.now = w.now + 200
      if not w.n1:answer(other) then ran_before = ran_before + 1 end
    end
    for _ = 1, 20 do
      w.n1:query("q", { client = GREEDY })
      w.n1:query("q", { client = USER })
    end
    other = w.n1:query("q", { client = OTHER })
    w:settle()
    assert.equal(4, ran_before)
  end)

  it("does not wait for a query of each of many users, if it has a token", function()
    local w <close> = world.lone { apply_slice_us = 100 }
    local own, ran_before = nil, 0
    w.n1.on_query = function()
      w.now = w.now + 200
      if not w.n1:answer(own) then ran_before = ran_before + 1 end
    end
    for i = 1, 50 do
      w.n1:query("q", { client = USER + i })
    end
    own = w.n1:query("q", { client = OTHER })
    w:settle()
    assert.equal(2, ran_before)
  end)

  it("waits for only one of another client's long queries", function()
    local w <close> = world.lone()
    for _ = 1, 5 do
      w.n1:query("long", { client = GREEDY })
    end
    local other = w.n1:query("long", { client = OTHER })
    for _ = 1, 2 do
      w:advance(100)
      w.n1.host:background_done()
      w:settle()
    end
    assert.matches("^ok", w.n1:answer(other))
  end)
end)

for kind, send in pairs {
  query = function(node) return node:query("long", { client = GREEDY }) end,
  ["live query"] = function(node)
    local body = base.pack { "long" } .. base.pack "" .. base.pack(60000)
    return node:submit(body, { kind = "live", client = GREEDY })
  end,
} do
  describe("a token's long " .. kind, function()
    it("is stopped after two seconds if another client's command waits", function()
      local w <close> = world.lone()
      local query = send(w.n1)
      w:advance(100)
      local command = w.n1:submit("x", { client = OTHER })
      w:advance(1800)
      assert.is_nil(w.n1.replies[query])
      w:advance(200)
      assert.matches("^too_large", w.n1:answer(query))
      w.n1.host:background_done()
      w:settle()
      assert.matches("^ok", w.n1:answer(command))
    end)

    it("goes on if only the same token's commands wait", function()
      local w <close> = world.lone()
      local query = send(w.n1)
      w:advance(100)
      w.n1:submit("x", { client = GREEDY })
      w:advance(4000)
      assert.is_nil(w.n1.replies[query])
    end)
  end)
end
