-- What a lock and a lease have in common: a record in the state that belongs to one caller, and
-- that ends unless this caller renews it.
--
-- Nobody can renew a lease while the cluster is unavailable, so a lease is extended by each outage.
-- An expiry cannot be extended after its time, so a timer deletes the lease instead. Timers may be
-- late, so until then the time decides. The lease's field `fresh` expires at the planned end, which
-- lets a query answer without ctx.time until then: reading that could cost a write to the log.
local M = {}

---The declaration of the argument `ttl_ms`.
M.TTL_MS = { type = "integer", default = 10000, min = 1, max = 24 * 60 * 60 * 1000 }

---The percentages by which the state may exceed its limit, so that leases are renewed and end when
---it is full. A client gets less, because its share also applies to an enclosing command. A
---timer needs no limit, because it adds only a little for each existing lease.
M.EXCESS_PERCENT = { client = 10, timer = math.huge }

local HAS_NO_TOKEN = { user = true, anonymous = true, internal = true }

---Returns the caller as { role, name }. An administrator who calls as a user counts as that user.
function M.caller(ctx)
  local user = ctx.user
  return user and { role = "user", name = user.id } or ctx.caller
end

---Returns a string that identifies the caller. Tokens with the same name are the same caller,
---whatever their roles.
function M.identity(ctx)
  local caller = M.caller(ctx)
  return (HAS_NO_TOKEN[caller.role] and caller.role or "token") .. ":" .. caller.name
end

---Adds a new `id` and the caller's `identity` to a table, and returns it. Store it in the state,
---and then call M.extend.
function M.new(fields, ctx)
  fields.id, fields.identity = ctx.new_id(), M.identity(ctx)
  return fields
end

---Returns the time at which a lease ends, including the outages since it was last extended. Unlike
---lease.ends, the expiry moves when an operator sets the time back.
function M.end_of(lease, ctx)
  return (expires(lease, "fresh") or lease.ends) + math.max(ctx.downtime - lease.downtime, 0)
end

---Returns the lease, or nil if it is nil or its time has passed.
function M.alive(lease, ctx)
  if lease and (lease.fresh or M.end_of(lease, ctx) > ctx.time) then return lease end
end

---Returns true if the lease is from before a restore, so that higher ids may have been given out.
---It still keeps other callers out until it ends, because its holder may be working until then.
function M.is_stale(lease, ctx) return lease.id <= ctx.epoch end

---Returns why the caller does not hold a lease, which may be nil. Returns nil if the caller does.
function M.objection(lease, ctx)
  if not M.alive(lease, ctx) then
    return "this lease has ended"
  elseif lease.identity ~= M.identity(ctx) then
    return "this lease belongs to another caller"
  elseif M.is_stale(lease, ctx) then
    return "this lease is from before a restore, recovery or import: acquire a new one"
  end
end

---Returns the lease if the caller holds it. Otherwise, also for nil, rejects with `not_held`.
function M.held(lease, ctx)
  local objection = M.objection(lease, ctx)
  if objection then error { code = "not_held", message = objection } end
  return lease
end

---Moves the end of a lease to the time `ends`, at which the module's command `end_lease` runs with
---the argument `lease_key`.
function M.extend(lease, lease_key, ends, ctx)
  ctx.cancel(lease.timer)
  lease.ends, lease.downtime, lease.fresh = ends, ctx.downtime, true
  expire(lease, "fresh", ends)
  lease.timer = ctx.at(ends, "end_lease", lease_key)
end

---Makes a lease last for at least `ttl_ms` from now.
function M.renew(lease, lease_key, ttl_ms, ctx)
  ctx.exceed_limit(M.EXCESS_PERCENT.client)
  M.extend(lease, lease_key, math.max(ctx.time + ttl_ms, M.end_of(lease, ctx)), ctx)
end

---Handles the timer of leases[lease_key]. Returns true if the module must now remove the lease,
---and false if an outage has extended it.
function M.on_timer(leases, lease_key, ctx)
  local lease = ctx.timer and leases[lease_key]
  if not lease or lease.timer ~= ctx.timer then
    error { code = "bad_request", message = "only the timer of a lease calls this command" }
  end
  ctx.exceed_limit(M.EXCESS_PERCENT.timer)
  local ends = ctx.due + ctx.downtime - lease.downtime
  if ends > ctx.time then M.extend(lease, lease_key, ends, ctx) end
  return ends <= ctx.time
end

return M
