local cluster = require "support.cluster"
local uv = require "luv"

describe("the scheduler's cron lines", function()
  local next_time = dofile "examples/scheduler/cron.lua"
  local FRIDAY_NOON = 1798200000000 -- 25 December 2026

  for line, expected in pairs {
    ["* * * * *"] = "Fri 2026-12-25 12:01:00", ["*/7 * * * * *"] = "Fri 2026-12-25 12:00:07",
    ["30 6 * * 1-5"] = "Mon 2026-12-28 06:30:00", ["0 0 * * 7"] = "Sun 2026-12-27 00:00:00",
    ["0 12 25 12 *"] = "Sat 2027-12-25 12:00:00", ["0 0 29 2 *"] = "Tue 2028-02-29 00:00:00",
    ["0 0 13 * 5"] = "Fri 2027-01-01 00:00:00", ["5,9 1/10 * * *"] = "Fri 2026-12-25 21:05:00",
    ["0 0 31 2-6/3 *"] = "Mon 2027-05-31 00:00:00",
  } do
    it(line, function() assert.equal(expected, os.date("!%a %F %T", next_time(line, FRIDAY_NOON) // 1000)) end)
  end

  it("know the first of each month for 200 years", function()
    local time = 0
    for month = 1, 2400 do
      time = next_time("0 0 1 * *", time)
      assert.equal(("%d-%02d-01"):format(1970 + month // 12, month % 12 + 1), os.date("!%F", time // 1000))
    end
  end)

  it("are refused if they name no time", function()
    for _, line in ipairs { "", "60 * * * *", "*/0 * * * *", "5-1 * * * *", "1, * * * *", "x * * * *", "0 0 30 2 *" } do
      assert.equal("bad_request", select(2, pcall(next_time, line, 0)).code, line)
    end
  end)
end)

describe("the scheduler", function()
  cluster.it("repeats a call that failed, and goes on under the next leader", function()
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
        caller:write(("HTTP/1.0 %d X\r\ncontent-length: 0\r\n\r\n"):format(#times == 1 and 500 or 200))
      end)
    end)
    local c <close> = cluster.started { app = "examples/scheduler" }
    local body = ('{"name":"tick","cron":"* * * * * *","url":"http://127.0.0.1:%d/hook"}')
      :format(server:getsockname().port)
    local first = tonumber(c:http("n1", "POST", "/v1/command/set", body).body)
    cluster.eventually("two calls", function() return #times >= 2 end)
    assert.same({ first, first }, { times[1], times[2] })
    c:kill(c:leader())
    local last = times[#times]
    cluster.eventually("later calls", function() return times[#times] > last + 1000 end)
  end)
end)
