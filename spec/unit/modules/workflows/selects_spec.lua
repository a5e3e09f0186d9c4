-- flow:select runs a declared SELECT as a step.
local shell = require "support.shell"
local sim = require "moonclave.sim"
local workflows = require "support.units.workflows"

local OPTIONS = '{ selects = { "sales" } }'
local APP = [[
fsm.sql = {
  tables = { sales = { columns = { id = "integer" }, key = { "id" } } },
  queries = {
    sales = {
      sql = "SELECT id, hex(randomblob(:bytes)) AS noise FROM sales WHERE id = :id",
      check = function(_, args) return args.id ~= 13 end,
    },
  },
}
fsm.declare.sales = { arguments = { id = "integer?", bytes = { type = "integer", default = 8 } } }
function fsm.commands.sell(_, sale, ctx) ctx.sql.put("sales", sale) end
function flows.define.main(flow, input) return flow:select("sales", input) end
function flows.define.report(flow, id)
  flow:command("sell", { id = id })
  local row = flow:select("sales", { id = id })[1]
  flow:command("note", { text = row.noise })
  flow:sleep(100)
  return row
end]]

describe("flow:select", function()
  local folder
  before_each(function()
    folder = shell.folder()
    shell.write(folder.path .. "/fsm.lua", workflows.source(APP, OPTIONS))
  end)
  after_each(function() local _ <close> = folder end)

  local function run(c, id, name, input)
    assert(c:command("flows.start", { id = id, name = name, input = input }))
    c:run(5)
    return c:query("flows.get", { id = id })
  end

  it("sees earlier steps, and returns the same rows in each replay", function()
    local c <close> = sim.cluster { app = folder.path }
    local row = run(c, "w", "report", 7).result
    assert.same({ id = 7, noise = c:query("notes")[1] }, row)
    assert.same({}, run(c, "none", "main").result)
  end)

  it("raises the rejection of a check", function()
    local c <close> = sim.cluster { app = folder.path, nodes = 1 }
    assert.equal("not_allowed", run(c, "w", "main", { id = 13 }).error.code)
  end)

  it("gives the SELECT the timeout of its attempt, not that of an ordinary request", function()
    local function query(_, _, options) return options end
    local action = require "moonclave.runner.selects"({}, { "sales" }, query)["select:sales"]
    assert.same({ timeout_ms = 600000 }, action({}, { timeout_ms = 600000 }))
  end)

  it("suspends a workflow whose SELECT no worker would run", function()
    for source, problem in pairs {
      [APP] = 'needs the option selects = { "sales" }',
      [APP:gsub('"sales", input', '"notes"')] = "the app has no SELECT notes",
      [APP:gsub('"sales", input', '"sales", {}, {}')] = "write flow:select(name, arguments)",
    } do
      local app = workflows.new(source)
      app:start "w"
      assert.matches(problem, app:get("w").problem, 1, true)
      app:assert_no_calls()
    end
  end)

  it("suspends a waiting workflow until a deploy brings its SELECT back", function()
    local app = workflows.new(APP, OPTIONS)
    app:start "w"
    assert(app:deploy(APP))
    assert.matches("needs the option selects", app:get("w").problem)
    assert(app:deploy(APP, OPTIONS))
    app:answer(app:take("select:sales")[1], { result = { { id = 1 } } })
    assert.same({ { id = 1 } }, app:get("w").result)
  end)

  it("cannot be deployed with a name that is not a SELECT", function()
    local _, why = workflows.new(APP, OPTIONS):deploy(APP, '{ selects = { "notes" } }')
    assert.matches("selects names notes, and the app has no such SELECT", why)
  end)

  it("reads the simulated cluster's rows in seeded runs", function()
    local function check(ended)
      local scenario = [[return { commands = {}, settings = { clients = 4, duration = 3 },
        modules = { flows = {
          start = { report = function(random) return 100 + random(1000) end },
          ended = function(run) return %s end,
        } } }]]
      shell.write(folder.path .. "/sim.lua", scenario:format(ended))
      sim.check(folder.path, { seeds = 3, shrink_seconds = 0 })
    end
    check 'run.status == "cancelled" or run.result.id > 100'
    assert.error_matches(function() check 'run.status ~= "done"' end, "is done")
  end)
end)
