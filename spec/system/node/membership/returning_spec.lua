-- Nodes that `repair recover` has left out, and that return with their data.
local cluster = require "support.cluster"
local expect = require "support.expect"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"

local old_commit
for _, release in ipairs(releases.list()) do
  if release.version == "1.1.0" then old_commit = release.commit end
end

-- Starts three nodes, of which those in `programs_by_name` run another program, and commits a key.
local function started(programs_by_name)
  local c = cluster.started {
    wrap = function(_, name, program, arguments)
      return programs_by_name[name] or program, arguments
    end,
  }
  assert.equal(200, c:http("n1", "PUT", "/kv/a", "before").status)
  c:catch_up "n1"
  return c
end

local function recover(c)
  expect.exit(0, cluster.moonclave("repair", "recover", c.nodes.n1.data, "--yes", "--id", "n1"))
end

local function expect_exits(c, code)
  for _, name in ipairs { "n2", "n3" } do
    assert.equal(code, (cluster.wait(c.nodes[name].process)), c:log(name))
    assert.matches("recovered without " .. name, c:log(name))
  end
end

describe("a majority that returns before the recovered node starts", function()
  cluster.it("exits at each start, and resumes when the recovered node is stopped", function()
    local c <close> = started {}
    c:kill("n1", "n2", "n3")
    recover(c)
    c:start("n2", "n3")
    assert.equal(200, c:http("n2", "PUT", "/kv/a", "only here").status)
    c:start "n1"
    expect_exits(c, 2)
    assert.matches("Keep the data folder", c:log "n2")
    assert.not_matches("damaged", c:log "n2")
    c:launch("n2", "n3")
    expect_exits(c, 2)

    c:kill "n1"
    local data = c.nodes.n1.data
    assert(os.rename(data, data .. ".recovered"))
    assert(os.rename(data .. ".before-recovery", data))
    c:start()
    assert.equal("only here", c:http("n1", "GET", "/kv/a").body)
  end)
end)

describe("lost nodes that return after a recovery", function()
  if not programs.has_commit(old_commit) then
    return pending "git lacks the commit of 1.1.0; use a full clone"
  end

  local old
  setup(function() old = programs.of_commit(old_commit) end)

  local function check(programs_by_name, code)
    local c <close> = started(programs_by_name)
    c:kill("n1", "n2", "n3")
    recover(c)
    c:start "n1"
    -- A node of 1.1.0 exits only if the rejection arrives before it has a leader.
    for _, name in ipairs { "n2", "n3" } do
      c:launch(name)
      cluster.wait(c.nodes[name].process)
    end
    expect_exits(c, code)
    assert.equal("before", c:http("n1", "GET", "/kv/a").body)
  end

  cluster.it("exit if the recovered node runs 1.1.0", function() check({ n1 = old }, 2) end)
  cluster.it("exit if they run 1.1.0", function() check({ n2 = old, n3 = old }, 1) end)
end)
