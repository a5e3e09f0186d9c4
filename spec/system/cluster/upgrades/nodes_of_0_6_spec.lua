-- This program has no level in common with release 0.6.0. Each attempt to mix the two fails without
-- harm, and the operator learns how to move the data with a backup.
local cluster = require "support.cluster"
local programs = require "support.upgrades.programs"
local releases = require "support.releases"
local services = require "support.upgrades.service"
local shell = require "support.shell"

local NEW, STEPS = cluster.program, releases.STEPS_FROM_0_6
local COMMIT = releases.list()[1].commit
local APP = [[
local function add(state) state.n = (state.n or 0) + 1 return { n = state.n } end
return { commands = { add = add } }]]

describe("a cluster #extra", function()
  if not programs.has_commit(COMMIT) then
    return pending("git lacks the commit " .. COMMIT .. "; use a full clone")
  end

  local old
  lazy_setup(function() old = programs.of_commit(COMMIT) end)

  local function start(program, nodes)
    local service = services.new(program, { nodes = nodes })
    service.cluster.app = service.cluster.folder .. "/app.lua"
    shell.write(service.cluster.app, APP)
    service.cluster:start()
    assert.equal(1, service:call("command/add").n)
    return service
  end

  local function await_log(c, name, pattern)
    cluster.eventually(
      name .. " logs " .. pattern,
      function() return c:log(name):find(pattern), c:log(name) end
    )
  end

  local function fail_to_join(service, program)
    local c = service.cluster
    service.programs.n2 = program
    c:join("n2", "n1")
    await_log(c, "n2", STEPS)
    await_log(c, "n1", program == NEW and "n1 supports levels 3 to 4" or STEPS)
    assert.equal(1, #service:status("n1").configuration)
    assert.equal(2, service:call("command/add", nil, "n1").n)
  end

  cluster.it("of 0.6.0 cannot be joined by this program", function()
    local service <close> = start(old, 1)
    fail_to_join(service, NEW)
  end)

  cluster.it("of this program cannot be joined by 0.6.0", function()
    local service <close> = start(NEW, 1)
    fail_to_join(service, old)
  end)

  cluster.it("of 0.6.0 rejects the tools and a restart with this program", function()
    local service <close> = start(old, 3)
    local c = service.cluster
    shell.write(c.app, APP .. "\n")
    service:must_fail(STEPS, NEW, "upgrade", "check")
    service:must_fail(STEPS, NEW, "upgrade", "finalize", "--yes")
    service:must_fail("nothing was sent: .*" .. STEPS, NEW, "deploy", c.app, "--yes")
    c:kill "n1"
    assert.matches(STEPS, service:failed_start("n1", NEW))
    c:start "n1"
    assert.equal(2, service:call("command/add", nil, "n1").n)
    service:check_agreement()
  end)
end)
