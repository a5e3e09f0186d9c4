-- The commands that stop for a forgotten version, a new field of init, a lost expiry or a doubled
-- timer. spec/unit/tools/cli/deploy_mistakes_spec.lua has the variants of each mistake.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local FSM = [[
local fsm = require "moonclave.fsm" { version = %d }
function fsm.init(_, ctx) return { sessions = {}, timer = ctx.every(3600000, "sweep"), %s } end
function fsm.commands.sweep() end
function fsm.commands.sign_in(s) s.sessions.k = 1 expire(s.sessions, "k", 1 << 50) end
%s
return fsm]]
local STEP = "function fsm.migrate(s) s.limit = 5 return s end"
local EVERY = 'function fsm.on_deploy(_, ctx) ctx.every(3600000, "sweep") end'

describe("a mistake that needs the cluster's state", function()
  local c, folder
  local count = 0

  local function app(version, fields, code)
    count = count + 1
    local path = ("%s/app%d.lua"):format(folder, count)
    cluster.write_file(path, FSM:format(version, fields, code))
    return path
  end
  local function run(...)
    local arguments = { ... }
    table.move({ "--addr", "127.0.0.1:" .. c.nodes.n1.port }, 1, 2, #arguments + 1, arguments)
    return shell.moonclave(arguments)
  end
  local function complaint(...) return (select(2, expect.exit(1, run(...)))) end

  lazy_setup(function()
    cluster.run(function()
      folder = cluster.folder()
      c = cluster.new { nodes = 1, app = app(1, "", "") }
      c:start()
      c:http("n1", "POST", "/v1/command/sign_in", "{}")
    end)
  end)

  lazy_teardown(function()
    cluster.run(function()
      c:close()
      cluster.remove(folder)
    end)
  end)

  it("stops a deploy whose migrate has grown, even without a dry run", function()
    local text = "fsm.lua:5: `migrate` has a new step"
    assert.matches(text, complaint("deploy", app(1, "", STEP), "--yes"))
    assert.matches(text, complaint("deploy", app(1, "", STEP), "--yes", "--skip-dry-run"))
  end)

  it("stops a deploy whose new field would stay nil", function()
    local text = complaint("deploy", app(1, "limit = 5", ""), "--yes")
    assert.matches("fsm.lua:2: state.limit would stay nil", text)
  end)

  it("stops a migration that drops an expiry", function()
    local new = app(2, "", "function fsm.migrate(s) s.sessions = copy(s.sessions) return s end")
    assert.matches("state.sessions.k expires, but", complaint("deploy", new, "--yes"))
  end)

  it("stops a restore with an app that has such mistakes", function()
    local backup = folder .. "/backup"
    expect.exit(0, run("backup", backup))
    local new = app(1, "limit = 5", STEP .. " " .. EVERY)
    local _, text = expect.exit(
      1,
      shell.moonclave { "restore", backup, "--app", new, "--output", backup .. 2 }
    )
    assert.matches(
      "has a new step.*state.limit would stay nil.*a repeating timer for `sweep`",
      text
    )
  end)

  it("is found before a timer is doubled, if on_deploy has it", function()
    local new = app(1, "", "function fsm.commands.tick() end " .. EVERY:gsub("sweep", "tick"))
    local text = ":5: a deploy sets a repeating timer for `tick`"
    assert.matches(text, (expect.exit(1, shell.moonclave { "check", new, "--entries=0" })))
    assert.matches(text, complaint("deploy", new, "--yes"))
    assert.matches(text, complaint("deploy", new, "--yes", "--skip-dry-run"))
  end)

  it("stops each deploy that doubles a timer, but no rollback", function()
    assert.matches(
      "sets a repeating timer for `sweep`",
      complaint("deploy", app(1, "", EVERY), "--yes")
    )
    expect.exit(0, run("deploy", app(1, "", EVERY .. " " .. STEP), "--yes", "--force"))
    assert.matches("a deploy sets", complaint("deploy", app(1, "", EVERY), "--yes"))
    expect.exit(0, run("deploy", app(1, "", ""), "--yes"))
    assert.matches(
      "\nwarning +fsm.lua:5: a deploy sets",
      (expect.exit(0, run("rollback", "--yes")))
    )
  end)
end)
