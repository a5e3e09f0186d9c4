-- Workflows in simulated clusters, with api.lua.
local apps = require "support.units.workflows"
local depth = require "support.depth"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local function run_until(cluster, what, condition)
  for _ = 1, 600 do
    if condition() then return end
    cluster:run(0.2)
  end
  error("this never happened: " .. what, 2)
end

describe("api.actions", function()
  it("run concurrently, and distinguish failures from rejections", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      apps.source([[
      function flows.define.main(flow, kind)
        return flow:call("act", kind, { attempts = 2, retry_ms = 1, lease_ms = 1500 })
      end]])
    )
    shell.write(
      folder.path .. "/api.lua",
      [[
      local cluster, running = require "moonclave.cluster", 0
      local kinds = {
        raises = function() error "oh" end,
        busy = function() return nil, { code = "busy", status = 503 } end,
        host = function() return cluster.command "missing" end,
        rejects = function() return cluster.command("note", { text = "a", reject = "no" }) end,
        large = function() return ("x"):rep(300000) end,
        long = function(call) sleep(3000) return call.attempt end,
        slow = function() running = running + 1 sleep(1000) return running end,
      }
      return { actions = { act = function(kind, call) return kinds[kind](call) end } }]]
    )
    local cluster <close> = sim.cluster { app = folder.path }
    local function start(id, kind)
      cluster:start_command("flows.start", { id = id, name = "main", input = kind })
    end
    local function get(id) return cluster:query("flows.get", { id = id }) end
    for _, kind in ipairs { "raises", "busy", "host", "rejects", "large", "long" } do
      start(kind, kind)
    end
    for i = 1, 20 do
      start("slow" .. i, "slow")
    end
    cluster:run(5)
    for id, why in pairs {
      raises = "api.lua:3: oh",
      host = "no_such_command",
    } do
      assert.matches("the last of 2 attempts of act failed: .*" .. why, get(id).problem)
    end
    assert.equal("the last of 2 attempts of act failed: busy", get "busy".error.message)
    assert.matches("the last of 1 attempts of act failed: .*300002", get "large".problem)
    assert.matches("was rejected with no,", get "rejects".problem)
    assert.same({ 1, 20 }, { get "long".result, get "slow1".result })
  end)
end)

describe("the source lines that /v1/app shows for workflows", function()
  it("come from the state machine, and not from the files of api.lua", function()
    local files = {
      ["fsm.lua"] = 'require "parts.trip"',
      ["parts/trip.lua"] = 'flow:wait "go"',
      ["api.lua"] = 'require "bank"',
      ["bank.lua"] = 'bank:call("login", "password")',
    }
    local modules = { list = { { name = "flows", kind = "workflows" } } }
    local about = assert(loadfile "lua/moonclave/worker/about.lua")(
      nil,
      function() return {} end,
      files
    )
    assert.same(
      { ["parts/trip.lua:1"] = 'flow:wait "go"' },
      about({ commands = {}, queries = {}, modules = modules }, {}).waiting_lines
    )
  end)
end)

describe("random workflows with unreliable workers", function()
  local function run(first, last)
    for seed = first, last do
      local result = sim.run {
        app = "spec/search/modules/workflows/mixed",
        seed = seed,
        nodes = 1,
        duration = 8,
        replay = "disabled=all faults=none",
      }
      assert(result.ok, sim.report(result))
    end
  end

  it(
    "are never suspended, compensate their steps, and obey the limits",
    function() run(2, 4) end
  )

  it("behave correctly in more seeds #extra", function() run(5, depth(10, 10)) end)
end)

describe("examples/orders", function()
  it(
    "charges each order under one key while leaders die, and clients follow it live",
    function()
      local keys, attempts = {}, 0
      local cluster <close> = sim.cluster {
        app = "examples/orders",
        http = function(call)
          local id, key = call:json().id, call.headers["idempotency-key"]
          assert.equal(keys[id] or key, key)
          keys[id], attempts = key, attempts + 1
          return { json = { receipt = id }, seconds = 1 }
        end,
      }
      cluster:command("stock", { item = "tea", count = 100 })
      for round = 1, 3 do
        for i = 1, 10 do
          assert(
            cluster:command("order", { id = round .. "-" .. i, item = "tea", cents = 100001 })
          )
        end
        cluster:run(0.5)
        local leader = cluster:leader()
        cluster:crash(leader)
        cluster:run(3)
        cluster:restart(leader)
        cluster:settle()
      end
      for id in pairs(keys) do
        assert(cluster:command("flows.signal", { id = id, name = "approved" }))
      end
      for workflow in cluster:live("flows.get", { id = "3-10" }, { timeout = 60 }) do
        if workflow.result then break end
      end
      assert.equal("3-10", cluster:query("flows.get", { id = "3-10" }).result)
      run_until(
        cluster,
        "all are sold",
        function() return cluster:query "totals".sold == 30 end
      )
      assert.same({ 60, 70 }, { attempts, cluster:query "totals".left.tea })
    end
  )

  it(
    "denies clients the commands of timers and steps, and starting an unchecked order",
    function()
      local cluster <close> = sim.cluster { app = "examples/orders" }
      for _, name in ipairs {
        "flows.wake",
        "flows.guard",
        "flows.resume",
        "flows.suspend_unfit",
        "flows.suspend_unserved",
        "flows.end_wait",
        "flows.end_lease",
        "flows.end_pause",
        "flows.end_period",
        "flows.start",
        "sell",
      } do
        assert.equal(
          403,
          cluster:request { path = "/v1/command/" .. name, json = { "w", "1" } }.status,
          name
        )
      end
    end
  )

  it("passes `sim` and `check` #extra", function()
    sim.check("examples/orders", { first = 2, seeds = 1 })
    local code, findings = shell.moonclave { "check", "examples/orders", "--entries=200" }
    assert.equal(0, code, findings)
  end)

  it(
    "passes `sim` with more seeds #extra",
    function() sim.check("examples/orders", { first = 4, seeds = 2 }) end
  )

  it("with an action that always raises an error gets a warning from `sim` #extra", function()
    local copy <close> = shell.folder()
    local path = copy.path .. "/api.lua"
    shell.must("cp -r examples/orders/. %s", shell.quote(copy.path))
    shell.write(path, (shell.read(path):gsub("http%.request", "http.reqest")))
    local _, output = shell.moonclave { "sim", copy.path, "--seeds=3", "--nodes=1" }
    assert.matches("every action flows.charge fails, %d+ of %d+: [^\n]*reqest", output)
  end)

  for _, row in ipairs {
    {
      "an action that is not idempotent",
      "api.lua",
      "= call.key",
      "= call.key .. call.attempt",
      "paid %-?%d times", -- The refund is not idempotent either.
    },
    {
      "an assertion that fails in the simulated service",
      "sim.lua",
      "http = payment_service",
      "http = function() assert(false, 'odd') end",
      "scenario_runs.*sim.lua:%d+: odd",
    },
    {
      "a missing compensation",
      "fsm.lua",
      'compensation = "refund"',
      "",
      "it was paid 1 times",
    },
    {
      "a new first step",
      "fsm.lua",
      'flow:command("hold"',
      "flow:now() %0",
      'step 1 was command "hold"',
      deploys = true,
    },
  } do
    it(("with %s is caught #extra"):format(row[1]), function()
      local copy <close> = shell.folder()
      local path = copy.path .. "/" .. row[2]
      shell.must("cp -r examples/orders/. %s", shell.quote(copy.path))
      local text, found = shell.read(path):gsub(row[3]:gsub("%p", "%%%0"), row[4])
      assert.equal(1, found)
      shell.write(path, text)
      local result
      for seed = 1, 100 do
        result = sim.run {
          app = row.deploys and "examples/orders" or copy.path,
          seed = seed,
          nodes = 1,
          duration = 5,
          deploy = row.deploys and copy.path or nil,
        }
        if not result.ok then break end
      end
      assert.matches(row[5], sim.report(result))
    end)
  end
end)
