-- A leaderboard. `order` is an index of `scores`: its keys sort by score, highest first, and then
-- by name.
local fsm = require "moonclave.fsm" { version = 1 }

function fsm.init() return { scores = {}, order = {} } end

local PLAYER = { type = "string", max = 64 }
local POINTS = { type = "integer", default = 1, min = -1000000, max = 1000000 }
local PAGE = {
  n = { type = "integer", default = 10, min = 0, max = 1000 },
  from = { type = "integer", default = 1, min = 1 },
}
fsm.declare = {
  score = { arguments = { player = PLAYER, points = POINTS } },
  remove = { arguments = { player = PLAYER } },
  player = { arguments = { player = PLAYER } },
  top = { access = "public", arguments = PAGE }, -- Anybody may watch. The others need a token.
}

local function index_key(state, player) return key(-state.scores[player], player) end

-- A player's rank and score, or nothing.
function fsm.queries.player(state, query)
  local player, score = query.player, state.scores[query.player]
  return score
    and { rank = rank(state.order, index_key(state, player)), player = player, score = score }
end

-- `n` players, beginning at the rank `from`.
function fsm.queries.top(state, query)
  local list = {}
  for position = query.from, math.min(query.from + query.n - 1, count(state.order)) do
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
  local player, points = command.player, command.points
  state.scores[player] = (fsm.commands.remove(state, command) or 0) + points
  state.order[index_key(state, player)] = player
  return fsm.queries.player(state, command)
end

return fsm
