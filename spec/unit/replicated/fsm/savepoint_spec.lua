-- moonclave._savepoint, _limited, _stoppable and _stop.
local fsm = require "native.machine"
local support = require "support.units.fsm"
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
      local kept = { moonclave._savepoint(function(n)
        state.a = 1
        moonclave._savepoint(function() state.a, state.b = 2, 2; error "inner" end, same)
        state.c = n
        return n, "b"
      end, same, 3) }
      local undone = { moonclave._savepoint(function()
        moonclave._savepoint(function() state.d = 4 end, same)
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
      moonclave._savepoint(function()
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
      moonclave._savepoint(function() walk(); error "no" end, same)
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
      for _ = 1, 100 do moonclave._savepoint(function() state.large = nil; error "no" end, log) end]],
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
      for _ = 1, 1000 do moonclave._savepoint(type, log, 1) end]],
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
          moonclave._savepoint(function() state[i].b.n, state[i].a = 2, nil; state[i] = 1; error "no" end, same)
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
      support.app("return { moonclave._savepoint(rawset, same, state, 1, 1) }", SAME)
    )
    assert.matches("a query cannot change the state", select(2, machine:query "run")[2])
    assert.matches(
      "command_steps_max",
      (
        failure(
          "moonclave._savepoint(function() while true do end end, log)",
          { settings = { command_steps_max = 20000 } }
        )
      )
    )
  end)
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
      state.loop = { moonclave._limited(5000, forever, same) }
      state.deep = { moonclave._limited(200000, deeper, same) }
      state.fine = { moonclave._limited(5000, same, same, 7) }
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
        moonclave._limited(steps, function() state[steps] = copy(t); state.last = copy(t) end, same)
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
            "for _ = 1, 11 do moonclave._limited(100000, function() while true do "
              .. "end end, same) end",
            OPTIONS
          )
        )
      )
    end
  )
end)

describe("moonclave._stop", function()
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
        pcall(xpcall, load, function() state.handled = true end, moonclave._stop)
        state.went_on = true
      end
      moonclave._stoppable(function()
        local results = table.pack(moonclave._stoppable(function()
          local _ <close> = setmetatable({}, { __close = function() state.closed = true; error "ignored" end })
          state.kept = true
          moonclave._savepoint(deep, same)
        end, same))
        state.results = { results.n, tostring(results[1]), select(2, pcall(error, "later")) }
      end, same)
      return state]],
          { before = SAME }
        )
      )
    end
  )

  it("ends moonclave._pure, which works only within a stoppable", function()
    assert.equal(
      1,
      value(
        "moonclave._stoppable(function() moonclave._stop(moonclave._pure(true)) end, same) "
          .. "return math.random(1)",
        { before = SAME }
      )
    )
    assert.matches("only within moonclave._stoppable", (failure "moonclave._pure(true)"))
  end)

  it("is an error outside of a stoppable, which otherwise works like xpcall", function()
    assert.matches(
      "fsm.lua:%d+: moonclave._stop works only within moonclave._stoppable",
      (failure "moonclave._stop()")
    )
    assert.same(
      { { true, 1 }, { false, "NO" } },
      value(
        "return { { moonclave._stoppable(math.abs, log, -1) }, { moonclave._stoppable(error, "
          .. 'string.upper, "no") } }'
      )
    )
  end)
end)
