-- For `moonclave sim examples/leaderboard`: no point is lost, and the index agrees with the scores.
local function someone(random) return { player = random:key() } end

-- The model is one player's score.
local function step(score, operation)
  local result = operation.result
  if operation.name == "remove" then return operation.unknown or result == score, nil end
  if operation.name == "score" then score = (score or 0) + operation.arguments.points end
  return operation.unknown or (result and result.score) == score, score
end

return {
  commands = {
    score = function(random) return { player = random:key(), points = random(-5, 20) } end,
    remove = someone,
  },
  queries = { player = someone, top = function(random) return { n = random(5), from = random(5) } end },
  weights = { score = 6, remove = 1, player = 3, top = 1 },
  settings = { clients = 4 },
  model = {
    init = function() return nil end,
    partition = function(operation) return operation.name ~= "top" and operation.arguments.player end,
    step = step,
  },

  invariants = {
    indexed = function(state)
      local places, players, above = {}, 0, math.huge
      for place in pairs(state.order) do places[#places + 1] = place end
      for _ in pairs(state.scores) do players = players + 1 end
      if #places ~= players then return false, ("%d places for %d players"):format(#places, players) end
      table.sort(places)
      for _, place in ipairs(places) do
        local score = state.scores[state.order[place]]
        if not score or score > above then return false, state.order[place] .. " is in the wrong place" end
        above = score
      end
      return true
    end,
  },
}
