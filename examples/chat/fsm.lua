-- A chat with private rooms. Only a room's members can read it, write to it, and invite others.
local fsm = require "moonclave.fsm" { version = 1 }
local ROOMS_MAX, MEMBERS_MAX, ATTEMPTS_MAX = 50, 50, 10 -- for each person, room and minute
local INVITED_MAX = 200 -- the people whom one person may invite in a week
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
local ID = require "moonclave.types".optional(text(64))
fsm.declare = {
  sign_up = { access = "internal", arguments = { name = NAME, hash = text(255) } },
  attempt = { access = "internal", arguments = { name = NAME, address = NAME } },
  signed_in = { access = "internal", arguments = { name = NAME, address = NAME } },
  forget = { access = "internal", arguments = { name = NAME } },
  here = { access = "user", arguments = {} },
  create = { access = "user", arguments = { title = text(60) } },
  invite = { access = "user", arguments = { room = ROOM, name = NAME } },
  join = { access = "user", arguments = { from = NAME } },
  invitations = { access = "user", arguments = {} },
  leave = { access = "user", arguments = { room = ROOM } },
  rooms = { access = "user", arguments = {} },
  say = { access = "user", arguments = { room = ROOM, text = text(1000), id = ID } },
  room = { access = "user", arguments = { room = ROOM } },
  messages = { access = "user", arguments = { room = ROOM, before = BEFORE } },
}

local function reject(status, code, message)
  error { status = status, code = code, message = message }
end
local function me(ctx)
  return ctx.user and ctx.user.id or reject(403, "no_user", "only a user can do this")
end

-- Returns a room of the caller. Somebody else's room looks like one that does not exist.
local function my_room(state, id, ctx)
  local room = state.rooms[id]
  return room and room.members[me(ctx)] and room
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

function fsm.commands.signed_in(state, a, ctx)
  state.people[a.name].address, state.people[a.name].seen = a.address, ctx.time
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
  local name = me(ctx)
  if not state.people[name] then add_person(state, name, nil, ctx) end
  state.people[name].seen, state.online[name] = ctx.time, true
  expire(state.online, name, ctx.time + ONLINE_MS)
  return name
end

function fsm.commands.create(state, a, ctx)
  local id = ctx.new_id()
  state.rooms[id] = { id = id, title = a.title, members = {}, said = 0 }
  add_member(state, state.rooms[id], me(ctx))
  return id
end

-- An invitation counts against its sender only, and replaces that sender's last one to the guest.
function fsm.commands.invite(state, a, ctx)
  local room, guest = my_room(state, a.room, ctx), find_person(state, a.name)
  local invited = state.people[me(ctx)].invited
  invited[a.name], guest.invitations[me(ctx)] = true, { room = room.id, title = room.title }
  if count(invited) > INVITED_MAX then
    reject(409, "full", "you have invited too many people")
  end
  expire(invited, a.name, ctx.time + WEEK_MS)
  expire(guest.invitations, me(ctx), ctx.time + WEEK_MS)
end

-- Accepts the invitation of a person who is still in its room, and returns the room's id.
function fsm.commands.join(state, a, ctx)
  local invitations = find_person(state, me(ctx)).invitations
  local room = invitations[a.from] and state.rooms[invitations[a.from].room]
  if not (room and room.members[a.from]) then reject(404, "no_room", "you are not invited") end
  invitations[a.from] = nil
  add_member(state, room, me(ctx))
  return room.id
end

function fsm.commands.leave(state, a, ctx)
  remove_member(state, my_room(state, a.room, ctx), me(ctx), ctx)
end

-- Returns the message's number in its room. A message with an id is posted only once.
function fsm.commands.say(state, a, ctx)
  local room = my_room(state, a.room, ctx)
  local receipt = a.id
    and ctx.sql.get("receipts", { room = room.id, author = me(ctx), id = a.id })
  if receipt then return receipt.number end

  room.said = room.said + 1
  if a.id then
    ctx.sql.put("receipts", { room = room.id, author = me(ctx), id = a.id, number = room.said })
  end
  ctx.sql.put(
    "messages",
    { room = room.id, number = room.said, author = me(ctx), text = a.text, time = ctx.time }
  )
  return room.said
end

fsm.sql.queries.messages = {
  sql = [[SELECT number, author, text, time FROM messages
    WHERE room = :room AND number < :before ORDER BY number DESC LIMIT 100]],
  check = function(state, a, ctx) return my_room(state, a.room, ctx) ~= nil end,
}

function fsm.queries.invitations(state, _, ctx)
  return (state.people[me(ctx)] or {}).invitations or moonclave.object {}
end

function fsm.queries.rooms(state, _, ctx)
  return (state.people[me(ctx)] or {}).rooms or moonclave.object {}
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

return fsm
