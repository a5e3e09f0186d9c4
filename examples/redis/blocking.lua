-- Commands that wait. One that finds nothing returns `blocking.wait(...)`, and the node then
-- watches a live query.
--
-- XREAD takes nothing, so it only runs again when the query `ready` is true. The client of any
-- other command becomes a waiter in the state. As in Redis, the command that adds items also serves
-- the waiters, oldest first, so no later command can take the items away. The reply stays in the
-- waiter until its node sees the query `served`, and collects.
--
-- A client may leave, or its node may die, before the reply is collected. The items are then given
-- back.
--
--   state.waiters    id -> the fields of `wanted`, the `session` of its node and a `timer`; once it
--                    is served also the `reply`, and the `loan`, which says how to give the items
--                    back
--   state.queues     key(database, kind, name) -> { id = true }, of waiters that are not served;
--                    nil if there are none
--   state.signaled   the keys of state.queues that the running command may have given items
--                    (keyspace.signal)
local keyspace = require "keyspace"
local parse = require "parse"

local COLLECT_MS = 2000 -- a node that has not collected a reply by then is taken for dead
local KEEP_MS = 3600 * 1000 -- no waiter stays longer; if its client is still there, it queues again

-- `kinds` has two functions for each type of value that clients wait for:
--   take(state, waiter, name, ctx)   the waiter's reply and a loan; nothing if the key has no items
--                                    for it. May raise.
--   give_back(state, loan)           whether that was possible. The loan also has the `database`
--                                    and the key's `name`.
local blocking = { kinds = {} }

-- `wanted` has the `database`, the `names` of keys, their type as `kind`, and what its `take`
-- needs. For streams it has either `after`, an id for each name, or the name of a `group`. `retry`:
-- other arguments for the next try.
function blocking.wait(wanted, timeout_ms, retry)
  return {
    block = "ready",
    arguments = wanted,
    timeout = timeout_ms,
    retry = retry,
    otherwise = keyspace.NONE,
  }
end

-- ---- the live queries ----

local function group_of(state, wanted, name)
  local value = keyspace.of(state, wanted.database)[name]
  return value and value.stream and value.groups[wanted.group]
end

function blocking.ready(state, wanted)
  local keys = keyspace.of(state, wanted.database)
  for i, name in ipairs(wanted.names) do
    local items = keys[name] and keys[name][wanted.kind]
    local after = wanted.after and wanted.after[i]
    if wanted.group then
      local group = group_of(state, wanted, name)
      -- the next try reports that the group is gone
      if not group or group.returned then return true end
      after = group.last
    end
    if items and (not after or (at(items, -1) or "") > after) then return true end
  end
  return false
end

-- A waiter that is missing was removed, perhaps by a restore, unless this node has not applied its
-- entry yet.
function blocking.served(state, id, ctx)
  local waiter = state.waiters[id]
  if not waiter then return state.serial >= id or ctx.index >= id end
  for _, name in ipairs(waiter.group and waiter.names or {}) do
    -- a stream that expires signals nothing
    if not group_of(state, waiter, name) then return true end
  end
  return waiter.reply ~= nil
end

-- ---- waiters ----

local function set_timer(state, ctx, id, ms)
  local waiter = state.waiters[id]
  ctx.cancel(waiter.timer)
  waiter.timer = ctx.after(ms, "overdue", id)
end

local function add(state, ctx, wanted, timeout_ms)
  local id = keyspace.serial(state, ctx)
  wanted.session = ctx.session
  state.waiters[id] = wanted
  if not state.queues then state.queues = {} end
  for _, name in ipairs(wanted.names) do
    local queue_key = key(wanted.database, wanted.kind, name)
    if not state.queues[queue_key] then state.queues[queue_key] = {} end
    state.queues[queue_key][id] = true
  end
  set_timer(
    state,
    ctx,
    id,
    timeout_ms > 0 and math.min(timeout_ms, KEEP_MS) + COLLECT_MS or KEEP_MS
  )
  return id
end

local function leave_queues(state, id)
  local waiter, queues = state.waiters[id], state.queues
  for _, name in ipairs(waiter.names) do
    local queue_key = key(waiter.database, waiter.kind, name)
    local queue = queues[queue_key]
    if queue then queue[id] = nil end
    if queue and count(queue) == 0 then queues[queue_key] = nil end
  end
  if count(queues) == 0 then state.queues = nil end
end

local function remove(state, ctx, id)
  local waiter = state.waiters[id]
  if not waiter.reply then leave_queues(state, id) end
  ctx.cancel(waiter.timer)
  state.waiters[id] = nil
end

-- ---- serving ----

-- Returns false if the key has nothing for this waiter.
local function offer(state, ctx, id, name)
  local waiter = state.waiters[id]
  local ends = expires(keyspace.of(state, waiter.database), name)
  local done, reply, loan = pcall(blocking.kinds[waiter.kind].take, state, waiter, name, ctx)
  if not done then reply = parse.error_reply(reply) end
  if not reply then return false end
  if loan then
    loan.database, loan.name, loan.ends, loan.serial =
      waiter.database, name, ends, keyspace.serial(state, ctx)
  end
  leave_queues(state, id)
  waiter.reply, waiter.loan = reply, loan
  set_timer(state, ctx, id, COLLECT_MS)
  return true
end

local function next_in_queue(state, queue_key, after)
  local queue = state.queues and state.queues[queue_key]
  return queue and (at(queue, after and count(queue, { to = after }) + 1 or 1))
end

-- Ends a command that has signaled keys. A waiter that moves an item may signal more.
function blocking.serve(state, ctx)
  while state.signaled do
    local queue_keys = {}
    for queue_key, serial in pairs(state.signaled) do
      queue_keys[serial] = queue_key
    end
    state.signaled = nil
    for _, queue_key in ipairs(queue_keys) do
      local _, kind, name = unkey(queue_key)
      local id = next_in_queue(state, queue_key)
      while id and (offer(state, ctx, id, name) or kind == "stream") do
        id = next_in_queue(state, queue_key, id)
      end
    end
  end
end

-- ---- giving back ----

local function give_back(state, waiter)
  local loan = waiter.loan
  local keys = keyspace.of(state, loan.database)
  local ends = not keys[loan.name] and loan.ends
  if not blocking.kinds[waiter.kind].give_back(state, loan) then return false end
  if ends and keys[loan.name] then keyspace.expire(state, loan.database, loan.name, ends) end
  return true
end

-- The command of a waiter's timer. If a node has not collected its items, all its waiters are
-- removed, so that they do not take more. If that node was only slow, its clients try again.
function blocking.overdue(state, id, ctx)
  if not ctx.timer then
    error { code = "bad_request", message = "only a timer calls `overdue`" }
  end
  local session, borrowers = state.waiters[id].session, {}
  if not state.waiters[id].loan then return remove(state, ctx, id) end
  for other, waiter in pairs(state.waiters) do
    if waiter.session == session and waiter.loan then borrowers[waiter.loan.serial] = other end
    if waiter.session == session and not waiter.reply then remove(state, ctx, other) end
  end
  for _, other in range(borrowers, { reverse = true }) do
    -- the newest first, so that a list has its old order
    if give_back(state, state.waiters[other]) then
      remove(state, ctx, other)
    else
      state.waiters[other].loan = nil
      set_timer(state, ctx, other, KEEP_MS)
    end
  end
  blocking.serve(state, ctx)
end

-- The keys of whole databases have moved. `moves` maps a database to the one that has its keys now,
-- or to false.
function blocking.moved(state, moves)
  for queue_key in pairs(state.queues or {}) do
    local database, kind, name = unkey(queue_key)
    if moves[database] ~= nil then keyspace.signal(state, database, name, kind) end
  end
  for _, waiter in pairs(state.waiters) do
    local to = waiter.loan and moves[waiter.loan.database]
    if to then
      waiter.loan.database = to
    elseif to == false then
      waiter.loan = nil
    end
  end
end

-- ---- attempts ----

-- Runs a command that may wait, for a client of the Redis port. The first attempt has the command's
-- words as `args`. A later one has them as `words`, with the id of the `waiter`, and may be marked
-- as `expired` or `abandoned`.
function blocking.attempt(run, state, args, ctx, database)
  local waiter = args.waiter and state.waiters[args.waiter]
  if waiter and waiter.group and not (waiter.reply or args.expired or args.abandoned) then
    for _, name in ipairs(waiter.names) do
      if not waiter.reply and not group_of(state, waiter, name) then
        offer(state, ctx, args.waiter, name)
      end
    end
  end
  local reply = waiter and copy(waiter.reply)
  if waiter and waiter.loan and args.abandoned then give_back(state, waiter) end
  if waiter then remove(state, ctx, args.waiter) end
  if args.abandoned then return nil end
  if reply or waiter and args.expired then return reply or keyspace.NONE end

  local words = args.words or args
  reply = run(state, words, ctx, database)
  if type(reply) ~= "table" or not reply.block then return reply end
  if args.expired then return reply.otherwise end
  local id = add(state, ctx, reply.arguments, reply.timeout)
  return {
    block = "served",
    arguments = id,
    timeout = reply.timeout,
    otherwise = reply.otherwise,
    retry = { waiter = id, words = words },
    expired = { waiter = id, words = words, expired = true },
    abandoned = { waiter = id, abandoned = true },
  }
end

return blocking
