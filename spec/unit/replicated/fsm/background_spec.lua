-- A call that is too long for the foreground is repeated in the background, and its first attempt
-- leaves no trace.
local channel = require "moonclave.channel"
local fsm = require "native.machine"
local shell = require "support.shell"
local sql_file = require "native.sql_file"

local APP = fsm.bundle {
  ["fsm.lua"] = [[
local function run(state, code, ctx) return assert(load("local state, ctx = ... " .. code))(state, ctx) end
local fsm = { commands = { RUN = run }, queries = { RUN = run } }
function fsm.init()
  local big, list = {}, {}
  for i = 1, 3000 do big["k" .. i], list[i] = { n = i }, i * 7919 % 3001 end
  return { holder = { big = big }, list = list, n = 0 }
end
return fsm]],
}

local function new(steps, settings)
  local machine = fsm.new(settings)
  assert.same({ "ok" }, { machine:load(APP, {}, { time = 1000 }) })
  if steps then machine:set_run_limits(steps) end
  return machine
end

local WORK = "for _, v in pairs(state.holder.big) do v.n = v.n + math.random(9) end "

-- Asserts that `calls` give the same results and state with every limit of the foreground, and that
-- the first limit repeats a call.
local function same_with_every_limit(calls, settings)
  local whole = new(nil, settings)
  local expected = { calls(whole) }
  for i, steps in ipairs { 2500, 1, 20000 } do
    local machine = new(steps, settings)
    assert.same(expected, { calls(machine) })
    assert.same({ whole:hash(), whole:bytes() }, { machine:hash(), machine:bytes() })
    assert.is_true(machine:set_run_limits(steps) > 0 or i > 1, "no call was repeated")
  end
end

describe("a command that is repeated in the background has the same result", function()
  for title, code in pairs {
    ["if it writes"] = WORK .. "return state.holder.big.k7",
    ["if it catches errors"] = "return { pcall(function() " .. WORK .. " end) }",
    ["if it sorts with a comparator"] = "table.sort(state.list, function(a, b) return a > b end) "
      .. "return state.list[1]",
    ["if it matches a pattern"] = "return #('a'):rep(200):gsub('(a)%1a-a-b', '')",
    ["if it deletes a large table in one step"] = "state.holder = nil",
    ["if it moves a large table in one step"] = "state.other = state.holder",
    ["if it shifts a long list"] = "return table.remove(state.list, 2)",
    ["if it returns a large table"] = "return state.holder",
    ["if it stores one table many times"] = "local t = { 1 } for _ = 1, 10 do t = { t, "
      .. "t } end state.t = t",
    ["if it stores a value that is rejected"] = "local t = { type } for _ = 1, "
      .. "10 do t = { t, t } end "
      .. "t[3] = t return { pcall(function() state.t = t end) }",
    ["if it runs out of steps"] = "while true do state.n = state.n + 1 end",
  } do
    it(title, function()
      same_with_every_limit(
        function(machine) return machine:apply({ time = 1000, seed = 5 }, "RUN", code) end,
        { command_steps_max = 250000 }
      )
    end)
  end

  it("in a timer, which fires once, as does the expiry of a large table", function()
    for _, code in ipairs {
      ("ctx.every(50, 'RUN', %q)"):format(WORK .. "state.n = state.n + 1"),
      "expire(state, 'holder', 1050)",
    } do
      same_with_every_limit(function(machine)
        assert.equal("ok", (machine:apply({ time = 1000 }, "RUN", code)))
        machine:advance { time = 1060, index = 9, seed = 3 }
        return machine:query("RUN", "return { state.n, state.holder == nil }")
      end)
    end
  end)
end)

describe("a short call", function()
  it("runs only in the foreground, however large the state is", function()
    local machine = new(2500)
    assert.equal(
      "ok",
      (
        machine:apply(
          { time = 1000 },
          "RUN",
          "state.holder.big.k1 = { n = 1 } state.list[3001] = 1"
        )
      )
    )
    assert.same(
      { "ok", { n = 1 } },
      { table.unpack({ machine:query("RUN", "return state.holder.big.k1") }, 1, 2) }
    )
    assert.equal(0, machine:set_run_limits(2500))
  end)
end)

describe("a call whose steps are slow", function()
  it("moves to the background when it exceeds the foreground's time limit", function()
    local machine = new()
    machine:set_run_limits(1 << 40, false, 1)
    assert.equal("ok", (machine:query("RUN", "for _ = 1, 1000000 do end")))
    assert.equal(1, machine:set_run_limits(1))
  end)
end)

describe("a command that reads rows from the file", function()
  local FOREGROUND_STEPS = 250000 -- as in src/node/host/core/background.c
  local ROWS = fsm.bundle {
    ["fsm.lua"] = [[
local fsm = { commands = {} }
fsm.sql = { tables = { t = { columns = { id = "integer" }, key = { "id" } } } }
function fsm.commands.fill(_, _, ctx)
  for id = 1, 1000 do ctx.sql.put("t", { id = id }) end
end
function fsm.commands.read(_, rows, ctx)
  for id = 1, rows do assert(ctx.sql.get("t", { id = id })) end
end
function fsm.commands.scan(_, times, ctx)
  for _ = 1, times do
    assert(ctx.sql.get("t", { id = 1 }))
    for _ in ctx.sql.range("t", "all", { from = 2 }) do end
  end
end
return fsm]],
  }

  -- Runs a command that reads so many rows. Returns how many lookups it has made in the foreground
  -- and in the background. Each lookup in the foreground takes at least `delay_us`.
  local function count_lookups(rows, limit_us, delay_us, command)
    local folder <close> = shell.folder()
    local file <close>, machine = sql_file.new(folder.path), fsm.new()
    assert.equal("ok", machine:load(ROWS, {}, { index = 1 }))
    local bytes = machine:batch(1)
    assert.equal("ok", machine:apply({ index = 2 }, "fill"))
    assert(file:run "open")
    assert(file:run("write", { index = 2, bytes = bytes .. machine:batch(2) }))
    local counts = { [false] = 0, [true] = 0 }
    machine:set_run_limits(FOREGROUND_STEPS, false, limit_us)
    machine:follow_file(2, 2, function(is_in_background)
      counts[is_in_background] = counts[is_in_background] + 1
      local ready = channel.clock() + (is_in_background and 0 or delay_us or 0) / 1e6
      repeat
      until channel.clock() >= ready
      return file
    end)
    assert.equal("ok", machine:apply({ index = 3 }, command or "read", rows))
    return counts[false], counts[true]
  end

  it(
    "runs once if it makes 200 lookups",
    function() assert.same({ 200, 0 }, { count_lookups(200) }) end
  )

  it("moves to the background if it makes 1,000 lookups", function()
    local foreground, background = count_lookups(1000)
    assert.is_true(foreground < 250 and background > 750, foreground)
  end)

  it("keeps a row that it has read while it scans other rows again and again", function()
    local function lookups(times) return select(2, count_lookups(times, nil, nil, "scan")) end
    assert.equal(100 * (lookups(51) - lookups(50)), lookups(150) - lookups(50))
  end)

  it(
    "makes no further lookup in the foreground once a slow disk has used up its time",
    function()
      local foreground, background = count_lookups(40, 20000, 21000)
      assert.is_true(foreground <= 1 and background >= 39, foreground)
    end
  )
end)

describe("a query in the background", function()
  it("ends when it is interrupted, even within a C function", function()
    local machine =
      new(nil, { command_steps_max = 100000000000, query_steps_max = 100000000000 })
    machine:set_run_limits(2500, true)
    for _, code in ipairs {
      "while true do pcall(function() while true do end end) end",
      "return ('a'):rep(900):find(('a-'):rep(9) .. 'b')",
    } do
      assert.equal("timeout", (machine:query("RUN", code)))
    end
    machine:set_run_limits(2500)
    assert.equal(0, (select(2, machine:query("RUN", "return state.n"))))
  end)
end)
