-- Tests how a cluster is bootstrapped, and which nodes it accepts.
local base = require "native.base"
local expect = require "support.expect"
local merged = require "support.merged"
local world = require "unit.node.host.world"

local cluster, lone = world.cluster, world.lone

describe("an uninitialized cluster", function()
  it("forms with one configuration and one id once all listed nodes have said hello", function()
    local w <close> = world.new { nodes = 3 }
    for _, node in ipairs(w.nodes) do
      node:start()
    end
    assert.are.same(
      { { id = "", address = w.peers[2] }, { id = "", address = w.peers[3] } },
      w.n1.peers
    )
    assert(w:connect("n1", "n2"))
    w:settle()
    assert.are.equal(0, w.n1.disk.cluster)
    assert.are.equal(0, w.n2.disk.cluster)
    assert(w:connect("n2", "n3"))
    w:settle()
    assert.are_not.equal(0, w.n2.disk.cluster) -- n2 has heard both other nodes.
    assert(w:connect("n1", "n3"))
    w:settle()
    for _, node in ipairs(w.nodes) do
      assert.are_not.equal(0, node.disk.cluster)
      assert.are.equal(w.n1.disk.cluster, node.disk.cluster)
      assert.are.equal(w.n1.disk.configuration, node.disk.configuration)
    end
    assert.are.same({ "n2", "n3" }, { w.n1.peers[1].id, w.n1.peers[2].id })
    w:elect "n2"
    assert.are.equal("n2", w.n1.leader)
    assert.are.equal("n2", w.n3.leader)
  end)

  it("does not form while a node is missing, however long that takes", function()
    local w <close> = world.new { nodes = 3 }
    w.n1:start()
    w.n2:start()
    w:connect_all()
    w:advance(60000)
    assert.are.equal(0, w.n1.disk.cluster)
    assert.is_nil(w.n1.host:status().voted_for:match "%w")
    assert.is_false(w.n1.host:ready())
  end)

  it("of one node forms at once", function()
    local w <close> = world.lone()
    assert.is_true(w.n1.host:is_leader())
    assert.is_true(w.n1.host:ready())
    assert.are.equal("ok done 1 x", w.n1:request "x")
  end)

  it("treats lists of peers with and without ids as equal", function()
    local w <close> = world.new { nodes = 2 }
    w.n1:start { peers = { "n1=" .. w.peers[1], "n2=" .. w.peers[2] } }
    w.n2:start { peers = { w.peers[2], w.peers[1] } }
    assert(w:connect("n1", "n2"))
    w:settle()
    assert.are_not.equal(0, w.n1.disk.cluster)
    assert.are.equal(w.n1.disk.cluster, w.n2.disk.cluster)
  end)

  it("does not form if the lists of peers differ, and logs whose lists they are", function()
    local w <close> = world.new { nodes = 2 }
    w.n1:start()
    w.n2:start { peers = { w.peers[1], w.peers[2], "127.0.0.1:5003" } }
    for _ = 1, 3 do
      expect.failure("id_mismatch", w:connect("n1", "n2"))
      w:settle()
    end
    assert.are.equal(0, w.n1.disk.cluster)
    assert.are.equal(0, w.n2.disk.cluster)
    -- It is logged only once.
    assert.are.equal(1, w.n2:logged "n1 at 127.0.0.1:5001 and n2 at 127.0.0.1:5002 .* differ")
    w.n2:restart()
    assert(w:connect("n1", "n2"))
    w:settle()
    assert.are_not.equal(0, w.n1.disk.cluster)
    assert.are.equal(w.n1.disk.cluster, w.n2.disk.cluster)
  end)

  it("uses the newest hello of a peer that was wiped before the cluster formed", function()
    local w <close> = world.new { nodes = 3 }
    for _, node in ipairs(w.nodes) do
      node:start()
    end
    w:connect("n1", "n2")
    w.n2:crash()
    w.n2:wipe()
    w.n2:start()
    w:connect_all()
    w:settle()
    for _, node in ipairs(w.nodes) do
      assert.are_not.equal(0, node.disk.cluster)
      assert.are.equal(w.n1.disk.cluster, node.disk.cluster)
    end
    w:elect "n2"
  end)

  it("forms even if nodes crash after only one has stored the configuration", function()
    local w <close> = world.new { nodes = 3 }
    for _, node in ipairs(w.nodes) do
      node:start()
    end
    w:connect_all()
    w.n1:flush() -- n1 has stored the configuration; n2 and n3 have not.
    assert.are_not.equal(0, w.n1.disk.cluster)
    w.n2:crash()
    w.n3:crash()
    assert.are.equal(0, w.n2.disk.cluster)
    w.n2:start() -- n2 is uninitialized, and hears only from n1, which is a member.
    assert(w:connect("n2", "n1"))
    w:settle()
    assert.are.equal(w.n1.disk.configuration, w.n2.disk.configuration)
    assert.are.equal(w.n1.disk.cluster, w.n2.disk.cluster)
    w:elect "n1" -- two of three are a majority
    w.n3:start()
    w:connect_all()
    w:advance(1000)
    assert.are.equal(w.n1.disk.cluster, w.n3.disk.cluster)
    assert.are.equal("n1", w.n3.leader)
  end)

  it("accepts Raft messages only from nodes whose hello named the cluster", function()
    local w <close> = world.new { nodes = 2 }
    w.n1:start()
    w.n2:start()
    w:connect_all()
    w.n1:flush()
    w.n2:flush()
    w.n1.says_hello_again = false
    w.n2.says_hello_again = false -- n1 still knows n2 as uninitialized.
    for _ = 1, 20 do
      w.n1:fire_timer()
      w:settle()
    end
    assert.is_false(w.n1.host:is_leader())
    assert(w:hello("n2", "n1"))
    assert(w:hello("n1", "n2"))
    w:elect "n1"
  end)

  it("retries storing its first configuration if the disk was full", function()
    local w <close> = world.new { nodes = 2 }
    w.n1:start()
    w.n2:start()
    w:connect_all()
    w.n1:reject()
    w.n1:iterate()
    assert.are.equal(1, w.n1:logged "warn .*disk is full")
    assert.is_nil(w.n1.fatal)
    w:advance(600)
    assert.are_not.equal(0, w.n1.disk.cluster)
    assert.are.equal(w.n2.disk.cluster, w.n1.disk.cluster)
  end)

  it("stops a node whose disk fails while it stores the first configuration", function()
    local w <close> = world.new { nodes = 1 }
    w.n1:start()
    w.n1.host:bootstrapped("io_error", "the sync failed")
    assert.are.same({ code = "io_error", text = "the sync failed" }, w.n1.fatal)
  end)
end)

describe("a list of peers", function()
  local function start(options)
    local w <close> = world.new { nodes = 2 }
    w.n1:start(options)
    return w.n1.fatal
  end

  it("must include this node", function()
    local fatal = start { peers = { "127.0.0.1:5002" } }
    assert.are.equal("usage", fatal.code)
    assert.is_truthy(fatal.text:find("127.0.0.1:5001", 1, true))
  end)

  it("must not be empty", function() assert.are.equal("usage", start({ peers = {} }).code) end)

  it("must not contain an address twice", function()
    local fatal = start { peers = { "127.0.0.1:5001", "127.0.0.1:5002", "n3=127.0.0.1:5002" } }
    assert.are.equal("usage", fatal.code)
    assert.is_truthy(fatal.text:find("127.0.0.1:5002", 1, true))
  end)

  it("must consist of valid addresses, with optional valid ids", function()
    for _, bad in ipairs {
      "127.0.0.1",
      "127.0.0.1:0",
      "a b=127.0.0.1:5002",
      "=127.0.0.1:5002",
      "n2=",
      "",
    } do
      assert.are.equal("usage", start({ peers = { "127.0.0.1:5001", bad } }).code, bad)
    end
  end)

  it("must not give this node another id", function()
    local fatal = start { peers = { "nx=127.0.0.1:5001", "127.0.0.1:5002" } }
    assert.are.equal("usage", fatal.code)
    assert.is_truthy(fatal.text:find("nx", 1, true) and fatal.text:find("n1", 1, true))
  end)

  it("that gives another node the wrong id is logged, and no cluster forms", function()
    local w <close> = world.new { nodes = 2 }
    w.n1:start { peers = { w.peers[1], "nx=" .. w.peers[2] } }
    w.n2:start()
    local _, code, text = w:connect("n2", "n1")
    assert.are.equal("id_mismatch", code)
    assert.is_truthy(text:find("nx", 1, true) and text:find("n2", 1, true))
    assert.are.equal(1, w.n1:logged "nx")
    w:settle()
    assert.are.equal(0, w.n1.disk.cluster)
  end)

  it("only gives an existing member addresses to try until it has heard the others", function()
    local w <close> = world.new { nodes = 2 }
    w:bootstrap()
    w.n1:restart { peers = { "127.0.0.1:7777" } }
    assert.is_nil(w.n1.fatal)
    local known = { id = "n2", address = w.peers[2] }
    assert.are.same({ known, { id = "", address = "127.0.0.1:7777" } }, w.n1.peers)
    w:connect_all()
    assert.are.same({ known }, w.n1.peers)
    w:elect "n1"
  end)
end)

describe("two nodes with one id", function()
  it("do not form a cluster", function()
    local w <close> = world.new { nodes = 3 }
    w.n1:start()
    w.n2:start()
    w.n3:start()
    assert(w:hello("n2", "n1"))
    local _, code, text = w:hello("n3", "n1", { id = "n2" })
    assert.are.equal("id_mismatch", code)
    assert.is_truthy(
      text:find("n2", 1, true) and text:find("5002", 1, true) and text:find("5003", 1, true)
    )
    local _, own = w:hello("n3", "n1", { id = "n1" })
    assert.are.equal("id_mismatch", own)
    w:settle()
    assert.are.equal(0, w.n1.disk.cluster)
  end)
end)

describe("a wiped node", function()
  local function wiped()
    local w = world.elected { nodes = 3 }
    w.n3:crash()
    w.n3:wipe()
    w.n3:start()
    return w
  end

  it("is rejected under its old id, and is told to join again", function()
    local w <close> = wiped()
    local text = expect.failure("wiped", w:connect("n3", "n1"))
    assert.is_truthy(text:find "lost its data")
    assert.are.equal(
      1,
      w.n3:logged "error .*n3, lost its data.*%-data.* remove n3 .* join again"
    )
    w:connect("n3", "n2")
    assert.are.equal(1, w.n3:logged "lost its data") -- It is logged only once.
  end)

  it("detects its loss of data from a member's hello", function()
    local w <close> = wiped()
    local ok, code, text = w:hello("n1", "n3")
    assert.is_nil(ok)
    assert.are.equal("id_mismatch", code) -- The code "wiped" would mean that n1 is wiped.
    assert.is_truthy(text:find("n3 lost its data", 1, true))
    assert.are.equal(1, w.n3:logged "lost its data")
    assert.is_true(w.n3.host:status().wiped)
  end)

  it("takes no part even if it learns of its loss while storing a configuration", function()
    for _, full in ipairs { true, false } do
      local w <close> = world.new { nodes = 2 }
      w.n1:start()
      w.n2:start()
      local uninitialized = w.n2.host:hello()
      w:connect_all()
      w:settle()
      w.n1:crash()
      w.n1:wipe()
      w.n1:start()
      -- This hello was delayed since before n2 became a member.
      assert(w.n1.host:receive_hello(uninitialized))
      assert.are.equal(1, #w.n1.writes)
      local t = w.n1:submit("x", { timeout_ms = 2000 })
      if full then w.n1:reject() end
      assert.is_nil(w.n1.host:receive_hello(w.n2.host:hello()))
      assert.are.equal(1, w.n1:logged "lost its data")
      w:advance(10000)
      assert.is_nil(w.n1.fatal)
      assert.are.equal("unavailable", w.n1:answer(t))
      assert.are.equal("uninitialized", w.n1.host:status().role)
      assert.are.equal(full, w.n1.disk.cluster == 0)
    end
  end)

  it("cannot stop a healthy member by calling it wiped", function()
    local w <close> = wiped()
    w:connect("n3", "n1")
    w:connect("n3", "n2")
    w.n1.host:rejected("n3", "wiped", "a lie")
    w.n2.host:rejected("n3", "wiped", "a lie")
    assert.are.equal("ok done 1 x", w.n2:request "x")
    assert.are.equal(0, w.n1:logged "lost its data")
    assert.is_false(w.n2.host:status().wiped)
  end)

  it("never campaigns, is never ready, and rejects requests", function()
    local w <close> = wiped()
    w:connect("n3", "n1")
    local t = w.n3:submit "x"
    w:advance(10000)
    assert.are.equal("unavailable", w.n3:answer(t))
    assert.is_false(w.n3.host:ready())
    assert.are.equal(0, w.n3.disk.term)
    assert.are.equal(0, w.n3.disk.cluster)
  end)

  it("has votes and acknowledgements that do not count", function()
    local w <close> = wiped()
    w.n2:crash()
    w:lose("n1", "n2")
    -- n3 sends Raft messages anyway, as a faulty node might. n1 receives them with the incarnation
    -- of n3's new disk.
    w.n3:crash()
    w.n3.disk.cluster, w.n3.disk.configuration = w.n1.disk.cluster, w.n1.disk.configuration
    w.n3:start()
    w.links["n1-n3"] = true
    w.n1.heard.n3 = w.n3:identity()
    w.n3.heard.n1 = w.n1:identity()
    local t = w.n1:submit "lost"
    w:settle()
    w:advance(20000)
    assert.are.equal("timeout", w.n1:answer(t))
    assert.is_false(w.n1.host:is_leader())
    -- With the known incarnation it works, so the incarnation was the only cause.
    w.n1.heard.n3.incarnation = w.n1.heard.n3.incarnation - 1
    w:elect "n1"
  end)
end)

describe("an unknown node", function()
  it("of another cluster is rejected by members and by uninitialized nodes", function()
    local w <close> = world.new { nodes = 2 }
    w:bootstrap()
    local other <close> = world.new { nodes = 2 }
    other:bootstrap()
    local sent = other.n2.host:hello()
    local text = expect.failure("id_mismatch", w.n1.host:receive_hello(sent))
    assert.is_truthy(text:find("cluster", 1, true))
    local uninitialized <close> = world.new { nodes = 2 }
    uninitialized
      :add("n7", { address = "127.0.0.1:5007", peers = { "127.0.0.1:5007", w.peers[1] } })
      :start()
    expect.failure("id_mismatch", uninitialized.n7.host:receive_hello(w.n1.host:hello()))
    assert.are.equal(0, #uninitialized.n7.writes)
  end)

  it("that is uninitialized and not in the configuration is rejected by a member", function()
    local w <close> = world.new { nodes = 2 }
    w:bootstrap()
    w:add("n9", { address = "127.0.0.1:5009", peers = { "127.0.0.1:5009", w.peers[1] } })
      :start()
    expect.failure("id_mismatch", w:connect("n9", "n1"))
  end)

  it("is rejected if its first configuration does not match its cluster id", function()
    local w <close> = world.new { nodes = 2 }
    w:bootstrap()
    w.n2:crash()
    w.n2.disk.cluster, w.n2.disk.configuration = 0, ""
    w.n2:start()
    expect.failure(
      "bad_request",
      w:hello("n1", "n2", { configuration = w.n1.host:hello().configuration .. "x" })
    )
    assert.are.equal(0, #w.n2.writes)
    assert(w:hello("n1", "n2"))
    assert.are.equal(1, #w.n2.writes)
  end)

  it("is rejected if it is incompatible, but only logged for another Lua release", function()
    local w <close> = world.new { nodes = 2 }
    w:bootstrap()
    local function say(change) return select(2, w:hello("n2", "n1", change)) end
    assert.are.equal("version", say { lua_release = "5.3.6" })
    assert.are.equal("version", say { lua_release = "5.40.1" })
    for level, advice in pairs {
      [4] = "move it to release 1.0.0%-rc1",
      [99] = "run releases with a common level",
    } do
      local _, code, text = w:hello("n2", "n1", { level_min = level, level_max = level })
      assert.are.equal("version", code)
      assert.matches(
        "^n2 supports level " .. level .. ", n1 supports level %d+: " .. advice,
        text
      )
    end
    for _, version in ipairs { "0.10.0", "1.0.0-rc1", "1.0.0", "1.0.1", "1.1.0-rc1" } do
      local _, code, text = w:hello("n2", "n1", { version = version })
      assert.are.equal("version", code)
      assert.matches(
        "n2 runs " .. version .. ", but n1 shares a cluster only with",
        text,
        1,
        true
      )
    end
    for _, version in ipairs { "1.1.0", "1.1.1", "1.2.0-rc1", "1.10.0", "10.0.0" } do
      assert.is_nil(say { version = version })
    end
    assert.are.equal("bad_request", say { incarnation = 0 })
    assert.are.equal("bad_request", say { id = "a b" })
    assert.are.equal(0, w.n1:logged "Lua")
    assert.is_nil(say { lua_release = "5.4.6" })
    assert.is_nil(say { lua_release = "5.4.6" })
    assert.are.equal(1, w.n1:logged "warn n2 runs Lua 5.4.6")
  end)
end)

describe("a list of peers", function()
  local function fatal(options)
    local w <close> = world.new { nodes = 2 }
    w.n1:start(options)
    return w.n1.fatal
  end

  it("that is invalid is rejected with a message that names the problem", function()
    assert.truthy(fatal { peers = {} }.text:find("data folder is empty", 1, true))
    assert.truthy(
      fatal { peers = { "x", "y", "127.0.0.1:5001" } }.text:find(
        "'x' is not host:port",
        1,
        true
      )
    )
    assert.truthy(
      fatal { peers = { "a b=127.0.0.1:5002" } }.text:find("'a b' is not an id", 1, true)
    )
  end)

  it("accepts ids and addresses up to their maximum length", function()
    local id, host = ("i"):rep(64), ("h"):rep(200)
    while #id > 1 and fatal { peers = { "127.0.0.1:5001", id .. "=127.0.0.1:5002" } } do
      id = id:sub(2)
    end
    local long = fatal { peers = { "127.0.0.1:5001", id .. "i=127.0.0.1:5002" } }
    assert.truthy(
      long and long.text:find("1 to " .. #id .. " of", 1, true),
      "an id of the greatest length is rejected"
    )
    assert.is_nil(fatal { peers = { "127.0.0.1:5001", host .. ":5002" } })
    assert.truthy(fatal { peers = { "127.0.0.1:5001", ("h"):rep(2000) .. ":5002" } })
  end)
end)

describe("an uninitialized node", function()
  local function two()
    local w = world.new { nodes = 3 }
    w.n1:start()
    w.n2:start()
    return w
  end

  it("logs both lists of peers if they differ, once for each differing node", function()
    local w <close> = two()
    local sent = w.n2.host:hello()
    sent.peers_hash = sent.peers_hash + 1
    for _ = 1, 2 do
      local _, code, text = w.n1.host:receive_hello(sent)
      assert.equal("id_mismatch", code)
      assert.truthy(
        text:find("n1 has 127.0.0.1:5001,127.0.0.1:5002,127.0.0.1:5003)", 1, true),
        text
      )
    end
    assert.equal(1, w.n1:logged "differ")
    sent.address = "127.0.0.1:5999"
    for _ = 1, 2 do
      assert.is_nil(w.n1.host:receive_hello(sent))
    end
    assert.equal(2, w.n1:logged "differ")
    sent.id = "n1x"
    sent.address = "127.0.0.1:5002"
    assert.is_nil(w.n1.host:receive_hello(sent))
    assert.equal(3, w.n1:logged "differ")
  end)

  it("rejects a node whose address is not in its list, even if the lists match", function()
    local w <close> = two()
    local sent = w.n2.host:hello()
    sent.address = "127.0.0.1:5999"
    local _, code, text = w.n1.host:receive_hello(sent)
    assert.equal("id_mismatch", code)
    assert.truthy(text:find("differ", 1, true))
  end)

  it("reports differing lists of peers before it reports a duplicate id", function()
    local w <close> = two()
    assert(w:hello("n2", "n1"))
    local sent = w.n2.host:hello()
    sent.address, sent.peers_hash = w.peers[3], sent.peers_hash + 1
    local _, _, text = w.n1.host:receive_hello(sent)
    assert.truthy(text:find("--peers that differ", 1, true))
  end)

  it("logs each peer that it finds once", function()
    local w <close> = two()
    for _ = 1, 3 do
      assert(w:hello("n2", "n1"))
    end
    assert.equal(1, w.n1:logged "found n2 at 127.0.0.1:5002, uninitialized too")
    assert.equal(1, w.n1:logged "uninitialized: waits for the 2 other nodes")
    local alone <close> = lone()
    assert.equal(0, alone.n1:logged "waits")
  end)

  it("that was told it is wiped stores no configuration, whoever says hello", function()
    local w <close> = two()
    w.n3:start()
    w.n1.host:rejected("n2", "wiped", "it lost its data")
    assert.is_true(w.n1.host:status().wiped)
    assert.equal(1, w.n1:logged "n2 knows it with another incarnation")
    assert(w:hello("n2", "n1"))
    assert(w:hello("n3", "n1"))
    assert.equal(0, #w.n1.writes)
    w:connect("n2", "n3")
    assert(w:hello("n1", "n2"))
    assert(w:hello("n1", "n3"))
    w.n2:flush() -- n2 and n3 form a cluster that includes n1.
    assert(w:hello("n2", "n1"))
    assert.equal(0, #w.n1.writes)
  end)

  it("that is wiped rejects requests at once", function()
    local w <close> = two()
    w.n1.host:rejected("n2", "wiped", "it lost its data")
    local t = w.n1:submit("x", { timeout_ms = 60000 })
    w.n1:iterate()
    assert.equal("unavailable", w.n1:answer(t))
  end)

  it("accepts a member's first configuration only if it matches the cluster id", function()
    local w <close> = world.new { nodes = 2 }
    w:bootstrap()
    w.n2:crash()
    w.n2.disk.cluster, w.n2.disk.configuration = 0, ""
    w.n2:start()
    local sent = w.n1.host:hello()
    local function rejected(change)
      local hello = merged(sent, change)
      local _, code = w.n2.host:receive_hello(hello)
      return code
    end
    assert.equal("bad_request", rejected { cluster = sent.cluster + 1 })
    assert.equal("bad_request", rejected { configuration = "" })
    local text = "no configuration"
    assert.equal("bad_request", rejected { configuration = text, cluster = base.hash(text) })
    assert.same({ 0, false }, { #w.n2.writes, w.n2.host:status().wiped })
  end)

  it("applies the same compatibility checks to a hello as a member does", function()
    local w <close> = two()
    local function say(change) return select(2, w:hello("n2", "n1", change)) end
    assert.equal("version", say { lua_release = "5.3.6" })
    assert.equal("version", say { version = "1.0.0-rc1" })
    assert.equal("version", say { level_min = 3, level_max = 4 })
    assert.equal("bad_request", say { incarnation = 0 })
    w.n3:start()
    assert(w:hello("n3", "n1"))
    assert.equal(0, #w.n1.writes) -- The rejected hellos of n2 do not count.
    assert.is_nil(say { lua_release = "5.4.6" })
    assert.equal(1, #w.n1.writes)
  end)

  it("ignores forwarded requests", function()
    local w <close> = two()
    assert(w:hello("n2", "n1"))
    w.n1.host:forwarded(w.n2:identity(), 1, { kind = "command", body = "x" })
    assert.equal(0, w.n1.host:status().waiting)
  end)

  it("that never belonged to a cluster is not considered wiped", function()
    local w <close> = world.new { nodes = 2 }
    w:bootstrap()
    w:add("n9", { address = "127.0.0.1:5009", peers = { "127.0.0.1:5009", w.peers[1] } })
      :start()
    local ok, code = w:hello("n1", "n9")
    assert.same({ nil, "id_mismatch" }, { ok, code })
    assert.is_false(w.n9.host:status().wiped)
  end)
end)

describe("a member", function()
  it("rejects a hello with its own id", function()
    local w <close> = cluster()
    local sent = w.n2.host:hello()
    sent.id = "n1"
    local _, code = w.n1.host:receive_hello(sent)
    assert.equal("id_mismatch", code)
  end)

  it("that is the leader probes a follower whose connection broke", function()
    local w <close> = cluster()
    assert.equal("replicate", w.n1.host:status().peers[1].progress)
    w.n1.host:peer_lost "n2"
    assert.equal("probe", w.n1.host:status().peers[1].progress)
  end)
end)

describe("a server that is not in the configuration yet", function()
  it("may say hello and forward requests if it belongs to the cluster", function()
    local w <close> = cluster()
    local sent = w.n2.host:hello()
    sent.id, sent.incarnation, sent.address = "n9", 99, "127.0.0.1:5009"
    local _, was = w.n1.host:receive_hello(sent)
    assert.equal("removed", was) -- Its hello says that it was a member once.
    sent.member_until, sent.term = 0, sent.term + 1 -- A later leader has admitted it.
    assert(w.n1.host:receive_hello(sent))
    w.n1.host:forwarded(
      { id = "n9", incarnation = 99, cluster = sent.cluster },
      7,
      { kind = "command", body = "x" }
    )
    assert.equal(1, w.n1.host:status().waiting)
    sent.cluster, sent.lua_release = 0, "5.4.6"
    local _, code = w.n1.host:receive_hello(sent)
    assert.equal("id_mismatch", code)
    sent.level_max = 0
    _, code = w.n1.host:receive_hello(sent)
    assert.equal("version", code)
  end)
end)

describe("a data folder", function()
  it("whose cluster id does not match its configuration stops the node", function()
    local w <close> = lone()
    w.n1:crash()
    w.n1.disk.cluster = w.n1.disk.cluster + 1
    w.n1:start()
    assert.equal("corrupt", w.n1.fatal.code)
  end)
end)
