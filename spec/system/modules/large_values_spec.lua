-- Large inputs of jobs and workflows: what they cost, and that they are stored as by 1.1.0.
local apps = require "support.units.workflows"
local machines = require "native.machine"
local releases = require "support.compatibility.releases"
local shell = require "support.shell"

local SOURCE = [[
  fsm.use("jobs", require "moonclave.queue")
  local values = require "moonclave.runner.values"
  function fsm.queries.encode(_, query) return { values.encode(query.value) } end
  function flows.define.main(flow, input)
    input.passes = (input.passes or 0) + 1
    flow:call("send", input %s)
    return input.passes
  end]]
local CURRENT = SOURCE:format ", { compensation = false }"

local function records(count)
  local list = {}
  for i = 1, count do
    list[i] = { id = i, sku = "SKU-" .. i, name = "item " .. i, price = "$" .. i, paid = true }
  end
  return list
end

local folder <close> = shell.folder()
local has_1_1 = releases.pin_modules("1.1.0", folder.path)
local it_with_1_1 = has_1_1 and it or pending
shell.write(folder.path .. "/fsm.lua", apps.source(SOURCE:format ""))
local OLD = has_1_1 and assert(machines.bundle(folder.path))
local NEW = assert(machines.bundle { ["fsm.lua"] = apps.source(CURRENT) })

local function app_of(bundle, level)
  local app = apps.new ""
  app.machine = machines.new({}, level)
  assert.equal("ok", (app.machine:load(bundle, {}, app:entry())))
  return app
end

local function steps_of(app, work)
  app.machine:steps()
  work(app)
  return app.machine:steps()
end

describe("a value", function()
  it_with_1_1("has the JSON of 1.1.0, wherever its first integer key is", function()
    local old, new = app_of(OLD), app_of(NEW)
    for padding = 480, 520 do
      for _, inner in ipairs {
        { [5] = 1 },
        { [-5] = 1, a = 2 },
        { ["5"] = 1, [7] = 2 },
        { ["5"] = { ["-"] = { [0] = 1 } } },
        { ["5x"] = "{", ["1"] = '{"5":' },
        { "{", "5", "$5", "\xff" },
        { ["$integer:5"] = 1 },
        { ["\xff"] = 1 },
        { ["$bytes"] = "AA==" },
        { ["a\0"] = 1 },
      } do
        local query = { value = { ("x"):rep(padding), inner } }
        assert.same(assert(old:query("encode", query)), new:query("encode", query))
      end
    end
  end)
end)

for _, level in ipairs { 5, 6 } do
  describe("at level " .. level .. ", an input of 1,000 records", function()
    local input = { items = records(1000) }
    local WORK = {
      ["pushing a job"] = function(app) app:must("jobs.push", { body = input }) end,
      ["starting a workflow"] = function(app) app:start("w", input) end,
    }
    for name, work in pairs(WORK) do
      it_with_1_1("takes under half of the steps of 1.1.0 for " .. name, function()
        local old = steps_of(app_of(OLD, level), work)
        local new = steps_of(app_of(NEW, level), work)
        assert(new < old / 2, new / old)
      end)
    end
  end)
end

describe("a large job", function()
  local body = records(3000)
  local function take(app)
    return app:must("jobs.work", { actions = { "job" }, take = 100 }).calls
  end

  it("is not walked when a worker takes it, even as a retried dead letter", function()
    local app = apps.new(CURRENT)
    local id = app:must("jobs.push", { body = body, attempts = 1 })
    app:must("jobs.fail", { id = id, token = app:must("jobs.take").token })
    app:must("jobs.retry", { id = id })
    local steps = steps_of(app, take)
    assert(steps < 15 * #body, steps)
  end)

  it(
    "may have 256 KiB of JSON, in which integer keys count as a worker receives them",
    function()
      local app, map = apps.new(CURRENT), {}
      for i = 1, 20000 do
        map[100000 + i] = 1 -- 11 bytes
      end
      app:must("jobs.push", { body = map })
      assert.same(map, take(app)[1].input)
      map.more = ("x"):rep(50000)
      assert.equal("too_large", app:rejection("jobs.push", { body = map }))
    end
  )

  it("ends a worker's batch once that has 1 MiB", function()
    local app = apps.new(CURRENT)
    for _ = 1, 7 do
      app:must("jobs.push", { body = body }) -- 218 kB of JSON
    end
    assert.equal(5, #take(app))
  end)

  it_with_1_1("works after a deploy from 1.1.0, and after a rollback", function()
    local app = app_of(OLD)
    app:must("jobs.push", { body = body })
    assert(app:deploy(CURRENT))
    app:must("jobs.push", { body = body })
    assert.same(body, take(app)[2].input)
    app:must("jobs.push", { body = body })
    assert.equal("ok", (app.machine:upgrade(OLD, app:entry())))
    assert.same(body, take(app)[1].input)
  end)
end)

describe("a workflow", function()
  it("that changes its input gets the original in each pass", function()
    local app = apps.new(CURRENT)
    app:start("w", { items = { { id = 1.0, none = {}, bytes = "a" } } })
    app:answer(app:take("send")[1], {})
    assert.equal(1, app:get "w".result, app:get "w".problem)
  end)

  it("whose input is too large for its replays is suspended before its first call", function()
    local app = apps.new(CURRENT, "{ instructions_max = 300000 }")
    local items = {}
    for i = 1, 8000 do
      items[i] = 1
    end
    app:start("w", { items = items })
    app:pass()
    assert.equal("suspended", app:get "w".status)
    assert.same({}, app:take "send")
  end)
end)
