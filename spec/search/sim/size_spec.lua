-- An app with a small state_bytes_max, under faults. A command that would exceed the limit is
-- rejected on every node, is not applied, and may succeed when it is sent again.
local apps = require "moonclave.kit.sim.app"
local core = require "moonclave.simcore"
local depth = require "support.depth"
local workload = require "moonclave.kit.sim.workload"

local SEEDS = depth(25, 25)

-- Plays one seed, which must break no invariant. `configure` sets the limit in the options. Returns
-- how many operations were rejected because the state was full, and how many commands were done.
local function play(app, seed, configure)
  local clients, rejected, done = workload.new(app:scenario()), 0, 0
  local options = { bundle = app.bundle, seed = seed }
  clients:attach(options)
  configure(options)
  local ended = options.ended
  options.ended = function(operation)
    if operation.outcome == "ok" and operation.kind == "command" then done = done + 1 end
    if operation.error and operation.error.code == "state_full" then
      assert.equal("failed", operation.outcome)
      rejected = rejected + 1
    end
    return ended(operation)
  end
  local violation = core.run(options).violation or clients:judge()
  assert.is_nil(
    violation,
    violation and ("seed %d: %s: %s"):format(seed, violation.invariant, violation.detail)
  )
  return rejected, done
end

describe("a state with a size limit #extra", function()
  it("stays below the limit and equal on all nodes, and all replies are true", function()
    local app = assert(apps.load "examples/kv")
    local rejected, done = 0, 0
    for seed = 1, SEEDS do
      local more_rejected, more_done = play(
        app,
        seed,
        function(options) options.state_bytes_max = 150 + seed * 6 end
      )
      rejected, done = rejected + more_rejected, done + more_done
    end
    assert.is_true(rejected > 50 and done > 50, ("%d rejected, %d done"):format(rejected, done))
  end)

  it("is limited by small disks, on every node alike, until they are enlarged", function()
    local app = assert(apps.load "examples/kv")
    local rejected = 0
    for seed = 1, SEEDS // 3 do
      rejected = rejected + play(app, seed, function(options) options.small_disks = true end)
    end
    assert.is_true(rejected > 0)
  end)
end)
