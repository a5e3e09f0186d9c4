-- `next` returns the smallest key after the given one, whether it scans the table or has an index.
local support = require "support.units.fsm"
local value, failure = support.value, support.failure

local HELPERS = {
  before = [[
    local function filled(n) local t = {} for i = 1, n do t["k" .. i] = i end return t end
    local function size(t) local n = 0 for _ in next, t do n = n + 1 end return n end
    local FROZEN = filled(5000)]],
}

describe("next", function()
  it("moves past a float key", function()
    local body = "return (next({ [9.5] = 1, [10] = 2 }, 9.5))"
    assert.equal(10, value(body))
    assert.matches("invalid key to 'next'", (failure "return next({ 1 }, 0/0)"))
  end)

  it("visits and then drains 100,000 keys within the default step limit", function()
    local body = [[
      local t = filled(100000)
      local n = size(t)
      while next(t) do t[next(t)] = nil end
      return n]]
    assert.equal(100000, value(body, HELPERS))
  end)

  it("stays fast in nested loops, and while values are changed or deleted", function()
    local body = [[
      local t, sum = filled(5000), 0
      for k, v in next, t do
        if v % 1000 == 0 then sum = sum + size(FROZEN) + (size(t) > 0 and 1 or 0) end
        t[k] = v % 2 == 0 and -v or nil
      end
      state.t = t
      return { sum, size(t) }]]
    assert.same({ 25005, 2500 }, value(body, HELPERS))
  end)

  it("sees a key that is added after a loop, in whatever way", function()
    for _, statement in ipairs {
      "t.a = 1",
      "rawset(t, 'z', 1)",
      "table.insert(t, 1)",
      "table.move({ 1 }, 1, 1, 1, t)",
      "setmetatable({}, { __newindex = t }).a = 1",
      "table.insert(setmetatable({}, { __newindex = t }), 1)",
      "t.k1 = nil size(t) t.k1 = 1",
      "t.year, t.month, t.day = 2000, 1, 1 size(t) os.time(t)",
    } do
      local body = "local t = filled(5000) size(t) %s return size(t) - size(copy(t))"
      assert.equal(0, value(body:format(statement), HELPERS), statement)
    end
  end)

  it(
    "agrees with a search in Lua while keys come and go",
    function()
      value [[
      local t = {}
      for round = 1, 20000 do
        local from = math.random(0, 200)
        if round < 200 or math.random(60) == 1 then t[math.random(200) / 2] = round end
        if math.random(60) == 1 then t[math.random(2) == 1 and next(t) or from / 2] = nil end
        if round % 3 == 0 then from = 0 end
        local wanted = from + 1
        while wanted <= 200 and not t[wanted / 2] do wanted = wanted + 1 end
        local key, found = next(t, from > 0 and from / 2 or nil)
        assert(key == (wanted <= 200 and wanted / 2 or nil) and found == t[wanted / 2])
      end]]
    end
  )

  it("costs the same steps after a query has walked the same frozen table", function()
    local function steps(query)
      local body = "if command.n then assert(size(FROZEN) == command.n) end"
      local machine = support.machine(support.app(body, HELPERS.before))
      machine:query("run", query)
      assert.equal("ok", (machine:apply({}, "run", { n = 5000 })))
      return machine:steps()
    end
    assert.equal(steps {}, steps { n = 5000 })
    assert.equal(steps {}, steps { n = 0 })
  end)

  it(
    "gets three values from pairs, as in Lua",
    function()
      assert.same({ 3, 3 }, value "return { select('#', pairs {}), select('#', pairs(state)) }")
    end
  )

  it("rejects tables as keys, however its result is used", function()
    for _, use in ipairs { "return next(t) == nil", "local k = next(t) return k == nil" } do
      assert.matches("have no order", (failure("local t = { [{}] = 1, [{}] = 2 } " .. use)))
    end
  end)
end)
