-- While work is held after a restore or a recovery, no timer of a module gives up a workflow.
local system_root = require "moonclave.cli.stored.system_root"
local workflows = require "support.units.workflows"

local MINUTE, HOUR = 60000, 3600000

local CHECKOUT = [[
  function flows.define.main(flow, ms)
    local outcome = flow:wait("shipped", ms or 1000) and "shipped" or "refunded"
    flow:command("note", { text = flow.id .. ":" .. outcome })
  end]]

-- Returns an app whose workflow "w" races a branch against a sleep of ten minutes.
local function racing(branch)
  local app = workflows.new(([[
    function flows.define.child(flow) flow:call("charge", 1, { compensation = false }) end
    function flows.define.main(flow)
      local function note(text) flow:command("note", { text = text }) end
      flow:first {
        function() %s; note "work" end,
        function() flow:sleep(600000); note "timeout" end,
      }
    end]]):format(branch))
  app:start "w"
  app:pass()
  return app
end

local function restore(app, after_ms)
  app.holds_work, app.fence_offset = true, (app.fence_offset or 0) + (1 << 40)
  app:pass(after_ms)
end

local function release(app)
  app.holds_work = false
  app:pass(1000)
  app:pass()
end

local function pending_timers(app)
  local commands = {}
  for timer in system_root.timers(app.machine) do
    commands[#commands + 1] = timer.command
  end
  return commands
end

describe("a workflow's timeout during the hold", function()
  it("loses against a signal, and otherwise comes a second after the release", function()
    local app = workflows.new(CHECKOUT)
    app:start "a"
    app:start "b"
    restore(app, HOUR)
    app:pass(HOUR)
    assert.same({ "running", "" }, { app:get("a").status, app:notes() })
    assert.same({}, app.machine:health(app.time).failed_timers)

    app:signal("a", "shipped")
    release(app)
    assert.equal("a:shipped b:refunded", app:notes())
    assert.same({}, pending_timers(app))
    assert.is_nil(app.machine:state().flows.held_waits)
  end)

  it("keeps its order among many, which share one timer that older modules lack", function()
    local app, expected = workflows.new(CHECKOUT), {}
    for i = 250, 1, -1 do
      app:start(tostring(i), i)
      expected[i] = i .. ":refunded"
    end
    app:start("last", HOUR + 1005)
    restore(app, HOUR)
    assert.same({ "flows.await_release", "flows.end_wait" }, pending_timers(app))
    release(app)
    app:pass()
    assert.equal(table.concat(expected, " ") .. " last:refunded", app:notes())
  end)

  it("waits again if a second restore comes just after the release", function()
    local app = workflows.new(CHECKOUT)
    app:start "a"
    restore(app, HOUR)
    app.holds_work, app.time = false, app.time + 1000
    app.machine:advance(app:entry())
    restore(app, HOUR)
    assert.equal("", app:notes())
    release(app)
    assert.equal("a:refunded", app:notes())
  end)

  it("does not end a later wait at the same place, or a workflow that is gone", function()
    local app = workflows.new(CHECKOUT)
    for _, id in ipairs { "again", "gone" } do
      app:start(id)
    end
    restore(app, HOUR)
    for _, id in ipairs { "again", "gone" } do
      app:must("flows.cancel", { id = id })
      app:must("flows.delete", { id = id })
    end
    app:start("again", HOUR)
    release(app)
    assert.same({ "running", "" }, { app:get("again").status, app:notes() })
  end)

  it("lets the earlier of two sleeps win their race", function()
    local app = racing "flow:sleep(599999)"
    restore(app, HOUR)
    assert.equal("", app:notes())
    release(app)
    assert.equal("work", app:notes())
  end)
end)

describe("a sleep that races held work", function()
  local CHARGE = 'flow:call("charge", 1, { compensation = false })'
  for work, branch in pairs {
    ["a call"] = CHARGE,
    ["a child"] = 'flow:child "child"',
    ["a call after a pause"] = "flow:sleep(1000); " .. CHARGE,
  } do
    it("leaves time after the release for " .. work, function()
      local app = racing(branch)
      restore(app, HOUR)
      release(app)
      app:pass(MINUTE // 2)
      app:answer(assert(app:take "charge"[1]), {})
      app:pass()
      assert.equal("work", app:notes())
      assert.same({}, pending_timers(app))
    end)

    it("still wins a minute after the release against " .. work, function()
      local app = racing(branch)
      restore(app, HOUR)
      release(app)
      app:pass(MINUTE)
      assert.equal("timeout", app:notes())
    end)
  end

  it("also leaves that time if it becomes due just after the release", function()
    local app = racing(CHARGE)
    restore(app, 10 * MINUTE - 500)
    release(app)
    assert.equal("", app:notes())
    app:pass(MINUTE)
    assert.equal("timeout", app:notes())
  end)

  it("is punctual if there was no restore", function()
    local app = racing(CHARGE)
    app:pass(10 * MINUTE)
    assert.equal("timeout", app:notes())
  end)
end)

describe("the hold", function()
  it('keeps overlap = "replace" from cancelling a workflow until it has had time', function()
    local app = workflows.new [[
      fsm.use("cron", require "moonclave.scheduler", { commands = { "flows.start" } })
      function flows.define.main(flow) flow:wait "never" end]]
    app:must("cron.set", {
      name = "s",
      cron = "* * * * *",
      command = "flows.start",
      arguments = { name = "main" },
      overlap = "replace",
    })
    app:pass(41000)
    local function status() return app:get("s-2023-11-14T22:14:00Z").status end
    restore(app, HOUR)
    assert.equal("running", status())
    release(app)
    app:pass(MINUTE)
    assert.equal("running", status())
    app:pass(MINUTE)
    assert.equal("cancelled", status())
  end)

  it("does not suspend a workflow whose compensation no worker can take", function()
    local app = workflows.new [[
      function flows.define.main(flow)
        flow:add_compensation("refund", 1, {})
        flow:wait "never"
      end]]
    app:start "w"
    restore(app, 0)
    app:must("flows.cancel", { id = "w" })
    app:pass(HOUR)
    assert.equal("compensating", app:get("w").status)
    release(app)
    app:pass(MINUTE)
    assert.equal("suspended", app:get("w").status)
  end)
end)
