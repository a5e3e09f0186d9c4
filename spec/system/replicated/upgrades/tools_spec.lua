-- Deploys, archives and restores on both sides of the entry that raises the level.
local cluster = require "support.cluster"
local expect = require "support.expect"
local programs = require "support.compatibility.upgrades.programs"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"

local OLD, LEVEL = shell.build .. "/moonclave", require("moonclave.channel").level_max

-- The patch next_level changes the text that this app reads while it loads.
local APP = [[
local _, text = require("moonclave.json").decode "{"
local is_next = text:find "invalid JSON" ~= nil
%s
local function add(state, _, ctx)
  state.n = (state.n or 0) + 1
  ctx.sql.put("t", { n = state.n })
  return { n = state.n, is_next = is_next, first = ctx.sql.get("t", { n = 1 }).n }
end
local tables = { t = { columns = { n = "integer" }, key = { "n" } } }
return { commands = { add = add }, sql = { tables = tables } }]]

describe("after finalize #extra", function()
  local tree
  lazy_setup(function() tree = programs.next_release() end)
  lazy_teardown(function() tree:remove() end)

  cluster.it("the app is loaded again, may use the new level, and its archive works", function()
    local new, apps <close> = tree.program, shell.folder()
    shell.write_files(
      apps.path,
      { ["any/fsm.lua"] = APP:format "", ["next/fsm.lua"] = APP:format "assert(is_next)" }
    )
    local service <close> = services.new(OLD, { nodes = 1 })
    local c, archive = service.cluster, apps.path .. "/archive"
    c.app = apps.path .. "/any"
    c:start()
    local function adds(n, is_next)
      assert.same({ n = n, is_next = is_next, first = 1 }, service:call "command/add")
    end
    local function archived(count)
      local index = service:status("n1").commit_index
      return cluster.eventually("the archive is complete", function()
        local _, names = shell.run("ls %s/*.backup", shell.quote(archive))
        local is_complete = select(2, names:gsub("Z%.backup", "")) == count
          and service:status("n1").archive.index >= index
        return is_complete and names:match "([^\n]+)\n?$", names
      end)
    end
    local needs = ("needs level %d, the cluster runs level %d: "):format(LEVEL + 1, LEVEL)
    service:must_fail(needs .. "upgrade n1,", new, "deploy", apps.path .. "/next", "--yes")
    service:must_fail("n1 runs a release that", new, "upgrade", "finalize", "--yes")
    service:restart("n1", new)
    service:must_fail(needs .. "run", new, "deploy", apps.path .. "/next", "--dry-run")

    local function follow(program)
      local arguments = service:arguments("backup", "--follow", archive)
      return cluster.process(program, arguments, { log = archive .. ".log" })
    end
    local archiver = follow(OLD)
    local before
    local ok, newest = xpcall(function()
      archived(1)
      cluster.signal(archiver, "sigstop") -- The archive's next hash then follows the entry.
      adds(1, false)
      before = service:status("n1").commit_index
      service:must(new, "upgrade", "finalize", "--yes")
      adds(2, true)
      cluster.signal(archiver, "sigcont")
      archived(1) -- The old program copies the entry, but cannot take the snapshot after it.
      cluster.signal(archiver, "sigterm")
      cluster.wait(archiver)
      archiver = follow(new)
      return archived(2)
    end, debug.traceback)
    cluster.signal(archiver, "sigcont")
    cluster.signal(archiver, "sigterm")
    cluster.wait(archiver)
    assert(ok, newest)
    expect.exit(0, cluster.execute(new, { "restore", "--verify", archive }))
    service:must(new, "deploy", apps.path .. "/next", "--yes")
    adds(3, true)

    service:must_fail("it has level " .. LEVEL + 1, OLD, "restore", newest, "--yes")
    local earlier <close> = services.new(OLD, { nodes = 1 })
    earlier.cluster.app = c.app
    earlier.cluster:start()
    earlier:call "command/add"
    earlier:must_fail(needs, new, "restore", newest, "--dry-run")
    assert(os.remove(newest)) -- The replay now begins before the entry.
    local function replay(app)
      return cluster.execute(
        new,
        { "inspect", "replay", archive, "--app=" .. apps.path .. app }
      )
    end
    assert.matches(", 0 with differences", expect.exit(0, replay "/any"))
    shell.write_files(apps.path, { ["old/fsm.lua"] = APP:format "assert(not is_next)" })
    assert.matches("the next app does not load at level", expect.exit(1, replay "/old"))
    local module = 'local app = require "moonclave.fsm" { version = 1 }\n'
      .. 'app.use("m", { version = 1, level = %d }) return app'
    shell.write_files(apps.path, { ["module/fsm.lua"] = module:format(LEVEL + 1) })
    assert.matches("which the cluster did not run at index", expect.exit(1, replay "/module"))
    service:must_fail("raises the cluster to", OLD, "restore", archive, "--to=latest", "--yes")
    service:must(new, "restore", archive, "--to=latest", "--yes")
    adds(3, true)

    local output = "--output=" .. apps.path .. "/before"
    expect.exit(0, cluster.execute(OLD, { "restore", archive, "--to=" .. before, output }))
  end)
end)
