local function key(random) return { owner = random(2) == 1 and "a" or "b", id = random(24) } end

return {
  commands = { add = key, erase = key },
  queries = { sum = key, counter = key },
  weights = { add = 12 },
  invariants = { ["reads agree with the state"] = function(state) return state.wrong == 0 end },
  settings = { clients = 3 },
}
