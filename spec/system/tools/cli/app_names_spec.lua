-- The tools, on an app whose names are also those of the tools' own fields.
local cluster = require "support.cluster"
local expect = require "support.expect"
local json = require "moonclave.json"
local screens = require "support.clients.screen"
local shell = require "support.shell"

local NAMES =
  "after before tried name count error code rows first added changed n table key timers"

-- Each name is a command with a pending timer, a key of the state, an SQL table and its column.
local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
fsm.sql = { tables = {} }
for name in (%q):gmatch "%%S+" do
  fsm.sql.tables[name] = { key = { name }, columns = { [name] = "integer" } }
  fsm.commands[name] = function(state, _, ctx)
    %s
    state[name] = { [name] = 1 }
    ctx.sql.put(name, { [name] = 1 })
    ctx.after(86400000, name)
  end
end
fsm.use("member", { version = 1, commands = { add = function() end },
  declare = { add = { arguments = { nickname = "string?" } } } })
return fsm]]

local function write_app(folder, file, code)
  shell.write(folder.path .. "/" .. file, FSM:format(NAMES, code))
  return folder.path .. "/" .. file
end

describe("an app with names such as `after` and `count` #extra", function()
  cluster.it("is tried, deployed, rolled back, exported and imported", function()
    local folder <close> = shell.folder()
    local c <close> = cluster.new { nodes = 1, app = write_app(folder, "first.lua", "") }
    local function run(code, command, ...)
      return (expect.exit(code, shell.moonclave { command, "--addr", c:address "n1", ... }))
    end
    c:start()
    for name in NAMES:gmatch "%S+" do
      assert.equal(200, c:http("n1", "POST", "/v1/command/" .. name, "{}").status)
    end
    local broken = write_app(folder, "broken.lua", 'if name == "after" then return {} + 1 end')
    local tried =
      json.decode(run(1, "deploy", broken, "--dry-run", "--json"):match "[^\n]+").tried
    assert.same(
      { 15, 14, "after" },
      { tried.commands, tried.succeeded, tried.findings[1].name }
    )
    run(0, "deploy", write_app(folder, "second.lua", "-- the next version"), "--yes")
    run(0, "rollback", "--yes")
    run(0, "export", folder.path .. "/export")
    run(0, "import", folder.path .. "/export", "--mode=replace", "--without-timers", "--yes")
  end)

  cluster.it("has the arguments of its own member.add completed in the REPL", function()
    local folder <close> = shell.folder()
    local c <close> = cluster.new { nodes = 1, app = write_app(folder, "first.lua", "") }
    c:start()
    local environment = { MOONCLAVE_REPL_HISTORY = folder.path .. "/history" }
    local screen <close> = screens.open(
      { cluster.program, "repl", c:address "n1" },
      { environment = environment }
    )
    screen:expect "#%d+>$"
    screen:type "member.add{ nick"
    screen:keys "Tab"
    screen:expect "member.add{ nickname ="
  end)
end)
