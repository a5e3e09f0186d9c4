-- An upgrade between two real programs of different levels, while clients work and nodes crash.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local loads = require "support.compatibility.upgrades.load"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local services = require "support.compatibility.upgrades.service"
local stages = require "support.compatibility.upgrades.stages"

local LEVEL = channel.level_max
local OPTIONS = { flags = { "--election-timeout-ms=400" } }

-- Takes a cluster from the program `old` to `new`, back, and to `new` again, and finalizes. Returns
-- the app's states from before and after that last step.
local function upgrade(old, new)
  local service <close> = services.new(old, OPTIONS)
  local c = service.cluster:start()
  local before
  loads.during(service, function(load)
    load:progress()
    local level = service:status("n1").level_max
    service:must(new, "upgrade", "check")
    stages.roll(
      service,
      load,
      new,
      function() service:must_fail("n3 runs a release", new, "upgrade", "finalize", "--yes") end
    )
    stages.roll(service, load, old)
    stages.roll(service, load, new)
    stages.wait_for_level(service, level)
    before = service:call "query/state"

    stages.finalize(service, new)
    stages.crash_all(service, load)
    stages.wait_for_level(service, level + 1)

    c:kill "n1"
    assert.matches("level " .. level + 1, service:failed_start("n1", old))
    c:start "n1"
    load:progress()
  end)
  return before, service:call "query/state"
end

describe(
  "an upgrade with a rollback and crashes is linearizable and loses no work #deep",
  function()
    cluster.it(
      "from this program to a next release, whose change waits for finalize",
      function()
        local tree <close> = programs.next_release()
        local before, after = upgrade(cluster.program, tree.program)
        assert.equal("the text is not JSON", before.json_error)
        assert.equal("invalid JSON", after.json_error)
      end
    )

    local previous
    for _, release in ipairs(releases.list()) do
      if release.level == LEVEL - 1 then previous = release end
    end
    if not previous then return end
    local title = "from release " .. previous.version .. " to this program #deep"
    if programs.has_commit(previous.commit) then
      cluster.it(
        title,
        function() upgrade(programs.of_commit(previous.commit), cluster.program) end
      )
    else
      pending(title .. ": git lacks the commit " .. previous.commit .. "; use a full clone")
    end
  end
)
