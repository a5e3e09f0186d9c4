-- sim.lua chooses the callers of requests, in the simulator and in `moonclave check`.
local apps = require "moonclave.kit.sim.app"
local body = require "moonclave.kit.sim.body"
local core = require "moonclave.simcore"
local models = require "moonclave.kit.linearizable.model"
local replay = require "moonclave.cli.check.calls.replay"
local seeds = require "moonclave.kit.sim.seed"
local shell = require "support.shell"
local sim = require "moonclave.sim"

local FSM = [[
local function who(_, _, ctx)
  return ("%s/%s/%s"):format(ctx.caller.role, ctx.caller.name, ctx.user and ctx.user.id or "")
end
return { commands = { who = who }, queries = { me = who } }]]

local AGENTS = [[
caller = function(_, request)
  return { role = request.name == "me" and "read" or "write", name = "agent-" .. request.client }
end,
answered = function(op) assert(not op.result or op.result:find(op.caller.name, 1, true)) end]]
local SEEN = {
  ["read/agent-1/"] = true,
  ["read/agent-2/"] = true,
  ["write/agent-1/"] = true,
  ["write/agent-2/"] = true,
}

describe("the callers of simulated requests", function()
  local folder
  before_each(function() folder = shell.folder() end)
  after_each(function() folder.remove() end)

  local function app_with(fields)
    shell.write_files(folder.path, {
      ["fsm.lua"] = FSM,
      ["sim.lua"] = ("return { settings = { clients = 2, nodes = 3, duration = 2 }, %s }"):format(
        fields
      ),
    })
    return assert(apps.load(folder.path))
  end

  local function results_of_check(app)
    local seen, run = {}, replay.new(app)
    run.results = { note = function(_, _, text) seen[text] = true end }
    assert.is_nil(run:play(app:scenario(), 10).divergence)
    return seen
  end

  it("reach the app and the history, and are the same when a seed is replayed", function()
    local rejects =
      ", model = { init = function() return 0 end, step = function() return false end }"
    local app, seen, reported = app_with(AGENTS .. rejects), {}, {}
    local first = seeds.run(app, { seed = 1 })
    assert.matches("as agent%-%d", first.violation.detail)
    local function report(what)
      if what.ask then reported[what.ask.number] = what.ask.caller end
    end
    assert.same(first.asks, seeds.run(app, { seed = 1, report = report }).asks)
    for _, ask in ipairs(first.asks) do
      assert.equal("agent-" .. ask.client, ask.caller.name)
      assert.same(ask.caller, reported[ask.number])
      if ask.result then seen[ask.result] = true end
    end
    assert.same(SEEN, seen)
  end)

  it(
    "reach the app in `moonclave check`",
    function() assert.same(SEEN, results_of_check(app_with(AGENTS))) end
  )

  it("can be tokens for some requests and users for others", function()
    local app = app_with [[
      caller = function(_, request) return request.kind == "command" and { role = "operate" } end,
      user = function(_, request) if not request.caller then return { id = "ann" } end end]]
    assert.same({ ["operate//"] = true, ["user/ann/ann"] = true }, results_of_check(app))
  end)

  it("must have a role", function()
    local app = app_with 'caller = function() return "agent" end'
    assert.error_matches(function() results_of_check(app) end, "a caller is like")
  end)

  it("are in the history of the test kit", function()
    local c <close> = sim.cluster { app = app_with("").path, nodes = 1, secret = true }
    local caller = { role = "write", name = "agent" }
    c:command("who", {}, { caller = caller })
    c:request { path = "/v1/command/who", json = {}, token = c:token("write", "agent") }
    assert.same({ caller, caller }, { c:history()[1].caller, c:history()[2].caller })
  end)

  it("distinguish unanswered commands for a model, and appear in its report", function()
    local model = {
      init = function() return "" end,
      step = function(state, op)
        if op.name == "take" then return true, state == "" and op.caller.name or state end
        return op.result == state, state
      end,
    }
    local function check(holder)
      return models.check({
        { name = "take", caller = { role = "write", name = "a" }, invoked = 1 },
        { name = "take", caller = { role = "write", name = "b" }, invoked = 2 },
        {
          name = "get",
          caller = { role = "read", name = "c" },
          invoked = 3,
          returned = 4,
          result = holder,
        },
      }, model)
    end
    assert.is_true((check "b"))
    assert.matches("get {} as c", (select(2, check "c")))
  end)

  it("appear on the page of a run", function()
    assert.equal("put k=1 as write.a", body.text(core.pack { "put", { k = 1 }, "write.a" }))
    assert.equal("put k=1", body.text(core.pack { "put", { k = 1 }, "write.test" }))
  end)
end)
