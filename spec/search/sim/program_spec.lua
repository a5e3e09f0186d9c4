-- The simulator that users get, which has no extension. The other specs here load the one in
-- build/spec, so these cases run in processes of their own.
local cluster = require "support.cluster"
local shell = require "support.shell"

local build = os.getenv "MOONCLAVE_BUILD" or "build"

describe("the program's simulator", function()
  local folder
  before_each(function() folder = cluster.folder() end)
  after_each(function() cluster.remove(folder) end)

  -- Runs Lua code with the program's modules only, and returns what it prints.
  local function run(code)
    cluster.write_file(folder .. "/run.lua", 'local sim = require "moonclave.sim"\n' .. code)
    return shell.must("LUA_CPATH='%s/lua/?.so;;' lua5.4 '%s/run.lua'", build, folder)
  end

  it("deploys and takes snapshots in a cluster of the test kit", function()
    local text = run [[
      local function version(n)
        local source = [=[return { version = %d, migrate = function(state) return state end,
          commands = { add = function(state) state.n = (state.n or 0) + %d return state.n end } }]=]
        return { ["fsm.lua"] = source:format(n, n) }
      end
      local path = arg[0]:gsub("run.lua$", "one.lua")
      assert(io.open(path, "w")):write(version(1)["fsm.lua"]):close()
      local c <close> = sim.cluster { app = path, nodes = 3, seed = 7 }
      c:command("add", {})
      local deployed = assert(c:deploy(version(10)))
      c:settle()
      local snapshot = assert(c:snapshot "n2")
      c:crash "n2"
      local _, down = c:snapshot "n2"
      c:restart "n2"
      c:settle()
      print(deployed.to, snapshot.index >= deployed.index, down.code, c:command("add", {}))]]
    assert.matches("10\ttrue\tunavailable\t11", text, 1, true)
  end)

  it("lets a deploy in the test kit remove a table only with keep_data", function()
    local text = run [[
      local c <close> = sim.cluster { app = "spec/support/apps/notes", nodes = 1 }
      local empty = { ["fsm.lua"] = "return { version = 9, commands = {} }" }
      print(select(2, c:deploy(empty)))
      print(assert(c:deploy(empty, { keep_data = true })).to)]]
    assert.matches("lacks the table.*\n9\n", text)
  end)

  it("rejects the options that only the specs' simulator has", function()
    local text = run [[
      print(pcall(sim.run, { app = "examples/kv", disk = "sqlite" }))
      print(pcall(sim.run, { app = "examples/kv", crash_lop = true }))
      print(pcall(sim.run, { seed = 1 }))
      print(pcall(sim.cluster, { app = "examples/kv", disk = "sqlite" }))]]
    assert.matches("sim.run has no option disk", text, 1, true)
    assert.not_matches("crash_loop", text, 1, true)
    assert.matches("sim.run needs an app", text, 1, true)
    assert.matches("only for Moonclave's own specs", text, 1, true)
  end)

  for _, app in ipairs { "timed", "tables", "selects" } do
    it("finds no violation in the app spec/search/sim/" .. app, function()
      local text = shell.must("'%s' sim spec/search/sim/%s --seeds 3", shell.program, app)
      assert.matches("3 seeds, 0 violations", text, 1, true)
    end)
  end
end)
