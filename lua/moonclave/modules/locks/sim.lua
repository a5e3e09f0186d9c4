-- Locks in the simulator. examples/locks/sim.lua adds a model of the responses, which holds if only
-- clients take locks.
local function claim(random)
  return { name = random:choice { "a", "b" }, owner = random:choice { "ann", "bob" } }
end

return function()
  return {
    commands = {
      acquire = function(random)
        local arguments = claim(random)
        arguments.ttl_ms = random(300)
        return arguments
      end,
      release = claim,
    },
    queries = { holder = function(random) return { name = claim(random).name } end },
    weights = { acquire = 4, holder = 4, release = 1 },
  }
end
