-- Nodes that are not fit to lead. unit/raft/fitness_spec.lua tests the rule itself.
local cluster = require "support.cluster"
local sick = require "support.faults.sick"

local FAST = { flags = { "--election-timeout-ms", "300", "--heartbeat-ms", "30" } }

local function hands_over(c, name, reason)
  cluster.eventually(
    name .. " hands over",
    function()
      return c:log(name):find("is not fit to lead (" .. reason .. ")", 1, true), c:log(name)
    end
  )
  return c:leader(name)
end

describe("a node that is not fit to lead", function()
  cluster.it("hands over if it has halted, and health advises a restart", function()
    local c <close> = sick.new()
    c:start()
    local halted, sound = sick.elect_halted(c)
    assert.equal(sound, hands_over(c, halted, "halted"))
    cluster.eventually("a command succeeds", function() return sick.add(c, sound) end)
    local _, health = cluster.moonclave("health", "--addr", c:address(sound))
    assert.matches(halted .. " has stopped applying.* restart it", health)
    assert.not_matches("skip", health)
    local _, text = cluster.moonclave("member", "transfer", halted, "--addr", c:address(sound))
    assert.matches(halted .. " is not fit to lead (halted)", text, 1, true)
  end)

  cluster.it("hands over, and sends clients elsewhere, while api.lua does not load", function()
    local c <close> = sick.new(FAST)
    c:start()
    local broken = c:leader()
    sick.break_api(c, broken)
    c:leader(broken)
    local function rejects()
      return (c:status(broken) or ""):find '"fitness":"no_api"'
        and c:http(broken, "GET", "/hello").status == 503
        and not c:ready(broken)
    end
    cluster.eventually("it rejects requests", rejects)
    sick.mend_api(c, broken)
    cluster.eventually("it recovers", function() return c:ready(broken) end)

    sick.break_api(c, broken)
    c:kill(broken)
    c:launch(broken)
    cluster.eventually("it rejects requests after a restart", rejects)
    sick.mend_api(c, broken)
    cluster.eventually(
      "it recovers without another restart",
      function() return c:ready(broken) end
    )
  end)
end)
