-- Leases that own named values: the values are deleted when their client stops renewing the lease.
--
--   state.leases[id]     a lease as in ../leasing.lua, with `ttl_ms`, `caller`, and the set of
--                        the `names` of its values and their total `bytes`. `successors` is the set
--                        of the ids of the leases that have taken names from it, if any
--   state.values[name]   { lease, text }: the id of the lease, and the value as JSON
--
-- `get` and `list` read only state.values, so a renewal does not wake their live queries. Values
-- are stored as JSON, so that the work of ending a lease does not depend on their structure.
local codec = require "moonclave.runner.values"
local ended = require "moonclave.leases.ended"
local leasing = require "moonclave.leasing"
local usage = require "moonclave.leases.usage"

local commands = { run_on_end = ended.run, retry_on_end = ended.retry, dismiss = ended.dismiss }
local queries = {}

local NAME_BYTES_MAX, LEASE_BYTES_MAX, PAGE_BYTES_MAX = 256, 64 << 10, 512 << 10
local RENEWALS_MAX = 1000 -- The clients know this limit.

local BY_ID = { id = "integer" }
local DECLARE = {
  grant = { arguments = { ttl_ms = leasing.TTL_MS, values = "map?" } },
  renew = { arguments = { id = "integer?", ids = { type = "list?", max = RENEWALS_MAX } } },
  release = { arguments = BY_ID },
  revoke = { access = "operate", arguments = BY_ID },
  dismiss = { access = "operate", arguments = BY_ID },
  put = { arguments = { lease = "integer", name = "bytes", value = "any" } },
  delete = { arguments = { name = "bytes", lease = "integer?" } },
  get = { arguments = { name = "bytes" } },
  list = {
    arguments = {
      prefix = "bytes?",
      after = "bytes?",
      limit = { type = "integer", default = 1000, min = 1, max = 10000 },
    },
  },
  lease = { arguments = BY_ID },
  check = { arguments = BY_ID },
  end_lease = { access = "internal" },
  run_on_end = { access = "internal" },
  retry_on_end = { access = "internal" },
}

local function init() return { leases = {}, values = {}, usage = {}, ended = {}, failing = {} } end

local function reject(code, format, ...) error { code = code, message = format:format(...) } end

local function show(lease, ctx)
  return { id = lease.id, ttl_ms = lease.ttl_ms, ends = leasing.end_of(lease, ctx) }
end

local function show_value(name, entry)
  return { name = name, value = codec.decode(entry.text), lease = entry.lease }
end

-- Returns true if the lease is from before a restore, and its timer has yet to extend it.
local function is_owed_grace(lease, ctx)
  return leasing.is_stale(lease, ctx) and lease.grace_epoch ~= ctx.epoch
end

-- Returns why the caller cannot use a lease, or nil. A program whose name has ended with a
-- newer lease must find out, or it would stay unregistered. An earlier rejection would make two
-- running copies take the name from each other without end.
local function why_unusable(state, lease, ctx)
  local objection = leasing.objection(lease, ctx)
  if objection then return objection end
  for successor in pairs(lease.successors or {}) do
    if not state.leases[successor] then
      local message =
        "the lease %d took a name from this lease, and has ended: acquire a new one"
      return message:format(successor)
    end
  end
end

-- Returns the caller's lease, or rejects with `not_held`.
local function usable(state, id, ctx)
  local objection = why_unusable(state, state.leases[id], ctx)
  if objection then reject("not_held", "%s", objection) end
  return state.leases[id]
end

-- Deletes a lease and its values, and has on_end run.
local function finish(state, lease, reason, ctx)
  local id, texts = lease.id, {}
  for name in pairs(lease.names) do
    texts[name] = state.values[name].text
    state.values[name] = nil
  end
  ctx.cancel(lease.timer)
  ended.add(state, id, {
    identity = lease.identity,
    caller = copy(lease.caller),
    reason = reason,
    texts = texts,
    bytes = lease.bytes,
  }, ctx)
  state.leases[id] = nil
end

-- Returns the JSON of a value, or rejects a name or value that the caller cannot put.
local function checked_text(name, value, ctx)
  if type(name) ~= "string" or name == "" or #name > NAME_BYTES_MAX or not utf8.len(name) then
    reject("bad_request", "a name must be a string of 1 to %d bytes of UTF-8", NAME_BYTES_MAX)
  end
  local text, objection = codec.encode(value)
  if not text then reject("bad_request", "the value of %s %s", name, objection or "is null") end
  if ctx.options.may_put and not ctx.options.may_put(name, leasing.caller(ctx), value) then
    reject("not_allowed", "the app does not allow this caller to put %s", name)
  end
  return text
end

-- Deletes a value, and returns the bytes that it has counted as.
local function detach(state, name)
  local entry = state.values[name]
  local lease, bytes = state.leases[entry.lease], usage.bytes_of(name, entry.text)
  lease.names[name], lease.bytes = nil, lease.bytes - bytes
  state.values[name] = nil
  return bytes
end

-- A restarted program takes its names over from its old lease. The reverse is rejected, so that a
-- late request of the old process cannot take them back.
local function attach(state, lease, name, value, ctx)
  local text, freed_bytes = checked_text(name, value, ctx), 0
  local holder = state.values[name] and state.leases[state.values[name].lease]
  if holder and not leasing.alive(holder, ctx) and not is_owed_grace(holder, ctx) then
    finish(state, holder, "expired", ctx) -- Its timer is late.
  elseif holder and (holder.identity ~= lease.identity or holder.id > lease.id) then
    reject("held", "the name %s belongs to the lease %d", name, holder.id)
  elseif holder then
    freed_bytes = detach(state, name)
    if holder.id ~= lease.id then
      -- The old lease's program must find out if the name ends with the newer lease.
      holder.successors = holder.successors or {}
      holder.successors[lease.id] = true
    end
  end

  local bytes = usage.bytes_of(name, text)
  lease.bytes = lease.bytes + bytes
  if lease.bytes > LEASE_BYTES_MAX then
    local message =
      "the values of a lease are limited to %d bytes: store less, or use more leases"
    reject("exhausted", message, LEASE_BYTES_MAX)
  end

  usage.add(state, lease.identity, 0, bytes - freed_bytes, ctx)
  state.values[name], lease.names[name] = { lease = lease.id, text = text }, true
end

-- Creates a lease for the caller, with optional `values` by name, which are checked as in `put`.
-- Returns its `id`, its `ttl_ms`, and the time at which it `ends`. Rejects with `exhausted` if the
-- caller has too many leases.
function commands.grant(state, command, ctx)
  local new = leasing.new(
    { ttl_ms = command.ttl_ms, caller = leasing.caller(ctx), names = {}, bytes = 0 },
    ctx
  )
  state.leases[new.id] = new
  local lease = state.leases[new.id]
  usage.add(state, lease.identity, 1, 0, ctx)
  leasing.extend(lease, lease.id, ctx.time + lease.ttl_ms, ctx)
  for name, value in pairs(command.values or {}) do
    attach(state, lease, name, value, ctx)
  end
  return show(lease, ctx)
end

-- Renews each lease that the caller holds, and returns the others as `lost`.
local function renew_all(state, ids, ctx)
  local lost = moonclave.array {}
  for _, id in ipairs(ids) do
    if math.type(id) ~= "integer" then reject("bad_request", "`ids` must list integers") end
    local lease = state.leases[id]
    local objection = why_unusable(state, lease, ctx)
    if objection then
      lost[#lost + 1] = { id = id, message = objection }
    else
      leasing.renew(lease, id, lease.ttl_ms, ctx)
    end
  end
  return { lost = lost }
end

-- Makes the caller's lease `id` last for its `ttl_ms` from now, and returns the same fields as
-- `grant`, or rejects with `not_held`. With `ids`, renews each of those leases, and returns the
-- list `lost`, with an `id` and a `message` for each that is not held. Both forms are one command,
-- so that one access rule covers them. Renewals work when the state is full, and do not wake live
-- queries of `get` and `list`.
function commands.renew(state, command, ctx)
  if (command.id == nil) == (command.ids == nil) then
    reject("bad_request", "a renewal needs either `id` or `ids`")
  end
  if command.ids then return renew_all(state, command.ids, ctx) end
  local lease = usable(state, command.id, ctx)
  leasing.renew(lease, command.id, lease.ttl_ms, ctx)
  return show(lease, ctx)
end

-- Ends the caller's lease. Rejects with `not_held` if it has ended or belongs to another caller.
function commands.release(state, command, ctx)
  local lease = leasing.held(state.leases[command.id], ctx)
  ctx.exceed_limit(leasing.EXCESS_PERCENT.client)
  finish(state, lease, "released", ctx)
  return true
end

-- Ends a lease, whoever holds it.
function commands.revoke(state, command, ctx)
  local lease = state.leases[command.id] or reject("not_held", "this lease has ended")
  ctx.exceed_limit(leasing.EXCESS_PERCENT.client)
  finish(state, lease, "revoked", ctx)
  return true
end

-- Attaches a named value to the caller's lease, or replaces it. A caller's newer lease takes a name
-- over from its older one, so a program that restarts need not wait. Rejects with `held` if the
-- name belongs to another caller or a newer lease, with `not_held` like `release`, and with
-- `exhausted` beyond 64 KiB for the lease or the caller's own limit.
function commands.put(state, command, ctx)
  attach(state, usable(state, command.lease, ctx), command.name, command.value, ctx)
  return true
end

-- Deletes a value of the caller, and returns whether it existed. Rejects with `held` if it belongs
-- to another caller, or to a lease other than the optional `lease`.
function commands.delete(state, command, ctx)
  local entry = state.values[command.name]
  local lease = entry and leasing.alive(state.leases[entry.lease], ctx)
  if not lease then return false end
  if lease.identity ~= leasing.identity(ctx) or command.lease and command.lease ~= lease.id then
    reject("held", "the name %s belongs to the lease %d", command.name, lease.id)
  end
  usage.add(state, lease.identity, 0, -detach(state, command.name), ctx)
  return true
end

-- A lease's timer. A backup lacks the later renewals, so its leases are overdue although their
-- programs may be alive. Each gets one more lifetime, in which a new lease can take its names.
function commands.end_lease(state, id, ctx)
  if not leasing.on_timer(state.leases, id, ctx) then return end
  local lease = state.leases[id]
  if not is_owed_grace(lease, ctx) then return finish(state, lease, "expired", ctx) end
  lease.grace_epoch = ctx.epoch
  leasing.extend(lease, id, ctx.time + lease.ttl_ms, ctx)
end

-- Returns the `name`, the `value` and the id of its `lease`, or nothing. While timers are late,
-- this query and `list` still show the values of expired leases.
function queries.get(state, query)
  local entry = state.values[query.name]
  return entry and show_value(query.name, entry)
end

-- Returns a page of `values`, sorted by name, of at most 512 KiB. To get the next page, pass the
-- response's `after`.
function queries.list(state, query)
  local page, bytes = moonclave.array {}, 0
  for name, entry in range(state.values, { prefix = query.prefix, after = query.after }) do
    bytes = bytes + usage.bytes_of(name, entry.text)
    if #page == query.limit or bytes > PAGE_BYTES_MAX then
      return { values = page, after = page[#page].name }
    end
    page[#page + 1] = show_value(name, entry)
  end
  return { values = page }
end

-- Returns a lease with its `caller` and the `names` of its values, or nothing if it has ended.
function queries.lease(state, query, ctx)
  local lease = leasing.alive(state.leases[query.id], ctx)
  if not lease then return nil end
  local shown = show(lease, ctx)
  shown.caller, shown.names = lease.caller, moonclave.array {}
  for name in pairs(lease.names) do
    table.insert(shown.names, name)
  end
  return shown
end

-- Returns the lease if the caller holds it, or rejects with `not_held`.
function queries.check(state, query, ctx) return show(usable(state, query.id, ctx), ctx) end

return function(name, options)
  local function expect(option, is_valid, what)
    if options[option] == nil or is_valid then return end
    error(("the module %s: the option `%s` must be %s"):format(name, option, what), 4)
  end

  expect("on_end", type(options.on_end) == "string", "the name of a command")
  expect("may_put", type(options.may_put) == "function", "a function")
  for option in pairs(usage.DEFAULTS) do
    local limit = options[option]
    expect(option, math.type(limit) == "integer" and limit >= 1, "an integer from 1")
  end

  return {
    kind = "leases",
    version = 1,
    init = init,
    health = ended.health,
    failures = ended.failures,
    on_deploy = ended.on_deploy,
    commands = commands,
    queries = queries,
    declare = DECLARE,
    options = { "on_end", "may_put", "caller_leases_max", "caller_bytes_max" },
    callbacks = { options.on_end },
    sim = "moonclave.modules.leases.sim",
  }
end
