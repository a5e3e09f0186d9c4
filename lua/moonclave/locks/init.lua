-- Locks as leases: a lock is free again when its owner stops renewing it.
local M =
  { version = 1, commands = {}, queries = {}, options = {}, sim = "moonclave.locks.sim" }

local DAY_MS = 24 * 60 * 60 * 1000

function M.init() return { leases = {} } end

local NAME = { type = "string", required = true }
M.arguments = {
  acquire = {
    name = NAME,
    owner = NAME,
    ttl_ms = { type = "integer", default = 10000, min = 1, max = DAY_MS },
  },
  release = { name = NAME, owner = NAME },
  holder = { name = NAME },
}

-- Takes a free lock, or renews the owner's lease. Each new lease has a higher token than all before
-- it.
function M.commands.acquire(state, command, ctx)
  local name, ttl_ms = command.name, command.ttl_ms
  local lease = state.leases[name]
    or { owner = command.owner, token = ctx.new_id(), since = ctx.time, ends = 0 }
  if lease.owner ~= command.owner then
    return nil,
      {
        code = "held",
        message = lease.owner .. " holds this lock",
        left_ms = lease.ends - ctx.time,
      }
  end
  lease.ends = math.max(lease.ends, ctx.time + ttl_ms)
  state.leases[name] = lease
  expire(state.leases, name, lease.ends)
  return lease
end

-- Frees the lock before its lease ends.
function M.commands.release(state, command)
  local lease = state.leases[command.name]
  if not lease or lease.owner ~= command.owner then
    return nil, { code = "not_held", message = "this owner does not hold the lock" }
  end
  state.leases[command.name] = nil
  return true
end

-- The current lease, or nothing if the lock is free.
function M.queries.holder(state, query) return state.leases[query.name] end

return M
