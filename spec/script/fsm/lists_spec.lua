-- The ends of a list in the state cost the same at every length.
local support = require "script.fsm.support"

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
  run(machine, ("state.l = {} for i = 1, %d do table.insert(state.l, %s) end"):format(count, element))
  return machine
end

describe("a long list", function()
  for _, element in ipairs { "i", "{ n = i }", "{ { i } }" } do
    it("takes few steps and little memory at its ends, in the foreground: " .. element, function()
      local machine = filled(20000, element)
      run(machine, "l.name = 'queue' expire(l, 15000, 5000)")
      machine:configure { command_steps_max = 10000, command_memory_max = 1 << 20, state_bytes_max = 1 << 30 }
      machine:pace(10000)
      for _, code in ipairs {
        "table.remove(l, 1)", "table.insert(l, 1, 0)", "table.insert(l, 1, table.remove(l))",
        "table.insert(l, table.remove(l, 1))", "l[1] = nil l[1] = 0", "l[9000] = nil l[9000] = 0",
        "l[i], l[20000 + i] = nil, 0 assert(next(l) == i + 1 and #l == 0)",
      } do
        run(machine, ("for i = 1, 20 do %s end"):format(code))
      end
      assert.equal(0, machine:pace(10000))
      assert.same({ 5000, 20001 }, run(machine, "return { expires(l, 15000), count(l) }"))
    end)
  end

  it("keeps tables, links and expiries with its elements while they move", function()
    local machine = filled(5, "{ n = i }")
    run(machine, [[
      local third = l[3]
      expire(l, 4, 2000)
      expire(third, "n", 3000)
      l[2] = l[5]
      table.remove(l, 1)
      table.insert(l, 1, "a")
      table.insert(l, 1, "b")
      third.moved = true
      l[6].n = 50
      assert(l[4] == third and expires(third, "n") == 3000 and expires(l, 5) == 2000)]])
    machine:advance { time = 3000 }
    assert.same({ "b", "a", { n = 50 }, { moved = true }, [6] = { n = 50 } }, run(machine, "return l", 3000))
  end)

  it("can lose its first element when the state is full, though the other keys then weigh more", function()
    local machine = filled(20000, "i")
    machine:configure { state_bytes_max = machine:bytes() }
    assert.equal("state_full", (machine:apply({ time = 1000 }, "run", "l[1] = nil l.more = true")))
    run(machine, "l[1] = nil")
  end)
end)
