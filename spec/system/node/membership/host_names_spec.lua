-- Host names that resolve to several addresses, of which the first is dead, for example because of
-- a stale line in the hosts file or an unreachable address family. Nodes and commands must use the
-- address that works.
local cluster = require "support.cluster"
local shell = require "support.shell"
local shim = require "support.faults.shim"
local uv = require "luv"

local DEAD, NAME = "127.0.43.1", "node.test"

if not shim.library() then
  pending "names (no C compiler to make the preloaded library with)"
  return
end

-- Listens on `port` of the dead address with a full accept queue, so that a connection attempt gets
-- no answer, as if a firewall dropped it. The other ports of that address refuse connections.
local function silent(port)
  local server, guests = uv.new_tcp(), {}
  assert(server:bind(DEAD, port))
  assert(server:listen(1, function() end))
  local taken = true
  while taken and #guests < 10 do -- until its queue is full
    local guest = uv.new_tcp()
    guests[#guests + 1], taken = guest, false
    guest:connect(DEAD, port, function(problem) taken = not problem end)
    cluster.sleep(50)
  end
  return setmetatable({}, {
    __close = function()
      for _, guest in ipairs(guests) do
        guest:close()
      end
      server:close()
    end,
  })
end

-- Each node listens on 127.0.0.1, and advertises a name that resolves to a dead address first.
local function by_name(c, name, program, arguments)
  local known = { "start", "--advertise=" .. NAME .. ":" .. c.nodes[name].port }
  for i = 2, #arguments do
    local peers = arguments[i]:find "^%-%-peers="
    known[#known + 1] = peers and arguments[i]:gsub("127%.0%.0%.1", NAME) or arguments[i]
  end
  return shim.wrap(c, name, program, known)
end

describe("a host name whose first address is dead", function()
  cluster.it("lets nodes and commands connect through its second address", function()
    local c <close> = cluster.new {
      nodes = 3,
      wrap = by_name,
      hosts = NAME .. "=" .. DEAD .. ",127.0.0.1",
      flags = { "--election-timeout-ms=400" },
    }
    local n2 = c.nodes.n2
    local _ <close> = silent(n2.port)
    c:start()
    assert.equal(200, assert(c:http("n1", "PUT", "/kv/a", "1")).status)
    local at = "--addr=" .. NAME .. ":" .. n2.port
    for _, arguments in ipairs {
      { "status", at },
      { "health", at },
      { "member", "list", at },
      { "repl", NAME .. ":" .. n2.port, "-e", "members()" },
      { "bench", at, "--clients=2", "--seconds=1" },
    } do
      local code, text = shim.execute(c, arguments)
      assert.equal(0, code, table.concat(arguments, " ") .. ": " .. text)
    end
  end)

  cluster.it(
    "times out if that address is silent and the others are unreachable #extra",
    function()
      local c <close> = cluster.new {
        nodes = 2,
        wrap = by_name,
        hosts = NAME .. "=" .. DEAD .. ",255.255.255.255",
      }
      local _ <close> = silent(c.nodes.n2.port)
      c:launch "n1"
      cluster.eventually(
        "n1 gives it up",
        function() return c:log "n1":find("no answer in time; still trying", 1, true) end,
        10000
      )
    end
  )

  cluster.it("makes a node listen on all of its local addresses", function()
    local c <close> = cluster.started {
      nodes = 1,
      hosts = NAME .. "=203.0.113.7,127.0.43.2,127.0.0.1,127.0.0.1",
      wrap = function(c, name, program, arguments) -- the first address is not local
        for i, argument in ipairs(arguments) do
          if argument:find "^%-%-addr=" then
            arguments[i] = argument:gsub("127%.0%.0%.1", NAME)
          end
        end
        arguments[#arguments + 1] = "--advertise=127.0.0.1:" .. c.nodes[name].port
        -- The node must assume that other machines can reach the first address.
        arguments[#arguments + 1] = "--insecure"
        return shim.wrap(c, name, program, arguments)
      end,
    }
    for _, host in ipairs { "127.0.0.1", "127.0.43.2" } do
      local code, text = cluster.execute(
        cluster.program,
        { "status", "--addr=" .. host .. ":" .. c.nodes.n1.port }
      )
      assert.equal(0, code, text)
      cluster.await(function(resume)
        local socket = uv.new_tcp()
        socket:connect(host, c.nodes.n1.http_port, function(problem)
          socket:close()
          resume(assert(not problem, problem))
        end)
      end)
    end
  end)
end)

describe("a slow resolver", function()
  cluster.it("delays neither the lookups of other names nor a node's exit #extra", function()
    -- The shim reads each address from a file, and opening a pipe without a writer blocks for ever.
    local hosts <close> = shell.folder()
    shell.must("cd %s && mkfifo n1.test n2.test n3.test n4.test", shell.quote(hosts.path))
    local function by_own_name(c, name, program, arguments)
      local known = { "start", ("--advertise=%s.test:%d"):format(name, c.nodes[name].port) }
      for i = 2, #arguments do
        known[#known + 1] = arguments[i]:gsub("(n%d)=127%.0%.0%.1", "%1=%1.test")
      end
      return shim.wrap(c, name, program, known)
    end
    local c <close> = cluster.new { nodes = 6, wrap = by_own_name, hosts = hosts.path }
    local n5, reached = uv.new_tcp(), false
    local _ <close> = setmetatable({}, { __close = function() n5:close() end })
    assert(n5:bind("127.0.0.1", c.nodes.n5.port))
    assert(n5:listen(8, function() reached = true end))
    cluster.write_file(hosts.path .. "/n6.test", "127.0.0.1")

    -- The name of n5 is known only after the other four lookups have begun.
    c:launch "n6"
    cluster.eventually(
      "a lookup hangs",
      function() return c:log "n6":find "no answer in time" end
    )
    cluster.write_file(hosts.path .. "/n5.test", "127.0.0.1")
    cluster.eventually("n6 connects to n5", function() return reached end)

    local process = c.nodes.n6.process
    cluster.signal(process, "sigterm")
    cluster.eventually("n6 exits", function() return process.exited end)
    assert.equal(0, process.code)
  end)

  cluster.it(
    "lets a node connect with an answer that comes after the timeout #extra",
    function()
      -- The shim reads the address from a pipe, so the lookup lasts until the spec writes to it.
      local hosts <close> = shell.folder()
      local pipe = hosts.path .. "/" .. NAME
      shell.must("mkfifo %s", shell.quote(pipe))
      local c <close> = cluster.new { nodes = 2, wrap = by_name, hosts = hosts.path }
      local n2, reached = uv.new_tcp(), false
      local _ <close> = setmetatable({}, { __close = function() n2:close() end })
      assert(n2:bind("127.0.0.1", c.nodes.n2.port))
      assert(n2:listen(8, function() reached = true end))

      c:launch "n1"
      cluster.eventually(
        "the attempt times out",
        function() return c:log "n1":find("no answer in time", 1, true) end,
        10000
      )

      -- Only this lookup succeeds.
      local answer = assert(io.open(pipe, "r+"))
      assert(os.remove(pipe))
      answer:write "127.0.0.1"
      answer:close()
      cluster.eventually("n1 connects", function() return reached end, 10000)
    end
  )
end)
