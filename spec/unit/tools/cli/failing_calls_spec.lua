-- The rule by which the health report names a call that keeps failing, on a simulated clock.
local failing = require "moonclave.node.monitor.failing"

describe("the tracker of failing calls", function()
  local tracker, now_ms, bugs, calls, generation

  -- Samples a route after more calls. Returns the number of its failures if it is reported.
  local function after(seconds, failures, successes)
    now_ms, bugs, calls = now_ms + seconds * 1000, bugs + failures, calls + failures + successes
    local row = { kind = "route", name = "GET /", generation = generation, rejections = 0 }
    row.bugs, row.errors, row.calls = bugs, bugs, calls
    tracker:sample { now_ms = now_ms, wall_ms = now_ms, calls = { row } }
    local call = tracker:list("n1")[1]
    return call and call.failures
  end

  local function note(kind, failures)
    return { { kind = kind, name = "GET /", failures = failures, since_ms = 0 } }
  end

  before_each(function()
    tracker, now_ms, bugs, calls, generation = failing.new(), 0, 0, 0, 1
    after(0, 0, 0)
  end)

  it("reports a daily call that always fails, until it succeeds", function()
    for _ = 1, 4 do
      assert.is_nil(after(1, 1, 0))
      assert.is_nil(after(86400, 0, 0))
    end
    assert.equal(5, after(1, 1, 0))
    assert.equal(5, after(86400, 0, 0))
    assert.is_nil(after(1, 0, 1))
  end)

  it("reports a busy call with few failures, until a minute has had none", function()
    after(1, 4, 10000)
    assert.equal(5, after(30, 1, 10000))
    assert.equal(5, after(59, 0, 10000))
    assert.is_nil(after(1, 0, 0))
  end)

  it("needs 100 successes from a call that has failed for only some callers", function()
    after(1, 4, 0)
    after(600, 1, 19)
    assert.equal(5, after(600, 0, 99))
    assert.is_nil(after(1, 0, 1))
  end)

  it("does not add up failures between which the call has recovered", function()
    for _ = 1, 10 do
      assert.is_nil(after(1, 1, 0))
      after(60, 0, 100)
    end
  end)

  it("forgets a call that nobody has made for 25 hours", function()
    assert.equal(5, after(1, 5, 0))
    assert.is_nil(after(25 * 3600, 0, 0))
  end)

  it("counts only the failures of the new app after a deploy", function()
    after(1, 9, 0)
    bugs, calls, generation = 0, 0, 2
    assert.equal(6, after(1, 6, 0))
  end)

  it("adds the failures of another node's route, until that node is silent", function()
    tracker:receive("n2", note("route", 3))
    assert.equal(5, after(1, 2, 0))
    assert.is_nil(after(10, 0, 0))
  end)

  it("counts a command's failure once, although every node runs the command", function()
    tracker:receive("n2", note("command", 5))
    tracker:receive("n3", note("command", 6))
    assert.equal(6, after(1, 0, 0))
  end)

  it("ignores malformed notes", function()
    for _, malformed in ipairs { 1, { 1 }, note({}, 9), note("route", 9.5) } do
      tracker:receive("n2", malformed)
      assert.is_nil(after(1, 0, 0))
    end
  end)
end)
