-- The samples of recent queries (src/node/host/requests/samples.c).
local base = require "native.base"
local world = require "unit.node.host.world"

local function ask(w, name, arguments, node)
  node = node or w.n1
  local request = node:query(base.pack { name, arguments })
  w:settle()
  assert.matches("^ok", node:answer(request))
end

-- Returns the sorted arguments of the calls that a node keeps, by the names of their queries.
local function kept(node)
  local by_name = {}
  for _, sample in ipairs(base.unpack(node.host:query_samples()).calls) do
    local name, arguments = table.unpack((base.unpack(sample[1])))
    by_name[name] = by_name[name] or {}
    table.insert(by_name[name], arguments)
    table.sort(by_name[name])
  end
  return by_name
end

describe("the samples of queries", function()
  it("have each distinct call once, except for built-in queries and large calls", function()
    local w <close> = world.lone()
    local long_name = ("n"):rep(40)
    for _ = 1, 2 do
      ask(w, "get", 1)
      ask(w, "get", 2)
      ask(w, long_name, 3)
      ask(w, "$failures", 4)
      ask(w, "large", ("x"):rep(9000))
    end
    assert.same({ get = { 1, 2 }, [long_name] = { 3 } }, kept(w.n1))
  end)

  it("keep a rare query beside a busy one, which later adds one call a second", function()
    local w <close> = world.lone()
    ask(w, "rare", 0)
    for i = 1, 400 do
      ask(w, "busy", i)
    end
    local busy = kept(w.n1).busy
    assert.equal(64, #busy)
    assert.is_true(busy[64] < 300)

    w:advance(1000)
    ask(w, "busy", 1000)
    ask(w, "busy", 1001)
    assert.equal(1000, kept(w.n1).busy[64])
    assert.same({ 0 }, kept(w.n1).rare)
  end)

  it("are bounded in bytes for each query, and in the number of queries", function()
    local w <close> = world.lone()
    for i = 1, 9 do
      ask(w, "wide", tostring(i):rep(4000))
    end
    for i = 1, 300 do
      ask(w, "q" .. i, i)
    end
    local calls = kept(w.n1)
    assert.same({ 4, { 255 } }, { #calls.wide, calls.q255 })
    assert.is_nil(calls.q256)
  end)

  it("forget a call that nobody has made for a day", function()
    local w <close> = world.lone()
    ask(w, "get", 1)
    ask(w, "get", 2)
    ask(w, "old", 3)
    w:pass(23 * 3600 * 1000)
    ask(w, "get", 2)
    w:pass(2 * 3600 * 1000)
    w.n1:iterate()
    assert.same({ get = { 2 } }, kept(w.n1))
  end)

  it("are cleared on every node by a purge, and then fill again", function()
    local w <close> = world.cluster()
    for _, node in ipairs { w.n1, w.n2, w.n3 } do
      ask(w, "get", 1, node)
      assert.same({ get = { 1 } }, kept(node))
    end
    assert.equal("ok", (w.n1:run_admin "purge"))
    w:advance(200)
    assert.same({ {}, {}, {} }, { kept(w.n1), kept(w.n2), kept(w.n3) })
    ask(w, "get", 2)
    assert.same({ get = { 2 } }, kept(w.n1))
  end)

  it("do not get the user who has begun a shared live query back after a purge", function()
    local w <close> = world.lone()
    local function follow(id, tag)
      local body = base.pack { "get", 1, { id = id } } .. base.pack(tag) .. base.pack(600000)
      local request = w.n1:submit(body, { kind = "live" })
      w:advance(200)
      return w.n1.replies[request]
    end
    follow("ann", "")
    local tag = follow("bob", "").body:match "\xA3tag[\xA0-\xBF](.*)$"
    assert.equal("ok", (w.n1:run_admin "purge"))
    follow("bob", tag)
    w.n1:submit "x"
    w:advance(200)

    local samples = w.n1.host:query_samples()
    assert.matches("bob", samples)
    assert.not_matches("ann", samples)
  end)

  it("are cleared and stay empty when query_samples is turned off", function()
    local w <close> = world.lone()
    ask(w, "get", 1)
    assert.equal("ok", (w.n1:run_admin("config", { query_samples = false })))
    ask(w, "get", 2)
    assert.same({ calls = {}, enabled = false }, (base.unpack(w.n1.host:query_samples())))
  end)
end)
