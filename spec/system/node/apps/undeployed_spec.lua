-- A node runs the cluster's app, so health reports files on its command line that nobody deployed.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.use("locks", require "moonclave.locks")
function fsm.queries.edition() return %d end
return fsm]]

describe("a node that is started with an APP", function()
  local c

  local function must(...)
    local words = { ... }
    table.insert(words, "--addr=" .. c:address "n1")
    return expect.exit(0, cluster.execute(cluster.program, words))
  end

  local function deploy(edition)
    shell.write_files(c.folder .. "/other", { ["fsm.lua"] = FSM:format(edition) })
    must("deploy", c.folder .. "/other", "--yes")
  end

  local function is_reported()
    for _, problem in ipairs(json.decode(c:http("n1", "GET", "/v1/health").body).problems) do
      if problem.code == "undeployed" then return problem.severity == "warning" end
    end
    return false
  end

  local function is_reported_after_start(edition)
    c:stop "n1"
    shell.write(c.app .. "/fsm.lua", FSM:format(edition))
    c:start()
    assert.equal(200, c:http("n1", "GET", "/v1/query/edition").status) -- The log is replayed.
    return is_reported()
  end

  before_each(function()
    cluster.run(function()
      c = cluster.new { nodes = 1 }
      c.app = c.folder .. "/app"
      shell.write_files(c.app, { ["fsm.lua"] = FSM:format(1) })
      c:start()
    end)
  end)
  after_each(function()
    cluster.run(function() c:close() end)
  end)

  cluster.it("reports edited files until a deploy or a rollback, across restarts", function()
    assert.is_false(is_reported())
    assert.is_true(is_reported_after_start(2))
    assert.is_true(is_reported_after_start(2))
    deploy(3)
    assert.is_false(is_reported())
    assert.is_false(is_reported_after_start(2))

    assert.is_true(is_reported_after_start(4))
    must("rollback", "--yes")
    assert.is_false(is_reported())
    assert.is_true(is_reported_after_start(5))
    assert.is_false(is_reported_after_start(1))
  end)

  cluster.it("reports no earlier version, even if it has no record of that", function()
    for edition = 2, 4 do
      deploy(edition)
    end
    must "snapshot"
    assert.is_false(is_reported_after_start(1))
    assert.is_false(is_reported_after_start(2))

    assert(os.remove(c.nodes.n1.data .. "/known-apps"))
    assert.is_false(is_reported_after_start(1))
    assert.is_true(is_reported_after_start(5))
  end)

  cluster.it("does not take other releases of the shipped modules for an edit", function()
    shell.must("cp -R lua/moonclave/modules %s", shell.quote(c.app .. "/moonclave"))
    local path = c.app .. "/moonclave/locks/init.lua"
    shell.write(path, shell.read(path) .. "-- another release\n")
    assert.is_false(is_reported_after_start(1))
    assert.not_matches("is not the cluster's", c:log "n1")
  end)
end)

describe("a node that is upgraded from 1.1.0", function()
  local commit
  for _, release in ipairs(releases.list()) do
    if release.version == "1.1.0" then commit = release.commit end
  end
  local with_1_1 = programs.has_commit(commit) and cluster.it or pending

  with_1_1("knows its APP, although new bundles lack editors' copies and shebangs", function()
    local old = programs.of_commit(commit)
    local c <close> =
      cluster.new { nodes = 1, wrap = function(_, _, new, words) return old or new, words end }
    c.app = c.folder .. "/app"
    shell.write_files(c.app, {
      ["fsm.lua"] = "return { commands = {}, queries = { one = function() return 1 end } }",
      ["API.lua"] = "return {}",
      ["tool.lua"] = "#!/usr/bin/env lua\n",
      ["public/app.js~"] = "draft",
    })
    c:start()
    assert.equal(200, c:http("n1", "GET", "/app.js~").status)

    c:stop "n1"
    old = nil
    c:start()
    assert.equal(200, c:http("n1", "GET", "/v1/query/one").status) -- The log is replayed.
    assert.equal(404, c:http("n1", "GET", "/app.js~").status)
    assert.not_matches("undeployed", c:http("n1", "GET", "/v1/health").body)
  end)
end)
