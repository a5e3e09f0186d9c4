-- The programs of examples/workers, on real nodes. `scripts/deps --all` installs their languages.
local cluster = require "support.cluster"
local shop = require "support.shop"

describe("the workers in Lua, Python and Node #extra", function()
  cluster.it("each charge, refund and retry, and continue when their node is killed", function()
    -- The app is started without api.lua, so that only the external workers run actions.
    local c <close> = cluster.new { app = "examples/orders/fsm.lua" }
    local s <close> = shop.open(c)
    local placed = 0
    local function serve(count)
      for number = placed + 1, placed + count do
        s:order(number)
      end
      placed = placed + count
      cluster.eventually("all orders have ended", function() return s:is_quiet() end)
    end
    c:start()
    s:stock(1000)
    for _, name in ipairs { "Lua", "Python", "Node" } do
      local leader = c:leader()
      s:hire(name, leader)
      serve(1) -- the payment service fails its first attempt
      c:kill(leader)
      serve(19)
      -- Lua cannot handle signals.
      assert.equal(name == "Lua" and 128 + 15 or 0, s:dismiss(name, "sigterm"))
      c:start(leader)
      assert.is_true(s.requests[name] >= 21)
    end
    s:audit(placed)
  end)
end)
