-- The runs that a schedule has missed are listed in `moonclave failures`.
local scheduled = require "support.units.scheduled"

local MINUTE, HOUR, DAY = 60000, 3600000, 86400000

local of_1_1 = scheduled.bundle "1.1.0"
local it_with_1_1 = of_1_1 and it or pending

local app

local function set(line, options)
  options = options or {}
  local payment = { name = "a", to = options.to or "ann", sleep_ms = options.sleep_ms }
  local schedule = scheduled.schedule(line, payment, options.sleep_ms ~= nil)
  schedule.missed = options.missed
  app:must("cron.set", schedule)
end

local function retry() return app:rejection("$failures.retry", { kind = "cron", id = "a" }) end

-- Returns the payments since the last call, as in "ann 01/03:00, bob 02/00:00".
local function paid()
  app:pass(0, true)
  local list = {}
  for to, due in app.machine:logged():gmatch "payment a (%S+) (%d+) done" do
    list[#list + 1] = to .. os.date("! %d/%R", tonumber(due) // 1000)
  end
  return table.concat(list, ", ")
end

local function listed() return (app:failure "a" or { count = 0 }).count end

before_each(function() app = scheduled.new() end)

describe("the missed runs of a schedule", function()
  it("are listed and reported, and a retry makes up for them in order", function()
    set "@daily"
    app:pass(3 * DAY)
    assert.equal("ann 04/00:00", paid())
    assert.equal(2, listed())
    assert.matches("2 from 2030%-01%-02T00:00:00Z to 2030%-01%-03T", app:failure "a".error)
    local health = app.machine:health(app.time).functions.cron.result
    assert.same({ "runs_failed", 1 }, { health[2].code, health[2].count })

    assert.is_nil(retry())
    assert.same({ "ann 02/00:00, ann 03/00:00", 0 }, { paid(), listed() })
  end)

  for line, is_listed in pairs {
    ["@hourly"] = true,
    ["0 9 * * MON"] = true,
    ["0,30 9 1 * *"] = true,
    ["*/30 * * * *"] = false,
    ["* * * * * *"] = false,
  } do
    it(
      ("are %s for the line %s"):format(is_listed and "listed" or "not listed", line),
      function()
        set(line)
        app:pass(40 * DAY)
        assert.equal(is_listed, listed() > 0)
      end
    )
  end

  it("are not listed if the app says what to do, or if a run is only late", function()
    for _, missed in ipairs { "latest", "skip", "all", false } do
      set("@daily", { missed = missed or nil })
      app:pass(missed and 3 * DAY or DAY + 23 * HOUR)
      app:pass()
      assert.equal(0, listed())
    end
  end)

  it("keep their arguments after the schedule was changed and deleted", function()
    set "@daily"
    app:pass(2 * DAY)
    set("@daily", { to = "bob" })
    app:pass(2 * DAY)
    app:must("cron.delete", { name = "a" })
    paid()
    retry()
    assert.same({ "ann 02/00:00, bob 04/00:00", 0 }, { paid(), listed() })
  end)

  it("stay listed when a failed run is retried", function()
    set "@daily"
    app:must("outcome", { name = "a", outcome = "failed" })
    app:pass(2 * DAY, true)
    app:must("outcome", { name = "a" })
    retry()
    assert.same({ "ann 03/00:00", 1 }, { paid(), listed() })
    retry()
    assert.same({ "ann 02/00:00", 0 }, { paid(), listed() })
  end)

  it("include a waiting run and the overdue ones if the line changes", function()
    set("@daily", { missed = "all" })
    app:must("outcome", { name = "a", outcome = "busy" })
    app:pass(2 * DAY, true)
    set("@yearly", { to = "bob" })
    app:must("outcome", { name = "a" })
    retry()
    assert.same({ "ann 02/00:00, ann 03/00:00", 0 }, { paid(), listed() })
  end)

  it("are listed after a long workflow, and each retry starts one", function()
    set("@daily", { sleep_ms = 3 * DAY + HOUR })
    for _, ms in ipairs { DAY, DAY, 2 * DAY + HOUR, 2 * MINUTE } do
      app:pass(ms)
    end
    assert.equal(2, listed())
    retry()
    app:pass()
    assert.same({ 1, "running" }, { listed(), app:get "ann-2030-01-03T00:00:00Z".status })
  end)

  it("take bounded space, and stay listed if not all were kept", function()
    local function after_outages(total)
      for _ = 1, total do
        app:pass(400 * DAY)
      end
      return app.machine:state_bytes()
    end
    set "@hourly"
    assert.near(after_outages(10), after_outages(10), 16)
    for _ = 1, 10 do
      assert.is_nil(retry())
    end
    assert.equal("conflict", retry())
    assert.matches("more runs .* than were kept", app:failure "a".error)
    app:must("cron.dismiss", { name = "a" })
    assert.equal(0, listed())
  end)

  it_with_1_1("stay listed through a rollback to the module of 1.1.0", function()
    app = scheduled.new(of_1_1)
    set "@daily"
    app:deploy "current"
    app:pass(3 * DAY)
    app:deploy(of_1_1, true)
    assert.same({ "ann 04/00:00", 2, "conflict" }, { paid(), listed(), retry() })
    app:deploy "current"
    retry()
    assert.same({ "ann 02/00:00, ann 03/00:00", 0 }, { paid(), listed() })
  end)
end)

describe("the earlier failed runs of a daily schedule without `missed`", function()
  it("stay listed when the latest is retried", function()
    set "@daily"
    app:must("outcome", { name = "a", outcome = "failed" })
    app:pass(DAY, true)
    app:pass(DAY, true)
    app:must("outcome", { name = "a" })
    retry()
    assert.same({ "ann 03/00:00", 1 }, { paid(), listed() })
  end)
end)
