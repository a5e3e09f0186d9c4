-- Agents renew their leases through faults of a simulated cluster. Only a dead agent's may end.
local depth = require "support.depth"
local sim = require "moonclave.sim"

local APP = "spec/search/sim/fleet_app.lua"
local AGENTS, TTL_MS, STEP_S = 12, 5000, 0.1

-- Like a client library, an agent renews each second, and moves to the next node after a failure.
local function step(c, agent)
  local renewal = agent.renewal
  if renewal and not renewal.outcome and c:now() < agent.gives_up then return end
  if renewal and renewal.outcome == "ok" then
    assert(c:wait(renewal))
    agent.due = c:now() + 1
  elseif renewal then
    agent.node = agent.node % 3 + 1
  end
  agent.gives_up = c:now() + 1 -- A paused node does not report the timeout.
  local options = { caller = agent.caller, node = "n" .. agent.node, timeout = 1 }
  agent.renewal = c:now() >= agent.due
    and c:start_command("leases.renew", { id = agent.id }, options)
end

-- Returns a list of agents with leases, and a function that runs them for a number of seconds.
local function start_agents(c)
  local agents = {}
  for i = 1, AGENTS do
    local caller = { role = "write", name = "agent-" .. i }
    local lease = assert(c:command("leases.grant", { ttl_ms = TTL_MS }, { caller = caller }))
    agents[i] = { id = lease.id, caller = caller, node = i % 3 + 1, due = c:now() + i / AGENTS }
  end
  return agents,
    function(seconds)
      local ends = c:now() + seconds
      while c:now() < ends do
        for _, agent in ipairs(agents) do
          step(c, agent)
        end
        c:run(STEP_S)
      end
    end
end

local function block_followers(c, fault)
  for i = 1, 3 do
    if "n" .. i ~= c:leader() then c[fault](c, "n" .. i, 12) end
  end
end

describe("a fleet of agents", function()
  local function survives(title, cause)
    it("keeps its leases when " .. title, function()
      for seed = 1, depth(1, 5) do
        local c <close> = sim.cluster { app = APP, seed = seed, api = false }
        local _, run = start_agents(c)
        run(2)
        cause(c, run)
        run(8)
        assert.same({}, c:query("ended", { skip = 0 }))
        c:run(TTL_MS / 1000 + 1)
        assert.equal(AGENTS, #c:query("ended", { skip = 0 }))
      end
    end)
  end

  for _, fault in ipairs { "pause", "disk_stall" } do
    survives("an old leader returns from a " .. fault, function(c, run)
      c[fault](c, c:leader(), 8)
      run(8)
    end)
  end

  for _, fault in ipairs { "disk_stall", "disk_full" } do
    survives("the leader dies with renewals that met a " .. fault, function(c, run)
      block_followers(c, fault)
      run(11)
      c:crash(c:leader())
    end)
  end

  survives("nothing commits and another client fills the leader's log #extra", function(c, run)
    local function put(bytes)
      local arguments = { lease = 0, name = "a", value = ("x"):rep(bytes) }
      c:start_command("leases.put", arguments, { node = c:leader() })
    end
    block_followers(c, "disk_stall")
    for i = 1, 200 do -- The small ones fill the rest of the 64 MiB.
      put(i <= 67 and 1000000 or 1000)
      c:run(0.001)
    end
    run(12)
  end)

  for seed = 1, depth(1, 5) do
    it(
      "keeps its leases through faults, and a dead agent's ends on time, seed " .. seed,
      function()
        local c <close> = sim.cluster { app = APP, seed = seed, api = false }
        local agents, run = start_agents(c)
        local function take_down(how, seconds, ...)
          for _, node in ipairs { ... } do
            c[how](c, node)
          end
          run(seconds)
          for _, node in ipairs { ... } do
            c:restart(node)
          end
          run(3)
        end

        for _ = 1, 10 do
          take_down("crash", 2, assert(c:leader()))
        end
        c:pause(c:leader() == "n1" and "n2" or "n1", 7)
        run(8)
        for i = 1, 3 do
          take_down("stop", 2, "n" .. i)
        end
        take_down("crash", 10, "n1", "n2") -- This outage is longer than the leases.
        run(6)
        assert.same({}, c:query("ended", { skip = 0 }))

        local dead = table.remove(agents)
        local ends =
          assert(c:command("leases.renew", { id = dead.id }, { caller = dead.caller })).ends
        assert.is_true(ends <= c:time() + TTL_MS)
        run(TTL_MS / 1000 + 0.8)
        local ended = c:query("ended", { skip = 0 })
        assert.equal(1, #ended)
        assert.same({ dead.id, "expired" }, { ended[1].id, ended[1].reason })
        assert.is_true(ended[1].time >= ends and c:time() <= ends + 1000)
      end
    )
  end
end)
