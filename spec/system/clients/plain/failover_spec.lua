-- Failover and retries of the plain client in Lua 5.4. Unlike the conformance suite, this needs no
-- other language.
local cluster = require "support.cluster"
local hosts = require "system.clients.plain.hosts_support"
local support = require "system.clients.conformance_support"

local APP = "spec/system/clients/fsm.lua"

-- Adds 1 to a counter through two URLs. Returns a line with the new count or the kind of error.
local function add(first_url, second_url)
  local script = [[
    local client = require "moonclave_client".connect { addresses = { %q, %q }, timeout = 60 }
    local count, err = client:command("add", { name = "a" })
    say(count or err.outcome_unknown and "outcome unknown" or err.code)]]
  return hosts.run("lua5.4", script:format(first_url, second_url))
end

describe("the plain client", function()
  cluster.it("applies a command once if the leader dies before its response arrives", function()
    local c <close> = cluster.started { app = APP }
    local leader = c:leader()
    local proxy <close> = support.proxy(c, function(_, forward)
      if forward() then c:kill(leader) end
      return false
    end)
    local follower = c.nodes[c:others(leader)[1]]
    assert.equal("1\n", add(proxy.url, "http://127.0.0.1:" .. follower.http_port))
  end)

  cluster.it(
    "reports an unknown outcome if it has lost a response and is then rejected",
    function()
      local c <close> = cluster.started { app = APP, nodes = 1 }
      local function rejection(status, code)
        return { status = status, body = ('{"error":{"code":"%s","message":""}}'):format(code) }
      end
      local responses = { false, rejection(429, "overloaded") }
      local function respond()
        if #responses == 0 then return rejection(401, "unauthorized") end
        return table.remove(responses, 1)
      end
      local first <close> = support.proxy(c, respond)
      local second <close> = support.proxy(c, respond)
      assert.equal("outcome unknown\n", add(first.url, second.url))
    end
  )
end)
