-- EXEC and WATCH. The Redis port keeps the queue of MULTI, and the tokens that WATCH returns.
--
-- WATCH marks a key with a number in state.watched, and any change of the key removes the mark
-- (keyspace.changed). A key that expires or is flushed keeps its mark, so a token also says whether
-- the key existed.
local keyspace = require "keyspace"
local parse = require "parse"
local registry = require "registry"

local WATCH_MS = 3600 * 1000 -- a mark is dropped after this time, and the transaction then fails
local NULL_IF_EMPTY = { BLMOVE = true, BRPOPLPUSH = true }

local function is_unchanged(state, token)
  local mark = state.watched and state.watched[key(token.database, token.name)]
  return mark == token.mark
    and token.exists == (keyspace.of(state, token.database)[token.name] ~= nil)
end

local function run(state, request, ctx, database)
  local name, args = request[1], table.move(request, 2, #request, 1, {})
  local done, reply = pcall(registry.check(name, args).run, state, args, ctx, database)
  if not done then return parse.error_reply(reply) end
  if type(reply) == "table" and reply.block then
    return not NULL_IF_EMPTY[name] and reply.otherwise
  end
  return reply or false
end

-- A transaction has the smallest overdraft of its commands.
local function overdraft_of(requests)
  local percent = 100
  for _, request in ipairs(requests) do
    local row = registry.commands[request[1]]
    if row and row[1] == "command" then percent = math.min(percent, row.overdraft or 0) end
    if percent == 0 then break end
  end
  return percent
end

registry.command("EXEC", 1, function(state, transaction, ctx, database)
  for _, token in ipairs(transaction.tokens or {}) do
    if not is_unchanged(state, token) then return keyspace.NONE end
  end
  local denied = ctx.denied
  for _, request in ipairs(denied and transaction.requests or {}) do
    -- a deploy may have raised a role since MULTI
    if denied[request[1]] then error(registry.denial(request[1])) end
  end
  ctx.overdraw(overdraft_of(transaction.requests or {}))
  local replies, databases = {}, transaction.databases or {}
  for i, request in ipairs(transaction.requests or {}) do
    if databases[i] and not keyspace.DATABASES[databases[i]] then
      parse.fail "DB index is out of range"
    end
    replies[i] = run(state, request, ctx, databases[i] or database)
  end
  return replies
end, { noscript = true, dispatches = true })

registry.command("WATCH", -2, function(state, args, ctx, database)
  state.watched = state.watched or {}
  expire(state, "watched", ctx.time + WATCH_MS) -- writes are cheaper without this table
  local keys, watched, tokens = keyspace.of(state, database), state.watched, {}
  for i, name in ipairs(args) do
    local watch_key = key(database, name)
    watched[watch_key] = watched[watch_key] or keyspace.serial(state, ctx)
    expire(watched, watch_key, ctx.time + WATCH_MS)
    tokens[i] = {
      database = database,
      name = name,
      mark = watched[watch_key],
      exists = keys[name] ~= nil,
    }
  end
  return tokens
end, { noscript = true })
