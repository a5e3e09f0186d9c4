-- Which node checks an invariant, how often, and what the reports say, on a virtual clock.
local app = require "moonclave.node.monitor.app"
local invariants = require "moonclave.node.monitor.invariants"

local TABLE, OTHER_TABLE = 1 << 63, 2

local function rows(n, took_ms) return { body = { { n = n } }, took_us = (took_ms or 1) * 1000 } end
local function failure(code, took_ms)
  return { body = { code = code, message = "the value 7" }, took_us = (took_ms or 1) * 1000 }
end

-- Returns a cluster whose first node leads. An invariant's statement is its name, and `outcomes`
-- has what it returns.
local function new(size, outcomes)
  local c = { nodes = {}, outcomes = outcomes, now_ms = 1000, applied = 1, app_index = 0 }

  function c.deploy(statements)
    c.app_index = c.app_index + 1
    for _, node in ipairs(c.nodes) do
      node.tracker:set_app(statements)
    end
  end

  function c.write(tables)
    c.applied = c.applied + 1
    for _, node in ipairs(c.nodes) do
      node.changed = node.changed | tables
    end
  end

  local function step(node)
    local outcome = node.ends_ms and node.ends_ms <= c.now_ms and node.outcome or nil
    if outcome then node.ends_ms = nil end
    local result = node.tracker:step {
      id = node.id,
      now_ms = c.now_ms,
      app_index = c.app_index,
      applied = c.applied,
      changed = node.changed,
      generation = 1,
      can_read = not node.cannot_read,
      is_alone = size == 1,
      is_ready = true,
      leads = node.id == "n1",
      outcome = outcome,
    }
    node.changed = 0
    if result.select then
      assert.is_nil(node.ends_ms)
      local name = result.select:match "FROM %((%l+)%)"
      node.outcome = c.outcomes[name]
      node.outcome.tables = TABLE
      node.ends_ms = c.now_ms + node.outcome.took_us // 1000
      node.runs[name] = (node.runs[name] or 0) + 1
      node.busy_ms = node.busy_ms + node.outcome.took_us // 1000
    end
    for _, other in ipairs(result.note and c.nodes or {}) do
      if other ~= node and not other.is_down then other.tracker:receive(result.note) end
    end
  end

  -- Runs for that long, while those tables are written. Returns who has checked meanwhile.
  function c.run(seconds, tables)
    for _, node in ipairs(c.nodes) do
      node.runs, node.busy_ms = {}, 0
    end
    for _ = 1, seconds * 4 do
      c.now_ms = c.now_ms + 250
      c.write(tables or 0)
      for _, node in ipairs(c.nodes) do
        if not node.is_down then step(node) end
      end
    end
    local ids = {}
    for _, node in ipairs(c.nodes) do
      ids[#ids + 1] = next(node.runs) and node.id or nil
    end
    return table.concat(ids, " ")
  end

  -- Returns the problems that the leader reports, as text.
  function c.problems()
    local texts = {}
    local status = { invariants = c.nodes[1].tracker:results(), tasks = {} }
    for i, one in ipairs(app.problems(status)) do
      texts[i] = ("%s %s"):format(one.severity, one.text)
    end
    return table.concat(texts, "\n")
  end

  local statements = {}
  for name in pairs(outcomes) do
    statements[name] = name
  end
  for i = 1, size do
    c.nodes[i] = { id = "n" .. i, tracker = invariants.new(), changed = 0 }
  end
  c.deploy(statements)
  c.run(10)
  return c
end

describe("the check of invariants", function()
  it("runs on one follower, and on the leader only if no follower can", function()
    local c = new(3, { a = rows(0) })
    assert.equal("n2", c.run(20, TABLE))
    for _, change in ipairs {
      { 2, "is_down", true, "n3" },
      { 3, "cannot_read", true, "n1" },
      { 2, "is_down", false, "n2" },
    } do
      c.nodes[change[1]][change[2]] = change[3]
      c.run(10, TABLE)
      assert.equal(change[4], c.run(20, TABLE))
    end
    assert.equal("n1", new(1, { a = rows(0) }).run(2, TABLE))
  end)

  it("is repeated only after its tables have changed, or if it reads the clock", function()
    local c = new(3, { a = rows(0) })
    assert.equal("", c.run(60, OTHER_TABLE))
    c.outcomes.a.reads_clock = true
    c.write(TABLE)
    c.run(5)
    assert.equal("n2", c.run(5))
  end)

  it(
    "takes under 5% of the time, in which slow invariants leave quick ones their turn",
    function()
      local c =
        new(1, { a = rows(0, 1), b = rows(0, 1000), c = rows(0, 4000), d = rows(0, 9000) })
      c.run(3600, TABLE)
      local node = c.nodes[1]
      assert.near(0.045, node.busy_ms / 3600000, 0.005)
      assert.is_true(node.runs.a > 500 and node.runs.d >= 9)
    end
  )

  it("reports a broken invariant until a repair, or until a deploy changes it", function()
    local c = new(3, { a = rows(2), b = rows(0, 5000) })
    local text =
      "critical the invariant a is broken by 2 rows: see `moonclave sql --invariant a`"
    assert.equal(text, c.problems())
    c.deploy { a = "a" }
    assert.equal(text, c.problems())
    c.outcomes.a = rows(0)
    c.run(10, TABLE)
    assert.equal("", c.problems())

    c.outcomes.a = rows(1000)
    c.run(5, TABLE)
    assert.matches("at least 1000 rows", c.problems())
    c.deploy { a = "b" }
    assert.equal("", c.problems())
  end)

  it("never takes a slow or failing SELECT for one that holds, or for a repair", function()
    for code, text in pairs { timeout = "is too slow", bad_request = "its SELECT fails" } do
      for before, after in pairs { [0] = false, [3] = 3 } do
        local c = new(3, { a = rows(before) })
        c.outcomes.a = failure(code)
        c.run(5, TABLE)
        assert.matches("warning the invariant a [^\n]*" .. text, c.problems())
        assert.not_matches("the value", c.problems())
        assert.equal(after or nil, c.nodes[1].tracker:results().a.rows)

        c.outcomes.a = rows(0)
        c.run(5)
        assert.equal("", c.problems())
      end
    end
  end)

  it("cuts a long error between two characters", function()
    local c = new(
      1,
      { a = { body = { code = "bad_request", message = "x" .. ("é"):rep(200) }, took_us = 0 } }
    )
    assert.equal("x" .. ("é"):rep(99), c.nodes[1].tracker:results().a.error)
  end)

  it("says that an invariant waits for its check, as during an import", function()
    local c = new(3, { a = { took_us = 0 } })
    c.run(10)
    assert.equal("note the invariant a has not been checked yet", c.problems())
    c.run(300)
    assert.equal("warning the invariant a has waited 5 minutes for its check", c.problems())
    c.outcomes.a = rows(0)
    c.run(3)
    assert.equal("", c.problems())
  end)

  it("moves to another node if a SELECT never starts", function()
    local c = new(3, { a = rows(0) })
    c.outcomes.a = rows(0, 3600000)
    c.run(5, TABLE)
    c.outcomes.a = rows(1)
    assert.equal("n3", c.run(100))
    assert.matches("broken by 1 row:", c.problems())
  end)
end)
