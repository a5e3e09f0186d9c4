-- The collector pauses in a call that keeps what it allocates.
local support = require "support.units.fsm"

local KIB, MIB = 1 << 10, 1 << 20

-- `run` keeps `kept` records of about 250 bytes, and then drops `dropped` more. The app itself has
-- about 2 MiB.
local APP = support.app(
  [[
  local function record(i) return { id = i, name = "name " .. i, a = 1, b = 2, c = constants[1] } end
  local list = {}
  for i = 1, command.kept or 0 do list[i] = record(i) end
  for i = 1, command.dropped or 0 do record(-i) end
  return #list]],
  "local constants = {} for i = 1, 12000 do constants[i] = { i } end"
)

-- After a full collection, Lua may wait for the heap to double. The garbage here ends that wait.
local function new_machine(settings)
  local machine = support.machine(APP, { settings = settings })
  assert.equal("ok", (machine:query("run", { dropped = 10000 })))
  assert.equal("ok", (machine:query("run", {})))
  return machine
end

-- Returns the bytes by which a query has enlarged the VM.
local function growth(machine, arguments)
  local before = machine:heap()
  assert.equal("ok", (machine:query("run", arguments)))
  return machine:heap() - before
end

describe("the collector of a state machine", function()
  it("frees the large results of queries and commands without a full collection", function()
    local machine = new_machine()
    machine:plant_old_garbage()
    assert.equal("ok", (machine:query("run", { kept = 6000 })))
    assert.equal("ok", (machine:apply({}, "run", { kept = 6000 })))
    assert.equal("ok", (machine:query("run", { kept = 6000 })))
    assert.is_true(growth(machine, {}) < -MIB)
    assert.is_true((select(2, machine:heap())))
  end)

  it(
    "does not pause in a call that only makes garbage",
    function() assert.is_true(growth(new_machine(), { dropped = 6000 }) < 512 * KIB) end
  )

  it("ends its pause when a call has grown by 2 MiB", function()
    for dropped = 10000, 30000, 4000 do
      assert.is_true(
        growth(new_machine(), { kept = 2000, dropped = dropped }) < 2 * MIB,
        dropped
      )
    end
  end)

  it("ends its pause at a sixteenth of query_memory_max", function()
    local arguments = { kept = 1500, dropped = 4000 }
    assert.is_true(growth(new_machine(), arguments) > MIB)
    assert.is_true(growth(new_machine { query_memory_max = 16 * MIB }, arguments) < MIB)
  end)

  it("charges a command the same steps wherever its pause begins and ends", function()
    local arguments = { kept = 3000, dropped = 9000 }
    local function steps(earlier)
      local machine = new_machine()
      assert.equal("ok", (machine:query("run", earlier)))
      machine:steps()
      assert.equal("ok", (machine:apply({}, "run", arguments)))
      return machine:steps()
    end
    local expected = steps {}
    for _, earlier in ipairs { { dropped = 400 }, { kept = 3000 }, { kept = 20000 }, arguments } do
      assert.equal(expected, steps(earlier))
    end
  end)
end)
