-- How the endurance test (scripts/verify/cluster) judges the disk space in an hour of samples.
local resources = require "scripts.verify.cluster.endurance.resources"

local function node(group, disk, data)
  return { group = group, memory = 30, worker = 15, files = 40, disk = disk, data = data }
end

-- Returns the test's failures. `other(minute)` returns the disk space and the data of the node that
-- is not the survivor, in MiB.
local function failures_with(other)
  local samples, failures = {}, {}
  for minute = 1, 60 do
    local survivor = node("n1 leads", math.min(4 * minute, 100), 2)
    samples[minute] = { survivor, node("other nodes", other(minute)) }
  end
  local testbed = { survivor = "n1", seconds = 3600 }
  function testbed.fail(_, text, ...) table.insert(failures, text:format(...)) end
  local printed = stub(_G, "print")
  finally(function() printed:revert() end)
  resources.report(testbed, samples)
  return failures
end

describe("the endurance test", function()
  it("accepts a replaced node whose journal is filling up again", function()
    local function replaced(minute) return 3 * (minute < 22 and minute or minute - 22), 2 end
    assert.same({}, failures_with(replaced))
  end)

  it("reports a node that leaves files behind", function()
    local failures = failures_with(function(minute) return 90, 2 + minute / 5 end)
    assert.matches("^data, MiB %(other nodes%) has grown", failures[1])
  end)

  it("reports a node whose journal grows far beyond the survivor's", function()
    local failures = failures_with(function(minute) return 4 * minute, 2 end)
    assert.matches("^disk, MiB %(other nodes%) has reached 240", failures[1])
  end)
end)
