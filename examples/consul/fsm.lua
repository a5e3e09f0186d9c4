-- The keys and sessions of Consul. Clients reach them through the routes in api.lua.
-- The texts of the errors are Consul's, because its clients look for them.
local fsm = require "moonclave.fsm" { version = 1 }
local types = require "moonclave.types"
local limits = require "limits"

local TOMBSTONES_MAX = 1000
local RECORD_BYTES, NAME_BYTES = 250, 16 -- overhead of an entry or session, and of a listed key
local ELECTION_PERCENT = 10 -- A full state may grow by this much for new sessions and locks.

-- Every index comes from ctx.new_id(), so none is repeated, even after a restore.
function fsm.init(_, ctx)
  return {
    entries = {}, -- key -> { value, flags, session, lock_index, created, modified }
    tombstones = {}, -- deleted key -> index of the deletion
    delayed = {}, -- key -> true, which expires with the lock delay
    sessions = {}, -- id -> the arguments of create_session, with `id` and `created`
    locks = {}, -- session id -> set of keys
    timers = {}, -- session id -> id of the timer that ends the session
    sessions_index = ctx.new_id(), -- the last change of any session
    forgotten_index = 0, -- the last time that the tombstones were dropped
  }
end

local KEY = { type = "string", max = limits.key_length }
local SESSION = { type = "string", max = 36 }

-- Returns a function that counts the bytes which one request reads or deletes. It rejects the
-- request before Moonclave's limits on results and steps would, which are reported as bugs.
local function new_meter()
  local total = 0
  return function(bytes)
    total = total + bytes
    if total <= limits.request_bytes then return end
    local text = "a request can read or delete at most %g MiB: ask for fewer keys or sessions"
    local message = text:format(limits.request_bytes / 2 ^ 20)
    error { code = "too_much_data", status = 413, message = message }
  end
end

-- ---- keys ----

local function describe(name, entry, with_value)
  return {
    key = name,
    value = with_value and entry.value or nil,
    flags = entry.flags,
    session = entry.session,
    lock_index = entry.lock_index,
    created = entry.created,
    modified = entry.modified,
  }
end

local function read(name, entry, meter)
  meter(RECORD_BYTES + #name + #entry.value)
  return describe(name, entry, true)
end

-- A write that changes nothing keeps its index, and so wakes no blocking query.
local function store(state, op, index, session, lock_index)
  local entry = state.entries[op.key] or { created = index }
  local is_same_data = entry.value == op.value and entry.flags == op.flags
  if not is_same_data or entry.session ~= session or entry.lock_index ~= lock_index then
    entry.value, entry.flags, entry.modified = op.value, op.flags, index
    entry.session, entry.lock_index = session, lock_index
    state.entries[op.key], state.tombstones[op.key] = entry, nil
  end
  return { describe(op.key, entry) }
end

-- A tombstone raises the index of the key's prefixes. When there are too many tombstones, they are
-- replaced by one index for all prefixes.
local function remove(state, name, index)
  local entry = state.entries[name]
  if not entry then return end
  if entry.session then state.locks[entry.session][name] = nil end
  state.entries[name], state.tombstones[name] = nil, index
  if count(state.tombstones) > TOMBSTONES_MAX then
    state.tombstones, state.forgotten_index = {}, index
  end
end

local function failed(format, ...) return nil, format:format(...) end
local function invalid(format, ...) return nil, format:format(...), true end

-- Each verb receives the state, the operation, the key's entry if there is one, and the index and
-- the meter of the transaction. It returns a list of entries, or `failed` if a condition is not
-- met, or `invalid` if the request is wrong.
local verbs = {}

-- As in Consul 1.7.3, a plain write keeps the lock, but resets the number of acquisitions.
function verbs.set(state, op, entry, index)
  return store(state, op, index, entry and entry.session, 0)
end

function verbs.cas(state, op, entry, index)
  if op.index ~= (entry and entry.modified or 0) then
    return failed("failed to set key %q, index is stale", op.key)
  end
  return verbs.set(state, op, entry, index)
end

function verbs.lock(state, op, entry, index)
  local held, lock_index = state.locks[op.session], entry and entry.lock_index or 0
  if op.session == "" then return invalid "missing session" end
  if not held then return invalid("invalid session %q", op.session) end
  if not held[op.key] then
    if entry and entry.session then
      return failed("failed to lock key %q, lock is already held", op.key)
    elseif count(held) >= limits.session_locks then
      return invalid("a session can hold at most %d locks", limits.session_locks)
    end
    held[op.key], lock_index = true, lock_index + 1
  end
  return store(state, op, index, op.session, lock_index)
end

function verbs.unlock(state, op, entry, index)
  if op.session == "" then return invalid "missing session" end
  if not entry or entry.session ~= op.session then
    local text = "failed to unlock key %q, lock isn't held, or is held by another session"
    return failed(text, op.key)
  end
  state.locks[op.session][op.key] = nil
  return store(state, op, index, nil, entry.lock_index)
end

function verbs.get(_, op, entry, _, meter)
  if not entry then return failed("key %q doesn't exist", op.key) end
  return { read(op.key, entry, meter) }
end

verbs["get-tree"] = function(state, op, _, _, meter)
  local found = {}
  for name, entry in range(state.entries, { prefix = op.key }) do
    found[#found + 1] = read(name, entry, meter)
  end
  return found
end

function verbs.delete(state, op, _, index)
  remove(state, op.key, index)
  return {}
end

verbs["delete-cas"] = function(state, op, entry, index)
  if entry and entry.modified ~= op.index then
    return failed("failed to delete key %q, index is stale", op.key)
  end
  return verbs.delete(state, op, entry, index)
end

verbs["delete-tree"] = function(state, op, _, index, meter)
  for name in range(state.entries, { prefix = op.key }) do
    meter(RECORD_BYTES + #name)
    remove(state, name, index)
  end
  return {}
end

verbs["check-index"] = function(_, op, entry)
  if not entry then return failed("failed to check index, key %q doesn't exist", op.key) end
  if entry.modified == op.index then return { describe(op.key, entry) } end
  local text = "failed index check for key %q, current modify index %d != %d"
  return failed(text, op.key, entry.modified, op.index)
end

verbs["check-session"] = function(_, op, entry)
  if not entry then return failed("failed to check session, key %q doesn't exist", op.key) end
  if (entry.session or "") == op.session then return { describe(op.key, entry) } end
  local text = "failed session check for key %q, current session %q != %q"
  return failed(text, op.key, entry.session or "", op.session)
end

verbs["check-not-exists"] = function(_, op, entry)
  if entry then return failed("key %q exists", op.key) end
  return {}
end

local function admit(state, op)
  if op.key == "" and op.verb ~= "delete-tree" then return invalid "Must provide key" end
  if op.verb == "lock" and state.delayed[op.key] then
    return failed("failed to lock key %q due to lock delay", op.key)
  end
  return {}
end

local function execute(state, op, index, meter)
  if not verbs[op.verb] then return invalid("unknown KV verb %q", op.verb) end
  return verbs[op.verb](state, op, state.entries[op.key], index, meter)
end

local function for_each(step, state, operations, ...)
  local results, errors = {}, {}
  for position, op in ipairs(operations) do
    local found, message, is_invalid = step(state, op, ...)
    if found then
      table.move(found, 1, #found, #results + 1, results)
    else
      errors[#errors + 1] = { position = position, message = message, is_invalid = is_invalid }
    end
  end
  if errors[1] then
    error { code = "rolled_back", message = errors[1].message, errors = errors }
  end
  return results
end

local OPERATION = {
  verb = { type = "string", max = 32 },
  key = KEY,
  value = { type = "bytes", default = "", max = limits.value_bytes },
  flags = { type = "string", default = "0", max = 20 }, -- Lua has no unsigned 64-bit integer.
  index = { type = "integer", default = 0, min = 0 },
  session = { type = "string", default = "", max = SESSION.max },
}

fsm.declare.transact =
  { arguments = { operations = types.list(OPERATION, { max = limits.operations }) } }

-- Applies all operations and returns their entries, or is rejected with `rolled_back`.
function fsm.commands.transact(state, args, ctx)
  local only = #args.operations == 1 and args.operations[1]
  if only and only.verb == "lock" then ctx.exceed_limit(ELECTION_PERCENT) end
  for_each(admit, state, args.operations)
  return for_each(execute, state, args.operations, ctx.new_id(), new_meter())
end

-- Each query returns a list `found`, and an `index` that grows whenever that list changes. An
-- index is at least 1, because a client that sends back 0 would not wait.
fsm.declare.entry = { arguments = { key = KEY } }

function fsm.queries.entry(state, args)
  local entry = state.entries[args.key]
  if entry then
    return { index = entry.modified, found = { describe(args.key, entry, true) } }
  end
  return { index = state.tombstones[args.key] or math.max(1, state.forgotten_index), found = {} }
end

-- With `separator`, finds only the distinct keys, each cut after the first separator in it.
fsm.declare.tree = { arguments = { prefix = KEY, separator = "string?" } }

function fsm.queries.tree(state, args)
  local found, index, meter = {}, 1, new_meter()
  for name, entry in range(state.entries, { prefix = args.prefix }) do
    if args.separator then
      local _, last = name:find(args.separator, #args.prefix + 1, true)
      local cut = name:sub(1, args.separator ~= "" and last or -1)
      if cut ~= found[#found] then
        meter(NAME_BYTES + #cut)
        found[#found + 1] = cut
      end
    else
      found[#found + 1] = read(name, entry, meter)
    end
    index = math.max(index, entry.modified)
  end
  for _, deleted in range(state.tombstones, { prefix = args.prefix }) do
    index = math.max(index, deleted)
  end
  return { index = math.max(index, state.forgotten_index), found = found }
end

-- ---- sessions ----

local function new_uuid()
  local function digit() return ("%x"):format(math.random(0, 15)) end
  return (("xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx"):gsub("x", digit))
end

local function set_deadline(state, id, time, ctx)
  ctx.cancel(state.timers[id])
  state.timers[id] = ctx.at(time, "expire_session", { id = id, downtime = ctx.downtime })
end

-- Consul ends a session after twice its TTL, and Patroni relies on that factor.
local function keep_alive(state, session, ctx)
  if session.ttl_ms > 0 then
    set_deadline(state, session.id, ctx.time + 2 * session.ttl_ms, ctx)
  end
  return session
end

fsm.declare.create_session = {
  arguments = {
    name = { type = "string", default = "", max = limits.key_length },
    node = { type = "string", max = 255 },
    behavior = { type = "string", default = "release", one_of = { "release", "delete" } },
    ttl = { type = "string", default = "", max = 32 }, -- as the client wrote it
    ttl_ms = { type = "integer", default = 0, min = 0, max = limits.ttl_ms_max },
    lock_delay_ms = { type = "integer", default = 15000, min = 0 },
  },
}

function fsm.commands.create_session(state, args, ctx)
  ctx.exceed_limit(ELECTION_PERCENT)
  local session = copy(args)
  session.id, session.created = new_uuid(), ctx.new_id()
  state.sessions[session.id], state.locks[session.id] = session, {}
  state.sessions_index = session.created
  return keep_alive(state, session, ctx)
end

fsm.declare.renew_session = { arguments = { id = SESSION } }

function fsm.commands.renew_session(state, args, ctx)
  ctx.exceed_limit(100) -- A full state must not keep sessions from being renewed or ended.
  if not state.sessions[args.id] then
    local message = ("Session id '%s' not found"):format(args.id)
    error { code = "no_such_session", status = 404, message = message }
  end
  return keep_alive(state, state.sessions[args.id], ctx)
end

fsm.declare.destroy_session = { arguments = { id = SESSION } }

function fsm.commands.destroy_session(state, args, ctx)
  ctx.exceed_limit(100)
  local id, session, index = args.id, state.sessions[args.id], ctx.new_id()
  if not session then return true end
  local delay_ms = math.min(session.lock_delay_ms, limits.lock_delay_ms)
  for name in pairs(state.locks[id]) do
    if session.behavior == "delete" then
      remove(state, name, index)
    else
      local entry = state.entries[name]
      entry.session, entry.modified = nil, index
    end
    state.delayed[name] = true
    expire(state.delayed, name, ctx.time + delay_ms)
  end
  ctx.cancel(state.timers[id])
  state.sessions[id], state.locks[id], state.timers[id] = nil, nil, nil
  state.sessions_index = index
  return true
end

fsm.declare.expire_session =
  { access = "internal", arguments = { id = SESSION, downtime = "integer" } }

-- Nobody can renew a session while the cluster is unavailable, so that time does not count.
function fsm.commands.expire_session(state, args, ctx)
  ctx.exceed_limit(100)
  local deadline = ctx.due + (ctx.downtime - args.downtime)
  if deadline > ctx.time then return set_deadline(state, args.id, deadline, ctx) end
  return fsm.command("destroy_session", { id = args.id })
end

fsm.declare.sessions = { arguments = { id = "string?", node = "string?" } }

function fsm.queries.sessions(state, args)
  local found, meter = {}, new_meter()
  for _, session in range(state.sessions, { from = args.id, to = args.id }) do
    if not args.node or session.node == args.node then
      meter(RECORD_BYTES + #session.name + #session.node)
      found[#found + 1] = session
    end
  end
  local only = args.id and found[1]
  return { index = only and only.created or state.sessions_index, found = found }
end

return fsm
