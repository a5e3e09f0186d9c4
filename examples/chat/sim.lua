-- For `moonclave sim examples/chat`: only members get into a room, and its messages are neither
-- lost nor doubled.
local NAMES = { "ann", "bob", "eve" }
local function name(random) return random:choice(NAMES) end
local function nothing() return {} end

local rooms = {} -- the ids that `create` has returned
local invitations = {} -- the arguments of `join` for each invitation that was sent
local function room(random) return { room = rooms[#rooms - random(0, 3)] or 0 } end
local function in_room(field, value)
  return function(random) return { room = room(random).room, [field] = value(random) } end
end

-- The model is one table: NAME counts a person's rooms, ROOM counts its messages, and key(ROOM,
-- NAME) marks a member. Each rule changes it, and returns the result or nil, and the code of a
-- rejection.
local rules = {}

local function join(model, id, who)
  if not model[who] then return nil, "no_person" end
  if model[key(id, who)] then return end
  if model[who] == 50 then return nil, "full" end
  model[who], model[key(id, who)] = model[who] + 1, true
end

function rules.here(model, caller) model[caller] = model[caller] or 0 end

-- key(SENDER, GUEST, ROOM) marks an invitation.
function rules.invite(model, caller, arguments)
  if not model[arguments.name] then return nil, "no_person" end
  model[key(caller, arguments.name, arguments.room)] = true
end

function rules.join(model, caller, arguments)
  if not model[caller] then return nil, "no_person" end
  local id, invitation = arguments.room, key(arguments.from, caller, arguments.room)
  if not (model[invitation] and model[key(id, arguments.from)]) then return nil, "no_room" end
  local _, rejection = join(model, id, caller)
  if rejection then return nil, rejection end
  model[invitation] = nil
  return id
end

function rules.leave(model, caller, arguments)
  local members = 0
  for _, who in ipairs(NAMES) do
    if model[key(arguments.room, who)] then members = members + 1 end
  end
  if members == 1 and arguments.keep then return nil, "last_member" end
  model[caller], model[key(arguments.room, caller)] = model[caller] - 1, nil
end
function rules.messages(model, _, arguments) return model[arguments.room] end

-- If the response was lost, there is no `id`. No client uses that room, but it counts for its
-- owner.
function rules.create(model, caller, _, id)
  if model[id or 0] then return nil, "the id is not new" end
  local _, rejection = join(model, id or 0, caller)
  if rejection then return nil, rejection end
  model[key(0, caller)] = nil
  if id then model[id] = 0 end
end

function rules.say(model, _, arguments)
  model[arguments.room] = model[arguments.room] + 1
  return model[arguments.room]
end

-- The model describes the first week of a run, in which no invitation, message or person expires.
-- A run gets further only if most clocks jump, and is then checked by the invariants alone.
local WEEK_MS = 7 * 86400 * 1000

local function step(model, operation)
  model.began = model.began or operation.time
  if operation.time and operation.time >= model.began + WEEK_MS then return true end
  local caller, id, result = operation.user.id, operation.arguments.room, operation.result
  local wanted, rejection
  if id and operation.name ~= "join" and not model[key(id, caller)] then
    rejection = "no_room"
  elseif rules[operation.name] then
    wanted, rejection = rules[operation.name](model, caller, operation.arguments, result)
  end
  if operation.name == "messages" and result then
    result = result[1] and result[1].number or 0
  end
  local right = rejection == (operation.error and operation.error.code)
    and (not wanted or wanted == result)
  return operation.unknown or right
end

return {
  user = function(random) return { id = name(random) } end,
  commands = {
    here = nothing,
    create = function(random) return { title = random:key() } end,
    join = function(random)
      return invitations[#invitations - random(0, 2)] or { from = name(random), room = 0 }
    end,
    leave = in_room("keep", function(random) return random(2) == 1 end),
    invite = in_room("name", name),
    say = in_room("text", function(random) return tostring(random:unique()) end),
  },
  queries = { rooms = nothing, invitations = nothing, room = room, messages = room },
  weights = { say = 8, messages = 4, invite = 3, join = 3, leave = 2 },
  answered = function(operation)
    if operation.name == "create" then rooms[#rooms + 1] = operation.result end
    if operation.name == "invite" and not operation.error then
      table.insert(invitations, { from = operation.user.id, room = operation.arguments.room })
    end
  end,
  settings = { clients = 3 },
  model = { init = nothing, step = step },

  invariants = {
    listed = function(state)
      for id, one in pairs(state.rooms) do
        if not next(one.members) then return false, "room " .. id .. " has no members" end
        for member in pairs(one.members) do
          if not state.people[member].rooms[id] then
            return false, member .. " does not list room " .. id
          end
        end
      end
      for member, person in pairs(state.people) do
        for id in pairs(person.rooms) do
          if not (state.rooms[id] and state.rooms[id].members[member]) then
            return false, member .. " has left"
          end
        end
      end
      return true
    end,
  },
}
