-- No timer runs twice, runs early or is lost. A lease is held exactly until its end. The simulator
-- itself checks that no query goes back in time or is behind it (src/tools/sim/checks/replies.c).
local function name(random) return "lease" .. random(3) end

return {
  commands = {
    set = function(random)
      return {
        ms = random(400) - 1,
        count = random(3),
        again = random(4) == 1,
        reject = random(8) == 1,
      }
    end,
    cancel = function(random) return { back = random(6) - 1 } end,
    lease = function(random)
      return { name = name(random), ms = random(5) > 1 and random(300) or nil }
    end,
  },
  queries = {
    held = function(random) return { name = name(random) } end,
    time = function() return {} end,
  },
  weights = { held = 4, time = 2 },
  model = {
    init = function() return 0 end, -- the end of the lease
    partition = function(op) return op.time ~= nil and (op.arguments.name or op.name == "time") end,
    step = function(ends, op)
      if op.name == "time" then return op.result == op.time end
      if op.name == "held" then return op.result == (op.time < ends) end
      return true, op.time + (op.arguments.ms or math.huge)
    end,
  },
  invariants = {
    once_and_not_early = function(state) return not state.wrong, state.wrong end,
    none_lost = function(state)
      for id, due in pairs(state.wanted) do
        if due < state.time then return false, ("alarm %d has not rung"):format(id) end
      end
      return state.beat > state.time, "a beat is missing"
    end,
  },
  settings = { state_every = 5, clients = 3 },
}
