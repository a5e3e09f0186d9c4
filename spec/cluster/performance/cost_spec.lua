-- The instructions and allocations that a put and a linearizable get of examples/kv cost on three
-- nodes together (see support/cost.lua).
local uv = require "luv"
local callgrind = require "support.callgrind"
local cluster = require "support.cluster"
local cost = require "support.cost"

-- Per request, for the default build on x86-64. If a change is meant to alter them, copy the
-- figures from the failure.
local COSTS = {
  put = { instructions = 87500, allocations_max = 0.5 },
  get = { instructions = 16900, allocations_max = 0.5 },
}
-- The tolerance in both directions, which allows for other versions of the compiler and the
-- libraries.
local BAND = 0.15

local why_not = (os.getenv "SANITIZE" or "") ~= ""
    and "valgrind cannot run a program with sanitizers"
  or uv.os_uname().machine ~= "x86_64" and "the figures are for x86-64"
if why_not then return pending("the cost of requests (" .. why_not .. ")") end

describe("the cost of requests #extra", function()
  cluster.it("stays close to the recorded instructions and allocations", function()
    local c <close> = callgrind.cluster()
    callgrind.start(c)
    local fits, figures = true, {}
    for i, method in ipairs { "put", "get" } do
      cost.warm_up(c, method)
      local instructions, allocations = cost.count(c, method)
      local known = COSTS[method]
      fits = fits
        and math.abs(instructions / known.instructions - 1) <= BAND
        and allocations <= known.allocations_max
      figures[i] = string.format(
        "a %s takes %d instructions and %.2f allocations; COSTS has %d and at most %g",
        method,
        instructions,
        allocations,
        known.instructions,
        known.allocations_max
      )
    end
    assert(fits, table.concat(figures, "\n"))
  end)
end)
