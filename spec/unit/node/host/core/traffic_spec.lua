-- The history behind GET /v1/traffic, on a clock that the tests control.
local traffic = require "moonclave.node.monitor.traffic"

local START_MS, HOUR_MS = 1800000000000, 3600000

-- Returns a history of `ms` milliseconds. step(totals, at_ms) adds the events of two seconds.
local function history_of(ms, step)
  local history, now = traffic.new(), { errors = 0, fast = 0, slow = 0, index = 1 }
  for at = 0, ms, 2000 do
    step(now, at)
    traffic.sample(history, {
      wall_ms = START_MS + at,
      uptime_ms = at,
      requests = now.fast + now.slow,
      errors = now.errors,
      latency = { counts = { now.fast, 0, 0, 0, now.slow } },
      app = { index = now.index, hash = "hash" },
    })
  end
  return history
end

local function merged(ms, parts)
  return traffic.merge({ nodes = parts, unanswered = {} }, START_MS + ms)
end

local function call(kind, name, calls, errors)
  local row = { kind = kind, name = name, calls = calls, errors = errors }
  row.rejections, row.time_us, row.longest_us = 0, calls, 1
  return row
end

describe("the history of requests", function()
  it("adds the rates of nodes, and takes percentiles over all their requests", function()
    local busy = history_of(60000, function(now) now.fast = now.fast + 196 end)
    local slow = history_of(58000, function(now) now.slow = now.slow + 4 end)
    local report = merged(60000, { a = traffic.part(busy, {}), b = traffic.part(slow, {}) })
    assert.equal(12, #report.ranges[1].samples)
    for _, sample in ipairs(report.ranges[1].samples) do
      assert.same({ 100, 32, 768 }, { sample.requests_per_s, sample.p50_us, sample.p99_us })
    end
  end)

  it("shows hours later when errors began, and forgets what is older than a day", function()
    local history = history_of(25 * HOUR_MS, function(now, at)
      if at >= 20 * HOUR_MS then now.errors = now.errors + 2 end
    end)
    local samples = merged(25 * HOUR_MS, { a = traffic.part(history, {}) }).ranges[3].samples
    assert.equal(95, #samples)
    assert.equal(95, #history.rings[3])
    for _, sample in ipairs(samples) do
      assert.equal(sample.time_ms >= START_MS + 20 * HOUR_MS and 1 or 0, sample.errors_per_s)
    end
  end)

  it("marks a deploy once, just before the first node has seen it", function()
    local function part(ms)
      local function step(now, at) now.index = at >= ms and 7 or 1 end
      return traffic.part(history_of(20000, step), {})
    end
    local report = merged(20000, { a = part(8000), b = part(4000), restarted = part(0) })
    assert.same({ { time_ms = START_MS + 2000, index = 7, hash = "hash" } }, report.deploys)
  end)

  it("adds the calls of a route on all nodes, but counts a command once", function()
    local function part(count)
      local calls = { call("route", "GET /", count, 1), call("command", "put", count, 1) }
      return traffic.part(traffic.new(), calls)
    end
    local report = merged(0, { a = part(10), b = part(7) })
    assert.same({ call("route", "GET /", 17, 2), call("command", "put", 10, 1) }, report.calls)
  end)

  it("keeps a rare failing call when it omits calls of a very large app", function()
    local calls = {}
    for i = 1, 1000 do
      calls[i] = call("query", "q" .. i, 1001 - i, i // 1000)
    end
    local report = merged(0, { a = traffic.part(traffic.new(), calls) })
    assert.equal("q1000", report.calls[1].name)
    assert.is_true(report.calls_omitted)
  end)
end)
