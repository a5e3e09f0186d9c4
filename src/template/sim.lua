-- Tells `moonclave sim .` which requests the simulated clients send, and how to check the
-- responses. Real nodes do not use this file.

local function random_change(random) return { name = random:key(), count = random(5) } end

---@type moonclave.sim.scenario
return {
  -- These functions generate arguments. Use only `random`, so that a seed can be repeated.
  commands = { add = random_change, take = random_change },
  queries = {
    get = function(random) return { name = random:key() } end,
    list = function(random) return { limit = random(10) } end,
  },
  weights = { add = 3, take = 3, get = 4, list = 1 },

  -- Items are independent, so the model describes one item, and its state is that item's count.
  -- `step` returns whether a response is correct for the count, and the new count. An `unknown`
  -- operation got no response, so it may or may not have been applied.
  model = {
    init = function() return 0 end,
    partition = function(operation)
      return operation.name ~= "list" and operation.arguments.name
    end,
    step = function(count, operation)
      local result, err = operation.result, operation.error
      if operation.name == "get" then
        return operation.unknown or result.count == count, count
      end
      local by = operation.arguments.count
      local after = operation.name == "add" and count + by or count - by
      if operation.unknown then return after >= 0, after end
      if after < 0 then return err ~= nil and err.code == "not_enough", count end
      return err == nil and result.count == after, after
    end,
  },

  -- Conditions that the state must always meet, on every node.
  invariants = {
    counts_are_positive = function(state)
      for name, count in pairs(state.items) do
        if count < 1 then return false, ("there are %d of %s"):format(count, name) end
      end
      return true
    end,
  },
}
