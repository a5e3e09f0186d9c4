local function succeed() return true end

return {
  commands = {},
  weights = { ["flows.start"] = 2, ["flows.list"] = 0.3 },
  settings = { clients = 6, state_every = 100 },
  modules = {
    flows = {
      start = {
        main = function(random) return random:choice { "first", "second", "limited" } end,
      },
      actions = { first = succeed, second = succeed, limited = succeed },
    },
  },
}
