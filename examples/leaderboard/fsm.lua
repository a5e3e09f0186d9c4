-- A leaderboard. `order` is an index of `scores`: its keys sort by score, highest first, and then by name.
local fsm = { version = 1, commands = {}, queries = {} }

function fsm.init() return { scores = {}, order = {} } end

fsm.arguments = {
  score = { player = "string", points = "integer" },
  remove = { player = "string" },
  player = { player = "string" },
  top = { n = "integer", from = "integer" },
}

local function index_key(state, player) return key(-state.scores[player], player) end

-- A player's rank and score, or nothing.
function fsm.queries.player(state, query)
  local player, score = query.player, state.scores[query.player]
  return score and { rank = rank(state.order, index_key(state, player)), player = player, score = score }
end

-- `n` players, beginning at the rank `from`.
function fsm.queries.top(state, query)
  local list, from = {}, math.max(query.from or 1, 1)
  for position = from, math.min(from + math.min(query.n or 10, 1000) - 1, count(state.order)) do
    local _, player = at(state.order, position)
    list[#list + 1] = { rank = position, player = player, score = state.scores[player] }
  end
  return list
end

-- Removes a player. Returns the score that the player had.
function fsm.commands.remove(state, command)
  local score = state.scores[command.player]
  if not score then return nil end
  state.order[index_key(state, command.player)] = nil
  state.scores[command.player] = nil
  return score
end

-- Adds points, which may be negative. Returns the new rank and score.
function fsm.commands.score(state, command)
  local player, points = command.player, command.points or 1
  if not player or points < -1000000 or points > 1000000 then
    return nil, { code = "bad_request", message = "give a player, and at most a million points" }
  end
  state.scores[player] = (fsm.commands.remove(state, command) or 0) + points
  state.order[index_key(state, player)] = player
  return fsm.queries.player(state, command)
end

return fsm
