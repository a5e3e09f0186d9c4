local function account(random) return "a" .. random(3) end

return {
  commands = {
    add = function(random) return { account = account(random), n = random(8) } end,
    note = function(random)
      return { id = random(5), text = random(3) > 1 and ("x"):rep(random(40) - 1) or nil }
    end,
    erase = function(random) return { id = random(5) } end,
    close = function(random)
      return {
        account = account(random),
        from = random(2) == 1 and random(9) or nil,
        back = random(4) > 1 and random(20) or nil,
      }
    end,
  },
  queries = { count = function() return {} end },
  weights = { add = 6, note = 3 },
  settings = { clients = 3 },
}
