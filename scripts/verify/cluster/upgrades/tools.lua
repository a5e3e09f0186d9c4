-- Runs the commands of one release on a cluster whose nodes all run another release.
local assert = require "luassert"
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

-- The arguments of each command, and a pattern for its output.
local function commands(folder, nodes)
  local lines = folder .. "/import.jsonl"
  shell.write(lines, '{"path":["encoded"],"value":41}\n')
  return {
    { "status", prints = nodes.version:gsub("%p", "%%%0") },
    { "member", "list", prints = "n5" },
    { "member", "transfer", "n3", prints = "n3" },
    { "config", "set", "sessions_max=777", prints = "777" },
    { "config", "list", "--changed", prints = "sessions_max +777" },
    { "events", "--once", prints = "leader" },
    { "failures", prints = "no " },
    { "dormant", prints = "no" },
    { "sql", "SELECT min(id) FROM changes", prints = "%d;" },
    { "import", lines, "--yes", prints = "imported" },
    { "exec", "-e", "state.encoded = state.encoded + 1", "--yes", prints = "42" },
    { "export", prints = '"encoded"%],"value":42' },
    { "upgrade", "check", prints = "passed" },
    { "snapshot", prints = "index" },
  }
end

-- Only the command that work.lua lets fail may have errors, or make the app degraded.
local function health(service, tools)
  local failing = "command insert"
  cluster.eventually("the cluster is healthy", function()
    local code, text = service:run(tools.program, "health")
    local is_expected = code == 0 or code == 4 and text:find(failing .. " keeps failing")
    return is_expected and text:find "5 of 5 voters", text
  end)

  local text = service:must(tools.program, "errors")
  local rest, count = text:gsub("%S+ in " .. failing .. "\n.-\n\n", "")
  assert.matches(count == 0 and "No errors" or "^A node forgets", rest)
end

-- If the shipped modules differ, only the nodes' release may deploy, but the other can roll back.
-- The new app stays deployed, so that the other release's nodes will have to run its modules.
local function deploy(service, tools, nodes)
  local c = service.cluster
  local function deployed() return service:status(c:leader()).app.hash end
  local before, app = deployed(), c.folder .. "/app"
  shell.must("cp -RT %s %s", shell.quote(service.app), shell.quote(app))
  shell.write(
    app .. "/fsm.lua",
    shell.read(service.app .. "/fsm.lua") .. "-- replaces " .. before .. "\n"
  )

  local advice = "deploy with the program that the nodes run"
  local verdict = cluster.eventually("deploy works, or says what to do", function()
    local code, text = service:run(tools.program, "deploy", app, "--yes")
    return code == 0 and "so does deploy" or text:find(advice) and "deploy says: " .. advice,
      text
  end)
  if verdict:find(advice) then
    assert.equal(before, deployed())
    service:must(nodes.program, "deploy", app, "--yes")
  end
  assert.not_equal(before, deployed())

  service:must(tools.program, "rollback", "--yes")
  assert.equal(before, deployed())
  service:must(nodes.program, "deploy", app, "--yes")
  return verdict
end

-- Nodes of a release with a higher level would really be finalized, and could not go back.
local function finalize(service, tools, nodes)
  if tools.level == nodes.level then
    assert.matches("already", service:must(tools.program, "upgrade", "finalize", "--yes"))
  elseif tools.level > nodes.level then
    service:must_fail("supports no level above", tools.program, "upgrade", "finalize", "--yes")
  end
end

local function inspect(service, tools)
  local c = service.cluster
  c:stop "n5"
  for _, command in ipairs { "log", "replay" } do
    expect.exit(0, cluster.execute(tools.program, { "inspect", command, c.nodes.n5.data }))
  end
  c:start "n5"
end

---Raises an error unless each command of the release `tools` works, or says which program to use.
---Returns a text that says what its `deploy` has done.
return function(service, tools, nodes)
  health(service, tools)
  for _, command in ipairs(commands(service.cluster.folder, nodes)) do
    local text = service:must(tools.program, table.unpack(command))
    assert.matches(command.prints, text)
  end
  finalize(service, tools, nodes)
  inspect(service, tools)
  return deploy(service, tools, nodes)
end
