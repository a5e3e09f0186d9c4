-- Locks as leases: a lock is free again when its owner stops renewing it. The id of the lease is
-- the lock's fencing token. `owner` tells apart the programs that share one caller's credentials.
local leasing = require "moonclave.leasing"

local M = {
  kind = "locks",
  version = 2,
  commands = {},
  queries = {},
  options = {},
  sim = "moonclave.modules.locks.sim",
}

function M.init() return { leases = {} } end

-- A lease of version 1 has no `ttl_ms`. Each version accepts the leases of the other.
M.rollback = { [2] = function(state) return state end }

M.declare = {
  acquire = {
    arguments = {
      name = "bytes",
      owner = "bytes?",
      ttl_ms = { type = "integer?", min = leasing.TTL_MS.min, max = leasing.TTL_MS.max },
      token = "integer?",
    },
  },
  release = { arguments = { name = "bytes", owner = "bytes?", token = "integer?" } },
  revoke = { access = "operate", arguments = { name = "bytes" } },
  holder = { arguments = { name = "bytes" } },
  check = { arguments = { name = "bytes", token = "integer" } },
  end_lease = { access = "internal" },
}

-- Returns the lease of a lock, or nil if the lock is free.
local function find(state, name, ctx) return leasing.alive(state.leases[name], ctx) end

-- Returns the lease of the lock `claim.name` if the caller holds it with `claim.token`.
local function held_with_token(state, claim, ctx)
  local lease = state.leases[claim.name]
  return leasing.held(lease and lease.id == claim.token and lease or nil, ctx)
end

local function check_claim(claim)
  if claim.owner or claim.token then return end
  error { code = "bad_request", message = "give the lock's `owner`, its `token`, or both" }
end

local function show(lease, ctx)
  return {
    owner = lease.owner,
    token = leasing.is_stale(lease, ctx) and 0 or lease.id,
    since = lease.since,
    ends = leasing.end_of(lease, ctx),
  }
end

local function remove(state, name, ctx)
  if state.leases[name] then ctx.cancel(state.leases[name].timer) end
  state.leases[name] = nil
end

-- Takes a free lock for `ttl_ms`, 10,000 by default, or renews the owner's lease. Returns the
-- lease, with its `owner`, its fencing `token`, and the times `since` and `ends`. Each new lease
-- has a higher token than all before it. Rejects with `held` if the lock has another owner or
-- caller.
--
-- To renew, pass the `token`, with which `owner` is optional. A late renewal then never takes the
-- lock again, but rejects with `not_held`. A renewal without `ttl_ms` uses the last one that was
-- given for this lease.
function M.commands.acquire(state, command, ctx)
  check_claim(command)
  local name = command.name
  local lease = command.token and held_with_token(state, command, ctx) or find(state, name, ctx)
  local owner = command.owner or lease.owner
  if lease and (lease.owner ~= owner or lease.identity ~= leasing.identity(ctx)) then
    error {
      code = "held",
      message = (lease.owner == owner and "another caller" or lease.owner)
        .. " holds this lock",
      left_ms = leasing.end_of(lease, ctx) - ctx.time,
    }
  end

  local ttl_ms = command.ttl_ms or lease and lease.ttl_ms or leasing.TTL_MS.default
  if lease and not leasing.is_stale(lease, ctx) then
    lease.ttl_ms = ttl_ms
    leasing.renew(lease, name, ttl_ms, ctx)
  else
    remove(state, name, ctx)
    state.leases[name] = leasing.new({ owner = owner, since = ctx.time, ttl_ms = ttl_ms }, ctx)
    leasing.extend(state.leases[name], name, ctx.time + ttl_ms, ctx)
  end

  return show(state.leases[name], ctx)
end

-- Frees the caller's lock before its lease ends. It needs `owner`, `token` or both, and rejects
-- with `not_held` unless the caller holds the lock with them.
function M.commands.release(state, command, ctx)
  check_claim(command)
  local lease = command.token and held_with_token(state, command, ctx)
    or leasing.held(state.leases[command.name], ctx)
  if command.owner and command.owner ~= lease.owner then
    error { code = "not_held", message = "this owner does not hold the lock" }
  end
  remove(state, command.name, ctx)
  return true
end

-- Frees a lock, whoever holds it. `check` rejects the old token at once, but the holder finds out
-- only at its next renewal, and may work until then.
function M.commands.revoke(state, command, ctx)
  if not find(state, command.name, ctx) then
    error { code = "not_held", message = "nobody holds this lock" }
  end
  remove(state, command.name, ctx)
  return true
end

-- A lease's timer.
function M.commands.end_lease(state, name, ctx)
  if leasing.on_timer(state.leases, name, ctx) then remove(state, name, ctx) end
end

-- Returns the current lease, or nothing if the lock is free.
function M.queries.holder(state, query, ctx)
  local lease = find(state, query.name, ctx)
  return lease and show(lease, ctx)
end

-- Returns the lease if the caller holds the lock with this token, or rejects with `not_held`.
function M.queries.check(state, query, ctx) return show(held_with_token(state, query, ctx), ctx) end

return M
