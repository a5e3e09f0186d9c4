-- A later release drops the level of this program. It rejects a cluster and data folders that still
-- have that level without harming them, and says which step must come first.
local cluster = require "support.cluster"
local programs = require "support.compatibility.upgrades.programs"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"

local DROPPED = require("moonclave.channel").level_max
local ADVICE = ("level %d, .* an older release .*`moonclave upgrade finalize`"):format(DROPPED)
local APP = [[
local function add(state) state.n = (state.n or 0) + 1 return { n = state.n } end
return { commands = { add = add } }]]

describe("a cluster at a level that a later program has dropped #deep", function()
  local trees, old, new -- `old` runs the dropped level and the next one, and `new` only the next.
  lazy_setup(function()
    trees = { programs.next_release(), programs.patched { "next_level", "dropped_level" } }
    old, new = trees[1].program, trees[2].program
  end)
  lazy_teardown(function()
    for _, tree in ipairs(trees) do
      tree:remove()
    end
  end)

  local function new_service(nodes)
    local service =
      services.new(old, { nodes = nodes, flags = { "--initial-level=" .. DROPPED } })
    service.cluster.app = service.cluster.folder .. "/app.lua"
    shell.write(service.cluster.app, APP)
    return service
  end

  cluster.it("is rejected by that program until it is finalized", function()
    local service <close> = new_service(3)
    local c = service.cluster:start()
    local next_app = c.folder .. "/next.lua"
    shell.write(next_app, APP .. "\n")
    service:call "command/add"
    service:must_fail("finalize` first", new, "upgrade", "check")
    service:must_fail("nothing was sent: .*finalize", new, "deploy", next_app, "--yes")
    shell.write(c.folder .. "/lines", '{"path":["m"],"value":1}')
    for _, word in ipairs { c.folder .. "/lines", "--abandon" } do
      service:must_fail("nothing was sent: .*finalize", new, "import", word, "--yes")
    end

    -- Without a snapshot, only the log has the level. A node that is alone cannot commit it.
    c:kill("n1", "n2", "n3")
    local text = service:failed_start("n1", new)
    assert.matches("the log begins at " .. ADVICE, text)
    assert.not_matches("nodes and RPC on", text)
    c:start()
    service:snapshot "n1"
    c:kill "n1"
    assert.matches(ADVICE .. ".*`moonclave snapshot`", service:failed_start("n1", new))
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
    service:must(new, "upgrade", "check")
    for _, name in ipairs(c.names) do
      c:kill(name)
      service.programs[name] = new
      c:start(name)
    end
    service:must(new, "deploy", next_app, "--yes")
    assert.equal(3, service:call("command/add").n)
    service:check_agreement()
  end)

  cluster.it("rejects a node of that program that asks to join", function()
    local service <close> = new_service(1)
    local c = service.cluster:start()
    service.programs.n2 = new
    c:join("n2", "n1")
    assert.not_equal(0, cluster.wait(c.nodes.n2.process))
    assert.matches(("runs level %d, and n2 supports only"):format(DROPPED), c:log "n2")
  end)

  cluster.it("is not created if a founder runs that program", function()
    local service <close> = new_service(3)
    service.programs.n3 = new
    service.cluster:start()
    service:call("command/add", nil, "n3")
    assert.equal(DROPPED + 1, service:status("n3").level)
  end)
end)
