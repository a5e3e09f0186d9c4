-- Two clusters whose members have the same name. A client that starts at cluster b learns that
-- name, and finds a node of cluster a under it, as with short names in two namespaces of
-- Kubernetes.
local cluster = require "support.cluster"
local expect = require "support.expect"
local follower = require "moonclave.cli.repl.follower"
local moonclave = require "moonclave"

describe("a client whose cluster advertises the address of another cluster", function()
  local a, b, ids

  local function id_of(c) return c:status "n1":match '"cluster":"(%x+)"' end
  local function has(c, key) return c:http("n1", "GET", "/kv/" .. key).status == 200 end

  lazy_setup(function()
    cluster.run(function()
      a = cluster.started { nodes = 1 }
      b = cluster.new { nodes = 1, flags = { "--advertise=" .. a:address "n1" } }
      function b.peers() return a:peers() end
      b:start()
      ids = { a = id_of(a), b = id_of(b) }
    end)
  end)
  lazy_teardown(function()
    cluster.run(function()
      a:close()
      b:close()
    end)
  end)

  cluster.it("writes only to its own cluster from the REPL", function()
    local text = expect.exit(
      0,
      cluster.moonclave(
        "repl",
        b:address "n1",
        "-e",
        'for i = 1, 14 do put{ key = "k" .. i, value = "v" } end',
        "-e",
        "status().cluster, members()[1].cluster"
      )
    )
    assert.equal(ids.b .. "\n" .. ids.b .. "\n", text)
    for i = 1, 14 do
      assert.same({ false, true }, { has(a, "k" .. i), has(b, "k" .. i) })
    end
  end)

  cluster.it("writes only to its own cluster, with and without a session", function()
    local client <close> = assert(moonclave.connect { addresses = { b:address "n1" } })
    for key, session in pairs { plain = false, numbered = true } do
      assert(client:command("put", { key = key, value = "v" }, { session = session }))
      assert.same({ false, true }, { has(a, key), has(b, key) })
    end
    local _, err = client:status { node = "n1" }
    assert.equal("unavailable", err.code)
    assert.matches(("belongs to cluster %s, not to %s"):format(ids.a, ids.b), err.message)
  end)

  cluster.it("does not take health reports or backups from the other cluster", function()
    local _, text = cluster.moonclave("repl", b:address "n1", "--json", "-e", "health()")
    assert.matches("belongs to cluster " .. ids.a, text)
    assert.not_matches('"applied"', text)
    local path = b.folder .. "/backup"
    _, text = cluster.moonclave("repl", b:address "n1", "-e", ("backup(%q)"):format(path))
    assert.matches("belongs to cluster " .. ids.a, text)
    assert.equal("", cluster.read_file(path))
  end)

  it("does not follow the other cluster in the REPL", function()
    local prompt = follower.new({ a:address "n1", b:address "n1" }, nil, ids.b)
    assert.is_true(prompt:refresh(30))
    assert.equal(ids.b, prompt.status.cluster)
    prompt:close()
  end)

  it("can name the cluster that it expects when it connects", function()
    local both = { a:address "n1", b:address "n1" }
    local client <close> = assert(moonclave.connect { addresses = both, cluster = ids.b })
    assert.equal(ids.b, client:status().cluster)
    local _, err = moonclave.connect { addresses = { both[1] }, cluster = ids.b }
    assert.matches("belongs to cluster " .. ids.a, err.message)
    assert.equal("bad_request", select(2, client:rpc("cluster/expect", { "b" })).code)
  end)

  cluster.it(
    "sends no command through an uninitialized node, which might join another cluster",
    function()
      local uninitialized <close> = cluster.new { nodes = 2 }
      uninitialized:launch "n1"
      local client <close> = assert(moonclave.connect { addresses = { b:address "n1" } })
      local there = { address = uninitialized:address "n1" }
      cluster.eventually("it tells its status", function() return client:status(there) end)
      local _, err = client:rpc("command/put", { { key = "early", value = "v" } }, there)
      assert.matches("does not belong to a cluster yet", err.message)
    end
  )
end)

describe("a founder that has lost its data and started a second cluster", function()
  cluster.it("reports a member of the first cluster that connects to it #extra", function()
    local c <close> = cluster.started { nodes = 1 }
    c:join("n2", "n1")
    cluster.eventually("n2 has joined", function() return c:ready "n2", c:log "n2" end)
    c:kill("n1", "n2")
    cluster.remove(c.nodes.n1.data)
    c:start "n1"
    local function health()
      return select(2, cluster.moonclave("health", "--addr", c:address "n1"))
    end
    assert.not_matches("another cluster", health())
    c:launch "n2"
    cluster.eventually("n1 reports n2", function()
      local text = health()
      return text:find("a node of another cluster, at " .. c:address "n2", 1, true), text
    end)
  end)
end)
