-- The previous release can still run a level that this program has dropped. This program rejects
-- such a cluster and its data folders without harming them, and says which step must come first.
local channel = require "moonclave.channel"
local cluster = require "support.cluster"
local programs = require "support.upgrades.programs"
local releases = require "support.releases"
local services = require "support.upgrades.service"
local shell = require "support.shell"

local NEW, DROPPED = cluster.program, channel.level_min - 1
local RELEASE = releases.first_with(channel.level_min)
local ADVICE = ("level %d, .* use release %s"):format(DROPPED, RELEASE.version)
local APP = [[
local function add(state) state.n = (state.n or 0) + 1 return { n = state.n } end
return { commands = { add = add } }]]

describe("a cluster of release " .. RELEASE.version .. " at its lower level #extra", function()
  if not programs.has_commit(RELEASE.commit) then
    return pending("git lacks the commit " .. RELEASE.commit .. "; use a full clone")
  end

  local old
  lazy_setup(function() old = programs.of_commit(RELEASE.commit) end)

  local function new_service(nodes)
    local service =
      services.new(old, { nodes = nodes, flags = { "--initial-level=" .. DROPPED } })
    service.cluster.app = service.cluster.folder .. "/app.lua"
    shell.write(service.cluster.app, APP)
    return service
  end

  cluster.it("is rejected by this program until it is finalized", function()
    local service <close> = new_service(3)
    local c = service.cluster:start()
    local next_app = c.folder .. "/next.lua"
    shell.write(next_app, APP .. "\n")
    service:call "command/add"
    service:must_fail("finalize` first", NEW, "upgrade", "check")
    service:must_fail("nothing was sent: .*finalize", NEW, "deploy", next_app, "--yes")
    shell.write(c.folder .. "/lines", '{"path":["m"],"value":1}')
    for _, word in ipairs { c.folder .. "/lines", "--abandon" } do
      service:must_fail("nothing was sent: .*finalize", NEW, "import", word, "--yes")
    end

    -- Without a snapshot, only the log has the level. A node that is alone cannot commit it.
    c:kill("n1", "n2", "n3")
    local text = service:failed_start("n1", NEW)
    assert.matches("the log begins at " .. ADVICE, text)
    assert.not_matches("nodes and RPC on", text)
    c:start()
    service:snapshot "n1"
    c:kill "n1"
    assert.matches(ADVICE .. ".*`moonclave snapshot`", service:failed_start("n1", NEW))
    c:start "n1"

    service:must(old, "upgrade", "finalize", "--yes")
    local index = service:call("admin/finalize").index
    assert.equal(2, service:call("command/add").n)
    for _, name in ipairs(c.names) do
      cluster.eventually(
        name .. " has a snapshot of the new level",
        function() return service:status(name).snapshot.index >= index end
      )
    end
    service:must(NEW, "upgrade", "check")
    for _, name in ipairs(c.names) do
      c:kill(name)
      service.programs[name] = NEW
      c:start(name)
    end
    service:must(NEW, "deploy", next_app, "--yes")
    assert.equal(3, service:call("command/add").n)
    service:check_agreement()
  end)

  cluster.it("rejects a node of this program that asks to join", function()
    local service <close> = new_service(1)
    local c = service.cluster:start()
    service.programs.n2 = NEW
    c:join("n2", "n1")
    assert.not_equal(0, cluster.wait(c.nodes.n2.process))
    assert.matches(("runs level %d, and n2 supports only"):format(DROPPED), c:log "n2")
  end)

  cluster.it("is not created if a founder runs this program", function()
    local service <close> = new_service(3)
    service.programs.n3 = NEW
    service.cluster:start()
    service:call("command/add", nil, "n3")
    assert.equal(channel.level_min, service:status("n3").level)
  end)
end)
