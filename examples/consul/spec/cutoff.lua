-- The holder of `consul lock` is cut off together with its node, and must stop before a contender
-- on the majority's side starts. No proxy closes its connection, so only its watch can warn it.
local cluster = require "support.cluster"
local shell = require "support.shell"
local testbed = require "testbed"
local uv = require "luv"

local CONSUL = shell.here .. "/build/consul/bin/consul"
local FLAGS = { "--request-timeout-ms=10000" }
local HELD_MS = 6500 -- The session's first renewal is almost due, which is the worst case.
local LIMIT_MS = 120000

local function cut_off(bed, role, node)
  local function lock(name, at)
    return bed:spawn(name, {
      "SHELL=/bin/sh",
      "CONSUL_HTTP_ADDR=127.0.0.1:" .. bed.cluster.nodes[at].http_port,
      "CONSUL_HTTP_TOKEN=" .. bed:token(name),
      CONSUL,
      "lock",
      "jobs/" .. role,
      ("trap 'echo %s stops >>%s; exit' TERM; echo %s starts >>%s; sleep 300 & wait"):format(
        name,
        role,
        name,
        role
      ),
    })
  end

  local times = {}
  local function await(event)
    return cluster.eventually(event, function()
      for line in cluster.read_file(bed:path(role)):gmatch "(.-)\n" do
        times[line] = times[line] or uv.now() / 1000
      end
      return times[event]
    end, LIMIT_MS)
  end

  lock("holder", node)
  await "holder starts"
  cluster.sleep(HELD_MS)
  bed:partition { [node] = 1 }
  local began = uv.now() / 1000
  lock("contender", bed.cluster:leader(node))
  local stopped, started = await "holder stops" - began, await "contender starts" - began
  local text =
    "on a %s: the holder stopped after %.1f s, and the contender started after %.1f s"
  print(text:format(role, stopped, started))
  assert(stopped < started, "two commands held the lock at once")
  bed:heal()
end

testbed.run(function(bed)
  cut_off(bed, "follower", bed.cluster:leader() == "n1" and "n2" or "n1")
  cut_off(bed, "leader", bed.cluster:leader())
end, FLAGS)
