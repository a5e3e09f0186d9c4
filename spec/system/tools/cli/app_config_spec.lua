-- The tools that load an app without a cluster's state, on an app that needs its `app_config`.
local cluster = require "support.cluster"
local expect = require "support.expect"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local fsm = require "moonclave.fsm" { version = 1 }
local flows = fsm.use("flows", require "moonclave.workflows")
function flows.define.greet(flow) return flow:call("greet", nil, { irreversible = true }) end
function fsm.init(config) return { n = config.shop.first } end
function fsm.commands.add(state) state.n = state.n + 1 end
return fsm]]
local API = [[
return { start = function(config) log(unkey(key(config.shop.first))) end,
  actions = { greet = function() return 1 end } }]]
local SIM = [[
return { commands = { add = function() return {} end }, settings = { duration = 1, clients = 2 },
  modules = { flows = { http = function() end, start = { greet = function() return 1 end } } },
  invariants = { configured = function(state) return state.n >= 1000 end } }]]

describe("an app that needs its app_config #extra", function()
  local folder
  local function run(code, arguments)
    return (
      expect.exit(code, shell.run("cd '%s' && '%s' %s", folder.path, shell.program, arguments))
    )
  end

  lazy_setup(function()
    folder = shell.folder()
    shell.write_files(folder.path, {
      ["app/fsm.lua"] = FSM,
      ["app/api.lua"] = API,
      ["app/sim.lua"] = SIM,
      ["next.lua"] = FSM .. " -- the next version",
      ["node.lua"] = "return { id = 'n1', app_config = { shop = { first = 1000 } } }",
      ["low.lua"] = "return { app_config = { shop = { first = 0 } } }",
      ["old.lua"] = "return { policy_lag_max = 100 }",
      ["bad.lua"] = "return { app_config = { shop = type } }",
    })
  end)
  lazy_teardown(function() folder.remove() end)

  it(
    "passes check with --config",
    function()
      assert.matches(
        "0 findings; 200 entries",
        run(0, "check app --config node.lua --entries 200")
      )
    end
  )

  it("has types, which need --config only for api.start", function()
    assert.matches("add", run(0, "types next.lua"))
    assert.matches("add", run(0, "types app --config node.lua"))
  end)

  it(
    "is simulated with --config, which is also in the command that repeats a failure",
    function()
      run(0, "sim app --seeds 1 --config node.lua --deploy next.lua")
      assert.matches(
        "sim app --seed 1 --config low.lua",
        run(1, "sim app --seeds 1 --config low.lua --shrink-seconds 0"),
        1,
        true
      )
    end
  )

  it("is simulated by sim.check and sim.run with the option config", function()
    local app, config = folder.path .. "/app", { shop = { first = 1000 } }
    assert.equal(1, sim.check(app, { seeds = 1, jobs = 1, config = config }).seeds)
    assert.is_true(sim.run { app = app, seed = 1, config = config }.ok)
  end)

  cluster.it("is deployed with --skip-dry-run, which says what it could not check", function()
    local c <close> = cluster.started {
      nodes = 1,
      app = folder.path .. "/next.lua",
      flags = { "--config=" .. folder.path .. "/node.lua" },
    }
    local report = run(0, "deploy app --skip-dry-run --yes --addr " .. c:address "n1")
    assert.matches("empty app_config.*access rules", (report:gsub("%s+", " ")))
  end)

  it("gets advice from check and sim if the config is missing or invalid", function()
    for _, command in ipairs { "check", "sim" } do
      assert.matches("fsm.lua:4: .*%-%-config", run(1, command .. " app"))
      assert.matches("bad.lua: app_config.shop", run(2, command .. " app --config bad.lua"))
    end
  end)

  it("is not loaded with a config file that has a key which no node accepts", function()
    for _, command in ipairs { "check", "sim", "types" } do
      local text = run(2, command .. " app --config old.lua")
      assert.matches("old.lua: there is no flag %-%-policy_lag_max: see .* help start", text)
    end
  end)
end)
