-- Silent connections between nodes, in situations that the table of silence_spec.lua leaves out.
-- node/performance/slow_link_spec.lua shows that a slow link does not count as silent.
local cluster = require "support.cluster"
local proxied_cluster = require "support.faults.proxied_cluster"
local secret = require "moonclave.secret"
local uv = require "luv"

local function put(c, name, value) assert.equal(200, c:http(name, "PUT", "/kv/a", value).status) end

local function number(c, name, field)
  return tonumber((c:status(name) or ""):match('"' .. field .. '":(%d+)'))
end

-- Returns the number of established connections to the port on which a node listens for others.
local function count_incoming(c, name)
  local established = (" 0100007F:%04X %%x+:%%x+ 01 "):format(c.nodes[name].port)
  return select(2, cluster.read_file("/proc/net/tcp"):gsub(established, ""))
end

describe("a connection between nodes #extra", function()
  cluster.it("is replaced if it goes silent in the middle of a snapshot", function()
    local c <close> = proxied_cluster.new { flags = { "--trailing-entries=0" } }
    proxied_cluster.start(c)
    c:kill "n2"
    put(c, "n1", ("x"):rep(900000))
    local lacking = number(c, "n1", "commit_index")
    cluster.eventually("the leader's log lacks an entry that n2 needs", function()
      assert.equal(200, c:http("n1", "POST", "/v1/admin/snapshot").status)
      return number(c, "n1", "first_index") > lacking
    end)

    c.links.n2:silence_after(400000, "swallowed")
    c:start "n2"
    c:catch_up "n2"
    assert.equal(1, c.links.n2.silences)
    assert.equal(1, number(c, "n2", "snapshots_installed"))
  end)

  proxied_cluster.it_with_previous_nodes(
    "is replaced if it leads to a node of 1.1.0",
    function()
      local c <close> = proxied_cluster.new { old = { "n2" } }
      proxied_cluster.start(c)
      proxied_cluster.link(c, "n1", "n2"):silence "swallowed"
      put(c, "n1", "1")
      c:catch_up "n2"
    end
  )

  cluster.it("is replaced before the limit of silence if its packets are lost", function()
    local c <close> = proxied_cluster.new { nodes = 2 }
    proxied_cluster.start(c)
    c.links.n2:silence "dropped"
    cluster.eventually(
      "n1 has noticed the missing acknowledgements",
      function() return c:log("n1"):find "lost n2 at %S+ connection timed out" end
    )
  end)

  -- With a secret, a new connection does not replace the previous one, which may still carry data.
  cluster.it("is also closed by the node that accepted it, when it goes silent", function()
    local c <close> = proxied_cluster.new { nodes = 2 }
    local file = c.folder .. "/secret"
    cluster.write_file(file, secret.make() .. "\n")
    assert(uv.fs_chmod(file, tonumber("600", 8)))
    c.flags = { "--secret-file=" .. file }
    c:start()

    local link = c.links.n2
    local accepted = link.accepted
    link:silence "swallowed"
    cluster.eventually("n1 connects again", function() return link.accepted > accepted end)
    cluster.eventually("n2 has only the new connection", function()
      local _, greetings = c:log("n1"):gsub("connected to n2", "")
      return greetings >= 2 and count_incoming(c, "n2") == 1
    end)
  end)

  cluster.it(
    "works again after a node was paused for longer than the limit of silence",
    function()
      local c <close> = proxied_cluster.new()
      proxied_cluster.start(c)
      c:signal("n2", "sigstop")
      put(c, "n1", "1")
      local function has_retried(name) return c:log(name):find "does not answer as a node" end
      cluster.eventually(
        "the others have given up their connections, and tried new ones",
        function() return has_retried "n1" and has_retried "n3", c:log "n1" .. c:log "n3" end
      )

      c:signal("n2", "sigcont")
      c:catch_up "n2"
      c:kill "n1"
      put(c, c:leader "n1", "2")
    end
  )
end)
