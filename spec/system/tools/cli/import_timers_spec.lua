-- A record may hold the id of a timer. In another cluster that id means another timer, which
-- ctx.cancel would then remove. The tests depend on their order.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"

local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
function fsm.init() return { orders = {} } end
function fsm.commands.open(state, a, ctx)
  state.orders[a.id] = { timer = ctx.after(a.ms or 86400000, "remind", a) }
end
function fsm.commands.close(state, a, ctx) return ctx.cancel(state.orders[a.id].timer) end
function fsm.commands.remind(_, a) assert(not a.fails) end
return fsm]]

-- Runs `import` in the REPL, and sets a timer while the command waits for its confirmation.
local MEANWHILE = [[
local options = { %q, addr = %q, mode = "missing", timeout = 60, from = 1, keys = {} }
options.format = "export"
local terminal = require("moonclave.cli.shell.terminal").connect(options)
function terminal.confirm() open { id = "meanwhile" } end
require("moonclave.cli.command.import").run(options, terminal)]]

describe("an import of records that may hold ids of timers", function()
  local folder, c

  local function path(name) return folder.path .. "/" .. name end

  local function run(on, command, ...)
    return cluster.moonclave(command, "--addr", on:address "n1", ...)
  end

  local function eval(on, code) return expect.exit(0, run(on, "repl", "-e", code)) end

  local function import(on, name, ...)
    return run(on, "import", path(name), "--mode=missing", "--yes", ...)
  end

  local function assert_rejected(code, text)
    assert.matches("can cancel an unrelated .*%-%-without%-timers. Nothing was imported", text)
    assert.equal(1, code)
    assert.equal("nil\n", eval(c, "state.orders.theirs"))
  end

  -- The exported record has the id of a timer that is no longer pending.
  lazy_setup(function()
    folder = shell.folder()
    shell.write(path "app.lua", APP)
    cluster.run(function()
      local other <close> = cluster.started { nodes = 1, app = path "app.lua" }
      eval(other, 'open { id = "theirs" } close { id = "theirs" }')
      expect.exit(0, run(other, "export", path "foreign", "--table=orders"))
      c = cluster.started { nodes = 1, app = path "app.lua" }
    end)
  end)

  lazy_teardown(function()
    local _ <close> = folder
    cluster.run(function() c:close() end)
  end)

  cluster.it(
    "needs no flag if the cluster has no timers",
    function() expect.exit(0, import(c, "foreign", "--dry-run")) end
  )

  cluster.it("is withdrawn if a client sets a timer before it begins", function()
    assert_rejected(run(c, "repl", "-e", MEANWHILE:format(path "foreign", c:address "n1")))
    assert.matches(
      "no import is unfinished",
      expect.exit(0, run(c, "import", "--abandon", "-y"))
    )
  end)

  cluster.it("is rejected if the cluster has a pending timer, also in a dry run", function()
    assert_rejected(import(c, "foreign", "--dry-run"))
    assert_rejected(import(c, "foreign"))
  end)

  cluster.it("is rejected if the cluster has a failed timer", function()
    eval(c, 'close { id = "meanwhile" } open { id = "failing", ms = 1, fails = true }')
    cluster.eventually(
      "the timer has failed",
      function() return select(2, run(c, "failures")):find "timer:remind" end
    )
    assert_rejected(import(c, "foreign"))
  end)

  cluster.it("needs no flag for the cluster's own export, or for lines of no export", function()
    eval(c, 'open { id = "ours" }')
    expect.exit(0, run(c, "export", path "own", "--table=orders"))
    expect.exit(0, run(c, "import", path "own", "--yes"))
    shell.write(path "plain", '{"path":["orders","plain"],"value":{}}\n')
    expect.exit(0, import(c, "plain"))
  end)

  cluster.it("proceeds with --without-timers", function()
    expect.exit(0, import(c, "foreign", "--without-timers"))
    assert.equal("1\n", eval(c, "state.orders.theirs.timer"))
  end)

  cluster.it("needs no flag if the app never cancels a timer", function()
    shell.write(path "keeping.lua", (APP:gsub("ctx%.cancel", "tostring")))
    local keeping <close> = cluster.started { nodes = 1, app = path "keeping.lua" }
    eval(keeping, 'open { id = "ours" }')
    expect.exit(0, import(keeping, "foreign"))
  end)
end)
