-- Within a command, tables of the state behave as tables do in Lua.
local depth = require "support.depth"
local fsm = require "moonclave.fsmcore"
local support = require "support.units.fsm"
local value, failure = support.value, support.failure

-- Returns the state that a command leaves.
local function state_after(body, options)
  local code, reply, machine = support.run(body, options)
  assert(code == "ok", type(reply) == "table" and reply.message)
  return machine:state()
end

describe("a Lua table that is assigned into the state", function()
  it("receives later writes, as in the get-or-create idiom", function()
    local code, balance, machine = support.run(
      [[
      state.accounts = {}
      local a = account(state, "ann"); a.balance = a.balance + 100; return a.balance]],
      {
        before = [[
      local function account(state, name)
        local a = state.accounts[name]
        if not a then a = { balance = 0 }; state.accounts[name] = a end
        return a
      end]],
      }
    )
    assert.same(
      { "ok", 100, { accounts = { ann = { balance = 100 } } } },
      { code, balance, machine:state() }
    )
  end)

  it(
    "becomes that table of the state, as do the tables nested in it",
    function()
      assert.same(
        { x = { inner = { n = 3 }, list = { 1, 2 } } },
        state_after [[
      local inner, list = { n = 1 }, { 2 }
      local t = { inner = inner, list = list, gone = true }
      state.x = t
      assert(state.x == t and rawequal(state.x.inner, inner) and ({ [list] = true })[state.x.list])
      state.x.inner.n = 2
      inner.n = inner.n + 1
      rawset(t, "gone", nil)
      table.insert(list, 1)
      table.sort(list)]]
      )
    end
  )

  it(
    "may be the command's own arguments",
    function()
      assert.same(
        { doc = { tags = { "a", "b" }, at = 2 } },
        state_after(
          [[
      state.doc = command
      command.at = ctx.index
      table.insert(command.tags, "b")]],
          { arguments = { tags = { "a" } } }
        )
      )
    end
  )

  it("works with every function that takes a table", function()
    assert.same(
      { 3, 3, 3, 1, "a-b-c", "b", 2, { "a", "b", "c" }, "b", "nil", 9, "x b" },
      value [[
      local t, options, names = { "a", "b", "c" }, { limit = 2 }, { a = "x" }
      state.t, state.options, state.names = t, options, names
      expire(t, 2, 9)
      return { #t, rawlen(t), count(t), next(t), table.concat(t, "-"), rawget(t, 2), count(t, options), copy(t),
        select(2, at(t, 2)), tostring(getmetatable(t)), expires(state.t, 2), (("a b"):gsub("%a", names)) }]]
    )
    for _, reject in ipairs { "return nil, e", "error(e)", "error(state.last)" } do
      local code, reply = support.run("local e = { code = 'busy' } state.last = e " .. reject)
      assert.same({ "rejected", "busy" }, { code, reply.code })
    end
  end)

  it("can still be iterated by a loop that began before the assignment", function()
    for _, walk in ipairs { "pairs", "range", "ipairs" } do
      assert.equal(
        6,
        value(([[
        local t, sum = { 1, 2, 3 }, 0
        for _, n in %s(t) do state.t, sum = t, sum + n end
        return sum]]):format(walk))
      )
    end
  end)

  it(
    "stays a Lua table if the assignment fails",
    function()
      assert.same(
        { 1, "function" },
        value [[
      local t = { inner = { 1 }, f = log }
      assert(not pcall(function() state.t = t end))
      setmetatable(t.inner, {})
      return { t.inner[1], type(t.f) }]]
      )
    end
  )

  it("is rejected if it would lose a metamethod, or is a metatable itself", function()
    for _, event in ipairs { "__eq", "__tostring", "__newindex" } do
      assert.matches(
        "a table with a metatable is not plain data",
        (failure(("state.t = setmetatable({}, { %s = log })"):format(event)))
      )
    end
    assert.matches(
      "a metatable is not plain data",
      (
        failure(
          "local meta = { __index = { n = 1 } } local t = setmetatable({}, "
            .. "meta) state.meta = meta"
        )
      )
    )
    assert.matches(
      "cannot be a metatable: use copy",
      (failure "local t = {} state.t = t setmetatable({}, t)")
    )
  end)

  it("is rejected if it has a metatable that only serves as a tag", function()
    assert.matches(
      "a table with a metatable is not plain data",
      (
        failure(
          "local p = setmetatable({}, Point) state.p = p return getmetatable(p) == Point",
          { before = "local Point = {}" }
        )
      )
    )
    assert.matches("a table with a metatable is not plain data", (failure [[
      local meta = setmetatable({ __index = { n = 1 } }, {})
      local t = setmetatable({}, meta)
      state.meta = meta
      return t.n]]))
  end)

  it("stays frozen if the app created it while loading, and the error names copy", function()
    local options = { before = "local DEFAULTS = { tags = {} }" }
    assert.same(
      { t = { tags = {} } },
      state_after("state.t = DEFAULTS assert(state.t == DEFAULTS)", options)
    )
    assert.matches(
      "store copy(t)",
      (failure("state.t = DEFAULTS state.t.tags[1] = 1", options)),
      1,
      true
    )
    assert.same(
      { t = { tags = { 1 } } },
      state_after("state.t = copy(DEFAULTS) state.t.tags[1] = 1", options)
    )
  end)
end)

describe("a table in two places of the state", function()
  it("shows a later write of the same command in both places", function()
    local both = { a = { inner = { n = 2 } }, b = { inner = { n = 2 } } }
    for _, body in ipairs {
      "local t = { inner = { n = 1 } } state.a, state.b = t, t t.inner.n = 2",
      "state.a = { inner = { n = 1 } } state.b = state.a state.b.inner.n = 2",
      "state.a = { inner = { n = 1 } } state.b = { inner = state.a.inner } state.a.inner.n = 2",
    } do
      assert.same(both, state_after(body))
    end
    assert.same(
      { t = { { n = 2 }, { n = 2 } } },
      state_after "local r = { n = 1 } state.t = { r, r } r.n = 2"
    )
  end)

  it("appears in full in a result, in a timer's arguments and in a copy", function()
    local code, reply, machine = support.run [[
      if command.kept then state.seen = command return end
      state.a = { n = 1 }
      state.b = { kept = state.a }
      ctx.after(0, "run", state.b)
      local copied, taken = copy(state.b), state.b
      state.a.n, state.b = 2, nil
      return { copied, taken }]]
    assert.same({ "ok", { { kept = { n = 1 } }, { kept = { n = 2 } } } }, { code, reply })
    machine:advance { index = 3, time = 10 }
    assert.same({ kept = { n = 1 } }, machine:state().seen)
  end)

  it("shares the expiries of its keys, but each place has its own expiry", function()
    local _, _, machine = support.run [[
      state.a = { x = 1, y = 2 }
      state.b = state.a
      expire(state.b, "x", 10)
      expire(state, "b", 20)]]
    machine:advance { index = 3, time = 10 }
    assert.same({ a = { y = 2 }, b = { y = 2 } }, machine:state())
    machine:advance { index = 4, time = 20 }
    assert.same({ a = { y = 2 } }, machine:state())
  end)

  it("becomes two tables when the command ends", function()
    local _, _, machine =
      support.run "if state.a then state.a.n = 2 else state.a = { n = 1 } state.b = state.a end"
    machine:apply({ index = 3 }, "run")
    assert.same({ a = { n = 2 }, b = { n = 1 } }, machine:state())
  end)

  it("may contain itself during a command, but not when the command ends", function()
    assert.same(
      { a = {} },
      state_after "state.a = {} state.a.me = state.a assert(state.a.me.me) state.a.me = nil"
    )
    assert.equal(
      "state.a[3].up: the assigned table is nested too deep, or within itself: "
        .. "assign copy(t) instead, and keep it to 128 levels of tables "
        .. "(24 before `moonclave upgrade finalize`)",
      (failure "state.a = { [3] = {} } state.a[3].up = state.a")
    )
  end)

  it(
    "cannot grow the state beyond what the step limit allows",
    function()
      assert.matches(
        "command_steps_max",
        (
          failure(
            [[
      state[1] = { 1 }
      for i = 2, 20 do state[i] = { state[i - 1], state[i - 1], state[i - 1], state[i - 1] } end]],
            { settings = { command_steps_max = 200000 } }
          )
        )
      )
    end
  )
end)

describe("random commands", function()
  local COMMANDS = depth(2000, 20000)
  local TABLES_MAX, DEPTH_MAX = 30, 128

  local function copy(t)
    if type(t) ~= "table" then return t end
    local made = {}
    for key, inner in pairs(t) do
      made[key] = copy(inner)
    end
    return made
  end

  local function equal(a, b)
    if type(a) ~= "table" or type(b) ~= "table" then return a == b end
    for key, inner in pairs(a) do
      if not equal(inner, b[key]) then return false end
    end
    for key in pairs(b) do
      if a[key] == nil then return false end
    end
    return true
  end

  -- Returns how many tables a tree with these contents has, or nil if it is too deep or has a
  -- cycle.
  local function size(t, level)
    if level > DEPTH_MAX then return nil end
    local count = 1
    for _, inner in pairs(t) do
      local below = type(inner) ~= "table" and 0 or size(inner, level + 1)
      if not below then return nil end
      count = count + below
    end
    return count
  end

  -- Returns a function that writes a piece of a snapshot. After the last piece it checks the
  -- snapshot and returns true.
  local function snapshot(machine, bundle)
    local expected, hash, parts = machine:encode(), machine:snapshot_begin(), {}
    return function()
      local more
      parts[#parts + 1], more = machine:snapshot_step(100)
      if more then return false end
      machine:snapshot_end()
      local restored = require("native.machine").new()
      assert.equal("ok", (restored:restore_begin(bundle, { index = 1, term = 1 })))
      assert.equal("ok", (restored:restore_feed(table.concat(parts))))
      assert.equal("ok", (restored:restore_finish({ index = 1, term = 1 }, hash)))
      assert.equal(expected, restored:encode())
      return true
    end
  end

  it(
    "give the same results and data on the state as on plain Lua tables, or an error #extra",
    function()
      local file <close> =
        assert(io.open(package.searchpath("search.script.alias_program", package.path)))
      local files = {
        ["program.lua"] = file:read "a",
        ["fsm.lua"] = [[
      local program = require "program"
      return { commands = {
        run = function(state, seed) return program(state, seed, copy) end,
        fail = function(state, seed) program(state, seed, copy) error { code = "no" } end,
        clear = function(state) for key in pairs(state) do state[key] = nil end end,
      } }]],
      }
      local program, machine, model =
        require "search.script.alias_program", support.machine(files), {}
      local unpacked = support.machine(files) -- It keeps its few records expanded.
      local cycles, transient, step = 0, 0, nil
      local function counts_of(of) return ("%s %s %s"):format(of:steps(), of:hash(), of:bytes()) end
      for seed = 1, COMMANDS do
        local where, hash, changed = "seed " .. seed, machine:hash(), copy(model)
        local expected = program(changed, seed, copy)
        local tables = size(changed, 1)
        machine:pack()
        if seed % 10 == 0 then
          assert(
            machine:apply({ index = seed }, "fail", seed) ~= "ok" and machine:hash() == hash,
            where
          )
        end
        machine:pack()
        machine:steps()
        unpacked:steps()
        unpacked:apply({ index = seed }, "run", seed)
        local code, reply = machine:apply({ index = seed }, "run", seed)
        assert(counts_of(machine) == counts_of(unpacked), where)
        if code == "ok" then
          assert(tables, where)
          if not equal(expected, reply) then assert.same(expected, reply, where) end
          model = copy(changed)
        else
          assert(
            reply.message:find "nested too deep, or within itself" and machine:hash() == hash,
            reply.message
          )
          if tables then
            transient = transient + 1
          else
            cycles = cycles + 1
          end
        end
        if not equal(model, machine:state()) then assert.same(model, machine:state(), where) end
        if size(model, 1) > TABLES_MAX then
          machine:apply({ index = seed }, "clear")
          unpacked:apply({ index = seed }, "clear")
          model = {}
        end
        if step and step() then step = nil end
        if not step and seed % 50 == 0 then step = snapshot(machine, fsm.bundle(files)) end
      end
      -- The state rejects a Lua table with a cycle at once, although the command might have removed
      -- the cycle later.
      local counts = (
        "%d commands: %d equal, %d rejected for a cycle in the state, "
        .. "%d for a cycle on the way"
      ):format(COMMANDS, COMMANDS - cycles - transient, cycles, transient)
      assert(cycles < COMMANDS / 3 and transient < COMMANDS / 100, counts)
    end
  )
end)
