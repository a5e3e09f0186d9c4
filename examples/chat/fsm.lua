-- A chat with private rooms. Only a room's members can read it, write to it, and invite others.
local fsm = require "moonclave.fsm" { version = 2 }
local ROOMS_MAX, MEMBERS_MAX, ATTEMPTS_MAX = 50, 50, 10 -- for each person, room and minute
local INVITED_MAX = 200 -- the invitations that one person may send in a week
local ONLINE_MS, WEEK_MS, YEAR_MS = 90 * 1000, 7 * 86400 * 1000, 365 * 86400 * 1000

function fsm.init() return { people = {}, rooms = {}, online = {}, attempts = {} } end

-- Messages are on disk.
local MESSAGE =
  { room = "integer", number = "integer", author = "string", text = "string", time = "integer" }
fsm.sql.tables.messages = { columns = MESSAGE, key = { "room", "number" }, keep_ms = YEAR_MS }
-- A page repeats a message until it is confirmed, which may outlast an idempotency key.
local RECEIPT = { room = "integer", author = "string", id = "string", number = "integer" }
fsm.sql.tables.receipts =
  { columns = RECEIPT, key = { "room", "author", "id" }, keep_ms = YEAR_MS }

local function text(max) return { type = "string", min = 1, max = max } end
local NAME, ROOM = text(255), "integer"
local BEFORE = { type = "integer", default = 1 << 53 }
local optional = require "moonclave.types".optional
local ID = optional(text(64))
fsm.declare = {
  sign_up = { access = "internal", arguments = { name = NAME, hash = text(255) } },
  attempt = { access = "internal", arguments = { name = NAME, address = NAME } },
  signed_in = { access = "internal", arguments = { name = NAME, address = NAME } },
  forget = { access = "internal", arguments = { name = NAME } },
  sign_out = { access = "user", arguments = {} },
  here = { access = "user", arguments = {} },
  create = { access = "user", arguments = { title = text(60) } },
  invite = { access = "user", arguments = { room = ROOM, name = NAME } },
  join = { access = "user", arguments = { from = NAME, room = optional(ROOM) } },
  invitations = { access = "user", arguments = {} },
  leave = { access = "user", arguments = { room = ROOM, keep = optional "boolean" } },
  rooms = { access = "user", arguments = {} },
  say = { access = "user", arguments = { room = ROOM, text = text(1000), id = ID } },
  room = { access = "user", arguments = { room = ROOM } },
  messages = { access = "user", arguments = { room = ROOM, before = BEFORE } },
}

local function reject(status, code, message)
  error { status = status, code = code, message = message }
end

-- Returns the caller's name. Every function for users calls this, so that signing out also ends the
-- live queries that are already open.
local function me(state, ctx)
  local user = ctx.user or reject(403, "no_user", "only a user can do this")
  local person = state.people[user.id]
  if person and person.signed_out_s and (user.auth_time or 0) <= person.signed_out_s then
    reject(401, "signed_out", "you have signed out")
  end
  return user.id
end

-- Returns a room of the caller. Somebody else's room looks like one that does not exist.
local function my_room(state, id, ctx)
  local room = state.rooms[id]
  return room and room.members[me(state, ctx)] and room
    or reject(404, "no_room", "you are not in this room")
end

local function add_person(state, name, hash, ctx)
  state.people[name] = { hash = hash, rooms = moonclave.object {}, seen = ctx.time }
  state.people[name].invitations, state.people[name].invited = {}, {}
  ctx.after(YEAR_MS, "forget", { name = name })
end

local function find_person(state, name)
  return state.people[name] or reject(404, "no_person", "nobody is called " .. name)
end

local function add_member(state, room, name)
  local person = find_person(state, name)
  person.rooms[room.id], room.members[name] = room.title, true
  if count(person.rooms) > ROOMS_MAX then
    reject(409, "full", name .. " is in too many rooms")
  end
  if count(room.members) > MEMBERS_MAX then reject(409, "full", "this room is full") end
end

local function remove_member(state, room, name, ctx)
  state.people[name].rooms[room.id], room.members[name] = nil, nil
  if count(room.members) > 0 then return end
  ctx.sql.delete("messages", { room = room.id }, "all")
  local all_authors = { column = "author", from = -math.huge, to = math.huge }
  ctx.sql.delete("receipts", { room = room.id }, all_authors)
  state.rooms[room.id] = nil
end

function fsm.commands.sign_up(state, a, ctx)
  if state.people[a.name] then reject(409, "taken", "this name is taken") end
  add_person(state, a.name, a.hash, ctx)
  return true
end

local function count_attempt(state, counter, max, ctx)
  local used = state.attempts[counter] or 0
  if used == max then reject(429, "attempts", "too many attempts: wait for a minute") end
  local ends = used > 0 and expires(state.attempts, counter) or ctx.time + 60 * 1000
  state.attempts[counter] = used + 1
  expire(state.attempts, counter, ends)
end

-- Counts an attempt to sign in, and returns the hash of the password. Each address has its own
-- count. All addresses but that of the person's last sign-in also share a larger one.
function fsm.commands.attempt(state, a, ctx)
  local person = state.people[a.name]
  if not person then return nil end
  count_attempt(state, key(a.name, a.address), ATTEMPTS_MAX, ctx)
  if a.address ~= person.address then
    count_attempt(state, key(a.name), 10 * ATTEMPTS_MAX, ctx)
  end
  return person.hash
end

-- Returns the `auth_time` for a new token, which is later than the person's last sign-out.
function fsm.commands.signed_in(state, a, ctx)
  local person = state.people[a.name]
  person.address, person.seen = a.address, ctx.time
  return math.max(ctx.time // 1000, (person.signed_out_s or 0) + 1)
end

-- Revokes all of the caller's tokens, also those that a provider still issues for an old sign-in.
-- The provider's clock may be ahead of the cluster's.
function fsm.commands.sign_out(state, _, ctx)
  local name = me(state, ctx)
  if not state.people[name] then add_person(state, name, nil, ctx) end
  state.people[name].signed_out_s = math.max(ctx.time // 1000, ctx.user.auth_time or 0)
  state.online[name] = nil
end

-- A timer removes a person who has been away for a year.
function fsm.commands.forget(state, a, ctx)
  local person = state.people[a.name]
  if ctx.time < person.seen + YEAR_MS then return ctx.at(person.seen + YEAR_MS, "forget", a) end
  for id in pairs(copy(person.rooms)) do
    remove_member(state, state.rooms[id], a.name, ctx)
  end
  state.people[a.name] = nil
end

-- An open page repeats this command, which returns the caller's name. The first call adds the user
-- of a provider.
function fsm.commands.here(state, _, ctx)
  local name = me(state, ctx)
  if not state.people[name] then add_person(state, name, nil, ctx) end
  state.people[name].seen, state.online[name] = ctx.time, true
  expire(state.online, name, ctx.time + ONLINE_MS)
  return name
end

function fsm.commands.create(state, a, ctx)
  local id = ctx.new_id()
  state.rooms[id] = { id = id, title = a.title, members = {}, said = 0 }
  add_member(state, state.rooms[id], me(state, ctx))
  return id
end

-- An invitation counts against its sender only. A guest can have one for each sender and room.
function fsm.commands.invite(state, a, ctx)
  local name, room = me(state, ctx), my_room(state, a.room, ctx)
  local sent, received = state.people[name].invited, find_person(state, a.name).invitations
  sent[key(a.name, room.id)], received[key(name, room.id)] = true, true
  if count(sent) > INVITED_MAX then
    reject(409, "full", "you have sent too many invitations")
  end
  expire(sent, key(a.name, room.id), ctx.time + WEEK_MS)
  expire(received, key(name, room.id), ctx.time + WEEK_MS)
end

-- Returns a person's invitations from those senders who are still in the room.
local function invitations_of(state, name)
  local list = {}
  for invitation in pairs((state.people[name] or {}).invitations or {}) do
    local from, id = unkey(invitation)
    local room = state.rooms[id]
    if room and room.members[from] then
      list[#list + 1] = { from = from, room = id, title = room.title }
    end
  end
  return list
end

-- Accepts an invitation, by default the first one of its sender, and returns the room's id.
function fsm.commands.join(state, a, ctx)
  local name = me(state, ctx)
  local received = find_person(state, name).invitations
  for _, one in ipairs(invitations_of(state, name)) do
    if one.from == a.from and one.room == (a.room or one.room) then
      received[key(one.from, one.room)] = nil
      add_member(state, state.rooms[one.room], name)
      return one.room
    end
  end
  reject(404, "no_room", "you are not invited")
end

-- With `keep`, the last member is rejected instead of deleting the room. A page cannot tell by
-- itself who is last, because another member may leave at the same moment.
function fsm.commands.leave(state, a, ctx)
  local room = my_room(state, a.room, ctx)
  if a.keep and count(room.members) == 1 then
    reject(409, "last_member", "leaving would delete this room and its messages")
  end
  remove_member(state, room, me(state, ctx), ctx)
end

-- Returns the message's number in its room. A message with an id is posted only once.
function fsm.commands.say(state, a, ctx)
  local author, room = me(state, ctx), my_room(state, a.room, ctx)
  local receipt = a.id
    and ctx.sql.get("receipts", { room = room.id, author = author, id = a.id })
  if receipt then return receipt.number end

  room.said = room.said + 1
  if a.id then
    ctx.sql.put("receipts", { room = room.id, author = author, id = a.id, number = room.said })
  end
  ctx.sql.put(
    "messages",
    { room = room.id, number = room.said, author = author, text = a.text, time = ctx.time }
  )
  return room.said
end

fsm.sql.queries.messages = {
  sql = [[SELECT number, author, text, time FROM messages
    WHERE room = :room AND number < :before ORDER BY number DESC LIMIT 100]],
  check = function(state, a, ctx) return my_room(state, a.room, ctx) ~= nil end,
}

-- Lists the invitations that would let the caller into a new room.
function fsm.queries.invitations(state, _, ctx)
  local name, list = me(state, ctx), moonclave.array {}
  for _, one in ipairs(invitations_of(state, name)) do
    if not state.rooms[one.room].members[name] then list[#list + 1] = one end
  end
  return list
end

function fsm.queries.rooms(state, _, ctx)
  return (state.people[me(state, ctx)] or {}).rooms or moonclave.object {}
end

-- Returns the number of a room's newest message, and for each member's name whether that member is
-- online.
function fsm.queries.room(state, a, ctx)
  local room, members = my_room(state, a.room, ctx), {}
  for name in pairs(room.members) do
    members[name] = state.online[name] or false
  end
  return { said = room.said, members = members }
end

-- Version 1 kept one invitation for each sender, as `invitations[from] = { room, title }`.
local function convert_invitations(state, convert)
  for _, person in pairs(state.people) do
    for old, value in pairs(copy(person.invitations)) do
      local ends, new, converted = expires(person.invitations, old), convert(old, value)
      person.invitations[old], person.invitations[new] = nil, converted
      expire(person.invitations, new, ends)
    end
  end
  return state
end

function fsm.migrate(state, from_version)
  if from_version > 1 then return state end
  return convert_invitations(state, function(from, one) return key(from, one.room), true end)
end

fsm.rollback = {
  [2] = function(state)
    return convert_invitations(state, function(invitation)
      local from, id = unkey(invitation)
      return from, { room = id, title = (state.rooms[id] or {}).title }
    end)
  end,
}

return fsm
