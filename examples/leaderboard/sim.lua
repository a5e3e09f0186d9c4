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
  queries = {
    player = someone,
    top = function(random) return { n = random(5), from = random(5) } end,
  },
  weights = { score = 6, remove = 1, player = 3, top = 1 },
  settings = { clients = 4 },
  model = {
    init = function() return nil end,
    partition = function(operation)
      return operation.name ~= "top" and operation.arguments.player
    end,
    step = step,
  },

  invariants = {
    indexed = function(state)
      local index_keys, players, above = {}, 0, math.huge
      for index_key in pairs(state.order) do
        index_keys[#index_keys + 1] = index_key
      end
      for _ in pairs(state.scores) do
        players = players + 1
      end
      if #index_keys ~= players then
        return false, ("%d index entries for %d players"):format(#index_keys, players)
      end
      table.sort(index_keys)
      for _, index_key in ipairs(index_keys) do
        local score = state.scores[state.order[index_key]]
        if not score or score > above then
          return false, state.order[index_key] .. " has the wrong rank"
        end
        above = score
      end
      return true
    end,
  },
}
