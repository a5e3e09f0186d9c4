-- What the real earlier releases write, and the kept data (spec/rules/releases/README.md) lacks:
-- the data of 1.1.0 in a cluster that was never finalized, and exports.
local cluster = require "support.cluster"
local nodes = require "support.compatibility.kept.nodes"
local programs = require "support.compatibility.upgrades.programs"
local releases = require "support.compatibility.releases"
local services = require "support.compatibility.upgrades.service"
local shell = require "support.shell"

local by_version = {}
for _, release in ipairs(releases.list()) do
  by_version[release.version] = release
end
local FIRST, SECOND = by_version["1.0.0"], by_version["1.1.0"]
if not (programs.has_commit(FIRST.commit) and programs.has_commit(SECOND.commit)) then
  return pending "data of earlier releases: git lacks their commits; use a full clone"
end

-- The scenario of 1.1.0 needs level 6, so that release runs the scenario of 1.0.0.
describe("after 1.1.0 at level 5, a node #deep", function()
  local folder
  lazy_setup(function()
    folder = releases.unpack(FIRST, "scenario")
    local _ <close> = nodes.use_program(programs.of_commit(SECOND.commit))
    cluster.run(function() nodes.record(folder.path, 5) end)
  end)
  lazy_teardown(function() folder.remove() end)

  for _, case in ipairs {
    { "data", "its data folder, at the newest level and with the current modules", true },
    { "killed", "the data folder of a killed node" },
    { "backup", "its backup, with the current modules", true },
    { "archive", "its archive" },
  } do
    cluster.it(
      "finishes the work in " .. case[2],
      function() nodes.continue(folder.path, case[1], case[3]) end
    )
  end
end)

-- Returns a temporary folder with the app of the upgrade specs, which also has a scheduler there.
local function app_with_scheduler()
  local app = shell.folder()
  shell.must("cp -RT %s %s", shell.quote(services.APP), shell.quote(app.path))
  local use =
    'fsm.use("scheduler", require "moonclave.scheduler", { commands = { "catch" } })\n'
  local path = app.path .. "/fsm.lua"
  shell.write(path, (shell.read(path):gsub("return fsm\n$", use .. "%0")))
  return app
end

-- Returns an export's lines of data, its lines with the modules' versions, and its path.
local function export(service, program)
  local path = service.cluster.folder .. "/export.jsonl"
  service:must(program, "export", path)
  local lines, data, versions = shell.lines(shell.read(path)), {}, {}
  for i = 2, #lines - 1 do
    table.insert(lines[i]:find '"_modules"' and versions or data, lines[i])
  end
  return data, versions, path
end

local function await_workflow(service, what, condition)
  service:await(
    what,
    function() return condition(service:call("query/flows.get", { id = "w" })) end
  )
end

for _, case in ipairs { { FIRST, 5 }, { SECOND, 5 }, { SECOND, 6 } } do
  local release, level = table.unpack(case)

  describe(("an export of %s at level %d #deep"):format(release.version, level), function()
    local program
    lazy_setup(function() program = programs.of_commit(release.commit) end)

    cluster.it("is imported whole, its workflow ends, and a rollback works", function()
      local app <close> = app_with_scheduler()
      local flags = level < release.level and { "--initial-level=" .. level } or nil
      local old <close> = services.new(program, { nodes = 1, flags = flags })
      old.cluster.app = app.path
      old.cluster:start()
      assert.equal(level, old:status("n1").level)
      old:call("command/change", { kind = "write", key = "k", value = "São Paulo" })
      old:call("command/flows.start", { id = "w", name = "order", input = { waits = true } })
      -- An export has no timers.
      old:await(
        "the timer fires",
        function() return old:call("query/state").counts.timers == 1 end
      )
      await_workflow(
        old,
        "the workflow waits for its signal",
        function(run) return #run.steps == 2 end
      )
      local lines, versions, path = export(old, program)

      -- The rollback will return to that release's modules.
      local pinned <close> = app_with_scheduler()
      releases.pin_modules(release.version, pinned.path)
      local new <close> = services.new(cluster.program, { nodes = 1 })
      new.cluster.app = pinned.path
      new.cluster:start()
      new:must(cluster.program, "deploy", app.path, "--yes")
      local _, current_versions = export(new, cluster.program)

      local text = new:must(cluster.program, "import", path, "--mode=replace", "--yes")
      assert.matches("flows has the older version 4: `moonclave failures` does not list", text)
      local imported, imported_versions = export(new, cluster.program)
      assert.same(lines, imported)
      assert.same(current_versions, imported_versions)

      new:call("command/flows.signal", { id = "w", name = "finish" })
      await_workflow(new, "the workflow is done", function(run) return run.status == "done" end)
      assert.same({ changes = 1, timers = 1, workflows = 1 }, new:call("query/state").counts)
      assert.same({ value = "São Paulo" }, new:call("query/read", { key = "k" }))
      new:call("command/scheduler.set", { name = "s", cron = "@yearly", command = "catch" })

      new:must(cluster.program, "rollback", "--yes")
      assert.same(versions, (select(2, export(new, cluster.program))))
      assert.equal("done", new:call("query/flows.get", { id = "w" }).status)
      assert.equal("@yearly", new:call("query/scheduler.get", { name = "s" }).cron)
    end)
  end)
end
