-- Locks as leases: a lock is free again when its owner stops renewing it.
local fsm = { version = 1, commands = {}, queries = {} }

local DAY_MS = 24 * 60 * 60 * 1000

function fsm.init() return { leases = {} } end

fsm.arguments = {
  acquire = { name = "string", owner = "string", ttl_ms = "integer" },
  release = { name = "string", owner = "string" },
  holder = { name = "string" },
}

local function need(condition, message)
  if not condition then error { code = "bad_request", message = message } end
end

-- Takes a free lock, or renews the owner's lease. Each new lease has a higher token than all before it.
function fsm.commands.acquire(state, command, ctx)
  local name, ttl_ms = command.name, command.ttl_ms or 10000
  need(name and command.owner, "give a name and an owner")
  need(ttl_ms > 0 and ttl_ms <= DAY_MS, "ttl_ms must be between 1 and a day")
  local lease = state.leases[name] or { owner = command.owner, token = ctx.index, since = ctx.time, ends = 0 }
  if lease.owner ~= command.owner then
    return nil, { code = "held", message = lease.owner .. " holds this lock", left_ms = lease.ends - ctx.time }
  end
  lease.ends = math.max(lease.ends, ctx.time + ttl_ms)
  state.leases[name] = lease
  expire(state.leases, name, lease.ends)
  return lease
end

-- Frees the lock before its lease ends.
function fsm.commands.release(state, command)
  local lease = state.leases[command.name]
  if not lease or lease.owner ~= command.owner then
    return nil, { code = "not_held", message = "this owner does not hold the lock" }
  end
  state.leases[command.name] = nil
  return true
end

-- The current lease, or nothing if the lock is free.
function fsm.queries.holder(state, query) return state.leases[query.name] end

return fsm
