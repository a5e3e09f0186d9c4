-- When the scheduler runs a schedule: in time zones, after outages, and beside earlier workflows.
require "moonclave.sim" -- lets `require` find the deployed modules

local fsm = require "native.machine"
local next_time = require "moonclave.scheduler.cron"
local shell = require "support.shell"
local timezones = require "moonclave.timezones"
local tzdata = require "support.units.tzdata"
local workflows = require "support.units.workflows"

local SECOND, MINUTE, HOUR, DAY = 1000, 60000, 3600000, 86400000

local function utc(text)
  local year, month, day, hour, min = text:match "(%d+)-(%d+)-(%d+) (%d+):(%d+)"
  return timezones.time(
    "UTC",
    { year = year, month = month, day = day, hour = hour, min = min }
  ) * 1000
end

describe("a cron line in a time zone", function()
  local function runs(line, zone, time, count)
    local list = {}
    for i = 1, count do
      time = next_time(line, time, function(at) return timezones.offset(zone, at) end)
      list[i] = timezones.date(zone, "%d %R%z", time // 1000)
    end
    return table.concat(list, ", ")
  end

  -- All dates are in the past, where new releases of tzdata do not change the rules.
  for claim, case in pairs {
    -- APScheduler 3.11.2 skips this run.
    ["runs at midnight on the day after the clocks go forward"] = {
      { "0 0 * * *", "America/New_York", "2024-03-09 12:00" },
      "10 00:00-0500, 11 00:00-0400, 12 00:00-0400",
    },
    -- croniter 1.3.5 runs this job twice, at 11:00 and 12:00, if its zone comes from zoneinfo.
    ["runs once at noon on the day on which the clocks go forward"] = {
      { "0 12 * * *", "America/New_York", "2024-03-09 12:00" },
      "09 12:00-0500, 10 12:00-0400, 11 12:00-0400",
    },
    ["runs once for all its times in a skipped hour, when that hour ends"] = {
      { "15,45 2,3 * * *", "Europe/Berlin", "2024-03-30 12:00" },
      "31 03:00+0200, 31 03:15+0200, 31 03:45+0200, 01 02:15+0200",
    },
    ["runs only in the first pass of a repeated hour"] = {
      { "30 2,3 * * *", "Europe/Berlin", "2024-10-26 12:00" },
      "27 02:30+0200, 27 03:30+0100, 28 02:30+0100",
    },
    ["does not run in the second pass of a repeated hour, even if it is set then"] = {
      { "30 2 * * *", "Europe/Berlin", "2024-10-27 01:10" },
      "28 02:30+0100",
    },
    ["for every hour runs in both passes of a repeated hour"] = {
      { "30 * * * *", "Europe/Berlin", "2024-10-26 23:00" },
      "27 01:30+0200, 27 02:30+0200, 27 02:30+0100, 27 03:30+0100",
    },
    ["for every hour has no extra run for a skipped hour"] = {
      { "30 * * * *", "Europe/Berlin", "2024-03-31 00:00" },
      "31 01:30+0100, 31 03:30+0200",
    },
    ["runs on a day that has no midnight"] = {
      { "@daily", "America/Sao_Paulo", "2018-11-03 12:00" },
      "04 01:00-0200, 05 00:00-0200",
    },
    ["runs once on a day that has two midnights"] = {
      { "@daily", "America/Havana", "2024-11-02 12:00" },
      "03 00:00-0400, 04 00:00-0500",
    },
    ["follows a shift of half an hour"] = {
      { "15,45 2 * * *", "Australia/Lord_Howe", "2024-10-05 00:00" },
      "06 02:30+1100, 06 02:45+1100, 07 02:15+1100",
    },
    ["follows a shift of two hours"] = {
      { "30 1 * * *", "Antarctica/Troll", "2024-03-30 12:00" },
      "31 03:00+0200, 01 01:30+0200",
    },
    ["runs for a skipped day when the next day begins"] = {
      { "0 12 * * *", "Pacific/Apia", "2011-12-29 12:00" },
      "29 12:00-1000, 31 00:00+1400, 31 12:00+1400",
    },
    ["follows a zone whose daylight saving time is negative"] = {
      { "30 1 * * *", "Europe/Dublin", "2024-10-26 12:00" },
      "27 01:30+0100, 28 01:30+0000",
    },
    ["matches the weekday in the zone, and not that in UTC"] = {
      { "0 1 * * MON", "Pacific/Kiritimati", "2024-06-01 00:00" },
      "03 01:00+1400",
    },
    ["finds a date that is many transitions away"] = {
      { "0 0 29 FEB *", "Europe/Berlin", "2016-03-01 00:00" },
      "29 00:00+0100",
    },
  } do
    it(claim, function()
      local line, zone, from = table.unpack(case[1])
      local count = select(2, case[2]:gsub(",", "")) + 1
      assert.equal(case[2], runs(line, zone, utc(from), count))
    end)
  end

  it("runs when a clock that is read every quarter of an hour says so, in all zones", function()
    local QUARTER, checked = 900, 0
    for _, zone in ipairs(timezones.names()) do
      local function offset_at(time) return timezones.offset(zone, time) end
      local _, change = offset_at(utc "2011-01-01 00:00" // 1000)
      for _ = 1, 2 do
        if not change or change % QUARTER ~= 0 then break end
        local hour = (change + offset_at(change - 1)) // 3600 % 24
        local fixed = ("15,30 %d,%d * * *"):format(hour, (hour - 1) % 24)
        local first = (change - 3 * 3600) // QUARTER * QUARTER
        local reached, once, hourly = first + offset_at(first), first * 1000, first * 1000
        for time = first + QUARTER, change + 3 * 3600, QUARTER do
          local shown, is_due = time + offset_at(time), false
          for passed = reached + QUARTER, shown, QUARTER do
            local minute = passed // 60 % 60
            is_due = is_due
              or (hour - passed // 3600) % 24 <= 1 and (minute == 15 or minute == 30)
          end
          reached = math.max(reached, shown)
          if is_due then
            once = next_time(fixed, once, offset_at)
            assert(once == time * 1000, zone)
          end
          if shown % 3600 == QUARTER then
            hourly = next_time("15 * * * *", hourly, offset_at)
            assert(hourly == time * 1000, zone)
          end
        end
        change, checked = select(2, offset_at(change)), checked + 1
      end
    end
    assert.is_true(checked > 400)
  end)
end)

describe("a schedule", function()
  local SOURCE = [[
fsm.use("cron", require "moonclave.scheduler", { commands = { "tick", "flows.start" }, %s })
function fsm.commands.tick(state, _, ctx)
  table.insert(state.notes, os.date("!%%d/%%R", ctx.due // 1000))
end
function flows.define.main(flow, input)
  flow:command("note", { text = (input.to or "") .. os.date("!%%d/%%R", input.due // 1000) })
  if input.waits then flow:wait "go" end
end]]
  local ZONED = SOURCE:format 'timezones = require "moonclave.timezones"'

  -- Returns an app at noon UTC on 1 June 2030 that has the schedule `a`.
  local function new(schedule, source)
    local app = workflows.new(source or SOURCE:format "")
    app.time = utc "2030-06-01 12:00"
    schedule.name, schedule.command = "a", schedule.command or "tick"
    app:must("cron.set", schedule)
    return app
  end

  local function with_workflow(schedule, input)
    schedule.command, schedule.arguments = "flows.start", { name = "main", input = input }
    return new(schedule)
  end

  local function shown(app) return app:query("cron.get", { name = "a" }) end

  local function pass(app, ms, times)
    for _ = 1, times do
      app:pass(ms)
    end
  end

  it("is listed in pages, without internal fields, until it is deleted", function()
    local app = new({ cron = "@daily" }, ZONED)
    local last = { name = "b", cron = "@daily", timezone = "UTC", command = "tick" }
    last.due, last.runs = app:must("cron.set", last), 0
    assert.equal("a", app:query("cron.list", { limit = 1 }).after)
    assert.same({ schedules = { last } }, app:query("cron.list", { limit = 1, after = "a" }))
    app:must("cron.delete", { name = "a" })
    assert.same({ schedules = { last } }, app:query "cron.list")
    assert.equal("not_found", app:rejection("cron.delete", { name = "a" }))
  end)

  describe("after an outage", function()
    for missed, expected in pairs {
      latest = "04/09:00 05/09:00",
      all = "02/09:00 03/09:00 04/09:00 05/09:00",
      skip = "05/09:00",
    } do
      it(("with missed = %q runs for the times %s"):format(missed, expected), function()
        local app = new { cron = "0 9 * * *", missed = missed }
        app:pass(3 * DAY)
        app:pass(21 * HOUR + 30 * SECOND)
        assert.equal(expected, app:notes())
        assert.equal(
          missed ~= "all" and utc "2030-06-02 09:00" or nil,
          (shown(app).skipped or {}).from
        )
      end)
    end

    it("finds the latest of millions of missed times within one command", function()
      local app = new({ cron = "* * * * * *", timezone = "Europe/Berlin" }, ZONED)
      app:pass(3650 * DAY + 7 * MINUTE)
      assert.equal("29/12:07", app:notes())
      assert.equal(app.time // 1000 * 1000 + 1000, shown(app).due)
    end)
  end)

  it("goes on after an outage, even if its next time is 28 years away", function()
    local app = new({ cron = "* * 29 FEB */7", timezone = "Europe/Berlin" }, ZONED)
    app:pass(700 * DAY)
    assert.same({ "29/22:59", utc "2060-02-28 23:00" }, { app:notes(), shown(app).due })
  end)

  it("goes on from the present if the clock was set back before or during a run", function()
    local times = require "moonclave.scheduler.times"
    local ctx = { time = utc "2030-06-01 12:10", options = {} }
    local function ahead() return { cron = "@hourly", time = utc "2040-01-01 00:00" } end
    local woken, running = ahead(), ahead()
    assert.is_true(times.catch_up(woken, ctx))
    assert.equal(ctx.time, woken.time)
    times.advance(running, ctx)
    assert.equal(utc "2030-06-01 13:00", running.time)
  end)

  describe("that starts a workflow", function()
    it("gives each run its own id, and the time for which it was due", function()
      local app = new {
        cron = "@daily",
        command = "flows.start",
        arguments = { id = "report", name = "main", input = { to = "ann@" } },
      }
      pass(app, 23 * HOUR, 3)
      assert.equal("ann@02/00:00 ann@03/00:00 ann@04/00:00", app:notes())
      assert.equal("done", app:get "report-2030-06-04T00:00:00Z".status)
      assert.same({ 3 }, { shown(app).runs, shown(app).failure })
    end)

    it("waits for the previous workflow, and then runs for its latest time", function()
      local app = with_workflow({ cron = "@hourly" }, { waits = true })
      pass(app, HOUR, 4)
      assert.same(
        { "01/13:00", true, utc "2030-06-01 14:00" },
        { app:notes(), shown(app).waiting, shown(app).due }
      )
      assert.same({ a = utc "2030-06-01 14:00" }, app.machine:state().cron.waiting)
      app:signal("a-2030-06-01T13:00:00Z", "go")
      app:pass(MINUTE)
      assert.same({}, app.machine:state().cron.waiting)
      assert.same({ "01/13:00 01/16:00" }, { app:notes(), shown(app).waiting })
    end)

    it('with missed = "all" runs its missed times one after another', function()
      local app = with_workflow({ cron = "@hourly", missed = "all" }, { waits = true })
      app:pass(3 * HOUR)
      for _, notes in ipairs { "01/13:00", "01/13:00 01/14:00", "01/13:00 01/14:00 01/15:00" } do
        app:pass(MINUTE)
        assert.equal(notes, app:notes())
        app:signal(shown(app).workflow, "go")
      end
    end)

    it("still waits for the previous workflow after its cron line has changed", function()
      local app = with_workflow({ cron = "@hourly" }, { waits = true })
      app:pass(HOUR)
      local arguments = { name = "main" }
      app:must(
        "cron.set",
        { name = "a", cron = "30 * * * *", command = "flows.start", arguments = arguments }
      )
      app:pass(HOUR)
      assert.equal("01/13:00", app:notes())
    end)

    it("shows the times that it was waiting to run as skipped if its line changes", function()
      local app = with_workflow({ cron = "@hourly", missed = "all" }, { waits = true })
      pass(app, HOUR, 3)
      local arguments = { name = "main" }
      app:must(
        "cron.set",
        { name = "a", cron = "30 * * * *", command = "flows.start", arguments = arguments }
      )
      assert.same(
        { from = utc "2030-06-01 14:00", before = utc "2030-06-01 15:30" },
        shown(app).skipped
      )
    end)

    it("does not wait for a workflow that has been deleted", function()
      local app = with_workflow { cron = "@hourly" }
      app:pass(HOUR)
      app:must("flows.delete", { id = "a-2030-06-01T13:00:00Z" })
      app:pass(HOUR)
      assert.equal("01/13:00 01/14:00", app:notes())
    end)

    for overlap, status in pairs { allow = "running", replace = "cancelled" } do
      it(
        ("with overlap = %q leaves the previous workflow %s"):format(overlap, status),
        function()
          local app = with_workflow({ cron = "@hourly", overlap = overlap }, { waits = true })
          pass(app, HOUR, 2)
          assert.equal(status, app:get "a-2030-06-01T13:00:00Z".status)
          assert.equal("running", app:get "a-2030-06-01T14:00:00Z".status)
        end
      )
    end
  end)

  it("is rejected with the reason if its zone, its input or its rules cannot work", function()
    local function start(input)
      return { command = "flows.start", arguments = { name = "main", input = input } }
    end
    local app = new({ cron = "@daily" }, ZONED)
    for schedule, reason in pairs {
      [{ timezone = "Europe/Berlim" }] = 'has no time zone "Europe/Berlim"',
      [{
        command = "flows.start",
        arguments = { name = "main" },
        overlap = "replace",
        missed = "all",
      }] = "would cancel each other",
      [{ overlap = "allow" }] = "only a schedule that starts a workflow",
      [{ missed = "none" }] = "missed",
      [{ command = "flows.start" }] = "with arguments such as",
      [{ command = "flows.start", arguments = { name = "mian" } }] = "no workflow mian",
      [{ command = "flows.start", arguments = { name = "main", m = 1 } }] = "no argument 'm'",
      [start "text"] = "table of named fields",
      [start { 1 }] = "table of named fields",
      [start { due = 1 }] = "without `due`",
    } do
      schedule.name, schedule.cron, schedule.command = "b", "@daily", schedule.command or "tick"
      local _, err = app:command("cron.set", schedule)
      assert.equal("bad_request", err.code)
      assert.matches(reason, err.message, 1, true)
    end
    assert.error_matches(
      function() new { cron = "@daily", timezone = "Asia/Tokyo" } end,
      'option timezones = require "moonclave.timezones"'
    )
  end)

  it("adds no time zones to the bundle of an app that does not ask for them", function()
    local folder <close> = shell.folder()
    shell.write(
      folder.path .. "/fsm.lua",
      [[
      local fsm = require "moonclave.fsm" { version = 1 }
      fsm.use("scheduler", require "moonclave.scheduler", { commands = { "report" } })
      function fsm.commands.report() end
      return fsm]]
    )
    for path in pairs((fsm.files(fsm.bundle(folder.path)))) do
      assert.is_nil(path:find "timezones")
    end
  end)

  describe("in a time zone", function()
    -- Deploys the app from a machine on which the zone has this offset, or does not exist.
    local function deploy(app, offset)
      local folder <close> = shell.folder()
      local name = offset and "Asia/Tokyo" or "Asia/Seoul"
      tzdata.make(folder.path, ("Z %s %s - TEST\n"):format(name, offset or "9"))
      local _ <close> = tzdata.use(folder.path)
      return app:deploy(ZONED)
    end

    local function in_tokyo(line) return new({ cron = line, timezone = "Asia/Tokyo" }, ZONED) end

    it("moves when its zone is changed", function()
      local app = in_tokyo "0 9 * * *"
      assert.equal(utc "2030-06-02 00:00", shown(app).due)
      local schedule = { name = "a", cron = "0 9 * * *", command = "tick", timezone = "UTC" }
      assert.equal(utc "2030-06-02 09:00", app:must("cron.set", schedule))
    end)

    it("moves when a deploy brings new rules", function()
      local daily, hourly = in_tokyo "0 9 * * *", in_tokyo "@hourly"
      assert(deploy(daily, "7:30"))
      assert(deploy(hourly, "7:30"))
      assert.equal(utc "2030-06-01 12:30", shown(hourly).due)
      daily:pass(13 * HOUR)
      assert.equal("", daily:notes())
      daily:pass(HOUR)
      assert.equal("02/01:30", daily:notes())
    end)

    it("runs at once if new rules move its time into the past", function()
      local app = in_tokyo "30 21 * * *"
      assert(deploy(app, "10"))
      assert.same({ "01/11:30", utc "2030-06-02 11:30" }, { app:notes(), shown(app).due })
    end)

    it("does not run again if new rules move its last time into the future", function()
      local app = in_tokyo "30 21 * * *"
      app:pass(40 * MINUTE)
      assert(deploy(app, "8"))
      app:pass(2 * HOUR)
      assert.same({ "01/12:30", utc "2030-06-02 13:30" }, { app:notes(), shown(app).due })
    end)

    it("makes a deploy fail that lacks its zone, or all zones", function()
      local app = in_tokyo "@daily"
      assert.matches(
        'schedule a would fail: .* no time zone "Asia/Tokyo"',
        select(2, deploy(app))
      )
      assert.matches(
        "schedule a would fail: .* option timezones",
        select(2, app:deploy(SOURCE:format ""))
      )
    end)
  end)
end)
