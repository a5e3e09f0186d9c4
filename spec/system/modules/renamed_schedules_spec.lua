-- A deploy that sets a schedule under another name must not let its work run twice.
local scheduled = require "support.units.scheduled"

local DAY = 86400000

local it_with_1_1 = scheduled.bundle "1.1.0" and it or pending

local SET = [[
local function set(name, to, line, is_workflow)
  local payment = { name = "a", to = to or "ann" }
  cron.set {
    name = name,
    cron = line or "@daily",
    command = is_workflow and "flows.start" or "pay",
    arguments = is_workflow and { id = name, name = "pay", input = payment } or payment,
  }
end
]]
local RENAME = 'moonclave.try(cron.delete, { name = "old" }) set "new"'

local function version(body, release)
  return scheduled.bundle(release, ("%s function fsm.on_deploy() %s end"):format(SET, body))
end

-- Deploys an on_deploy with this body. Returns the detail of the problem that stops it, or nil.
local function deploy(app, body, is_rollback)
  app:deploy(version(body), is_rollback)
  local problem = app:review "deploy".schedule_renamed
  assert.equal(problem and "critical", problem and problem.severity)
  return problem and problem.detail
end

local function payments_in_a_day(app)
  app:pass(DAY)
  return select(2, app.machine:logged():gsub("payment a ann %d+ done", ""))
end

describe("a renamed schedule", function()
  local FOUND = "old would go on beside new"

  for change, bodies in pairs {
    ["nothing else"] = { 'set "old"', 'set "new"' },
    ["the order of its arguments"] = {
      [[cron.set { name = "old", cron = "@daily", command = "pay",
        arguments = { to = "ann", name = "a" } }]],
      'set "new"',
    },
    ["its line"] = { 'set "old"', 'set("new", "ann", "@hourly")' },
    ["its workflows' ids"] = { 'set("old", nil, nil, true)', 'set("new", nil, nil, true)' },
  } do
    it(
      "stops a deploy that changes " .. change,
      function() assert.equal(FOUND, deploy(scheduled.new(version(bodies[1])), bodies[2])) end
    )

    it_with_1_1(
      "that 1.1.0 has set stops a deploy that changes " .. change,
      function()
        assert.equal(FOUND, deploy(scheduled.new(version(bodies[1], "1.1.0")), bodies[2]))
      end
    )
  end

  it("stops a deploy that also changes its arguments or its command", function()
    assert.equal(FOUND, deploy(scheduled.new(version 'set "old"'), 'set("new", "bob")'))
    assert.equal(
      FOUND,
      deploy(scheduled.new(version 'set "old"'), 'set("new", nil, nil, true)')
    )
  end)

  it("does not stop the deploy after a forced one", function()
    local app = scheduled.new(version 'set "old"')
    assert.equal(FOUND, deploy(app, 'set "new"'))
    assert.is_nil(deploy(app, 'set "new"'))
  end)

  it("runs once after a rollback has brought back its former name", function()
    local app = scheduled.new(version 'set "old"')
    assert.is_nil(deploy(app, RENAME))
    assert.is_nil(deploy(app, 'set "old"', true))
    assert.equal(1, payments_in_a_day(app))
    assert.matches("same work as the schedule old", app:failure "new".error)
    assert.is_nil(deploy(app, 'set "old"'))
    assert.equal(1, payments_in_a_day(app))
    assert.is_nil(deploy(app, RENAME))
    assert.equal(1, payments_in_a_day(app))
  end)

  it_with_1_1("is named by a rollback to the module of 1.1.0, which cannot stop it", function()
    local first = version('set "old" set("other", "bob")', "1.1.0")
    local app = scheduled.new(first)
    deploy(app, RENAME .. ' set("other", "bob")')
    app:deploy(first, true)
    assert.matches("the rollback keeps the schedules .* added: new%. If", app.machine:logged())
  end)
end)

describe("the fields that find renamed schedules", function()
  it("leave a schedule unchanged in a deploy that sets it again", function()
    local app = scheduled.new(version 'set "old"')
    app:must("cron.set", scheduled.schedule("@daily", { name = "client", to = "cy" }))
    local before = app.machine:state().cron.schedules
    deploy(app, 'set "old"')
    assert.same(before, app.machine:state().cron.schedules)
  end)

  it_with_1_1("are as before after a rollback to 1.1.0 and another migration", function()
    local app = scheduled.new(version 'set "old"')
    local before = app.machine:state().cron
    for _, bundle in ipairs { version('set "old"', "1.1.0"), version 'set "old"' } do
      local entry = app:entry()
      entry.skips_on_deploy = true -- as in the dry run's test of a rollback
      assert.equal("ok", (app.machine:upgrade(bundle, entry)))
    end
    assert.same(before, app.machine:state().cron)
  end)
end)

describe("a deploy that renames no schedule", function()
  for what, body in pairs {
    ["sets it again"] = 'set "old"',
    ["changes its line"] = 'set("old", "ann", "@hourly")',
    ["no longer sets it"] = "",
    ["adds the same work at another time"] = 'set("new", "ann", "0 17 * * *") set "old"',
    ["adds other work"] = 'set "old" set("new", "bob")',
  } do
    it("goes through beside a client's schedule if it " .. what, function()
      local app = scheduled.new(version 'set "old"')
      app:must("cron.set", scheduled.schedule("@daily", { name = "client", to = "cy" }))
      assert.is_nil(deploy(app, body))
    end)
  end

  it("runs both of two schedules for the same work that a rollback sets", function()
    local both = 'set "old" set "second"'
    local app = scheduled.new(version(both))
    deploy(app, 'cron.delete { name = "old" } set "second"')
    assert.is_nil(deploy(app, both, true))
    assert.equal(2, payments_in_a_day(app))
  end)
end)
