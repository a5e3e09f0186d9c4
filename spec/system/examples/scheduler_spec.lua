require "moonclave.sim" -- lets `require` find the deployed modules

local bundle = require "native.machine".bundle
local cluster = require "support.cluster"
local machines = require "support.units.fsm"
local shell = require "support.shell"
local uv = require "luv"

describe("a cron expression of the scheduler", function()
  local next_time = require "moonclave.scheduler.cron"
  local FRIDAY_NOON = 1798200000000 -- 25 December 2026

  for line, expected in pairs {
    ["* * * * *"] = "Fri 2026-12-25 12:01:00",
    ["*/7 * * * * *"] = "Fri 2026-12-25 12:00:07",
    ["30 6 * * 1-5"] = "Mon 2026-12-28 06:30:00",
    ["0 0 * * 7"] = "Sun 2026-12-27 00:00:00",
    ["0 12 25 12 *"] = "Sat 2027-12-25 12:00:00",
    ["0 0 29 2 *"] = "Tue 2028-02-29 00:00:00",
    ["0 0 13 * 5"] = "Fri 2027-01-01 00:00:00",
    ["5,9 1/10 * * *"] = "Fri 2026-12-25 21:05:00",
    ["0 0 31 2-6/3 *"] = "Mon 2027-05-31 00:00:00",
    ["0 0 */2 * 1"] = "Mon 2027-01-11 00:00:00",
    ["30 6 * * MON-FRI"] = "Mon 2026-12-28 06:30:00",
    ["0 0 ? * sat-sun"] = "Sat 2026-12-26 00:00:00",
    ["0 0 * * SUN-SUN"] = "Sun 2026-12-27 00:00:00",
    ["0 0 * * Tuesday,4"] = "Tue 2026-12-29 00:00:00",
    ["0 0 2 JAN *"] = "Sat 2027-01-02 00:00:00",
    ["0 0 31 FEB-JUN/3 *"] = "Mon 2027-05-31 00:00:00",
    ["*/60 * * * *"] = "Fri 2026-12-25 13:00:00",
    ["@hourly"] = "Fri 2026-12-25 13:00:00",
    ["@daily"] = "Sat 2026-12-26 00:00:00",
    ["@midnight"] = "Sat 2026-12-26 00:00:00",
    ["@weekly"] = "Sun 2026-12-27 00:00:00",
    ["@monthly"] = "Fri 2027-01-01 00:00:00",
    ["@yearly"] = "Fri 2027-01-01 00:00:00",
    [" @ANNUALLY "] = "Fri 2027-01-01 00:00:00",
  } do
    it(
      ("%q next matches on %s"):format(line, expected),
      function()
        assert.equal(expected, os.date("!%a %F %T", next_time(line, FRIDAY_NOON) // 1000))
      end
    )
  end

  it("finds the first of each month for 200 years", function()
    local time = 0
    for month = 1, 2400 do
      time = next_time("0 0 1 * *", time)
      assert.equal(
        ("%d-%02d-01"):format(1970 + month // 12, month % 12 + 1),
        os.date("!%F", time // 1000)
      )
    end
  end)

  it("is rejected if it is malformed or never matches", function()
    for _, line in ipairs {
      "",
      "60 * * * *",
      "*/0 * * * *",
      "5-1 * * * *",
      "1, * * * *",
      "x * * * *",
      "0 0 30 2 *",
      "*/90 * * * *",
      "0 0 * * FRI-MON",
      "0 0 * MON *",
      "0 0 * * JAN",
      "0 0 * * MO",
      "0 0 L * *",
      "@reboot",
      "@every 5m",
      "@daily 5",
    } do
      assert.equal("bad_request", select(2, pcall(next_time, line, 0)).code, line)
    end
    assert.matches(
      "`timezone`",
      select(2, pcall(next_time, "CRON_TZ=Europe/Berlin 0 0 * * *", 0)).message
    )
  end)
end)

describe("the scheduler", function()
  local function app(options)
    return {
      ["fsm.lua"] = ([[
      local fsm = require "moonclave.fsm" {}
      fsm.use("s", require "moonclave.scheduler", %s)
      function fsm.commands.work(state, how)
        state.runs = (state.runs or 0) + 1
        while how == "loops" do end
        if how == "rejects" then error { code = "not today", message = "not today" } end
      end
      return fsm]]):format(options),
    }
  end

  it(
    "runs only permitted commands, and continues after one is rejected or exceeds a limit",
    function()
      local machine = machines.machine(
        app '{ commands = { "work" } }',
        { settings = { command_steps_max = 200000 } }
      )
      local function set(name, command)
        local schedule = {
          name = name,
          cron = "* * * * * *",
          command = command,
          arguments = name,
        }
        return select(2, machine:apply({ index = 2, time = 0 }, "s.set", schedule))
      end
      assert.matches("no schedule may run s.delete", set("a", "s.delete").message)
      for _, how in ipairs { "works", "loops", "rejects" } do
        assert.equal(1000, set(how, "work"))
      end
      for i, time in ipairs { 1000, 1001, 2000, 2001 } do
        machine:advance { index = 2 + i, time = time }
      end
      local state = machine:state()
      local works, loops, rejects =
        state.s.schedules.works, state.s.schedules.loops, state.s.schedules.rejects
      assert.same(
        { 2, 2, 3000, "the command has not ended", "not today" },
        { state.runs, works.runs, loops.time, loops.failure, rejects.failure, works.failure }
      )
      assert.same({ loops = 1000, rejects = 1000 }, state.s.failing)
      for options, why in pairs {
        ["{ commands = {} }"] = "the schedule loops would fail: the option `commands`",
        ['{ commands = { "wrok" } }'] = "names wrok, which is not a command",
        ["{}"] = "needs the option",
        ["{ commands = {}, zone = 1 }"] = "has no option `zone`",
      } do
        assert.matches(
          why,
          (select(2, machine:upgrade(bundle(app(options)), { index = 9, time = 2001 })))
        )
      end
    end
  )

  it(
    "rejects a deploy that breaks the arguments of a schedule, or removes its workflow",
    function()
      local APP = [[
local fsm = require "moonclave.fsm" { declare = { work = { arguments = { n = "%s?" } } } }
fsm.use("flows", require "moonclave.workflows").define.%s = function() end
fsm.use("s", require "moonclave.scheduler", { commands = { "work", "flows.start" } })
function fsm.commands.work() end
return fsm]]
      local machine = machines.machine(APP:format("number", "report"))
      local function set(name, command, arguments)
        local schedule =
          { name = name, cron = "0 0 * * *", command = command, arguments = arguments }
        assert.equal("ok", (machine:apply({ index = 2, time = 0 }, "s.set", schedule)))
      end
      local function deploy(...)
        local code, text =
          machine:upgrade(bundle { ["fsm.lua"] = APP:format(...) }, { index = 3 })
        return code == "ok" or text
      end
      set("half", "work", { n = 0.5 })
      set("daily", "flows.start", { id = "a", name = "report" })
      assert.matches(
        "schedule half would fail: work: the argument 'n'",
        deploy("integer", "report")
      )
      assert.matches(
        "schedule daily would fail: .* no workflow report",
        deploy("number", "summary")
      )
      assert.is_true(deploy("any", "report"))
    end
  )

  it("denies clients its internal commands, although the app has no api.lua", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", app("{ commands = {} }")["fsm.lua"])
    local c <close> = require "moonclave.sim".cluster { app = folder.path }
    assert.equal(200, c:request { path = "/v1/query/s.list" }.status)
    assert.equal(403, c:request { path = "/v1/command/s.wake", json = { name = "a" } }.status)
  end)

  cluster.it("retries a failed webhook, and continues under the next leader", function()
    local server, times = uv.new_tcp(), {}
    local _ <close> = setmetatable({}, { __close = function() server:close() end })
    assert(server:bind("127.0.0.1", 0))
    server:listen(16, function()
      local caller, text = uv.new_tcp(), ""
      server:accept(caller)
      caller:read_start(function(_, bytes)
        if not bytes then return caller:close() end
        text = text .. bytes
        local time = tonumber(text:match '^POST /hook .*{"name":"tick","time":(%d+)}')
        times[#times + 1] = time
        if not time then return end
        caller:write(
          ("HTTP/1.0 %d X\r\ncontent-length: 0\r\n\r\n"):format(#times == 1 and 500 or 200)
        )
      end)
    end)
    local c <close> = cluster.started { app = "examples/scheduler" }
    local body = ('{"name":"tick","cron":"* * * * * *","url":"http://127.0.0.1:%d/hook"}'):format(
      server:getsockname().port
    )
    local first = tonumber(c:http("n1", "POST", "/v1/command/schedule", body).body)
    cluster.eventually("the first call is repeated", function()
      for i = 2, #times do
        if times[i] == times[1] then return true end
      end
    end)
    assert.is_true(times[1] >= first)
    c:kill(c:leader())
    local last = math.max(table.unpack(times))
    cluster.eventually("later calls", function() return times[#times] > last + 1000 end)
  end)
end)
