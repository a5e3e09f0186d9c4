-- The runs of a schedule that is changed or deleted, also across deploys of the module of
-- 1.0.0-rc2.
local scheduled = require "support.units.scheduled"

local MINUTE, HOUR = 60000, 3600000
local ONE_O_CLOCK = scheduled.START + HOUR

local it_with_rc2 = scheduled.has_rc2 and it or pending

local app, logged

local function start(modules)
  app, logged = scheduled.new(modules), ""
end

local function set(line, to, is_workflow, payment)
  payment = payment or {}
  payment.name, payment.to = payment.name or "a", to
  return app:must("cron.set", scheduled.schedule(line, payment, is_workflow))
end

local function set_outcome(outcome) app:must("outcome", { name = "a", outcome = outcome }) end
local function delete() app:must("cron.delete", { name = "a" }) end
local function retry(name) app:must("$failures.retry", { kind = "cron", id = name or "a" }) end
local function shown() return app:query("cron.get", { name = "a" }) end
local function listed_payee() return scheduled.payee_of(app:failure "a") end

local function pass_minutes(minutes)
  for _ = 1, minutes do
    app:pass(MINUTE, true)
  end
end

-- Lets payments succeed for three minutes. Returns all that have, as in "ann 01:00, bob 02:00".
local function paid()
  set_outcome(nil)
  pass_minutes(3)
  logged = logged .. app.machine:logged()
  local list = {}
  for to, due in logged:gmatch "payment %S+ (%S+) (%d+) done" do
    list[#list + 1] = to .. " " .. os.date("!%R", tonumber(due) // 1000)
  end
  return table.concat(list, ", ")
end

-- Lets the hourly payment to Ann have this outcome at one o'clock.
local function first_run(outcome, is_workflow, payment)
  set("@hourly", "ann", is_workflow, payment)
  set_outcome(outcome)
  app:pass(HOUR, true)
end

local function waiting_retry()
  first_run "failed"
  set_outcome "busy"
  retry()
  pass_minutes(1)
end

before_each(function() start() end)

describe("a scheduled run that waits after a temporary error", function()
  it("keeps its arguments, however often the schedule is set", function()
    first_run "busy"
    set("@hourly", "eve")
    assert.equal(ONE_O_CLOCK + HOUR, set("@hourly", "bob", true))
    assert.equal("ann 01:00", paid())
    app:pass(HOUR)
    assert.equal("ann 01:00, bob 02:00", paid())
  end)

  for _, outcome in ipairs { "failed", "endless" } do
    it("is listed with its own arguments if it is then " .. outcome, function()
      first_run "busy"
      set("@hourly", "bob")
      set_outcome(outcome)
      pass_minutes(1)
      set("@hourly", "eve")
      assert.equal("ann", listed_payee())
    end)
  end

  it("is reported as skipped if the schedule gets another line", function()
    first_run "busy"
    local due = set("@yearly", "bob")
    assert.same({ "", { from = ONE_O_CLOCK, before = due } }, { paid(), shown().skipped })
  end)

  it("is ended and logged by a delete, even if the schedule is set again", function()
    first_run "busy"
    delete()
    set("@yearly", "bob")
    assert.equal("", paid())
    assert.matches(
      "a is deleted, and skips its times from 2030-01-01T01:00:00Z",
      logged,
      1,
      true
    )
  end)
end)

describe("a schedule with a failed run", function()
  for modules, test in pairs { current = it, rc2 = it_with_rc2 } do
    test(
      "leaves that run listed for a retry when it is deleted: data of " .. modules,
      function()
        start(modules)
        first_run "failed"
        app:deploy "current"
        delete()
        assert.matches("schedule has been deleted", app:failure("a").warning)
        retry()
        assert.same({ "ann 01:00" }, { paid(), app:failure "a" })
      end
    )
  end

  it("keeps the arguments of that run when it is deleted and set again", function()
    first_run "endless"
    delete()
    set("@yearly", "bob")
    retry()
    assert.equal("ann 01:00", paid())
  end)
end)

describe("an overdue scheduled run that has not begun", function()
  it("takes the new arguments of its schedule", function()
    set("@hourly", "ann")
    app.time = app.time + HOUR + MINUTE
    assert.equal(ONE_O_CLOCK, set("@hourly", "bob"))
    assert.equal("bob 01:00", paid())
  end)
end)

describe("the waiting retry of a scheduled run", function()
  it("continues if the schedule gets another line", function()
    waiting_retry()
    set("@yearly", "bob")
    assert.equal("ann 01:00", paid())
  end)

  it("is ended and logged by a delete, even if the schedule is set again", function()
    waiting_retry()
    delete()
    set("@hourly", "bob")
    assert.equal("", paid())
    assert.matches("skips its retry for 2030-01-01T01:00:00Z", logged, 1, true)
  end)
end)

describe("a scheduled workflow", function()
  it("is listed and retried with its own input after the schedule was set", function()
    first_run("failed", true)
    set("@hourly", "bob", true)
    pass_minutes(2)
    assert.equal("ann", listed_payee())
    retry()
    assert.equal("ann 01:00", paid())
  end)

  it("is retried with its own input after it has moved its schedule on", function()
    first_run("failed", true, { next = "bob" })
    pass_minutes(2)
    retry()
    assert.equal("ann 01:00", paid())
  end)

  it("is not taken over by the retry of another schedule with the same id", function()
    set("@hourly", "ann", true)
    local other = scheduled.schedule("@hourly", { name = "b", to = "bob" }, true)
    other.arguments.id = "ann"
    app:must("cron.set", other)
    app:pass(HOUR)
    pass_minutes(1)
    retry "b"
    assert.equal("ann 01:00", paid())
    assert.matches("was started before", app:failure("b").error)

    app:must("flows.delete", { id = "ann-2030-01-01T01:00:00Z" })
    retry "b"
    assert.equal("ann 01:00, bob 01:00", paid())
  end)

  local function fail_after_delete()
    first_run("failed", true)
    delete()
    pass_minutes(2)
    assert.equal("ann", listed_payee())
  end

  it("that fails after its schedule was deleted is listed, and can be retried", function()
    fail_after_delete()
    retry()
    assert.same({ "ann 01:00" }, { paid(), app:failure "a" })
  end)

  it("that fails after its schedule was deleted can be dismissed", function()
    fail_after_delete()
    app:must("$failures.dismiss", { kind = "cron", id = "a" })
    assert.is_nil(app:failure "a")
    assert.equal("not_found", app:rejection("cron.dismiss", { name = "a" }))
  end)

  it_with_rc2("that fails after its schedule was deleted is logged by a rollback", function()
    fail_after_delete()
    app:deploy("rc2", true)
    assert.is_nil(app:failure "a")
    local text =
      "forgets the failed runs of the deleted schedule a (1 since 2030-01-01T01:00:00Z)"
    assert.matches(text, app.machine:logged(), 1, true)
  end)

  it("is awaited by the next run after it has changed its schedule's line", function()
    first_run(nil, true, { next = "bob", next_line = "* * * * *", sleep_ms = HOUR })
    assert.same({ "", true }, { paid(), shown().waiting })
  end)
end)

describe("a failed run whose workflow an operator has retried with flows.rerun", function()
  local WORKFLOW = { id = "ann-2030-01-01T01:00:00Z" }

  local function retry_workflow(modules)
    first_run("failed", true)
    pass_minutes(2)
    app:must(modules == "rc2" and "flows.retry" or "flows.rerun", WORKFLOW)
    assert.equal("ann 01:00", paid())
    set("@yearly", "bob")
  end

  it("leaves the list without a second payment when it is retried", function()
    retry_workflow()
    retry()
    assert.same({ "ann 01:00" }, { paid(), app:failure "a" })
  end)

  for modules, test in pairs { current = it, rc2 = it_with_rc2 } do
    test("cannot be retried once the workflow has expired: data of " .. modules, function()
      start(modules)
      retry_workflow(modules)
      app:deploy "current"
      app:pass(25 * HOUR)
      assert.error_matches(retry, "conflict: .*flows.start.* due = " .. ONE_O_CLOCK)
      assert.same({ "ann 01:00", "ann" }, { paid(), listed_payee() })
    end)
  end

  it("is listed again if the workflow is deleted before the run's retry begins", function()
    retry_workflow()
    retry()
    app:must("flows.delete", WORKFLOW)
    assert.equal("ann 01:00", paid())
    assert.matches("may have been done", app:failure("a").error)
  end)
end)

describe("the earlier failed runs of a schedule", function()
  it("are not listed with the arguments of a later run", function()
    local schedule = scheduled.schedule("@hourly", { name = "a", to = "ann" })
    schedule.missed = "all"
    app:must("cron.set", schedule)
    set_outcome "failed"
    app:pass(HOUR)
    schedule.arguments.to = "bob"
    app:must("cron.set", schedule)
    app:pass(HOUR)
    retry()
    assert.same({ "bob 02:00", ONE_O_CLOCK }, { paid(), app:failure("a").due })
    assert.is_nil(listed_payee())
  end)
end)

describe("work that the scheduler of 1.0.0-rc2 has stored", function()
  local WORK = {
    ["a waiting run"] = function() first_run "busy" end,
    ["a waiting retry"] = waiting_retry,
    ["a failed run"] = function() first_run "failed" end,
    ["an open workflow"] = function() first_run(nil, true) end,
    ["a workflow that is about to fail"] = function() first_run("failed", true) end,
    ["a failed workflow"] = function()
      first_run("failed", true)
      pass_minutes(2)
    end,
  }

  local function assert_finishes_once()
    if app:failure "a" then retry() end
    assert.same({ "ann 01:00" }, { paid(), app:failure "a" })
  end

  for name, store in pairs(WORK) do
    it_with_rc2("finishes once after a deploy that changes the schedule: " .. name, function()
      start "rc2"
      store()
      app:deploy "current"
      set("@hourly", "bob")
      pass_minutes(2)
      assert_finishes_once()
    end)

    it_with_rc2("finishes once after a deploy and its rollback: " .. name, function()
      start "rc2"
      store()
      app:deploy "current"
      set("@hourly", "ann", shown().command ~= "pay")
      pass_minutes(2)
      app:deploy("rc2", true)
      assert_finishes_once()
    end)
  end

  it_with_rc2("does not run under a schedule that was deleted and set again", function()
    start "rc2"
    first_run "busy"
    delete()
    set("@yearly", "bob")
    app:deploy "current"
    assert.equal("", paid())
    assert.matches("skips its run for 2030-01-01T01:00:00Z", logged, 1, true)
  end)

  it_with_rc2("does not take the arguments that were saved before a rollback", function()
    first_run "busy"
    set("@hourly", "bob")
    app:deploy("rc2", true)
    paid()
    set_outcome "busy"
    app:pass(HOUR, true)
    app:deploy "current"
    assert.matches(", bob 02:00$", paid())
  end)

  it_with_rc2("includes a retry of a schedule that the current module has created", function()
    first_run "failed"
    app:deploy("rc2", true)
    retry()
    app:deploy "current"
    assert.equal("ann 01:00", paid())
  end)
end)

describe("a cron line of another scheduler", function()
  local AMAZON = "0 12 * * ? *"

  local function ambiguous_problem()
    for _, problem in ipairs(app.machine:health(app.time).functions.cron.result) do
      if problem.code == "schedule_ambiguous" and problem.count > 0 then return problem end
    end
  end

  it("is rejected with the cause if it has `?` outside the day and the weekday", function()
    for _, line in ipairs { AMAZON, "0 18 ? * MON-FRI *", "0 8 1 * ? 2031", "? * * * * *" } do
      assert.error_matches(function() set(line, "ann") end, "bad_request: .*leave out the year")
    end
    for _, line in ipairs { "0 0 12 * * ?", "0 0 12 ? * *", "0 12 * * ?", "0 12 ? * *" } do
      assert.equal(scheduled.START + 12 * HOUR, set(line, "ann"))
    end
  end)

  -- For Quartz and Amazon, 2-6 is Monday to Friday.
  -- See https://github.com/quartznet/quartznet/issues/3605.
  it("is rejected if its day is `?` and its weekday is a number", function()
    for _, line in ipairs { "0 12 ? * 2-6", "0 0 12 ? * 2", "0 12 ? * MON,3", "0 12 ? * 1/2" } do
      assert.error_matches(function() set(line, "ann") end, "bad_request: .*1 is Sunday")
    end
    for _, line in ipairs { "0 12 * * 2-6", "0 0 12 ? * MON-FRI", "0 12 ? * */2", "0 12 1 1 ?" } do
      assert.equal(scheduled.START + 12 * HOUR, set(line, "ann"))
    end
  end)

  for remedy, apply in pairs {
    corrected = function() set("0 12 * * ?", "ann") end,
    deleted = delete,
  } do
    it_with_rc2(
      "that 1.0.0-rc2 has stored runs, and is reported until it is " .. remedy,
      function()
        start "rc2"
        set(AMAZON, "ann")
        app:deploy "current"
        set(AMAZON, "bob")
        app:pass(12 * MINUTE)
        assert.equal("bob 00:12", paid())
        assert.matches("^a: .*leave out the year", ambiguous_problem().detail)
        apply()
        assert.is_nil(ambiguous_problem())
      end
    )
  end
end)

describe("a scheduled workflow whose module has a short keep_ms", function()
  local BRIEF = [[
    local brief = fsm.use("brief", require "moonclave.workflows", { keep_ms = 4000 })
    fsm.use("cron2", require "moonclave.scheduler", { commands = { "brief.start" } })
    function brief.define.late(flow, input)
      flow:sleep(input.sleep_ms)
      error { code = "declined" }
    end]]

  it("counts as a failed run, however long it has taken", function()
    start(scheduled.bundle(nil, BRIEF))
    for i = 1, 5 do
      local arguments = { name = "late", input = { sleep_ms = 200000 + i * 4000 } }
      app:must(
        "cron2.set",
        { name = "s" .. i, cron = "@hourly", command = "brief.start", arguments = arguments }
      )
    end
    app:pass(HOUR)
    for _ = 1, 300 do
      app:pass(1000)
    end
    assert.equal(5, #app:query("$failures", { kind = "cron2" }).items)
  end)
end)

describe("a scheduled workflow that has ended just before an outage", function()
  local function outage(outcome, hours)
    set("0 1 1 1 *", "ann", true, { sleep_ms = 200000 })
    set_outcome(outcome)
    app:pass(HOUR)
    for _ = 1, 201 do
      app:pass(1000, true)
    end
    assert.is_nil(app:failure "a")
    app:pass(hours * HOUR)
    return app:failure "a"
  end

  it(
    "is listed if it has expired before the scheduler could see its outcome",
    function() assert.matches("may have failed", (outage("failed", 30) or { error = "" }).error) end
  )

  it(
    "is not listed if it is still kept, and has succeeded",
    function() assert.is_nil(outage(nil, 20)) end
  )
end)
