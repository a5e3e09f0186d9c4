-- moonclave.savepoint, limited, stoppable and stop.
local fsm = require "native.machine"
local support = require "support.fsm"
local value, failure = support.value, support.failure

local SAME = "local function same(...) return ... end"

describe("a savepoint", function()
  local function result(body) return value(body, { before = SAME }) end

  it(
    "returns what xpcall does, and keeps only the changes of the calls that return",
    function()
      assert.same(
        { { true, 3, "b" }, { false, "no!" }, { a = 1, c = 3 } },
        result [[
      local kept = { moonclave.savepoint(function(n)
        state.a = 1
        moonclave.savepoint(function() state.a, state.b = 2, 2; error "inner" end, same)
        state.c = n
        return n, "b"
      end, same, 3) }
      local undone = { moonclave.savepoint(function()
        moonclave.savepoint(function() state.d = 4 end, same)
        error("no", 0)
      end, function(err) return state.d and err .. "!" end) }
      return { kept, undone, state }]]
      )
    end
  )

  it(
    "leaves handles and iterators valid after a rollback",
    function()
      assert.same(
        { { n = 1 }, { n = 5 }, "z", true },
        result [[
      state.old, state.z = { n = 1 }, true
      local old, new, walk = state.old, { n = 5 }, range(state)
      moonclave.savepoint(function()
        old.n, state.old, state.new = 2, nil, new
        walk()
        error "no"
      end, same)
      state.again = new
      walk()
      return { old, state.again, (walk()), state.old == old }]]
      )
    end
  )

  it("rolls records back to the savepoint, not further, even after a long loop", function()
    local machine = support.machine(support.app(
      [[
      -- The garbage makes the collector end handles, so that their records could be packed again.
      local function walk() for i = 3000, 1, -1 do state["k" .. i].n = #("x"):rep(2000) % 7 end end
      if command == "fill" then
        for i = 1, 3000 do state["k" .. i] = { n = 1 } end
        return
      end
      for i = 1, 3000 do state["k" .. i].n = 2 end
      moonclave.savepoint(function() walk(); error "no" end, same)
      local sum = 0
      for _, record in pairs(state) do sum = sum + record.n end
      return sum]],
      SAME
    ))
    machine:apply({ index = 2 }, "run", "fill")
    assert.equal(6000, (select(2, machine:apply({ index = 3 }, "run", "walk"))))
  end)

  it(
    "is charged for the values that it restores, which are copies",
    function()
      assert.matches(
        "command_steps_max",
        (
          failure(
            [[
      state.large = ("x"):rep(100000)
      for _ = 1, 100 do moonclave.savepoint(function() state.large = nil; error "no" end, log) end]],
            { settings = { command_steps_max = 500000 } }
          )
        )
      )
    end
  )

  it(
    "is charged for its copy of the expiries within removed tables",
    function()
      assert.matches(
        "command_steps_max",
        (
          failure(
            [[
      local long = ("x"):rep(100000)
      state.removed = { [long] = 1 }
      expire(state.removed, long, 1 << 50)
      state.removed = nil
      for _ = 1, 1000 do moonclave.savepoint(type, log, 1) end]],
            { settings = { command_steps_max = 500000 } }
          )
        )
      )
    end
  )

  it("costs the same steps on a node whose records are packed", function()
    local app = support.app(
      [[
      for i = 1, 40 do
        if command == "fill" then state[i] = { a = { n = i, s = ("x"):rep(500) }, b = { n = 1 } } else
          moonclave.savepoint(function() state[i].b.n, state[i].a = 2, nil; state[i] = 1; error "no" end, same)
        end
      end]],
      SAME
    )
    local machine, restored = support.machine(app), fsm.new()
    machine:apply({ index = 2 }, "run", "fill")
    machine:steps() -- This resets the peak.
    local hash = machine:snapshot_begin()
    restored:restore_begin(fsm.bundle { ["fsm.lua"] = app })
    restored:restore_feed((machine:snapshot_step(1 << 30)))
    machine:snapshot_end()
    assert.equal("ok", restored:restore_finish({}, hash))
    local function outcome(one)
      return { one:apply({ index = 3 }, "run"), one:steps(), one:hash() }
    end
    assert.same(outcome(machine), outcome(restored))
  end)

  it("does not let a query write, and does not catch the step limit", function()
    local machine = support.machine(
      support.app("return { moonclave.savepoint(rawset, same, state, 1, 1) }", SAME)
    )
    assert.matches("a query cannot change the state", select(2, machine:query "run")[2])
    assert.matches(
      "command_steps_max",
      (
        failure(
          "moonclave.savepoint(function() while true do end end, log)",
          { settings = { command_steps_max = 20000 } }
        )
      )
    )
  end)
end)

-- One machine runs random changes, some of them in savepoints that fail. A second machine runs only
-- the changes that are not rolled back.
describe("random changes in savepoints that fail", function()
  local APP = [[
    local KEYS = { "a", "b", "c", 1, 2, 3, 5 }
    local function pick(t, n)
      for _ = 1, n % 4 do
        n = n // 4
        local inner = t[KEYS[n % 3 + 1 + n // 3 % 2 * 3] ]
        t = type(inner) == "table" and inner or t
      end
      return t, KEYS[n % 7 + 1], #t
    end
    local function made(n)
      local nested = { a = { b = { c = n } }, b = { {}, { a = 1 } } }
      return ({ n, "s" .. n, {}, { a = n, b = "x" }, { 3, 1, 2 }, nested })[n % 6 + 1]
    end
    local CHANGES = {
      function(t, k, n) t[k] = made(n) end,
      function(t, k, n) t[k] = made(n) end,
      function(t, k) t[k] = nil end,
      function(t, k) t[k] = math.type(t[k]) and t[k] ~ 1 or t[k] end,
      function(t, _, n) table.insert(t, made(n)); table.insert(t, n) end,
      function(t, _, n) table.insert(t, 1, made(n)) end,
      function(t) table.remove(t, math.min(#t, 1)) end,
      function(t) table.sort(t, function(a, b) return type(a) < type(b) end) end,
      function(t, k, n, c) t[k] = c.held[n % 2] end,
      function(t, k, n, c) c.held[n % 2], t[k] = t[k], nil end,
      function(t, k, n) expire(t, k, n % 3 > 0 and 1000 + n or nil) end,
      function(_, _, n, c) expire(c.held[n % 2], "a", n % 3 > 0 and n or nil) end,
      function(_, _, n, c) c.ctx.after(1000 + n, "run", {}) end,
      function(_, _, n, c) c.ctx.cancel(n % 9) end,
      function(_, _, n, c) c.ctx.sql.put("log", { id = n }) end,
    }
    local function run(state, steps, c)
      for _, step in ipairs(steps) do
        local held = { [0] = c.held[0], c.held[1] }
        if step.limit then -- The steps run out anywhere, also within a change.
          moonclave.limited(step.limit, function() while true do run(state, step.steps, c) end end, tostring)
          c.held = held
        elseif step.steps then
          if not moonclave.savepoint(function() run(state, step.steps, c); assert(not step.fails) end, tostring) then
            c.held = held
          end
        else
          local t, k = pick(state, step[2])
          pcall(CHANGES[step[1] % #CHANGES + 1], t, k, step[3], c)
        end
      end
    end
    return {
      sql = { tables = { log = { key = { "id" }, columns = { id = "integer" } } } },
      init = function(_, ctx) ctx.after(9000, "run", {}) return {} end,
      commands = { run = function(state, command, ctx)
        run(state, command.steps, { ctx = ctx, held = {} })
        assert(not command.fails)
      end },
    }]]

  -- Returns a block of steps, and the same without the blocks that fail.
  local function block(depth)
    local all, kept = {}, {}
    for i = 1, math.random(8) do
      local one = { math.random(1000), math.random(1 << 20), math.random(1000) }
      all[i] = one
      if depth < 3 and math.random(4) == 1 then
        all[i], one = block(depth + 1)
      end
      kept[#kept + 1] = not one.fails and one or nil
    end
    local fails = math.random(depth == 0 and 6 or 2) == 1
    local limit = fails and math.random(4) == 1 and math.random(1000, 2000) or nil
    return { steps = all, fails = fails, limit = limit }, { steps = kept, fails = fails }
  end

  it(
    "leave no trace in the state, the timers, the rows or a snapshot that is being written",
    function()
      for seed = 1, (tonumber(os.getenv "MOONCLAVE_COMMANDS") or 20000) // 2500 do
        math.randomseed(seed)
        local machines, written, committed = {}, { {}, {} }, 0
        for i = 1, 2 do
          machines[i] = support.machine(APP, { entry = { index = 1, time = 0 } })
        end
        for index = 2, 200 do
          local commands, seen = { block(0) }, {}
          for i, machine in ipairs(machines) do
            if index % 20 == 2 then machine:snapshot_begin() end
            local code = machine:apply({ index = index, time = 0 }, "run", commands[i])
            table.insert(written[i], (machine:snapshot_step(index % 20 == 1 and 1 << 30 or 64)))
            if index % 20 == 1 then machine:snapshot_end() end
            seen[i] = {
              code,
              machine:hash(),
              machine:bytes(),
              machine:changes(index),
              index % 20 == 1 and table.concat(written[i]),
            }
          end
          assert.same(seen[2], seen[1], ("seed %d, entry %d"):format(seed, index))
          committed = committed + (seen[1][1] == "ok" and 1 or 0)
        end
        assert.is_true(committed > 100)
      end
    end
  )
end)

describe("a limited savepoint", function()
  local OPTIONS = { before = SAME, settings = { command_steps_max = 1000000 } }

  it(
    "rolls back an endless loop or recursion despite pcall, and the command continues",
    function()
      local reply = value(
        [[
      local function deeper() return 1 + deeper() end
      local function forever() state.a = 1 while true do pcall(function() while true do end end) end end
      state.loop = { moonclave.limited(5000, forever, same) }
      state.deep = { moonclave.limited(200000, deeper, same) }
      state.fine = { moonclave.limited(5000, same, same, 7) }
      return state]],
        OPTIONS
      )
      assert.same(
        { false, false, { true, 7 } },
        { reply.loop[1], reply.deep[1], reply.fine, reply.a }
      )
      assert.matches(
        "^fsm.lua:%d+: more than 5000 steps: is there an endless loop",
        reply.loop[2]
      )
      assert.matches("stack overflow", reply.deep[2])
    end
  )

  it("uses the same steps on every node, even if it ends within a table copy", function()
    local app = support.app(
      [[
      local t = {}
      for i = 1, 200 do t["k" .. i] = i % 7 == 0 and { ("x"):rep(i), i } or i end
      for steps = 1000, 9000, 137 do
        moonclave.limited(steps, function() state[steps] = copy(t); state.last = copy(t) end, same)
      end]],
      SAME
    )
    local seen = {}
    for i = 1, 4 do
      local machine = support.machine(app)
      seen[i] = { machine:apply({ index = 2 }, "run"), machine:steps(), machine:hash() }
      assert.same({ "ok", seen[1][2], seen[1][3] }, seen[i])
    end
  end)

  it(
    "counts against the command's step limit",
    function()
      assert.matches(
        "more than 1000000 steps %(command_steps_max",
        (
          failure(
            "for _ = 1, 11 do moonclave.limited(100000, function() while true do "
              .. "end end, same) end",
            OPTIONS
          )
        )
      )
    end
  )
end)

describe("moonclave.stop", function()
  it(
    "unwinds pcall, xpcall, load and savepoints, up to the innermost stoppable",
    function()
      assert.same(
        { kept = true, closed = true, results = { 1, "nil", "later" } },
        value(
          [[
      local function deep()
        local _ <close> = setmetatable({}, { __close = function() assert(pcall(same)) end })
        state.undone = true
        pcall(xpcall, load, function() state.handled = true end, moonclave.stop)
        state.went_on = true
      end
      moonclave.stoppable(function()
        local results = table.pack(moonclave.stoppable(function()
          local _ <close> = setmetatable({}, { __close = function() state.closed = true; error "ignored" end })
          state.kept = true
          moonclave.savepoint(deep, same)
        end, same))
        state.results = { results.n, tostring(results[1]), select(2, pcall(error, "later")) }
      end, same)
      return state]],
          { before = SAME }
        )
      )
    end
  )

  it("ends moonclave.pure, which works only within a stoppable", function()
    assert.equal(
      1,
      value(
        "moonclave.stoppable(function() moonclave.stop(moonclave.pure(true)) end, same) "
          .. "return math.random(1)",
        { before = SAME }
      )
    )
    assert.matches("only within moonclave.stoppable", (failure "moonclave.pure(true)"))
  end)

  it("is an error outside of a stoppable, which otherwise works like xpcall", function()
    assert.matches(
      "fsm.lua:%d+: moonclave.stop works only within moonclave.stoppable",
      (failure "moonclave.stop()")
    )
    assert.same(
      { { true, 1 }, { false, "NO" } },
      value(
        "return { { moonclave.stoppable(math.abs, log, -1) }, { moonclave.stoppable(error, "
          .. 'string.upper, "no") } }'
      )
    )
  end)
end)
