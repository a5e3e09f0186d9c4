-- Lists in the state: a change at either end costs the same at every length, and no script can see
-- how a list is stored.
local depth = require "support.depth"
local fsm = require "native.machine"
local support = require "support.units.fsm"

local APP = [[
local function run(state, code, ctx) return assert(load("local state, l, ctx = ... " .. code))(state, state.l, ctx) end
return { commands = { run = run }, queries = { run = run } }]]

local function run(machine, code, time)
  local status, reply = machine:apply({ time = time or 1000 }, "run", code)
  assert(status == "ok", status ~= "ok" and reply.message)
  return reply
end

local function filled(count, element)
  local machine = support.machine(APP)
  run(
    machine,
    ("state.l = {} for i = 1, %d do table.insert(state.l, %s) end"):format(count, element)
  )
  return machine
end

describe("a long list", function()
  for _, element in ipairs { "i", "{ n = i }", "{ { i } }" } do
    it("is changed at either end in few steps, with elements such as " .. element, function()
      local machine = filled(20000, element)
      run(machine, "l.name = 'queue' expire(l, 15000, 5000)")
      machine:configure {
        command_steps_max = 10000,
        state_bytes_max = 1 << 30,
      }
      machine:set_run_limits(10000)
      for _, code in ipairs {
        "table.remove(l, 1)",
        "table.insert(l, 1, 0)",
        "table.insert(l, 1, table.remove(l))",
        "table.insert(l, table.remove(l, 1))",
        "l[1] = nil l[1] = 0",
        "l[9000] = nil l[9000] = 0",
        "l[i], l[20000 + i] = nil, 0 assert(next(l) == i + 1 and #l == 0)",
      } do
        run(machine, ("for i = 1, 20 do %s end"):format(code))
      end
      assert.equal(0, machine:set_run_limits(10000))
      assert.same({ 5000, 20001 }, run(machine, "return { expires(l, 15000), count(l) }"))
    end)
  end

  it("moves the nested tables, links and expiries together with its elements", function()
    local machine = filled(5, "{ n = i }")
    run(
      machine,
      [[
      local third = l[3]
      expire(l, 4, 2000)
      expire(third, "n", 3000)
      l[2] = l[5]
      table.remove(l, 1)
      table.insert(l, 1, "a")
      table.insert(l, 1, "b")
      third.moved = true
      l[6].n = 50
      assert(l[4] == third and expires(third, "n") == 3000 and expires(l, 5) == 2000)]]
    )
    machine:advance { time = 3000 }
    assert.same(
      { "b", "a", { n = 50 }, { moved = true }, [6] = { n = 50 } },
      run(machine, "return l", 3000)
    )
  end)

  it("can lose its first element in a full state, though its keys then count more", function()
    local machine = filled(20000, "i")
    machine:configure { state_bytes_max = machine:bytes() }
    assert.equal(
      "state_full",
      (machine:apply({ time = 1000 }, "run", "l[1] = nil l.more = true"))
    )
    run(machine, "l[1] = nil")
  end)

  it("cannot grow a full state by the bytes that closing a gap saves on its keys", function()
    local machine = filled(1000, "i")
    machine:configure { state_bytes_max = machine:bytes() }
    local function status(code) return (machine:apply({ time = 1000 }, "run", code)) end
    assert.equal("state_full", status "l[1] = nil l[1] = ('x'):rep(10000)")
    run(machine, "l[1] = nil")
    assert.equal("state_full", status "l[1] = ('x'):rep(10000)")
    assert.equal("state_full", status "l[1] = 1 state.more = ('x'):rep(10000)")
    run(machine, "l[1] = 1")
  end)
end)

describe("the iterator of pairs", function()
  it(
    "behaves like next when it is called with another table or key",
    function()
      assert.same(
        { 1, 2, 1, 2, 3, "a", "a", "x", "b" },
        run(
          filled(3, "i"),
          [[
      l.a, l.b, state.other = 0, 0, { x = 1 }
      local step = pairs(l)
      local keys = { (step(l)), (step(l, 1.0)), (step(l, nil)), (step(l, 1)), (step(l, 2)), (step(l, 3, "more")) }
      assert(not pcall(step, l, 1.5) and not pcall(step, l, true))
      keys[7], keys[8], l.a = step(l, 3), step(state.other), nil
      keys[9] = step(l, "a")
      assert(step(l, "b") == nil and step(l, "b") == nil)
      return keys]]
        )
      )
    end
  )
end)

describe("random commands on lists of records", function()
  local COMMANDS = depth(100, 400)
  local FSM = [[
    local program, host = require "program", {}
    function host.measured(t) return t end
    function host.expire(t, key) pcall(expire, t, key, 2000) end
    function host.touch(t) pcall(function() for _ in range(t, { reverse = true }) do end copy(t) end) end
    return {
      init = function() return { {}, {}, {}, named = {} } end,
      commands = {
        run = function(state, seed) return program(state, seed, host) end,
        fail = function(state, seed) program(state, seed, host) error { code = "no", message = "no" } end,
      },
    }]]

  local plain = { expire = function() end, touch = function() end }
  local TO_FIRST_GAP = {
    __len = function(t)
      local length = 0
      while t[length + 1] ~= nil do
        length = length + 1
      end
      return length
    end,
  }
  function plain.measured(t) return setmetatable(t, TO_FIRST_GAP) end

  local function copy(t)
    if type(t) ~= "table" then return t end
    local made = {}
    for key, inner in pairs(t) do
      made[key] = copy(inner)
    end
    return made
  end

  local function contains(a, b)
    if type(a) ~= "table" or type(b) ~= "table" then return a == b end
    for key, inner in pairs(b) do
      if not contains(a[key], inner) then return false end
    end
    return true
  end

  -- Returns a function that writes a piece of a snapshot. After the last piece it returns a machine
  -- restored from it.
  local function snapshot(machine, bundle)
    local expected, bytes, hash, parts =
      machine:encode(), machine:bytes(), machine:snapshot_begin(), {}
    return function(work)
      local more
      parts[#parts + 1], more = machine:snapshot_step(work)
      if more then return nil end
      machine:snapshot_end()
      local restored = fsm.new()
      assert(
        restored:restore_begin(bundle, {}) == "ok"
          and restored:restore_feed(table.concat(parts)) == "ok"
      )
      assert.equal("ok", (restored:restore_finish({}, hash)))
      assert(
        restored:encode() == expected and restored:bytes() == bytes,
        "the snapshot differs"
      )
      return restored
    end
  end

  it("give the results of plain Lua, and take the same steps after a restore", function()
    local file <close> =
      assert(io.open(package.searchpath("search.script.lists_program", package.path)))
    local files = { ["fsm.lua"] = FSM, ["program.lua"] = file:read "a" }
    local program, bundle, machine =
      require "search.script.lists_program", fsm.bundle(files), support.machine(files)
    local model, twin, write, missed = machine:state(), support.machine(files), nil, {}
    for seed = 1, COMMANDS do
      local where, hash, bytes = "seed " .. seed, machine:hash(), machine:bytes()
      if seed % 3 == 0 then
        local _, rejection = machine:apply({ time = 1000 }, "fail", -seed)
        assert.same(
          { "no", hash, bytes },
          { rejection.message, machine:hash(), machine:bytes() },
          where
        )
      end
      local function outcome(of)
        of:steps()
        local status, reply = of:apply({ time = 1000 }, "run", seed)
        return {
          status = status,
          reply = reply,
          steps = of:steps(),
          hash = of:hash(),
          bytes = of:bytes(),
        }
      end
      if seed % 2 == 0 then machine:pack() end
      local found = outcome(machine)
      assert.same(found, outcome(twin), where)
      assert.same(program(model, seed, plain), found.reply, where)
      model = copy(model)
      local stored = machine:state()
      if not contains(model, stored) or not contains(stored, model) then
        assert.same(model, stored, where)
      end

      missed[#missed + 1] = seed
      if not write then
        write, missed = snapshot(machine, bundle), {}
      end
      local restored = write(1 << seed % 14)
      if restored then
        for _, earlier in ipairs(missed) do
          restored:apply({ time = 1000 }, "run", earlier)
        end
        twin, write = restored, nil
      end
    end
    machine:advance { time = 2000 }
    twin:advance { time = 2000 }
    assert.same(
      { 0, machine:hash() },
      { require("moonclave.cli.stored.system_root").count_expiries(machine), twin:hash() }
    )
  end)
end)
