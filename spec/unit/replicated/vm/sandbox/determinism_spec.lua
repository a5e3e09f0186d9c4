-- All nodes get the same outcome: commands are swept across each limit, on machines with different
-- histories. Every machine has a Lua state of its own, and so another seed for the hashes of its
-- strings.
local fsm = require "native.machine"
local merged = require "support.merged"
local support = require "support.units.fsm"

local MIB = 1 << 20
local SMALL = { value_bytes_max = MIB }
local ROOMY = { value_bytes_max = 16 * MIB }

-- The command and the query `run` execute BODY with the size `n`. So do the timer that `later`
-- sets, and `migrate`.
local APP = [[
local function deep(depth) return depth > 0 and 1 + deep(depth - 1) or 0 end
local function linger() for _ = 1, 20000 do end end
local function body(n, state, command, ctx)
  BODY
end
local function run(state, command, ctx) return body(command.n, state, command, ctx) end
return {
  version = VERSION,
  init = function()
    local rows = {}
    for i = 1, 300 do rows[i] = { id = i, name = "row " .. i } end
    return { rows = rows, done = 0 }
  end,
  migrate = function(state) body(SIZE, state) state.done = state.done + 1 return state end,
  commands = {
    run = function(state, ...) state.done = state.done + 1 return run(state, ...) end,
    later = function(_, command, ctx) ctx.after(1, "run", command) end,
  },
  queries = {
    run = run,
    names = function(_, n) local t = {} for i = 1, n do t[i] = "name " .. i end end,
    deep = function(_, n) return deep(n) end,
    wide = function(_, n) return select("#", table.unpack({}, 1, n)) end,
    litter = function() local a, b, c, d, e, f, g, h = ("x"):rep(300000):match "((((((((.*))))))))" end,
    rows = function(state, n) for i = 1, n do local _ = state.rows[i] end end,
  },
}]]

local function bundle_of(body, version, size)
  return fsm.bundle {
    ["fsm.lua"] = APP:gsub("%u+", { BODY = body, VERSION = version or 1, SIZE = size or 0 }),
  }
end

local function restarted(machine, bundle, settings)
  local hash, bytes = machine:snapshot_begin(), {}
  repeat
    local piece, more = machine:snapshot_step(1 << 20)
    bytes[#bytes + 1] = piece
  until not more
  machine:snapshot_end()
  local restored = fsm.new(settings)
  assert.equal("ok", (restored:restore_begin(bundle, {})))
  assert.equal("ok", (restored:restore_feed(table.concat(bytes))))
  assert.equal("ok", (restored:restore_finish({}, hash)))
  return restored
end

local function asked(name, ...)
  local arguments = { ... }
  return function(machine)
    machine:configure(ROOMY)
    for _, argument in ipairs(arguments) do
      assert.equal("ok", (machine:query(name, argument)))
    end
  end
end

-- A history runs before every command of its machine, and may return another machine with the same
-- state.
local HISTORIES = {
  { "only commands", function() end },
  { "a restored snapshot", restarted },
  {
    "the same as a query",
    function(machine, _, _, arguments) machine:query("run", arguments) end,
  },
  { "many short strings", asked("names", 12000) },
  { "a deep recursion", asked("deep", 9000) },
  { "a wide call", asked("wide", 70001) },
  { "leftovers on the stack", asked("litter", 0) },
  { "many handles", asked("rows", 300, 60) },
}

-- The ways to run a body. Each returns everything that a node reveals about the outcome.
local WAYS = {}

function WAYS.command(machine, arguments)
  local code, reply, bytes = machine:apply({}, "run", arguments)
  return code == "ok" and "ok" or reply.message, bytes
end

function WAYS.timer(machine, arguments)
  assert.equal("ok", (machine:apply({ time = 10 }, "later", arguments)))
  local fired = machine:advance { time = 20 }[1]
  return fired.code == "ok" and "ok" or fired.reply.message
end

function WAYS.exec(machine, arguments)
  local request =
    { code = ("command.run { n = %d }"):format(arguments.n), dry_run = true, differences = 10 }
  local preview = select(3, support.exec(machine, request))
  request.dry_run = false
  local code, reply, bytes = support.exec(machine, request)
  return code == "ok" and "ok" or reply.message, preview, bytes
end

function WAYS.migrate(machine, arguments, body)
  local code, text = machine:upgrade(bundle_of(body, machine:state().done + 2, arguments.n), {})
  return text and text:match "^migrate from version %d+: (.*)" or code
end

-- Finds the size at which the outcome of a case changes, and runs the sizes on both sides of it
-- after every history. The case has `body`; `limit`, a pattern for the failure; `low` and `high`,
-- two sizes with different outcomes; and optionally `settings` and `way`. If it has `setting`, the
-- size is the value of that setting instead of the body's n.
local function sweep(case)
  local bundle, way = bundle_of(case.body), WAYS[case.way or "command"]
  local function new_machine()
    local machine = fsm.new(ROOMY)
    assert.same({ "ok" }, { machine:load(bundle) })
    return machine
  end
  local function run(machine, size, history)
    local settings =
      merged(case.settings or SMALL, case.setting and { [case.setting] = size } or {})
    local arguments = { n = size }
    machine:configure(settings)
    machine = history and history(machine, bundle, settings, arguments) or machine
    machine:configure(settings)
    return machine, { way(machine, arguments, case.body) }
  end

  local scout, fits, fails = new_machine(), case.low, case.high
  if case.setting then
    fits, fails = fails, fits
  end
  while math.abs(fails - fits) > 1 do
    local middle = (fits + fails) // 2
    if select(2, run(scout, middle))[1] == "ok" then
      fits = middle
    else
      fails = middle
    end
  end

  local machines = {}
  for _, size in ipairs { fits, fails } do
    local first
    for i, history in ipairs(HISTORIES) do
      local outcome
      machines[i], outcome = run(machines[i] or new_machine(), size, history[2])
      outcome.hash = machines[i]:hash()
      first = first or outcome
      assert.same(first, outcome, ("size %d after %s"):format(size, history[1]))
    end
    if size == fits then assert.equal("ok", first[1]) end
    if size == fails then assert.matches(case.limit, first[1]) end
  end
  return fits
end

local KEYS = [[local t = {} for i = 1, n do t["k" .. i] = i end]]

describe("a command that allocates has the same outcome at the step limit", function()
  local STEPS = { command_steps_max = 150000 }

  -- After each of these, a string of n bytes takes the remaining steps. So the sweep finds a
  -- difference of one step.
  for _, case in ipairs {
    { "short strings", [[local t = {} for i = 1, 5000 do t[i] = "name " .. i end]] },
    {
      "a pattern that backtracks",
      [[assert(("x" .. (" "):rep(999) .. "x"):match "^(.-)%s*$")]],
    },
    {
      "parts of a long string",
      [[
      local s = ("ab\0"):rep(9000)
      for i = 1, 300 do assert(s:byte(i) and s:find("b", i, true) and utf8.offset(s, 9, i)) end
      assert(("z"):unpack(s, 900) and not pcall(string.unpack, "z", s .. "c", -1))]],
    },
    {
      "the index of next, and the numbers of tostring",
      [[
      local t = {}
      for _, row in next, state.rows do t[tostring(row)] = row.id end
      for key, id in next, t do assert(tostring(state.rows[id]) == key) end
      t.last = true
      while next(t) do t[next(t)] = nil end]],
    },
    {
      "tables that may shrink, depending on the hash seed",
      [[
      local all = {}
      for i = 1, 60 do
        local t = {}
        for j = 1, 128 do t["k" .. j] = j end
        for j = 1, 100 do t["k" .. j] = nil end
        t["new" .. i] = true
        all[i] = t
      end]],
    },
    {
      "tables that are added and removed as keys",
      [=[
      local set, list = {}, {}
      for i = 1, 3000 do
        list[i] = {}
        set[list[i]], set[i] = true, true
        if i % 3 > 0 then set[list[i // 2 + 1]] = nil end
      end]=],
    },
    {
      "closures and iterators",
      [[
      local all = {}
      for i = 1, 1000 do all[i] = { function() return i, all end, pairs { b = 1, a = 2 }, ("a b"):gmatch "%a" } end]],
    },
    { "handles", "local rows = {} for i, row in pairs(state.rows) do rows[i % 7] = row end" },
    {
      "handles that were collected",
      "for _ = 1, 30 do for _, row in pairs(state.rows) do local _ = row.id end end",
    },
    {
      "tables that were stored",
      "for i = 1, 200 do state.last = { i, { state.rows[i] } } end",
    },
    { "copies of the state", "local a, b = copy(state.rows), copy(state.rows)" },
    {
      "errors that were caught",
      [[
      local errors = {}
      for i = 1, 50 do errors[i] = select(2, pcall(load(("error('wrong') --"):rep(20)))) end]],
    },
  } do
    it(
      "for " .. case[1] .. " #extra",
      function()
        sweep {
          body = case[2] .. [[ local rest = ("x"):rep(n) linger()]],
          settings = STEPS,
          limit = "steps",
          low = 1000,
          high = 2 * MIB,
        }
      end
    )
  end

  it(
    "for a timer",
    function()
      sweep {
        body = KEYS,
        way = "timer",
        settings = STEPS,
        limit = "steps",
        low = 1000,
        high = 60000,
      }
    end
  )
end)

describe("a command has the same outcome on every node at value_bytes_max", function()
  local BLOCK = { value_bytes_max = 65536 }

  for _, body in ipairs {
    [[local s = ("x"):rep(30000) .. ("y"):rep(n)]],
    [[local s = table.concat { ("x"):rep(30000), ("y"):rep(n) }]],
    [[deep(3000) return pcall(string.format, "%s%s", ("x"):rep(30000), ("y"):rep(n)) and 1]],
  } do
    it(
      "for " .. body,
      function()
        sweep {
          body = body,
          settings = BLOCK,
          limit = "value_bytes_max",
          low = 1000,
          high = 60000,
        }
      end
    )
  end
end)

describe("a call has the same outcome on every node at the step limit", function()
  local function sweep_steps(body, way, setting)
    sweep {
      body = body,
      way = way,
      settings = ROOMY,
      setting = setting or "command_steps_max",
      limit = "steps",
      low = 2000,
      high = 400000,
    }
  end

  for _, case in ipairs {
    { "a loop", "" },
    { "strings", [[local s = "" for i = 1, 300 do s = s .. i end]] },
    {
      "pairs and next",
      "local t = { 1, 2, [4] = 4, a = 1, b = 2, [-1] = 3 } for _ in pairs(t) do next(t) end",
    },
    { "reads of the state", "for _, row in pairs(state.rows) do local _ = row.name end" },
    {
      "code that is loaded under a long name",
      [[for _ = 1, 20 do load(("-- the same text\n"):rep(40)) end]],
    },
    {
      "a copy that fails",
      [[
      local t = {}
      for i = 1, 50 do t["k" .. i] = { 1, 2, 3 } end
      t.self = t
      pcall(copy, t)]],
    },
    {
      "an assignment and a `next` that fail",
      [[
      local t = { [log] = 1 }
      for i = 1, 300 do t["k" .. i] = { 1, 2, 3 } end
      pcall(function() state.t = t end)
      moonclave._limited(1 << 40, next, tostring, t)]],
    },
  } do
    it("for " .. case[1], function() sweep_steps(case[2] .. " linger()") end)
  end

  it(
    "for a one-off transaction, with the same report",
    function()
      sweep_steps(
        "state.rows[7].id = n table.insert(state.rows, 290, table.remove(state.rows)) linger()",
        "exec"
      )
    end
  )

  it("for migrate", function() sweep_steps("linger()", "migrate", "migrate_steps_max") end)
end)

describe("a table that cannot be stored for several reasons", function()
  it("fails for the same reason, whichever key Lua visits first", function()
    local body = [[
      local t = { wrong = function() end }
      for i = 1, 3 do t["k" .. i] = { ("x"):rep(50000) } end
      return { pcall(function() state.t = t end) }]]
    local bundle, settings, replies = bundle_of(body), { state_bytes_max = 120000 }, {}
    for _ = 1, 30 do
      local machine = fsm.new()
      assert.same({ "ok" }, { machine:load(bundle) })
      machine:configure(settings)
      replies[(machine:apply({}, "run"))] = true
    end
    assert.same({ ok = true }, replies)
  end)
end)

describe("a command has the same outcome on every node at the stack limit", function()
  local registers = ("x, "):rep(150)

  for _, case in ipairs {
    { "nested calls", "deep(n)", 1000, 30000 },
    { "nested calls within a pcall", "return pcall(deep, n)", 1000, 30000 },
    {
      "large frames #extra",
      "local function f(d) local " .. registers .. "x if d > 0 then f(d - 1) end end f(n)",
      100,
      3000,
    },
    {
      "varargs #extra",
      [[
      local function f(d, ...) if d > 0 then f(d - 1, ...) else linger() end end
      f(3, table.unpack({}, 1, n))]],
      1000,
      90000,
    },
    {
      "calls through C",
      [[
      local function f(d) return d > 0 and ("x"):gsub("x", function() return f(d - 1) end) or "" end
      assert(pcall(f, n))]],
      50,
      400,
    },
    { "many results", [[assert(pcall(string.byte, ("x"):rep(200000), 1, n))]], 1000, 200000 },
  } do
    it(
      "for " .. case[1],
      function()
        sweep {
          body = case[2],
          settings = ROOMY,
          limit = "stack overflow",
          low = case[3],
          high = case[4],
        }
      end
    )
  end

  it(
    "for nested calls with a small value_bytes_max",
    function()
      sweep {
        body = "deep(n)",
        settings = { value_bytes_max = 65536 },
        limit = "stack overflow",
        low = 100,
        high = 30000,
      }
    end
  )
end)
