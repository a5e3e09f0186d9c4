-- Real processes with the flags of the Kubernetes manifest, for the cases that
-- spec/unit/node/host/members/statefulset_spec.lua cannot cover.
local cluster = require "support.cluster"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local function status(c, name, path)
  local answer = c:http(name, "GET", path)
  return answer and answer.status
end

local function votes(c, name)
  cluster.eventually(
    name .. " votes",
    function() return status(c, name, "/readyz/voter") == 200, c:log(name) end
  )
end

local function put(c, name, key)
  cluster.eventually("a write at " .. name, function()
    local answer = c:http(name, "PUT", "/kv/" .. key, key)
    return answer and answer.status == 200
  end)
end

local function has(c, name, key)
  cluster.eventually(name .. " has " .. key, function()
    local answer = c:http(name, "GET", "/kv/" .. key)
    return answer and answer.body == key
  end)
end

-- The nodes advertise names, which resolve to 127.0.0.1 until a spec changes their file.
local function with_names(c, name, program, arguments)
  for i, argument in ipairs(arguments) do
    arguments[i] = argument:gsub("(n%d)=127%.0%.0%.1", "%1=%1.pods")
  end
  table.insert(arguments, ("--advertise=%s.pods:%d"):format(name, c.nodes[name].port))
  return shim.wrap(c, name, program, arguments)
end

describe("nodes with the command line of a StatefulSet", function()
  local c
  setup(function()
    cluster.run(function()
      c = cluster.new {
        wrap = with_names,
        flags = {
          "--auto-join",
          "--policy=statefulset",
          "--policy-interval-ms=50",
          "--election-timeout-ms=300",
          "--heartbeat-ms=30",
          "--stop-delay-ms=100",
        },
      }
      c.options.hosts = c.folder .. "/names"
      shell.must("mkdir '%s'", c.options.hosts)
      for _, name in ipairs(c.names) do
        shell.write(c.options.hosts .. "/" .. name .. ".pods", "127.0.0.1")
      end
      c:start()
      put(c, "n1", "first")
    end)
  end)
  teardown(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("are reported as healthy to a user who can reach only one of them", function()
    local outside = { folder = c.folder, options = { hosts = c.folder .. "/no names" } }
    for _, name in ipairs(c.names) do
      cluster.eventually("healthy through " .. name, function()
        local code, text = shim.execute(outside, { "health", "--addr", c:address(name) })
        local others = table.concat(c:others(name), ", ")
        return code == 0 and text:find(
          "^healthy: 3 of 3 voters.*" .. others .. " cannot be reached from here"
        ),
          text
      end)
    end
  end)

  cluster.it("replace a node that has lost its data", function()
    c:kill "n3"
    cluster.remove(c.nodes.n3.data)
    c:launch "n3"
    votes(c, "n3")
    has(c, "n3", "first")
  end)

  cluster.it(
    "move a removed node's data aside, replacing any older copy, and then rejoin",
    function()
      c:kill "n3"
      cluster.eventually("n3 is removed", function()
        c:http("n1", "POST", "/v1/admin/remove", '{"id":"n3"}')
        return c:members "n1" == "n1 voter, n2 voter" and c:members "n2" == "n1 voter, n2 voter"
      end)
      local aside = c.nodes.n3.data .. ".removed"
      shell.must("mkdir -p '%s/earlier' && touch '%s/earlier/file'", aside, aside)
      c:launch "n3"
      cluster.eventually(
        "n3 sets its data aside",
        function() return c:log "n3":find "the old data is now in" end
      )
      votes(c, "n3")
      has(c, "n3", "first")
      shell.must("test -s '%s/moonclave.db' && test ! -e '%s/earlier'", aside, aside)
      assert.matches("the old data is now in.*uninitialized: asks to join", c:log "n3")
    end
  )

  cluster.it("keep the data that they have set aside until the next purge #extra", function()
    local function purge()
      local index = cluster.eventually("a purge begins", function()
        local answer = c:http("n1", "POST", "/v1/admin/purge", "{}")
        return answer and answer.status == 200 and answer.body:match '"index":(%d+)'
      end)
      cluster.eventually(
        "n3 has purged",
        function() return c:log "n3":find("has purged [^\n]* index " .. index .. "\n") end
      )
    end
    purge()
    c:kill "n3"
    cluster.eventually("n3 is removed", function()
      c:http("n1", "POST", "/v1/admin/remove", '{"id":"n3"}')
      return c:members "n1" == "n1 voter, n2 voter" and c:members "n2" == "n1 voter, n2 voter"
    end)
    local log_size = #c:log "n3"
    c:launch "n3"
    cluster.eventually(
      "n3 has repeated the purge in its new folder",
      function() return c:log "n3":find("the old data is now in.*has purged", log_size) end
    )
    votes(c, "n3")
    shell.must("test -s '%s.removed/moonclave.db'", c.nodes.n3.data)
    purge()
    shell.must("test ! -e '%s.removed/moonclave.db'", c.nodes.n3.data)
  end)

  cluster.it("pass /readyz/voter only while they are voters", function()
    cluster.eventually("n3 is a ready learner", function()
      c:http("n1", "POST", "/v1/admin/demote", '{"id":"n3"}')
      return status(c, "n3", "/readyz/voter") == 503 and status(c, "n3", "/readyz") == 200
    end)
    cluster.eventually("n3 votes again", function()
      c:http("n1", "POST", "/v1/admin/promote", '{"id":"n3"}')
      return status(c, "n3", "/readyz/voter") == 200
    end)
  end)

  cluster.it("reach a node whose name resolves to its old address, or not at all", function()
    for key, address in pairs { old = "127.0.44.1", none = false } do
      local file = c.options.hosts .. "/n3.pods"
      c:kill "n3"
      if address then
        shell.write(file, address)
      else
        os.remove(file)
      end
      c:launch "n3"
      put(c, "n3", key)
    end
  end)

  cluster.it("find each other through a third node if neither can resolve the other", function()
    c:kill("n2", "n3")
    for _, name in ipairs { "n2", "n3" } do
      os.remove(c.options.hosts .. "/" .. name .. ".pods")
    end
    c:launch("n2", "n3")
    put(c, "n2", "with-n1")
    put(c, "n3", "with-n1")
    c:kill "n1"
    put(c, "n2", "without-n1")
    c:start "n1"
  end)

  cluster.it(
    "keep serving after SIGTERM while the majority needs them, but close connections",
    function()
      c:kill "n3"
      local signalled
      cluster.eventually("n2 waits, and serves", function()
        -- After a long election the node had no majority to protect, and has already exited.
        if c.nodes.n2.process.exited then c:start "n2" end
        if signalled ~= c.nodes.n2.process then c:signal("n2", "sigterm") end
        signalled = c.nodes.n2.process
        if not c:log "n2":find "would lose its majority" then return false, c:log "n2" end
        local answer = c:http("n2", "PUT", "/kv/meanwhile", "meanwhile")
        return answer
          and answer.status == 200
          and answer.headers.connection == "close"
          and status(c, "n2", "/readyz") == 503
      end)
      c:launch "n3"
      assert.equal(0, (cluster.wait(c.nodes.n2.process)))
      has(c, "n3", "meanwhile")
    end
  )
end)
