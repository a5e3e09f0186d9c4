-- For `moonclave sim examples/locks`: leases never overlap, tokens grow, and a lease that has ended
-- is not held.

-- The model of one lock is the last lease that a client got. `over`: the lock has since been
-- released.
local function follows(last, lease)
  if lease.token == last.token then
    return not last.over and lease.owner == last.owner, lease
  end
  return lease.token > last.token and lease.since >= last.ends, lease
end

local step = {}

function step.acquire(last, operation)
  if operation.unknown then return true, last end
  if operation.error then return operation.error.left_ms > 0, last end
  if operation.result.owner ~= operation.arguments.owner then return false end
  return follows(last, operation.result)
end

function step.release(last, operation)
  if operation.error then return true, last end
  return true,
    {
      token = last.token,
      over = true,
      ends = last.owner == operation.arguments.owner and 0 or last.ends,
    }
end

function step.holder(last, operation)
  return not operation.result or follows(last, operation.result)
end

return {
  modules = { locks = true }, -- Clients send the requests that the module defines.
  settings = { clients = 4 },
  model = {
    init = function() return { token = 0, ends = 0 } end,
    partition = function(operation) return operation.arguments.name end,
    step = function(last, operation)
      return step[operation.name:match "%.(.*)"](last, operation)
    end,
  },
}
