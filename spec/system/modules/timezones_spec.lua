-- moonclave.timezones: the rules against zdump, the functions, and their way into an app's bundle.
require "moonclave.sim" -- lets `require` find the deployed modules

local cluster = require "support.cluster"
local compile = require "moonclave.node.tzdata"
local depth = require "support.depth"
local machines = require "support.units.fsm"
local native = require "native.machine"
local rules = require "moonclave.timezones.rules"
local shell = require "support.shell"
local timezones = require "moonclave.timezones"
local tzdata = require "support.units.tzdata"

local SYSTEM = os.getenv "TZDIR" or "/usr/share/zoneinfo"

local function new_year(year)
  return timezones.time("UTC", { year = year, month = 1, day = 1, hour = 0 })
end

describe("the compiled rules", function()
  local function seconds_of(text)
    local hours, minutes, seconds = text:match "(%d%d):?(%d?%d?):?(%d?%d?)"
    local total = hours * 3600 + (tonumber(minutes) or 0) * 60 + (tonumber(seconds) or 0)
    return math.tointeger(text:find "^%-" and -total or total)
  end

  local function line_of(time, offset, abbreviation, is_dst)
    -- zdump omits an abbreviation that only repeats the offset.
    abbreviation = abbreviation:find "^%a" and abbreviation or ""
    return ("%d %d %s %s\n"):format(time, offset, abbreviation, is_dst)
  end

  -- Returns the transitions from the beginning of one year to that of another, by zone.
  local function dumped(folder, names, first, last)
    local command = "TZDIR=%s zdump -i -c %d,%d %s"
    local text = shell.must(command, shell.quote(folder), first, last, table.concat(names, " "))
    local found = {}
    for name, lines in (text .. "\n"):gmatch 'TZ="(.-)"\n(.-\n)\n' do
      found[name] = lines:gsub(
        "(%S+)\t(%S+)\t(%S+)\t?(%S*)\t?(%S*)\n",
        function(date, clock, east, abbreviation, dst)
          local year, month, day = date:match "(%d+)-(%d+)-(%d+)"
          local offset, time = seconds_of(east), new_year(first)
          if year then
            time = timezones.time("UTC", { year = year, month = month, day = day, hour = 0 })
            time = time + seconds_of(clock) - offset
          end
          return line_of(time, offset, abbreviation, dst == "1")
        end
      )
    end
    return found
  end

  local function computed(zone, first, last)
    local lines, time, before = {}, new_year(first), nil
    while time and time <= new_year(last) do
      local local_type, ends = rules.type_at(zone, time)
      if local_type ~= before then
        lines[#lines + 1] = line_of(time, table.unpack(local_type))
      end
      assert(not ends or rules.type_at(zone, ends - 1) == local_type)
      time, before = ends, local_type
    end
    return table.concat(lines)
  end

  local function zones_in(folder) return assert(load(compile.source(folder)))().zones end

  -- Some systems have no files for the other names of a zone, so zdump gets the zones' own names.
  -- With `count`, only so many zones are compared.
  local function compare(folder, first, last, count)
    local zones, names = zones_in(folder), {}
    for name, zone in pairs(zones) do
      names[#names + 1] = type(zone) == "table" and name or nil
    end
    table.sort(names)
    math.randomseed(first)
    while count and #names > count do
      table.remove(names, math.random(#names))
    end
    local expected = dumped(folder, names, first, last)
    for _, name in ipairs(names) do
      assert.equal(expected[name], computed(zones[name], first, last), name)
    end
    return #names
  end

  it(
    "agree with zdump for every zone, in the present and after the listed transitions #extra",
    function()
      assert.is_true(compare(SYSTEM, 2022, 2028) > 300)
      compare(SYSTEM, 2036, 2040)
      compare(SYSTEM, 9997, 9999)
    end
  )

  local COUNT = depth(10, 1000) -- There are fewer than 1,000.
  for first = 1830, 2010, 90 do
    local title = "agree with zdump from %d to %d #extra"
    it(
      title:format(first, first + 90),
      function() compare(SYSTEM, first, first + 90, COUNT) end
    )
  end

  it("have every name in the system's list of zones, and other names of them", function()
    for name in shell.read(SYSTEM .. "/zone1970.tab"):gmatch "\n%u[%u,]+\t%S+\t(%S+)" do
      assert.is_true(timezones.check(name))
    end
    assert.equal("05:30 IST", timezones.date("Asia/Calcutta", "%R %Z", 0))
    assert.equal("19:00 EST", timezones.date("US/Eastern", "%R %Z", 0))
  end)

  for _, size in ipairs { "fat", "slim" } do
    it(("follow each form of a yearly rule in a %s file"):format(size), function()
      local folder <close> = shell.folder()
      local zones = {}
      for i, rule in ipairs {
        { "Mar lastSun 2:00", "Oct Sun>=8 3:00", "1:00" },
        { "Oct Sat>=1 24:00", "Feb lastSat 0:30", "0:30" },
        { "Mar Fri>=23 2:00", "Oct Sat<=30 -1:00", "1:00" },
        { "Feb 20 0:00", "Sep 21 24:00", "2:00" },
        { "Oct lastSun 1:00u", "Mar lastSun 1:00u", "-1:00" },
      } do
        zones[i] = ("R r%d 2000 max - %s %s D\n"):format(i, rule[1], rule[3])
          .. ("R r%d 2000 max - %s 0 S\n"):format(i, rule[2])
          .. ("Z Test/%c -3:30 r%d T%%sT\n"):format(96 + i, i)
      end
      tzdata.make(folder.path, table.concat(zones), size)
      assert.equal(5, compare(folder.path, 1998, 2050))
    end)
  end

  it(
    "raise an error that names the file and the remedy if tzdata is missing or damaged",
    function()
      local folder <close> = shell.folder()
      local function problem() return select(2, pcall(zones_in, folder.path)) end
      assert.matches("tzdata.zi: No such file.* Install the package tzdata", problem())
      tzdata.make(folder.path, "Z Test 1 - TEST\n")
      local bytes = shell.read(folder.path .. "/Test")
      for size = 0, #bytes - 1 do
        shell.write(folder.path .. "/Test", bytes:sub(1, size))
        assert.matches("/Test cannot be used", problem())
      end
      os.remove(folder.path .. "/Test")
      assert.matches("has no zones", problem())
    end
  )
end)

describe("timezones.time", function()
  it("returns the first time at which the clocks show a date, or a later one", function()
    for expected, case in pairs {
      ["2024-07-01 12:00 +0200 CEST"] = { "Europe/Berlin", 2024, 7, 1, 12, 0 },
      ["2024-03-31 03:00 +0200 CEST"] = { "Europe/Berlin", 2024, 3, 31, 2, 30 },
      ["2024-10-27 02:30 +0200 CEST"] = { "Europe/Berlin", 2024, 10, 27, 2, 30 },
      ["2024-10-27 03:00 +0100 CET"] = { "Europe/Berlin", 2024, 10, 27, 3, 0 },
      ["2025-01-01 00:00 -0330 NST"] = { "America/St_Johns", 2024, 13, 1, 0, 0 },
      ["2023-10-01 01:00 -0300 -03"] = { "America/Asuncion", 2023, 10, 1, 0, 0 },
      ["2020-11-01 00:00 -0400 CDT"] = { "America/Havana", 2020, 11, 1, 0, 0 },
      ["2011-12-31 00:00 +1400 +14"] = { "Pacific/Apia", 2011, 12, 30, 12, 0 },
      ["2024-10-06 02:30 +1100 +11"] = { "Australia/Lord_Howe", 2024, 10, 6, 2, 10 },
    } do
      local zone, year, month, day, hour, min = table.unpack(case)
      local time =
        timezones.time(zone, { year = year, month = month, day = day, hour = hour, min = min })
      assert.equal(expected, timezones.date(zone, "%F %R %z %Z", time))
    end
  end)
end)

describe("an app with time zones", function()
  local APP = [[
local timezones = require "moonclave.timezones"
local function month_of(_, zone, ctx)
  assert(timezones.check(zone))
  local date = timezones.date(zone, "*t", ctx.time // 1000)
  return timezones.time(zone, { year = date.year, month = date.month, day = 1, hour = 0 })
end
return {
  commands = {
    month = month_of,
    all = function(_, _, ctx)
      for _, zone in ipairs(timezones.names()) do month_of(nil, zone, ctx) end
    end,
    show = function(state, call)
      state.shown = timezones.date(call[1], call[2], call[3])
      return state.shown
    end,
  },
  queries = { shown = function(state) return state.shown end },
}]]
  local ENTRY = { index = 2, time = 1722470400000 } -- 1 August 2024, at midnight in UTC

  local function apply(machine, name, arguments)
    local code, reply = machine:apply(ENTRY, name, arguments)
    return code, reply
  end

  it("computes in any zone that a command names, at under 5,000 steps for each", function()
    local settings = { command_steps_max = 5000 * #timezones.names() }
    local machine = machines.machine(APP, { settings = settings })
    assert.same({ "ok", 1719817200 }, { apply(machine, "month", "America/Los_Angeles") })
    assert.same({ "ok", 1722438000 }, { apply(machine, "month", "Asia/Tokyo") })
    assert.equal("ok", (machine:apply(ENTRY, "all")))
  end)

  it(
    "gets a clear error for an unknown zone, a time in milliseconds or a format for UTC",
    function()
      local machine = machines.machine(APP)
      local _, rejection = machine:apply(ENTRY, "month", "Berlin")
      assert.equal("bad_request", rejection.code)
      assert.matches('has no time zone "Berlin"', rejection.message)
      for call, reason in pairs {
        [{ "../etc/passwd", "%F", 0 }] = "has no time zone",
        [{ 2, "%F", 0 }] = "a time zone is a name",
        [{ "UTC", "%F", ENTRY.time }] = "in seconds and not ms",
        [{ "UTC", "!%F", 0 }] = "does not begin with !",
        [{ "UTC", "%Q", 0 }] = "must be followed by",
      } do
        assert.matches(
          "^fsm.lua:14: .*" .. reason,
          select(2, machine:apply(ENTRY, "show", call)).message
        )
      end
      assert.same(
        { "ok", "%z +0900" },
        { apply(machine, "show", { "Asia/Tokyo", "%%z %z", 0 }) }
      )
    end
  )

  it("does not load if the machine that makes its bundle has no tzdata", function()
    local _ <close> = tzdata.use "/nonexistent"
    assert.error_matches(function() machines.machine(APP) end, "Install the package tzdata")
    machines.machine "return { commands = {} }"
  end)

  it("keeps the rules of its bundle on a machine that has no tzdata", function()
    local bundle = native.bundle { ["fsm.lua"] = APP }
    assert.is_true(#bundle < 400000)
    local _ <close> = tzdata.use "/nonexistent"
    local machine = native.new()
    assert.equal("ok", (machine:load(bundle, {}, { index = 1 })))
    assert.same({ "ok", "JST" }, { apply(machine, "show", { "Asia/Tokyo", "%Z", 0 }) })
  end)

  it("runs in the test kit, and has the same rules in api.lua", function()
    local folder <close> = shell.folder()
    shell.write(folder.path .. "/fsm.lua", APP)
    shell.write(
      folder.path .. "/api.lua",
      [[
local timezones = require "moonclave.timezones"
return { routes = { ["GET /"] = function() return 200, timezones.date("Asia/Tokyo", "%R %Z", 0) end } }]]
    )
    tzdata.make(folder.path, "Z Asia/Tokyo 3:15 - TEST\n")
    local _ <close> = tzdata.use(folder.path)
    local c <close> = require "moonclave.sim".cluster { app = folder.path }
    assert.equal("03:15 TEST", c:command("show", { "Asia/Tokyo", "%R %Z", 0 }))
    assert.equal("03:15 TEST", c:request { path = "/" }.body)
  end)
end)

describe("the health problem `tzdata`", function()
  local APP = [[
local fsm = require "moonclave.fsm" { version = 1 }
local timezones = require "moonclave.timezones"
fsm.use("cron", require "moonclave.scheduler", { commands = { "tick" }, timezones = timezones })
function fsm.commands.tick() return timezones.offset("Test/Link", 0), timezones.offset("Test/Past", 0) end
function fsm.health() return { { timezones = { "Test/" .. "Data" } } } end
return fsm]]
  local ZONES = [[
Z Test/Code OFFSET - TEST
Z Test/Data 1 - TEST NEXT_YEAR
OFFSET - TEST
Z Test/Deleted OFFSET - TEST
Z Test/Past OFFSET - TEST 1990
1 - TEST
Z Test/Schedule OFFSET - TEST
L Test/Code Test/Link
]]

  cluster.it(
    "names the zones in use that have newer rules, until a deploy moves the schedules",
    function()
      local folder <close> = shell.folder()
      local _ <close> = tzdata.use(folder.path)
      local function install(release, offset)
        local values = { OFFSET = offset, NEXT_YEAR = os.date("*t").year + 1 }
        tzdata.make(folder.path, ZONES:gsub("[%u_]+", values), nil, release)
      end
      install("2026c", 1)
      shell.write(folder.path .. "/app.lua", APP)
      local c <close> = cluster.started { nodes = 1, app = folder.path .. "/app.lua" }
      local function health()
        return (select(2, cluster.moonclave("health", "--addr", c:address "n1")))
      end
      local function set(zone)
        local line = os.date("!0 9 1 %m *", os.time() + 90 * 86400)
        local body = ('{"name":"a","cron":"%s","command":"tick","timezone":"%s"}'):format(
          line,
          zone
        )
        return assert(tonumber(c:http("n1", "POST", "/v1/command/cron.set", body).body))
      end
      set "Test/Deleted"
      local due = set "Test/Schedule"
      assert.not_matches("tzdata", health())
      install("2026a", 2)
      assert.not_matches("tzdata", health())
      install("2026f", 2)
      assert.matches(
        "has tzdata 2026f, whose rules for Test/Data, Test/Link, Test/Schedule differ from the "
          .. "app's %(tzdata 2026c%).*deploy the app again",
        health()
      )
      assert.equal(0, cluster.moonclave("deploy", c.app, "-y", "--addr", c:address "n1"))
      assert.not_matches("tzdata", health())
      assert.matches(
        '"due":' .. due - 3600000,
        c:http("n1", "GET", "/v1/query/cron.get?name=a").body
      )
    end
  )
end)
