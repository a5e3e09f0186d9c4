-- Timers in real processes, and how operators can observe them.
local cluster = require "support.cluster"
local shell = require "support.shell"
local shim = require "support.faults.shim"

local APP = "spec/search/sim/timed/alarms.lua"

local function has(text, part) assert.matches(part, text, 1, true) end
local function get(c, path, node) return assert(c:http(node or "n1", "GET", path)).body end
local function number(text, name) return tonumber(text:match('"' .. name .. '":(%d+)')) end
local function at(c, ...)
  local words = { ... }
  words[#words + 1] = "--addr=" .. c:address "n1"
  return select(2, cluster.moonclave(table.unpack(words)))
end

local function command(c, name, body)
  local answer = assert(c:http("n1", "POST", "/v1/command/" .. name, body))
  assert.equal(200, answer.status, answer.body)
end

describe("timers in a cluster", function()
  cluster.it("appear in the status, the metrics, the log, the events and a replay", function()
    local c <close> = cluster.started { nodes = 1, app = APP }
    command(c, "set", '{"ms":3600000}')
    command(c, "set", '{"ms":1,"name":"raise"}')
    command(c, "set", '{"ms":1}')
    command(c, "lease", '{"ms":1,"expires":true}')
    cluster.eventually("the key expires, and the timers that are due have run", function()
      local status = c:status "n1"
      return number(status, "expired") == 1 and status:find '"pending":1,"run"', status
    end)
    has(
      at(c, "status"),
      "timers: 1 pending, 1 failed since the start; keys that will expire: 0; next at 20"
    )
    has(get(c, "/metrics"), "timers_pending 1\n")
    has(at(c, "events", "--once", "--type", "timer_failed"), "out of order")
    c:stop "n1"
    assert.matches(
      "timer 2 %(raise%) failed at index %d+: command_failed: fsm.lua:%d+: out of order",
      c:log "n1"
    )
    local _, replay = cluster.moonclave("inspect", "replay", c.nodes.n1.data)
    assert.matches("timer 3, %d+ ms late: ring", replay)
    has(replay, "rung: 0 -> 1")
    has(replay, "leases.a: true -> (none)")
  end)

  cluster.it("run once each after yesterday's backup is restored", function()
    local old <close> = cluster.new { nodes = 1, app = APP, wrap = shim.wrap }
    shim.set(old, "n1", { clock_ms = -86700000 })
    old:start()
    command(old, "set", '{"ms":600000,"count":2}')
    command(old, "set", '{"ms":3600000,"how":"every"}')
    command(old, "lease", '{"ms":600000,"expires":true}')
    at(old, "backup", old.folder .. "/backup")
    local c <close> = cluster.started { nodes = 1, app = APP }
    local output = at(c, "restore", old.folder .. "/backup", "--yes")
    local state = get(c, "/v1/query/state")
    assert.same(
      { 3, 23 },
      { number(state, "rung"), (number(state, "late") or 0) // 3600000 },
      output
    )
    assert.same({ "false", 1 }, { get(c, "/v1/query/held"), number(c:status "n1", "pending") })
  end)

  cluster.it("leave time for commands and a deploy, even if each takes many periods", function()
    local c <close> = cluster.started { nodes = 1, app = APP }
    command(c, "set", '{"ms":1,"how":"every","name":"work"}')
    local function rung() return number(get(c, "/v1/query/state"), "rung") end
    cluster.eventually("the timer runs", function() return rung() > 0 end)
    local clients = {}
    for i = 1, 16 do
      clients[i] = function()
        for _ = 1, 10 do
          command(c, "look", "{}")
          cluster.sleep(i)
        end
      end
    end
    cluster.all(clients)
    local fixed = c.folder .. "/fixed.lua"
    local cancel = "function fsm.commands.work(_, _, ctx) ctx.cancel(ctx.timer) end return fsm"
    shell.write(fixed, (shell.read(APP):gsub("return fsm", cancel)))
    has(at(c, "deploy", fixed, "--yes"), "deployed at index")
    cluster.eventually(
      "the timer ends",
      function() return number(c:status "n1", "pending") == 0 end
    )
  end)

  cluster.it("let a follower answer the queries that do not depend on time", function()
    local c <close> = cluster.started { app = APP }
    command(c, "set", '{"ms":3600000}')
    local follower = c:others(c:leader())[1]
    local time = tonumber(get(c, "/v1/query/time", follower))
    -- On a busy machine, the follower forwards any query that has waited for a heartbeat.
    cluster.eventually("the follower answers a query itself", function()
      local forwards = number(c:status(follower), "forwards")
      cluster.sleep(50)
      assert.equal("false", (get(c, "/v1/query/held", follower)))
      return number(c:status(follower), "forwards") == forwards
    end)
    assert.is_true(tonumber(get(c, "/v1/query/time", follower)) >= time + 30)
  end)

  cluster.it("can be skipped with `repair skip` when one of them halts the node", function()
    local c <close> =
      cluster.started { nodes = 1, app = APP, flags = { "--command-steps-max=100000000000" } }
    cluster.spawn(function() c:http("n1", "POST", "/v1/command/doom", "{}") end)
    for run = 1, 2 do
      cluster.eventually(
        "it burns",
        function() return select(2, c:log("n1"):gsub("burns", "")) == run end
      )
      c:kill "n1"
      c:launch "n1"
    end
    local index = cluster.eventually(
      "it halts",
      function() return (c:status "n1" or ""):match 'halted_at":([1-9]%d*)' end
    )
    cluster.sleep(1500)
    has(at(c, "repair", "skip", index, "--yes"), "is skipped")
    has(c:status "n1", '"failed":2,"late_ms":0,"pending":0')
    has(at(c, "failures"), "an operator skipped the entry")
    local downtime = tonumber(get(c, "/v1/query/downtime"))
    assert(downtime >= 1000, "nobody can renew a lease during the halt, so it is an outage")
  end)
end)
